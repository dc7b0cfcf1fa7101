//! Removes a pod's containers, sandbox and volumes from the engine, and then deletes the Pod object.
//!
//! Each removal is attempted even if an earlier one failed, and all are idempotent.

use orc_base::{Context, Error, Result};
use orc_host::container::RemoveOptions;
use orc_host::volume::csi;
use orc_kube::kinds::POD;
use orc_kube::{DeleteOptions, Deleted, Reason, Target};
use orc_reconcile::object::ResourceExt;

use crate::execute::context::OperationContext;
use crate::execute::outcome::ignore_not_found;
use crate::execute::{anonymous_volumes, layers};
use crate::naming;
use crate::pod_state::DesiredState;

/// Removes a container. Its anonymous volumes are removed too, unless they are preserved or the managers may
/// have lost the pod.
pub(crate) async fn container(ctx: &OperationContext, id: &str) -> Result<()> {
    let host = &ctx.shared.deps.host;
    let is_unknown = matches!(
        ctx.state.desired,
        DesiredState::Gone {
            is_deleted: false,
            ..
        }
    );
    let removed = async {
        let options = RemoveOptions {
            force: true,
            volumes: !is_unknown
                && !anonymous_volumes::outlive_container(&host.inspect_container(id).await?),
        };
        host.remove_container(id, options).await
    };
    ignore_not_found(removed.await).context(|| format!("remove container {}", naming::short_id(id)))
}

/// Removes the sandbox of a pod, if it has one, and unpublishes its CSI volumes.
pub(crate) async fn sandbox(ctx: &OperationContext) -> Result<()> {
    let host = &ctx.shared.deps.host;
    if let Some(sandbox) = &ctx.state.sandbox {
        host.remove_sandbox(&sandbox.id)
            .await
            .context(|| format!("remove sandbox {}", sandbox.spec.name))?;
    }
    let Some(node) = host.csi().filter(|_| ctx.state.has_csi_volumes) else {
        return Ok(());
    };
    let mut errors = Vec::new();
    for volume in host.list_known_volumes().await? {
        if volume.driver == csi::DRIVER && volume.labels.get(naming::UID) == Some(&ctx.uid) {
            errors.extend(
                node.unpublish(&volume.name)
                    .await
                    .context(|| format!("unpublish volume {}", volume.name))
                    .err(),
            );
        }
    }
    Error::all(errors).inspect_err(|error| match ctx.desired_pod() {
        Some(desired) => {
            ctx.shared
                .record_event(&desired.pod, true, "FailedUnmount", error.to_string());
        }
        None => ctx
            .shared
            .record_node_warning("FailedUnmount", error.to_string()),
    })
}

/// Removes the containers, the sandbox and the volumes of a pod.
pub(crate) async fn pod_resources(ctx: &OperationContext) -> Result<()> {
    let host = &ctx.shared.deps.host;
    layers::keep(ctx).await?;
    let mut errors = Vec::new();
    for id in ctx.state.attempts.keys() {
        errors.extend(container(ctx, id).await.err());
    }
    errors.extend(sandbox(ctx).await.err());
    if ctx.state.has_volumes {
        for volume in host.list_known_volumes().await? {
            if volume.driver != csi::DRIVER && volume.labels.get(naming::UID) == Some(&ctx.uid) {
                errors.extend(ignore_not_found(host.remove_volume(&volume.name, true).await).err());
            }
        }
    }
    Error::all(errors)
}

/// Deletes the Pod object of a terminated pod. Returns false if it was only marked for deletion.
pub(crate) async fn pod_object(ctx: &OperationContext) -> Option<Result<bool>> {
    let pod = &ctx.desired_pod()?.pod;
    let options = DeleteOptions {
        grace_period_seconds: Some(0),
        uid: Some(pod.uid().to_owned()),
        ..DeleteOptions::default()
    };
    let target = Target::new(&POD, pod.namespace(), pod.name());
    let deleted = ctx.shared.deps.objects.delete(&target, &options).await;
    Some(match deleted {
        Ok(Deleted::Gone(_)) => Ok(true),
        Ok(Deleted::Marked(_)) => Ok(false),
        // The pod is already gone, or another pod has its name.
        Err(status) if matches!(status.reason(), Reason::NotFound | Reason::Conflict) => Ok(true),
        Err(status) => Err(status).context(|| "delete the Pod object"),
    })
}
