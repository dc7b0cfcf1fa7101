//! The target that runs a project as services of the daemon's cluster.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orc_base::Result;
use orc_compose::converge::cluster::Cluster;
use orc_compose::job::reply::Reply;
use orc_compose::model::Project;
use orc_compose::plan::{self, Goal, Plan, Up};
use orc_compose::record::Location;
use orc_compose::stack::job::Job;
use orc_compose::stack::sidecars::with_sidecars;
use orc_compose::stack::{lifecycle, resources};
use orc_compose::state::observe::Observed;
use orc_compose::state::usage::Usage;
use orc_records::Sharing;

use crate::context::{ProjectContext, Target};
use crate::data::writers;
use crate::stack::{anonymous, release, removal};
use crate::{one_off, routes};

pub(super) struct ClusterTarget;

#[async_trait(?Send)]
impl Target for ClusterTarget {
    fn location(&self) -> Location {
        Location::Cluster
    }

    fn sharing(&self, _: bool) -> Sharing {
        Sharing::Both
    }

    fn needs_quorum(&self) -> bool {
        true
    }

    fn scope(&self, project: &Project, up: &Up) -> Result<BTreeSet<String>> {
        if up.no_deps {
            up.scope(project)
        } else {
            with_sidecars(project, &up.services)
        }
    }

    async fn has_workloads(&self, context: &ProjectContext<'_>) -> Result<bool> {
        Ok(!context.deployed().await?.services.is_empty()
            || !context.view().reported_containers().await?.is_empty())
    }

    async fn observe(&self, context: &ProjectContext<'_>) -> Result<Observed> {
        if context.world.is_scoped() {
            let mut images = context.world.host.list_images().await?;
            // A session lists only the deployed images, and no pull will find these.
            for service in context.project.services.values() {
                let name = service.image_name(&context.project.name);
                if service.pull_policy.as_deref() == Some("never")
                    && let Ok(image) = context.world.host.inspect_image(&name).await
                    && images.iter().all(|other| other.id != image.id)
                {
                    images.push(image);
                }
            }
            let mut observed = Observed::new(Vec::new(), Vec::new(), Vec::new(), images);
            observed.observed_at = context.world.now();
            return Ok(observed);
        }
        context.view().observe().await
    }

    async fn changed_volumes(
        &self,
        context: &ProjectContext<'_>,
        _: &Observed,
        up: &Up,
    ) -> Result<BTreeSet<String>> {
        if context.project.volumes.is_empty() || context.world.is_scoped() {
            return Ok(BTreeSet::new());
        }
        Ok(resources::changed_volumes(
            context.project,
            &context.deployed().await?,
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
                crate::stack::platforms::plan_for_nodes(context, observed, |project| {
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
                Ok(lifecycle::down(project, &context.deployed().await?, options)?.then(providers))
            }
            Goal::Stop(options) => {
                Ok(lifecycle::stop(project, &context.deployed().await?, options)?.then(local()?))
            }
            Goal::Start(options) => lifecycle::start(project, &context.deployed().await?, options),
            Goal::Restart(options) => {
                lifecycle::restart(project, &context.deployed().await?, options)
            }
            Goal::Kill(options) => lifecycle::kill(project, &context.deployed().await?, options),
            Goal::Remove(options) => {
                lifecycle::remove(project, &context.deployed().await?, options)
            }
        }?;
        if plan.cluster_actions().next().is_some() {
            anonymous::amend_plan(context, goal, &context.deployed().await?, &mut plan).await?;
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
        if context.project.has_providers() {
            let round = plan::plan(context.project, observed, &Goal::RunProviders(up.clone()))?;
            images = round.filter(release::runs_provider).then(images);
        }
        let up = Up {
            refreshed: true,
            ..up.clone()
        };
        Ok(images.then(release::plan(context, &up, observed).await?))
    }

    /// Does not wait for the update: the next change may be the fix for one that is stuck.
    async fn plan_rebuilt(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: &Observed,
    ) -> Result<Plan> {
        Ok(context
            .plan_from(&Goal::Up(up), observed)
            .await?
            .filter(|action| action.verb() != "wait"))
    }

    async fn create_one_off(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        job: &Job,
    ) -> Result<Reply> {
        one_off::on_cluster(context, up, job).await
    }

    async fn stopped_usages(
        &self,
        context: &ProjectContext<'_>,
        _: &Observed,
        services: &BTreeSet<&str>,
    ) -> Result<Vec<Usage>> {
        writers::stopped_on_cluster(context, services).await
    }

    async fn fetch_builds(&self, context: &ProjectContext<'_>, ids: BTreeSet<&String>) -> bool {
        for id in ids {
            let _ = context.world.membership.prefetch_image(id, "").await;
        }
        true
    }

    async fn wait_for_removal(&self, context: &ProjectContext<'_>) -> Result<()> {
        if context.has_cluster().await? {
            removal::wait_for_removal(&context.project.name, &*context.world.host).await?;
            routes::wait_for_withdrawal(context).await;
        }
        Ok(())
    }

    async fn prune(&self, context: &ProjectContext<'_>, _: &BTreeSet<String>) {
        crate::files::collect_on_cluster(context, false).await;
    }

    async fn cluster(&self, context: &ProjectContext<'_>) -> Result<Option<Cluster>> {
        Cluster::open(context.world.membership.clone(), &context.project.name)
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
                &lifecycle::abort_canaries(context.project, &context.deployed().await?),
                "rollback",
            )
            .await
    }
}
