//! Turns a project into the services of a stack, and deploys it as `stack deploy` does.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::job::request::{Prune, Resolve, StackOptions};
use orc_compose::model::Project;
use orc_compose::model::service::DeployRestart;
use orc_compose::plan::{Build, Goal, Up};
use orc_compose::stack::contents::read_all;
use orc_compose::stack::lower::{LowerInputs, lower};
use orc_compose::stack::model::{Semantics, Stack};
use orc_compose::stack::service::restarts_by_default;
use orc_compose::stack::volumes::unmounted;
use orc_compose::stack::{logins, objects, pins, placement, release};
use orc_host::image::Credentials;
use orc_host::swarm::volumes::{PrepareRequest, local_volume};
use orc_host::swarm::{LocalState, Service, ServiceSpec};
use orc_host::volume::project_files::is_cluster_image;
use orc_notation::reference::{registry_host, resolve_registry};
use orc_swarm::identity::Identity;
use orc_swarm::registry;

use crate::context::ProjectContext;
use crate::data::{outdated, writers};
use crate::files::Transfer;
use crate::protection::environment;
use crate::record;
use crate::scoped::refusal;
use crate::stack::{images, platforms, routes};

/// Options for converting a project to a stack.
#[derive(Debug, Clone)]
pub(crate) struct DeployRequest {
    /// Whether the services behave as in Compose or as in Swarm.
    pub(crate) semantics: Semantics,
    /// When image tags are resolved to digests.
    pub(crate) resolve: Resolve,
    /// Whether nodes get this user's registry credentials; by default only for private images.
    pub(crate) registry_auth: Option<bool>,
    /// Whether services may start without their data.
    pub(crate) allow_empty_volumes: bool,
    /// Whether to drop the placement constraints that release 0.1.0 added.
    pub(crate) drop_pins: bool,
}

/// `stack deploy`: builds, and updates all services at once. A stack has neither the lock nor the record of a project.
pub(crate) async fn deploy_stack(
    context: &ProjectContext<'_>,
    options: &StackOptions,
) -> Result<()> {
    // Not everyone who may deploy a stack can read a project's record.
    if record::read(context)
        .await
        .is_ok_and(|record| record.protecting(context.project).is_some())
    {
        environment::confirm_release(context, &Up::default()).await?;
    }
    outdated::check_stack(context, options.allow_empty_volumes).await?;
    context.world.ensure_cluster().await?;
    let project = &with_swarm_restarts(context.project);
    let (context, services) = (&context.with_project(project), context.services().await?);
    if project.services.values().any(|item| item.build.is_some()) {
        let builds = orc_compose::plan::plan(
            project,
            &context.observe().await?,
            &Goal::Build(Build::default()),
        )?;
        context.warn_all(&builds.warnings);
        context.need_images(&builds, "build")?;
    }
    let request = &DeployRequest {
        semantics: Semantics::Swarm,
        resolve: options.resolve,
        registry_auth: options.registry_auth,
        allow_empty_volumes: options.allow_empty_volumes,
        drop_pins: false,
    };
    let (name, up) = (
        &project.name,
        Up::for_stack(project, options.prune != Prune::Nothing, options.wait),
    );
    let before = context.deployed().await?;
    let mut stack = desired_stack(context, request, &before.services).await?;
    context.warn_all(&std::mem::take(&mut stack.warnings));
    context.warn_all(&unmounted(&stack, &before));
    if !project.as_docker {
        let transfer = &Transfer::default();
        stack.usages = Box::pin(writers::on_cluster(
            context,
            &up,
            &stack.services,
            &before,
            transfer,
        ))
        .await?;
    }
    provision(context, request, &mut stack).await?;
    context
        .execute_silently(&objects::plan_old_versions(name, &*services).await?)
        .await?;
    objects::resolve(&mut stack, &*services, true).await?;
    let plan = release::plan(project, &stack, &before, &up)?;
    context.warn_all(&plan.warnings);
    context.execute(&plan, "deploy").await?;
    if options.prune == Prune::All {
        context
            .execute(&objects::plan_prune(name, &*services).await?, "deploy")
            .await?;
    }
    routes::check_updates(&*services, &stack.services, &before.services).await?;
    let routed = Vec::from_iter(stack.services.iter().filter(|spec| {
        let mut old = before.services.iter().map(|old| &old.spec);
        routes::is_affected(spec, old.find(|old| old.name == spec.name))
    }));
    routes::wait(context, &routed, options.wait).await
}

