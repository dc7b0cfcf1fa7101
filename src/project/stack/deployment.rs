//! Brings a project onto the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orc_apply::connect;
use orc_base::Result;
use orc_compose::image_build::Overrides;
use orc_compose::model::Project;
use orc_compose::plan::{Build, BuildPolicy, Goal};
use orc_compose::stack::contents::contents;
use orc_compose::stack::deploy::{Options, deploy};
use orc_compose::stack::job::Job;
use orc_compose::stack::lower::{Given, lower};
use orc_compose::stack::model::{Semantics, Stack};
use orc_compose::stack::settle::{Until, settle};
use orc_compose::stack::sidecars::with_company;
use orc_compose::stack::{pins, plan};
use orc_host::swarm::{LocalState, Node, Service, ServiceSpec, Services};
use orc_ui::out;
use orc_ui::progress::{Progress, TICK};

use crate::connection::Connection;
use crate::execute::Work;
use crate::options::RunOptions;
use crate::stack::images::{self, Resolve};
use crate::stack::services;
use crate::stack::{credentials, routes, volumes};

/// How a project is brought onto the cluster.
#[derive(Debug, Clone)]
pub struct DeployRequest {
    /// What people typed, for the header of progress.
    pub verb: &'static str,
    /// Whose behaviour the services have.
    pub semantics: Semantics,
    /// Which images are built first.
    pub build: BuildPolicy,
    /// When registries are asked.
    pub resolve: Resolve,
    /// Whether nodes may use this user's accounts at registries.
    pub registry_auth: Option<bool>,
    /// Whether services may start without their data.
    pub allow_empty_volumes: bool,
    /// How it is deployed.
    pub options: Options,
    /// What is waited for; nothing when absent.
    pub until: Option<Until>,
    /// How long that may take.
    pub limit: Option<Duration>,
    /// What runs in place of a service.
    pub job: Option<Job>,
}

impl DeployRequest {
    /// No registry is asked, nothing is replaced or removed without need, and nothing is waited for.
    pub fn new(verb: &'static str, build: BuildPolicy) -> Self {
        Self {
            verb,
            semantics: Semantics::Compose,
            build,
            resolve: Resolve::Never,
            registry_auth: None,
            allow_empty_volumes: false,
            options: Options::default(),
            until: None,
            limit: None,
            job: None,
        }
    }
}

/// A project that is on the cluster now.
pub struct Brought {
    /// The cluster's services.
    pub services: Arc<dyn Services>,
    /// Those of the project, by their names in the cluster.
    pub names: Vec<String>,
}

impl Brought {
    /// A project that was brought there before; nothing when nothing of it runs there.
    pub async fn find(session: &dyn Connection, project: &str) -> Result<Self> {
        let membership = session.membership().await?;
        let found = services::list(&*membership, project).await?;
        Ok(Self {
            services: membership.services().await?,
            names: found.into_iter().map(|one| one.spec.name).collect(),
        })
    }
}

/// Begins a cluster when there is none.
pub async fn bring(
    session: &dyn Connection,
    options: RunOptions,
    project: &Project,
    wish: &DeployRequest,
) -> Result<Brought> {
    let membership = session.membership().await?;
    connect::ensure(&*membership).await?;
    let services = membership.services().await?;
    build(session, options, project, wish).await?;
    let (running, nodes) = (services.list_services().await?, membership.nodes().await?);
    let mut stack = lowered(session, project, wish, &running).await?;
    keep_pins(&mut stack, wish, &running, &nodes);
    stack.warnings.iter().for_each(|text| out::warning(text));
    if nodes.len() > 1 {
        stack.apart.iter().for_each(|text| out::warning(text));
    }
    if volumes::prepare(&*membership, &stack.services, wish.allow_empty_volumes).await?
        && let LocalState::Active(own) = membership.state().await?
    {
        pins::add(&mut stack.services, &running, &nodes, &own.name);
    }
    give_accounts(session, wish.registry_auth, &mut stack.services).await?;
    let display = Progress::new(options.progress, options.ansi, wish.verb);
    let deployed = deploy(&stack, &*services, wish.options, &display).await;
    let deployed = match deployed {
        Ok(deployed) => deployed,
        Err(error) => {
            display.finish();
            return Err(error);
        }
    };
    let named = deployed.iter().flat_map(|spec| {
        let beside = spec.task.beside.iter().map(|one| one.name.clone());
        std::iter::once(spec.name.clone()).chain(beside)
    });
    let names: Vec<String> = named.collect();
    let settled = match wish.until {
        Some(until) => watched(&names, &*services, until, wish.limit, &display).await,
        None => Ok(()),
    };
    display.finish();
    settled?;
    routes::check_updates(&*services, &deployed, &running).await?;
    routes::wait(&*session.host().await?, &deployed).await?;
    orc_client::ufw::warn(&*session.host().await?, None).await;
    Ok(Brought { services, names })
}

