//! Dispatches a pod operation to the function that executes it.

use crate::execute::context::OperationContext;
use crate::execute::outcome::Outcome;
use crate::execute::{create, image, probe, projection, remove, sandbox, stop};
use crate::lifecycle::operation::Operation;

/// Executes an operation. Returns `None` if it is no longer needed.
pub(crate) async fn execute(ctx: OperationContext, operation: &Operation) -> Option<Outcome> {
    Some(match operation {
        Operation::CreateSandbox => Outcome::Sandbox(sandbox::sandbox(&ctx).await?),
        Operation::PullImage { container } => Outcome::Image(image::image(&ctx, container).await?),
        Operation::SyncVolumes => Outcome::Projected(projection::volumes(&ctx).await?),
        Operation::Start {
            container,
            restart_count,
            backoff,
        } => create::start(&ctx, container, *restart_count, *backoff).await?,
        Operation::Stop {
            container,
            id,
            until,
            ..
        } => Outcome::Stopped(stop::stop(&ctx, container, id, *until).await),
        Operation::Resize { id, resources, .. } => {
            let update = orc_host::container::update::ContainerUpdate {
                resources: (**resources).clone(),
                restart: None,
            };
            Outcome::Resized(
                ctx.shared
                    .deps
                    .host
                    .update_container(id, &update)
                    .await
                    .map(drop),
            )
        }
        Operation::Kill { id, .. } => Outcome::Stopped(stop::kill(&ctx, id).await),
        Operation::Probe {
            container,
            id,
            kind: purpose,
        } => {
            let started_at = ctx.shared.now();
            let result = probe::probe(&ctx, container, id, *purpose).await?;
            Outcome::Probed {
                probe_result: result,
                started_at,
            }
        }
        Operation::Remove { id, .. } => Outcome::Removed(remove::container(&ctx, id).await),
        Operation::RemoveSandbox => Outcome::SandboxRemoved(remove::sandbox(&ctx).await),
        Operation::CleanUp => Outcome::CleanedUp(remove::pod_resources(&ctx).await),
        Operation::Delete => Outcome::Deleted(remove::pod_object(&ctx).await?),
    })
}
