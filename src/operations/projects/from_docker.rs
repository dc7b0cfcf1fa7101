//! The steps of `up --from-docker` in orc. It is a handover whose source only the client can reach.

use orc_base::{Context, Result};
use orc_compose::job::notice::Report;
use orc_compose::job::reply::Reply;
use orc_compose::job::request::DockerStep;
use orc_compose::plan::handover::whole_project;
use orc_compose::plan::{Down, Up};
use orc_compose::record::Location;

use crate::context::ProjectContext;
use crate::data::journal;
use crate::files::transfer::wait_until_reported;
use crate::handover;
use crate::protection::settings;
use crate::release::state::RecordedState;
use crate::release::up;

pub(crate) async fn run(context: &ProjectContext<'_>, step: DockerStep) -> Result<Reply> {
    context.lock_unchecked().await?;
    let is_on_cluster = context.location() == Location::Cluster;
    match step {
        DockerStep::RunProviders(options) => context.run_providers(&options, "up").await?,
        DockerStep::Preview {
            up,
            images,
            volumes,
        } => {
            let (mut observed, mut project) = (context.observe().await?, context.project.clone());
            images
                .iter()
                .for_each(|name| observed.assume_new_image(name));
            // A cluster looks for external volumes on its nodes.
            for volume in project.volumes.values_mut().filter(|_| is_on_cluster) {
                volume.external &= !volumes.contains_key(&volume.name);
            }
            for (name, labels) in volumes {
                observed.volumes.entry(name).or_default().labels = labels;
            }
            let context = &context.with_project(&project);
            let plan = context.target.preview(context, &up, &observed).await?;
            context.warn_all(&plan.warnings);
            context.execute(&plan, "up").await?;
        }
        DockerStep::AdoptVolumes { anonymous, .. } if !is_on_cluster => {
            journal::inherit(context, anonymous).await?;
        }
        DockerStep::AdoptVolumes {
            mut anonymous,
            named,
        } => {
            let node = context.world.active_node().await?.id;
            anonymous
                .values_mut()
                .flatten()
                .for_each(|replica| replica.node.clone_from(&node));
            journal::inherit(context, anonymous).await?;
            handover::volumes::write_journal(context).await?;
            for name in named {
                let reported = wait_until_reported(&*context.world.membership, &name, "").await;
                reported.context(|| format!("create volume {name}"))?;
            }
        }
        DockerStep::Validate(options) => {
            return Ok(Reply::Remaining(
                handover::validate(context, options, None).await?.0.into(),
            ));
        }
        DockerStep::Release(up) => {
            up::converge(context, up, context.observe().await?, "up").await?;
            journal::finish(context).await?;
        }
        DockerStep::Conclude(options) => {
            up::conclude(context, &options, context.turn.holder.since).await?;
        }
        DockerStep::Withdraw => {
            withdraw(&context.with_project(&whole_project(context.project))).await?;
        }
    }
    Ok(Reply::Done)
}

async fn withdraw(context: &ProjectContext<'_>) -> Result<()> {
    context
        .apply(&handover::down_goal(&Up::default()), "down")
        .await?;
    context.target.wait_for_removal(context).await?;
    let mut state = RecordedState::open(context, context.observe().await?).await?;
    state.forget(
        context,
        &Down {
            volumes: true,
            ..Down::default()
        },
    );
    state.record.data = Default::default();
    state.save(context).await;
    settings::unregister(context).await
}
