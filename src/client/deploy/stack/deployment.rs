//! Turns a project into the services of a stack, and deploys it as `stack deploy` does.

use std::collections::BTreeMap;

use orc_apply::connect;
use orc_base::Result;
use orc_compose::converge::NoopObserver;
use orc_compose::plan::{Build, Goal, Up};
use orc_compose::stack::contents::read_all;
use orc_compose::stack::lower::{LowerInputs, lower};
use orc_compose::stack::model::{Semantics, Stack};
use orc_compose::stack::volumes::unmounted;
use orc_compose::stack::{objects, pins, release};
use orc_host::swarm::volumes::{PrepareRequest, local_volume};
use orc_host::swarm::{LocalState, Service, ServiceSpec};
use orc_terminal::out;
use orc_terminal::progress::Progress;

use crate::data::writers;
use crate::deploy::execute::{ProjectContext, with_ticks};
use crate::files::Transfer;
use crate::scoped::refusal;
use crate::stack::images::{self, Resolve};
use crate::stack::services::{deployed, execute};
use crate::stack::{credentials, platforms, routes, volumes};

/// Options for converting a project to a stack.
#[derive(Debug, Clone)]
pub struct DeployRequest {
    /// Whether the services behave as in Compose or as in Swarm.
    pub semantics: Semantics,
    /// When image tags are resolved to digests.
    pub resolve: Resolve,
    /// Whether nodes get this user's registry credentials; by default only for private images.
    pub registry_auth: Option<bool>,
    /// Whether services may start without their data.
    pub allow_empty_volumes: bool,
    /// Whether to drop the placement constraints that release 0.1.0 added.
    pub drop_pins: bool,
}

/// What `stack deploy` removes if the file no longer has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prune {
    Nothing,
    Services,
    /// Also networks, secrets and configs.
    All,
}

/// `stack deploy`: builds, and updates all services at once. Initializes a swarm if there is none.
pub async fn deploy_stack(
    context: &ProjectContext<'_>,
    request: &DeployRequest,
    prune: Prune,
    wait: bool,
) -> Result<()> {
    connect::ensure_cluster(&*context.connection.membership().await?).await?;
    let services = context.services().await?;
    if context
        .project
        .services
        .values()
        .any(|item| item.build.is_some())
    {
        context
            .apply(&Goal::Build(Build::default()), "build")
            .await?;
    }
    let (project, connection) = (context.project, context.connection);
    let (name, up) = (
        &project.name,
        Up::for_stack(project, prune != Prune::Nothing, wait),
    );
    let before = deployed(context).await?;
    let mut stack = desired_stack(context, request, &before.services).await?;
    out::warnings(&std::mem::take(&mut stack.warnings));
    out::warnings(&unmounted(&stack, &before));
    if !project.as_docker {
        let transfer = &Transfer::default();
        let usages = writers::on_cluster(context, &up, &stack.services, &before, transfer);
        stack.usages = Box::pin(usages).await?;
    }
    provision(context, request, &mut stack).await?;
    execute(
        connection,
        name,
        &objects::plan_old_versions(name, &*services).await?,
        &NoopObserver,
    )
    .await?;
    objects::resolve(&mut stack, &*services, true).await?;
    let plan = release::plan(project, &stack, &before, &up)?;
    out::warnings(&plan.warnings);
    let display = Progress::new(context.options.progress, context.options.ansi, "deploy");
    let result: Result<()> = with_ticks(&display, async {
        execute(connection, name, &plan, &display).await?;
        if prune == Prune::All {
            execute(
                connection,
                name,
                &objects::plan_prune(name, &*services).await?,
                &display,
            )
            .await?;
        }
        Ok(())
    })
    .await;
    display.finish();
    result?;
    routes::check_updates(&*services, &stack.services, &before.services).await?;
    let routed = Vec::from_iter(stack.services.iter().filter(|spec| {
        let mut old = before.services.iter().map(|old| &old.spec);
        routes::is_affected(spec, old.find(|old| old.name == spec.name))
    }));
    routes::wait(&*context.host, &routed, wait).await?;
    orc_commands::ufw::warn(&*context.host, None).await;
    Ok(())
}