/// Says what would be done; a cluster that does not exist has nothing yet.
pub async fn rehearse(
    session: &dyn Connection,
    project: &Project,
    wish: &DeployRequest,
) -> Result<()> {
    let membership = session.membership().await?;
    let (running, nodes) = match membership.state().await? {
        LocalState::Inactive => Default::default(),
        _ => (
            membership.services().await?.list_services().await?,
            membership.nodes().await?,
        ),
    };
    let images = BTreeMap::new();
    let given = Given {
        contents: &contents(project)?,
        images: &images,
        semantics: wish.semantics,
    };
    let mut stack = lower(project, given)?;
    keep_pins(&mut stack, wish, &running, &nodes);
    stack.warnings.iter().for_each(|text| out::warning(text));
    for step in plan::services(&stack.services, &running, wish.options.anew) {
        out::line(&step.to_string());
    }
    Ok(())
}

/// Leaves of a project the named services, what runs in their tasks and what they need, in these numbers.
pub fn narrow(
    project: &mut Project,
    services: &[String],
    scale: &BTreeMap<String, u64>,
) -> Result<()> {
    let wanted = with_company(project, services)?;
    project.services.retain(|name, _| wanted.contains(name));
    for (name, count) in scale {
        let Some(service) = project.services.get_mut(name) else {
            return Err(project.no_such_service(name));
        };
        service.deploy.get_or_insert_default().replicas = Some(*count);
    }
    Ok(())
}

/// What the project asks of the cluster.
async fn lowered(
    session: &dyn Connection,
    project: &Project,
    wish: &DeployRequest,
    running: &[Service],
) -> Result<Stack> {
    let host = session.host().await?;
    let images = images::names(&*host, project, wish.resolve, running).await?;
    let given = Given {
        contents: &contents(project)?,
        images: &images,
        semantics: wish.semantics,
    };
    let mut stack = lower(project, given)?;
    for spec in &mut stack.services {
        spec.heed_image(&*host).await;
    }
    if let Some(job) = &wish.job {
        job.put(&mut stack, project, running)?;
    }
    Ok(stack)
}

/// A pin is dropped when the user asks for new tasks, or for a start elsewhere.
fn keep_pins(stack: &mut Stack, wish: &DeployRequest, running: &[Service], nodes: &[Node]) {
    let drops = wish.options.anew || wish.allow_empty_volumes;
    pins::keep(
        &mut stack.services,
        if drops { &[] } else { running },
        nodes,
    );
}

async fn build(
    session: &dyn Connection,
    options: RunOptions,
    project: &Project,
    wish: &DeployRequest,
) -> Result<()> {
    let host = session.host().await?;
    let mut services = Vec::new();
    for service in project.services.values().filter(|one| one.build.is_some()) {
        let image = service.image_name(&project.name);
        let is_due = match wish.build {
            BuildPolicy::Always => true,
            BuildPolicy::Never => false,
            BuildPolicy::Missing if service.pull_policy.as_deref() == Some("build") => true,
            BuildPolicy::Missing => host.inspect_image(&image).await.is_err(),
        };
        if is_due {
            services.push(service.name.clone());
        }
    }
    if services.is_empty() {
        return Ok(());
    }
    let work = Work {
        options,
        project,
        host,
    };
    let goal = Goal::Build(Build {
        services,
        with_dependencies: false,
        over: Overrides::default(),
    });
    work.reach(&goal, "build").await?;
    Ok(())
}

/// Gives each service the account of this user at its image's registry.
async fn give_accounts(
    session: &dyn Connection,
    share: Option<bool>,
    services: &mut [ServiceSpec],
) -> Result<()> {
    let host = session.host().await?;
    let mut known = BTreeMap::new();
    for spec in services {
        let image = &spec.task.container.image;
        if !known.contains_key(image) {
            let stored = session.credentials(image);
            let shared = credentials::for_nodes(&*host, image, share, stored).await;
            known.insert(image.clone(), shared);
        }
        spec.task.credentials = known[image].clone();
    }
    Ok(())
}

async fn watched(
    names: &[String],
    services: &dyn Services,
    until: Until,
    limit: Option<Duration>,
    display: &Progress,
) -> Result<()> {
    let mut work = std::pin::pin!(settle(names, services, until, limit, display));
    let mut clock = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = clock.tick() => display.tick(),
        }
    }
}
