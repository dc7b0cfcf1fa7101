//! The target that runs a project as containers of one daemon.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orc_base::Result;
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::Reply;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::record::{Location, Record};
use orc_compose::stack::job::Job;
use orc_compose::state::observe::Observed;
use orc_compose::state::usage::Usage;
use orc_host::image::Image;
use orc_records::Sharing;

use crate::context::{ProjectContext, Target};
use crate::data::writers;
use crate::release::{canary, old_builds};
use crate::{files, one_off};

pub(super) struct HostTarget;

#[async_trait(?Send)]
impl Target for HostTarget {
    fn location(&self) -> Location {
        Location::Host
    }

    fn sharing(&self, was_on_cluster: bool) -> Sharing {
        if was_on_cluster {
            Sharing::HostFirst
        } else {
            Sharing::Host
        }
    }

    fn needs_quorum(&self) -> bool {
        false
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

    async fn plan_rebuilt(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: &Observed,
    ) -> Result<Plan> {
        self.plan(context, &Goal::Up(up), observed).await
    }

    async fn create_one_off(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        job: &Job,
    ) -> Result<Reply> {
        one_off::on_host(context, &up, job).await
    }

    async fn stopped_usages(
        &self,
        context: &ProjectContext<'_>,
        observed: &Observed,
        services: &BTreeSet<&str>,
    ) -> Result<Vec<Usage>> {
        writers::stopped_on_host(context, observed, services).await
    }

    async fn remove_old_builds(
        &self,
        context: &ProjectContext<'_>,
        record: &Record,
        images: &[Image],
    ) {
        old_builds::remove(context, record, images).await;
    }

    async fn prune(&self, context: &ProjectContext<'_>, replaced: &BTreeSet<String>) {
        let host = &context.world.host;
        for id in replaced {
            if host
                .inspect_image(id)
                .await
                .is_ok_and(|image| image.tags.is_empty())
            {
                let _ = host.remove_image(id, false).await;
            }
        }
    }

    async fn finish(&self, context: &ProjectContext<'_>, goal: &Goal) -> Result<()> {
        if matches!(goal, Goal::Up(_) | Goal::Down(_)) {
            files::collect_on_host(context, matches!(goal, Goal::Down(down) if down.volumes)).await;
        }
        if matches!(goal, Goal::Up(up) if up.start) {
            report_blocked_ports(context).await;
        }
        Ok(())
    }

    async fn on_interrupt(&self, context: &ProjectContext<'_>) -> Result<()> {
        canary::abort(context).await
    }
}

pub(crate) async fn report_blocked_ports(context: &ProjectContext<'_>) {
    let mut ports = context.world.host.blocked_ports().await.unwrap_or_default();
    if !ports.is_empty() {
        let containers = context.view().containers(&[]).await.unwrap_or_default();
        ports.retain(|port| {
            containers
                .iter()
                .any(|container| port.container.as_ref() == Some(&container.id))
        });
        context.notice(Notice::BlockedPorts(ports));
    }
}
