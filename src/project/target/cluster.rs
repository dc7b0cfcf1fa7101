//! A project as services of the daemon's cluster.

use std::convert::Infallible;

use async_trait::async_trait;
use orc_base::{Error, Result};
use orc_client::exit::{OK, Outcome, or_interrupted};
use orc_compose::converge::cluster::Cluster;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::stack::lifecycle;
use orc_compose::state::observe::{Observed, observe};
use orc_compose::state::task_containers;
use orc_host::container::Container;
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::swarm::volumes::VolumeState;
use orc_host::volume::{LOCAL, Volume};
use orc_ui::out;
use orc_ui::prefix::Prefixes;

use crate::execute::{Target, Work};
use crate::location::Location;
use crate::lock::ProjectLock;
use crate::stack::release::{self, deployed};
use crate::stack::{anonymous, events, follow, job, platforms, removal};
use crate::target::attached::{Attached, Attachment};
use crate::watch::cluster::OnCluster;
use crate::watch::runner::{Runner, Watch};
use crate::watch::stage::Rebuilds;
use crate::{foreground, names, providers, up};

pub(super) struct ClusterTarget;

#[async_trait(?Send)]
impl Target for ClusterTarget {
    fn location(&self) -> Location {
        Location::Cluster
    }

    /// Of the daemon's own objects, only the images belong to a project on the cluster.
    async fn observe(&self, work: &Work<'_>) -> Result<Observed> {
        if work.session.is_scoped() {
            let mut seen = Observed::new(
                Vec::new(),
                Vec::new(),
                Vec::new(),
                work.host.list_images().await?,
            );
            seen.at = work.session.now();
            return Ok(seen);
        }
        let mut seen = observe(&*work.host, &work.project.name).await?;
        seen.containers.clear();
        seen.networks.clear();
        seen.volumes.clear();
        seen.routes.clear();
        Ok(seen)
    }

    async fn plan(&self, work: &Work<'_>, goal: &Goal, seen: &Observed) -> Result<Plan> {
        let project = work.project;
        // The steps of providers and images run here, as they do for a project on the host.
        let local = || plan::plan(project, seen, goal);
        let mut plan = match goal {
            Goal::Pull(_) | Goal::Build(_) => {
                platforms::plan_for_nodes(work, seen, |project| plan::plan(project, seen, goal))
                    .await
            }
            Goal::Refresh(wanted) => release::plan_images(work, wanted, seen).await,
            Goal::Provide(wanted) => release::plan_providers(work, wanted, seen).await,
            Goal::Up(wanted) => release::plan(work, wanted, seen).await,
            Goal::Down(options) => {
                crate::files::record_locations(work).await?;
                let providers = local()?.filter(release::runs_provider);
                Ok(lifecycle::down(project, &deployed(work).await?, options)?.then(providers))
            }
            Goal::Stop(options) => {
                Ok(lifecycle::stop(project, &deployed(work).await?, options)?.then(local()?))
            }
            Goal::Start(options) => lifecycle::start(project, &deployed(work).await?, options),
            Goal::Restart(options) => lifecycle::restart(project, &deployed(work).await?, options),
            Goal::Kill(options) => lifecycle::kill(project, &deployed(work).await?, options),
            Goal::Remove(options) => lifecycle::remove(project, &deployed(work).await?, options),
        }?;
        if plan.cluster_actions().next().is_some() {
            anonymous::amend(work, goal, &deployed(work).await?, &mut plan).await?;
        }
        Ok(plan)
    }

