//! The target that runs a project as containers of one daemon.

use std::collections::BTreeSet;
use std::convert::Infallible;

use async_trait::async_trait;
use orc_base::Result;
use orc_commands::exit::{Failure, INTERRUPTED, Outcome, exit_code};
use orc_commands::ufw;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::record::Running;
use orc_compose::state::labels;
use orc_compose::state::observe::{Observed, look_up_networks, observe};
use orc_host::container::{Container, ContainerFilter};
use orc_host::event::{Event, EventFilter};
use orc_host::stream::{LogOptions, Stream};
use orc_host::volume::Volume;
use orc_terminal::prefix::Prefixes;

use crate::attach::foreground::{Exit, Foreground};
use crate::attach::logs;
use crate::containers::one_off;
use crate::deploy::canary;
use crate::deploy::execute::{ProjectContext, Target};
use crate::deploy::lock::ProjectLock;
use crate::files;
use crate::target::attached::{AttachOptions, AttachTarget};
use crate::target::location::Location;
use crate::watch::backend::RebuildOptions;
use crate::watch::host::HostBackend;
use crate::watch::runner::{Runner, Watch};
use crate::watch::switch::WatchSwitch;

pub(super) struct HostTarget;

#[async_trait(?Send)]
impl Target for HostTarget {
    fn location(&self) -> Location {
        Location::Host
    }

    async fn observe(&self, context: &ProjectContext<'_>) -> Result<Observed> {
        let mut observed = observe(&*context.host, &context.project.name).await?;
        look_up_networks(&*context.host, context.project, &mut observed).await;
        Ok(observed)
    }

    async fn running(&self, _: &ProjectContext<'_>, observed: &Observed) -> Result<Running> {
        Ok(Running::on_host(observed))
    }

    async fn changed_volumes(
        &self,
        context: &ProjectContext<'_>,
        observed: &Observed,
        up: &Up,
    ) -> Result<BTreeSet<String>> {
        plan::changed_volumes(context.project, observed, up)
    }

    async fn plan(
        &self,
        context: &ProjectContext<'_>,
        goal: &Goal,
        observed: &Observed,
    ) -> Result<Plan> {
        files::warn_about_unsent_changes(context, goal, observed).await;
        let (Goal::Up(up) | Goal::RunProviders(up)) = goal else {
            return plan::plan(context.project, observed, goal);
        };
        let (project, transfer) = files::prepare_for_host(context, up, observed, false).await?;
        let mut plan = plan::plan(&project, &transfer.complete(observed), goal)?;
        plan.warnings.extend(transfer.warnings);
        plan.sent = transfer.sent;
        Ok(plan)
    }

    async fn preview(
        &self,
        context: &ProjectContext<'_>,
        up: &Up,
        observed: &Observed,
    ) -> Result<Plan> {
        let (project, transfer) = files::prepare_for_host(context, up, observed, false).await?;
        let mut plan = plan::preview(&project, &transfer.complete(observed), up)?;
        plan.warnings.extend(transfer.warnings);
        Ok(plan)
    }

    async fn finish(&self, context: &ProjectContext<'_>, goal: &Goal) -> Result<()> {
        if matches!(goal, Goal::Up(_) | Goal::Down(_)) {
            files::collect_garbage(context, matches!(goal, Goal::Down(down) if down.volumes)).await;
        }
        if matches!(goal, Goal::Up(up) if up.start) {
            ufw::warn_project(&*context.host, &context.project.name).await;
        }
        Ok(())
    }

    async fn on_interrupt(&self, context: &ProjectContext<'_>) -> Result<()> {
        canary::abort(&*context.host, &context.project.name).await
    }

    async fn containers(
        &self,
        context: &ProjectContext<'_>,
        _services: &[String],
    ) -> Result<Vec<Container>> {
        context
            .host
            .list_containers(&ContainerFilter::labelled(
                labels::PROJECT,
                &context.project.name,
            ))
            .await
    }

    async fn volumes(&self, context: &ProjectContext<'_>) -> Result<Vec<Volume>> {
        let mut volumes = context.host.list_volumes().await?;
        volumes.retain(|volume| volume.labels.get(labels::PROJECT) == Some(&context.project.name));
        Ok(volumes)
    }

    async fn events(
        &self,
        context: &ProjectContext<'_>,
        filter: EventFilter,
    ) -> Result<Stream<Event>> {
        context.host.events(filter).await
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
impl AttachTarget for HostTarget {
    async fn foreground(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: Observed,
        lock: ProjectLock,
        attachment: AttachOptions,
    ) -> Outcome {
        let selected = up.services.clone();
        let mut switch = WatchSwitch::new(
            context,
            &selected,
            HostBackend::new(context, up.clone(), attachment.rebuilds),
        );
        if let Some(watch) = attachment.watch {
            switch.enable_with(watch);
        }
        let foreground = Foreground::new(context, switch, attachment.options)?;
        match foreground
            .run(up, observed, attachment.services, lock)
            .await?
        {
            Exit::Code(code) => Ok(exit_code(code)),
            Exit::Interrupted => Err(Failure::silent(INTERRUPTED)),
        }
    }

    async fn watch(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        watch: Watch,
        rebuilds: RebuildOptions,
    ) -> Result<Infallible> {
        Runner::new(context, HostBackend::new(context, up, rebuilds), watch)
            .run()
            .await
    }

    async fn run(
        &self,
        context: &ProjectContext<'_>,
        service: &str,
        options: RunOptions,
        detach: bool,
        quiet_pull: bool,
    ) -> Outcome {
        one_off::run(context, service, &options, detach, quiet_pull).await
    }
}
