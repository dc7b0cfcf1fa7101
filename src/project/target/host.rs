//! A project as containers of one daemon.

use std::convert::Infallible;

use async_trait::async_trait;
use orc_base::Result;
use orc_client::exit::{Failure, INTERRUPTED, Outcome, exit_code};
use orc_client::ufw;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::state::labels;
use orc_compose::state::observe::{Observed, look_up_networks, observe};
use orc_host::container::{Container, ContainerFilter};
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::volume::Volume;
use orc_ui::prefix::Prefixes;

use crate::execute::{Target, Work};
use crate::foreground::{Exit, Foreground};
use crate::location::Location;
use crate::lock::ProjectLock;
use crate::target::attached::{Attached, Attachment};
use crate::watch::host::OnHost;
use crate::watch::runner::{Runner, Watch};
use crate::watch::stage::Rebuilds;
use crate::watch::switch::Switch;
use crate::{canary, files, logs, one_off};

pub(super) struct HostTarget;

async fn check_identities(work: &Work<'_>) -> Result<()> {
    // Both earlier releases report this version, and ignore the label.
    if work
        .project
        .services
        .values()
        .any(|service| service.identity_label().is_some())
        && work.host.info().await?.version == "0.1.0"
    {
        return Err(orc_base::Error::unsupported(
            "x-orc-identity needs a daemon of orc 0.3.0 or later",
        ));
    }
    Ok(())
}

#[async_trait(?Send)]
impl Target for HostTarget {
    fn location(&self) -> Location {
        Location::Host
    }

    async fn observe(&self, work: &Work<'_>) -> Result<Observed> {
        let mut seen = observe(&*work.host, &work.project.name).await?;
        look_up_networks(&*work.host, work.project, &mut seen).await;
        Ok(seen)
    }

    async fn plan(&self, work: &Work<'_>, goal: &Goal, seen: &Observed) -> Result<Plan> {
        let (Goal::Up(wanted) | Goal::Provide(wanted)) = goal else {
            return plan::plan(work.project, seen, goal);
        };
        check_identities(work).await?;
        let (project, warnings) = files::on_host(work, wanted).await?;
        let mut plan = plan::plan(&project, seen, goal)?;
        plan.warnings.extend(warnings);
        Ok(plan)
    }

    async fn preview(&self, work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan> {
        let (project, warnings) = files::on_host(work, wanted).await?;
        let mut plan = plan::preview(&project, seen, wanted)?;
        plan.warnings.extend(warnings);
        Ok(plan)
    }

    async fn finish(&self, work: &Work<'_>, goal: &Goal) -> Result<()> {
        if matches!(goal, Goal::Up(_) | Goal::Down(_)) {
            files::collect(work).await;
        }
        if matches!(goal, Goal::Up(wanted) if wanted.start) {
            ufw::warn_project(&*work.host, &work.project.name).await;
        }
        Ok(())
    }

    async fn interrupted(&self, work: &Work<'_>) -> Result<()> {
        canary::abort(&*work.host, &work.project.name).await
    }

    async fn containers(&self, work: &Work<'_>, _services: &[String]) -> Result<Vec<Container>> {
        work.host
            .list_containers(&ContainerFilter::labelled(
                labels::PROJECT,
                &work.project.name,
            ))
            .await
    }

    async fn volumes(&self, work: &Work<'_>) -> Result<Vec<Volume>> {
        let mut volumes = work.host.list_volumes().await?;
        volumes.retain(|volume| volume.labels.get(labels::PROJECT) == Some(&work.project.name));
        Ok(volumes)
    }

    async fn events(&self, work: &Work<'_>, filter: EventFilter) -> Result<Stream<Event>> {
        work.host.events(filter).await
    }

    async fn logs(
        &self,
        work: &Work<'_>,
        services: &[String],
        index: Option<u64>,
        options: &LogOptions,
        prefixes: Prefixes,
    ) -> Result<()> {
        logs::show(work, services, index, options, prefixes).await
    }
}

#[async_trait(?Send)]
impl Attached for HostTarget {
    async fn foreground(
        &self,
        work: &Work<'_>,
        wanted: Up,
        seen: Observed,
        lock: ProjectLock,
        attachment: Attachment,
    ) -> Outcome {
        let selected = wanted.services.clone();
        let mut switch = Switch::new(
            work,
            &selected,
            OnHost::new(work, wanted.clone(), attachment.rebuilds),
        );
        if let Some(watch) = attachment.watch {
            switch.turn_on_with(watch);
        }
        let foreground = Foreground::new(work, switch, attachment.options)?;
        match foreground
            .run(wanted, seen, attachment.services, lock)
            .await?
        {
            Exit::Code(code) => Ok(exit_code(code)),
            Exit::Interrupted => Err(Failure::silent(INTERRUPTED)),
        }
    }

    async fn watch(
        &self,
        work: &Work<'_>,
        wanted: Up,
        watch: Watch,
        rebuilds: Rebuilds,
    ) -> Result<Infallible> {
        Runner::new(work, OnHost::new(work, wanted, rebuilds), watch)
            .run()
            .await
    }

    async fn run(
        &self,
        work: &Work<'_>,
        service: &str,
        options: RunOptions,
        detach: bool,
        quiet_pull: bool,
    ) -> Outcome {
        check_identities(work).await?;
        one_off::run(work, service, &options, detach, quiet_pull).await
    }
}