    async fn preview(&self, work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan> {
        let mut images = release::plan_images(work, wanted, seen).await?;
        if providers::has_providers(work.project) {
            let round = plan::plan(work.project, seen, &Goal::Provide(wanted.clone()))?;
            images = round.filter(release::runs_provider).then(images);
        }
        let wanted = Up {
            refreshed: true,
            ..wanted.clone()
        };
        Ok(images.then(release::plan(work, &wanted, seen).await?))
    }

    async fn cluster(&self, work: &Work<'_>) -> Result<Option<Cluster>> {
        Ok(Some(Cluster::new(
            work.services().await?,
            work.session.membership().await?.volumes().await?,
            &work.project.name,
        )))
    }

    async fn finish(&self, work: &Work<'_>, goal: &Goal) -> Result<()> {
        match goal {
            Goal::Up(wanted) => release::finish(work, wanted).await,
            Goal::Down(options) => removal::finish_down(work, options).await,
            _ => Ok(()),
        }
    }

    async fn interrupted(&self, work: &Work<'_>) -> Result<()> {
        work.carry_out(
            &lifecycle::abort_canaries(work.project, &deployed(work).await?),
            "rollback",
        )
        .await
    }

    async fn containers(&self, work: &Work<'_>, services: &[String]) -> Result<Vec<Container>> {
        let mut containers = task_containers::reported(&deployed(work).await?);
        containers.retain(|one| names::is_among(one, services));
        for container in containers.iter_mut().filter(|one| !names::is_one_off(one)) {
            let service = work.project.service(names::service(container));
            // A sidecar has no label with its image's name.
            if let Some(service) = service.filter(|_| container.spec.image.starts_with("sha256:")) {
                container.spec.image = service.image_name(&work.project.name);
            }
            if let Some(name) = service.and_then(|service| service.container_name.clone()) {
                container.name = name;
            }
        }
        Ok(task_containers::inspect_all(&*work.host, containers).await)
    }

    async fn volumes(&self, work: &Work<'_>) -> Result<Vec<Volume>> {
        let mut copies = work
            .session
            .membership()
            .await?
            .volumes()
            .await?
            .cluster_volumes()
            .await?;
        copies
            .retain(|copy| copy.project == work.project.name && copy.state <= VolumeState::PerNode);
        copies.dedup_by(|a, b| a.name == b.name);
        let volumes = copies.into_iter().map(|copy| Volume {
            name: copy.name,
            driver: LOCAL.to_owned(),
            ..Volume::default()
        });
        Ok(volumes.collect())
    }

    async fn events(&self, work: &Work<'_>, filter: EventFilter) -> Result<Stream<Event>> {
        events::follow(work.services().await?, &work.project.name, filter).await
    }

    async fn logs(
        &self,
        work: &Work<'_>,
        services: &[String],
        index: Option<u64>,
        options: &LogOptions,
        prefixes: Prefixes,
    ) -> Result<()> {
        follow::show(work, services, index, options, prefixes).await
    }
}

#[async_trait(?Send)]
impl Attached for ClusterTarget {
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
        work: &Work<'_>,
        wanted: Up,
        seen: Observed,
        lock: ProjectLock,
        attachment: Attachment,
    ) -> Outcome {
        let Attachment {
            options,
            services,
            watch,
            rebuilds,
        } = attachment;
        up::interruptible(work, wanted.clone(), seen).await?;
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
            follow::show(work, &shown, None, &options, prefixes).await
        };
        let watches = async {
            let Some(watch) = watch else { return Ok(()) };
            self.watch(work, wanted, watch, rebuilds).await.map(drop)
        };
        or_interrupted(async {
            tokio::try_join!(logs, watches)?;
            Ok(OK)
        })
        .await
    }

    async fn watch(
        &self,
        work: &Work<'_>,
        wanted: Up,
        watch: Watch,
        rebuilds: Rebuilds,
    ) -> Result<Infallible> {
        Runner::new(work, OnCluster::new(work, wanted, rebuilds), watch)
            .run()
            .await
    }

    async fn run(
        &self,
        work: &Work<'_>,
        service: &str,
        options: RunOptions,
        detach: bool,
        _quiet_pull: bool,
    ) -> Outcome {
        job::run(work, service, options, detach).await
    }
}
