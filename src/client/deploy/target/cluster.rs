//! The target that runs a project as services of the daemon's cluster.

use std::collections::BTreeSet;
use std::convert::Infallible;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_compose::converge::cluster::Cluster;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::record::Running;
use orc_compose::stack::{lifecycle, resources};
use orc_compose::state::observe::{Observed, observe};
use orc_compose::state::task_containers;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::swarm::claims::CLAIM_DRIVER;
use orc_host::swarm::volumes::VolumeState;
use orc_host::volume::{LOCAL, Volume};
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;

use crate::attach::foreground;
use crate::containers::names;
use crate::deploy::execute::{ProjectContext, Target};
use crate::deploy::lock::ProjectLock;
use crate::deploy::up;
use crate::providers;
use crate::stack::release;
use crate::stack::services::deployed;
use crate::stack::{anonymous, events, job, logs, platforms, removal};
use crate::target::attached::{AttachOptions, AttachTarget};
use crate::target::location::Location;
use crate::watch::backend::RebuildOptions;
use crate::watch::cluster::ClusterBackend;
use crate::watch::runner::{Runner, Watch};

pub(super) struct ClusterTarget;

#[async_trait(?Send)]
impl Target for ClusterTarget {
    fn location(&self) -> Location {
        Location::Cluster
    }

    /// Of the daemon's own objects, only the images belong to a project on the cluster.
    async fn observe(&self, context: &ProjectContext<'_>) -> Result<Observed> {
        if context.connection.is_scoped() {
            let mut images = context.host.list_images().await?;
            // A session lists only the deployed images, and no pull will find these.
            for service in context.project.services.values() {
                let name = service.image_name(&context.project.name);
                if service.pull_policy.as_deref() == Some("never")
                    && let Ok(image) = context.host.inspect_image(&name).await
                    && images.iter().all(|other| other.id != image.id)
                {
                    images.push(image);
                }
            }
            let mut observed = Observed::new(Vec::new(), Vec::new(), Vec::new(), images);
            observed.observed_at = context.connection.now();
            return Ok(observed);
        }
        let mut observed = observe(&*context.host, &context.project.name).await?;
        observed.containers.clear();
        observed.networks.clear();
        observed.volumes.clear();
        observed.routes.clear();
        Ok(observed)
    }

    async fn running(&self, context: &ProjectContext<'_>, _: &Observed) -> Result<Running> {
        let deployed = deployed(context).await?;
        if deployed.services.is_empty() {
            return Ok(Running::default());
        }
        Running::on_cluster(&deployed, &context.services().await?.list_networks().await?)
    }

    async fn changed_volumes(
        &self,
        context: &ProjectContext<'_>,
        _: &Observed,
        up: &Up,
    ) -> Result<BTreeSet<String>> {
        if context.project.volumes.is_empty() || context.connection.is_scoped() {
            return Ok(BTreeSet::new());
        }
        Ok(resources::changed_volumes(
            context.project,
            &deployed(context).await?,
            &up.scope(context.project)?,
        ))
    }

    async fn plan(
        &self,
        context: &ProjectContext<'_>,
        goal: &Goal,
        observed: &Observed,
    ) -> Result<Plan> {
        let project = context.project;
        crate::files::warn_about_unsent_changes(context, goal, observed).await;
        // Provider and image steps run locally, as they do for a project on the host.
        let local = || plan::plan(project, observed, goal);
        let mut plan = match goal {
            Goal::Pull(_) | Goal::Build(_) => {
                platforms::plan_for_nodes(context, observed, |project| {
                    plan::plan(project, observed, goal)
                })
                .await
            }
            Goal::Refresh(up) => release::plan_images(context, up, observed).await,
            Goal::RunProviders(up) => release::plan_providers(context, up, observed).await,
            Goal::Up(up) => release::plan(context, up, observed).await,
            Goal::Down(options) => {
                crate::files::record_locations(context).await?;
                let providers = local()?.filter(release::runs_provider);
                Ok(lifecycle::down(project, &deployed(context).await?, options)?.then(providers))
            }
            Goal::Stop(options) => {
                Ok(lifecycle::stop(project, &deployed(context).await?, options)?.then(local()?))
            }
            Goal::Start(options) => lifecycle::start(project, &deployed(context).await?, options),
            Goal::Restart(options) => {
                lifecycle::restart(project, &deployed(context).await?, options)
            }
            Goal::Kill(options) => lifecycle::kill(project, &deployed(context).await?, options),
            Goal::Remove(options) => lifecycle::remove(project, &deployed(context).await?, options),
        }?;
        if plan.cluster_actions().next().is_some() {
            anonymous::amend_plan(context, goal, &deployed(context).await?, &mut plan).await?;
        }
        Ok(plan)
    }

    async fn preview(
        &self,
        context: &ProjectContext<'_>,
        up: &Up,
        observed: &Observed,
    ) -> Result<Plan> {
        let mut images = release::plan_images(context, up, observed).await?;
        if providers::has_providers(context.project) {
            let round = plan::plan(context.project, observed, &Goal::RunProviders(up.clone()))?;
            images = round.filter(release::runs_provider).then(images);
        }
        let up = Up {
            refreshed: true,
            ..up.clone()
        };
        Ok(images.then(release::plan(context, &up, observed).await?))
    }