/// The desired stack for the project. The cluster need not exist yet.
pub(super) async fn desired_stack(
    context: &ProjectContext<'_>,
    request: &DeployRequest,
    running: &[Service],
) -> Result<Stack> {
    let (project, host) = (context.project, &context.host);
    let images = match request.semantics {
        Semantics::Compose => images::exact_references(&**host, project, running).await?,
        Semantics::Swarm => {
            images::swarm_references(
                &**host,
                project,
                request.resolve,
                running,
                !context.options.dry_run,
            )
            .await?
        }
    };
    let inputs = LowerInputs {
        contents: &read_all(project)?,
        images: &images,
        semantics: request.semantics,
    };
    let mut stack = lower(project, inputs)?;
    super::check::validate_services(project, &stack)?;
    for spec in &mut stack.services {
        spec.inherit_image_healthchecks(&**host).await;
    }
    let membership = context.connection.membership().await?;
    let nodes = match membership.state().await? {
        LocalState::Inactive => Vec::new(),
        _ => membership.nodes().await?,
    };
    if request.semantics == Semantics::Compose || request.resolve != Resolve::Never {
        platforms::resolve(context.connection, &mut stack, running, &nodes).await?;
    }
    let drop_pins = request.drop_pins || request.allow_empty_volumes;
    pins::preserve_existing(
        &mut stack.services,
        if drop_pins { &[] } else { running },
        &nodes,
    );
    if nodes.len() > 1 {
        stack.warnings.append(&mut stack.multi_node_warnings);
    }
    Ok(stack)
}

/// On a connection with a kubeconfig: has the manager check the project's services, and changes nothing.
pub(crate) async fn check_admission(context: &ProjectContext<'_>) -> Result<()> {
    let request = DeployRequest {
        semantics: Semantics::Compose,
        resolve: Resolve::Never,
        registry_auth: None,
        allow_empty_volumes: false,
        drop_pins: false,
    };
    let mut services = desired_stack(context, &request, &[]).await?.services;
    for spec in &mut services {
        // A service that exists may keep what a new one is denied.
        spec.name += "-new";
        // They would be assigned to nodes.
        spec.task
            .container
            .mounts
            .retain(|mount| local_volume(mount).is_none());
    }
    let cluster = context.connection.membership().await?.volumes().await?;
    cluster
        .prepare_volumes(&PrepareRequest {
            services,
            allow_empty: false,
        })
        .await
        .map(drop)
}

/// Assigns the stack's volumes to nodes, and adds registry credentials to its services.
pub(super) async fn provision(
    context: &ProjectContext<'_>,
    request: &DeployRequest,
    stack: &mut Stack,
) -> Result<()> {
    let membership = context.connection.membership().await?;
    if context.connection.is_scoped() {
        // This request makes the manager check all services before any of them changes.
        let all = PrepareRequest {
            services: stack.services.clone(),
            allow_empty: request.allow_empty_volumes,
        };
        out::warnings(
            &membership
                .volumes()
                .await?
                .prepare_volumes(&all)
                .await
                .map_err(|error| refusal::explain(context.project, &all.services, error))?
                .warnings,
        );
    } else {
        volumes::prepare(&*membership, &stack.services, request.allow_empty_volumes).await?;
    }
    add_credentials(context, request.registry_auth, &mut stack.services).await
}

/// Adds the user's registry credentials to each service that needs them.
async fn add_credentials(
    context: &ProjectContext<'_>,
    share: Option<bool>,
    services: &mut [ServiceSpec],
) -> Result<()> {
    let connection = context.connection;
    let host = connection.host().await?;
    let mut by_image = BTreeMap::new();
    for spec in services {
        let image = &spec.task.container.image;
        if !by_image.contains_key(image) {
            let stored = connection.credentials(image);
            let shared = credentials::for_nodes(&*host, image, share, stored).await;
            by_image.insert(image.clone(), shared);
        }
        spec.task.credentials = by_image[image]
            .clone()
            .or_else(|| context.inherited_logins.of(spec));
    }
    Ok(())
}
