//! The writable layers of a Compose service's containers, which outlive `compose stop` and a reboot as on one host.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Result;
use orc_base::duty::Duty;
use orc_host::Host;
use orc_host::container::sandbox::LayerSource;
use orc_host::storage::in_use::ReferenceKind;
use orc_host::swarm::KEEPS_LAYERS;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::slots::pod_layers;
use orc_swarm::keys::LAYERS_NODE;

use crate::desired::{DesiredPod, PodContainer};
use crate::execute::context::OperationContext;
use crate::execute::outcome::ignore_not_found;

/// How soon the layers of a service that was removed or changed while it was stopped are deleted.
const COLLECTION_INTERVAL: Duration = Duration::from_secs(30);

fn layer_name(desired: &DesiredPod, container: &PodContainer) -> Option<String> {
    Some(format!(
        "{}.{}",
        pod_layers(&desired.pod)?,
        container.name()
    ))
}

/// Keeps the layers of a pod that is removed because its service was stopped.
pub(super) async fn keep(ctx: &OperationContext) -> Result<()> {
    let stopped = ctx
        .desired_pod()
        .filter(|desired| desired.pod.annotations().contains_key(KEEPS_LAYERS));
    let Some(desired) = stopped else {
        return Ok(());
    };
    for container in &desired.containers {
        if let Some(last) = ctx.state.last_attempt(container.name())
            && let Some(name) = layer_name(desired, container)
        {
            ignore_not_found(ctx.shared.deps.host.keep_layer(&last.id, &name).await)?;
        }
    }
    Ok(())
}

/// Gives the new container `id` the layer of the pod's previous container, or of its stopped predecessor.
pub(super) async fn inherit(
    ctx: &OperationContext,
    (desired, container): (&DesiredPod, &PodContainer),
    id: &str,
    image_id: &str,
) -> Result<()> {
    let deps = &ctx.shared.deps;
    let name = layer_name(desired, container)
        .filter(|_| desired.pod.annotations().get(LAYERS_NODE) == Some(&deps.node));
    let source = match (ctx.state.last_attempt(container.name()), &name) {
        _ if !container.is_compose => return Ok(()),
        (Some(last), _) if last.image_id == image_id => LayerSource::Container(&last.id),
        (None, Some(name)) => LayerSource::Kept(name),
        _ => return Ok(()),
    };
    ignore_not_found(deps.host.inherit_layer(id, source).await)
}

/// Deletes the kept layers that no service will start with. Never returns.
pub(crate) async fn collect(host: Arc<dyn Host>) {
    let mut duty = Duty::new("kept-layers", COLLECTION_INTERVAL);
    loop {
        tokio::time::sleep(COLLECTION_INTERVAL).await;
        duty.attempt(remove_unused(&*host)).await;
    }
}

async fn remove_unused(host: &dyn Host) -> Result<()> {
    // A layer is referred to before it is kept, so it must be listed first.
    let kept = host.kept_layers().await?;
    if kept.is_empty() {
        return Ok(());
    }
    let used = host.references(ReferenceKind::Data).await?.layers;
    for name in kept {
        if !name
            .rsplit_once('.')
            .is_some_and(|(slot, _)| used.contains(slot))
        {
            host.remove_kept_layer(&name).await?;
        }
    }
    Ok(())
}