/// As `docker`, applies Swarm's default restart policy, under which a task that exits with 0 is restarted too.
fn with_swarm_restarts(project: &Project) -> Project {
    let mut changed = project.clone();
    for service in changed.services.values_mut() {
        if project.as_docker && !service.is_job() && restarts_by_default(project, service) {
            let policy = DeployRestart {
                condition: Some("any".into()),
                ..DeployRestart::default()
            };
            service.deploy.get_or_insert_default().restart_policy = Some(policy);
        }
    }
    changed
}

/// The desired stack for the project. The cluster need not exist yet.
pub(super) async fn desired_stack(
    context: &ProjectContext<'_>,
    request: &DeployRequest,
    running: &[Service],
) -> Result<Stack> {
    let (project, host) = (context.project, &context.world.host);
    let images = match request.semantics {
        Semantics::Compose => images::exact_references(&**host, project, running).await?,
        Semantics::Swarm => {
            images::swarm_references(context, request.resolve, running, !context.options.dry_run)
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
    for spec in stack.services.iter_mut().filter(|spec| spec.is_compose()) {
        spec.inherit_image_healthchecks(&**host).await;
    }
    let membership = context.world.membership.clone();
    let nodes = match membership.state().await? {
        LocalState::Inactive => Vec::new(),
        _ => membership.nodes().await?,
    };
    if request.semantics == Semantics::Compose || request.resolve != Resolve::Never {
        platforms::resolve(context.world, &mut stack, running, &nodes).await?;
    }
    let drop_pins = request.drop_pins || request.allow_empty_volumes;
    pins::preserve_existing(
        &mut stack.services,
        if drop_pins { &[] } else { running },
        &nodes,
    );
    // Asking now saves the client a round.
    for spec in stack
        .services
        .iter()
        .filter(|_| request.registry_auth != Some(false) && !context.options.dry_run)
    {
        login(context, &spec.task.container.image);
    }
    if nodes.len() > 1 {
        stack.warnings.append(&mut stack.multi_node_warnings);
    }
    Ok(stack)
}

/// For a tenant: has the manager check the project's services, and changes nothing.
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
    let cluster = context.world.membership.volumes().await?;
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
    let membership = context.world.membership.clone();
    context.world.job.check_inputs()?;
    if context.world.is_scoped() {
        // This request makes the manager check all services before any of them changes.
        let all = PrepareRequest {
            services: stack.services.clone(),
            allow_empty: request.allow_empty_volumes,
        };
        context.warn_all(
            &membership
                .volumes()
                .await?
                .prepare_volumes(&all)
                .await
                .map_err(|error| refusal::explain(context.project, &all.services, error))?
                .warnings,
        );
    } else {
        placement::prepare(
            &*membership,
            &stack.services,
            request.allow_empty_volumes,
            context,
        )
        .await?;
    }
    add_credentials(context, request.registry_auth, &mut stack.services).await
}

/// Adds the user's registry credentials to each service that needs them.
async fn add_credentials(
    context: &ProjectContext<'_>,
    share: Option<bool>,
    services: &mut [ServiceSpec],
) -> Result<()> {
    let mut by_image = BTreeMap::new();
    for spec in services {
        let image = &spec.task.container.image;
        if !by_image.contains_key(image) {
            let stored = std::future::ready(
                (share != Some(false))
                    .then(|| login(context, image))
                    .flatten(),
            );
            let shared =
                logins::for_nodes(&*context.world.host, image, share, stored, context).await;
            by_image.insert(image.clone(), shared);
        }
        spec.task.credentials = by_image[image]
            .clone()
            .or_else(|| inherited_login(context, spec));
    }
    context.world.job.check_inputs()
}

fn login(context: &ProjectContext<'_>, image: &str) -> Option<Credentials> {
    (!is_cluster_image(image))
        .then(|| context.world.login(image))
        .flatten()
}

/// The login that the service of this name had before a restore, unless that is for another registry.
fn inherited_login(context: &ProjectContext<'_>, spec: &ServiceSpec) -> Option<Credentials> {
    let identity = Identity::new(spec, String::new()).ok()?;
    let (server, login) = context
        .inherited_logins
        .get(&registry::secret_name(&identity))?;
    let wanted = registry_host(resolve_registry(&spec.task.container.image).0);
    (registry_host(server) == wanted).then(|| login.clone())
}
