//! Dispatches a pod operation to the function that executes it.

use crate::execute::context::OperationContext;
use crate::execute::outcome::Outcome;
use crate::execute::{admit, create, image, probe, projection, remove, resize, sandbox, stop};
use crate::lifecycle::operation::Operation;

/// Executes an operation. Returns `None` if it is no longer needed.
pub(crate) async fn execute(ctx: OperationContext, operation: &Operation) -> Option<Outcome> {
    Some(match operation {
        Operation::Admit => Outcome::Admission(admit::admit(&ctx).await?),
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
            after,
            ..
        } => Outcome::Stopped(stop::stop(&ctx, container, id, *until, after).await),
        Operation::Resize { id, resources, .. } => {
            Outcome::Resized(resize::resize(&ctx, id, resources).await)
        }
        Operation::ResizeSandbox { id, resources } => {
            Outcome::Resized(resize::resize_sandbox(&ctx, id, resources).await)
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