    async fn cluster(&self, context: &ProjectContext<'_>) -> Result<Option<Cluster>> {
        Cluster::open(
            context.connection.membership().await?,
            &context.project.name,
        )
        .await
        .map(Some)
    }

    async fn finish(&self, context: &ProjectContext<'_>, goal: &Goal) -> Result<()> {
        match goal {
            Goal::Up(up) => release::finish(context, up).await,
            Goal::Down(options) => removal::finish_down(context, options).await,
            _ => Ok(()),
        }
    }

    async fn on_interrupt(&self, context: &ProjectContext<'_>) -> Result<()> {
        context
            .execute(
                &lifecycle::abort_canaries(context.project, &deployed(context).await?),
                "rollback",
            )
            .await
    }

    async fn containers(
        &self,
        context: &ProjectContext<'_>,
        services: &[String],
    ) -> Result<Vec<Container>> {
        let mut containers = task_containers::from_deployed(&deployed(context).await?);
        containers.retain(|container| names::belongs_to_any(container, services));
        for container in containers
            .iter_mut()
            .filter(|container| !names::is_one_off(container))
        {
            let service = context.project.service(names::service(container));
            // A sidecar has no label with its image's name.
            if let Some(service) = service.filter(|_| container.spec.image.starts_with("sha256:")) {
                container.spec.image = service.image_name(&context.project.name);
            }
            if let Some(name) = service.and_then(|service| service.container_name.clone()) {
                container.name = name;
            }
        }
        Ok(task_containers::inspect_all(&*context.host, containers).await)
    }

    async fn volumes(&self, context: &ProjectContext<'_>) -> Result<Vec<Volume>> {
        let mut copies = context
            .connection
            .membership()
            .await?
            .volume_copies()
            .await?;
        copies.retain(|copy| {
            copy.project == context.project.name && copy.state <= VolumeState::PerNode
        });
        copies.dedup_by(|a, b| a.name == b.name);
        let volumes = copies.into_iter().map(|copy| Volume {
            driver: if copy.has_storage_class() {
                CLAIM_DRIVER
            } else {
                LOCAL
            }
            .to_owned(),
            name: copy.name,
            ..Volume::default()
        });
        Ok(volumes.collect())
    }

    async fn events(
        &self,
        context: &ProjectContext<'_>,
        filter: EventFilter,
    ) -> Result<Stream<Event>> {
        events::watch(context.services().await?, &context.project.name, filter).await
    }

    async fn logs(
        &self,
        context: &ProjectContext<'_>,
        services: &[String],
        index: Option<u64>,
        options: &LogOptions,
        prefixes: Prefixes,
    ) -> Result<()> {
        logs::show(context, services, index, options, prefixes).await
    }
}

#[async_trait(?Send)]
impl AttachTarget for ClusterTarget {
    fn check(&self, options: &foreground::Options) -> Result<()> {
        if options.abort_on_container_exit
            || options.abort_on_container_failure
            || options.exit_code_from.is_some()
        {
            return Err(Error::unsupported(
                "`--exit-code-from` and `--abort-on-…` apply only to a single host: on a cluster, use `orc compose run` or `orc compose wait`",
            ));
        }
        Ok(())
    }

    async fn foreground(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: Observed,
        lock: ProjectLock,
        attachment: AttachOptions,
    ) -> Outcome {
        let AttachOptions {
            options,
            services,
            watch,
            rebuilds,
        } = attachment;
        up::run_interruptible(context, up.clone(), observed).await?;
        drop(lock);
        out::note("Services keep running after you detach; remove them with `orc down`");
        let logs = async {
            let shown = Vec::from_iter(services.shown.into_iter().flatten());
            if shown.is_empty() {
                return Ok(());
            }
            let prefixes = Prefixes::new(
                options.ansi.stdout(),
                options.no_log_prefix,
                options.timestamps,
            );
            let options = LogOptions {
                follow: true,
                ..LogOptions::default()
            };
            logs::show(context, &shown, None, &options, prefixes).await
        };
        let watches = async {
            let Some(watch) = watch else { return Ok(()) };
            self.watch(context, up, watch, rebuilds).await.map(drop)
        };
        or_interrupted(async {
            tokio::try_join!(logs, watches)?;
            Ok(OK)
        })
        .await
    }

    async fn watch(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        watch: Watch,
        rebuilds: RebuildOptions,
    ) -> Result<Infallible> {
        Runner::new(context, ClusterBackend::new(context, up, rebuilds), watch)
            .run()
            .await
    }

    async fn run(
        &self,
        context: &ProjectContext<'_>,
        service: &str,
        options: RunOptions,
        detach: bool,
        _quiet_pull: bool,
    ) -> Outcome {
        job::run(context, service, options, detach).await
    }
}
