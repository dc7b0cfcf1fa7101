//! Pulls a container's image, with the pod's pull secrets.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::Result;
use orc_host::image::Image;
use orc_reconcile::object::ResourceExt;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::execute::outcome::Failure;
use crate::images::credentials::credentials;
use crate::images::mounted;
use crate::images::source::Source;
use crate::sources;
use crate::translate::inputs::SourceKind;

/// Ensures that the container's image is present, according to its pull policy.
pub(crate) async fn image(
    ctx: &OperationContext,
    container: &str,
) -> Option<Result<Arc<Image>, Failure>> {
    let (desired, container) = ctx.container(container)?;
    let (shared, pod) = (&ctx.shared, &desired.pod);
    let name = container.image();
    let policy = container.spec.image_pull_policy.as_deref();
    let policy = policy.unwrap_or("IfNotPresent");
    let result = async {
        mounted::fetch(
            &shared.images,
            &mounted::mounts(&desired.extras().unwrap_or_default()),
        )
        .await?;
        if let Some(image) = shared.images.find_local(name, policy).await? {
            let message = format!("Container image {name:?} already present on machine");
            shared.record_event(pod, false, "Pulled", message);
            return Ok(image);
        }
        let credentials = pull_credentials(ctx, desired, name).await?;
        if policy != "Never" {
            shared.record_event(pod, false, "Pulling", format!("Pulling image {name:?}"));
        }
        let pulled = shared.images.pull(name, policy, credentials).await?;
        if let Some((source, elapsed)) = &pulled.from {
            let origin = match source {
                Source::Node(node) => format!(" from node {node}"),
                Source::Registry | Source::Local => String::new(),
            };
            let size = pulled.image.size_bytes;
            let message = format!(
                "Successfully pulled image {name:?}{origin} in {elapsed:.3?}. Image size: {size} bytes."
            );
            shared.record_event(pod, false, "Pulled", message);
        }
        Ok(pulled.image)
    };
    let result: Result<Arc<Image>> = result.await;
    let reason = match policy {
        "Never" => "ErrImageNeverPull",
        _ => "ErrImagePull",
    };
    if let Err(error) = &result {
        let message = format!("Failed to pull image {name:?}: {error}");
        shared.record_event(pod, true, "Failed", message);
    }
    Some(result.map_err(Failure::with_reason(reason)))
}

/// The credentials for the image's registry from the pod's `imagePullSecrets`.
async fn pull_credentials(
    ctx: &OperationContext,
    desired: &DesiredPod,
    image: &str,
) -> Result<Vec<orc_host::image::Credentials>> {
    let secrets = desired.spec().image_pull_secrets.iter().flatten();
    let names: BTreeSet<(SourceKind, String)> = secrets
        .map(|secret| (SourceKind::Secret, secret.name.clone()))
        .collect();
    let objects = &*ctx.shared.deps.objects;
    // A missing Secret is not an error: the image may be public.
    let found = sources::read(objects, desired.pod.namespace(), names).await?;
    Ok(credentials(found.values().flatten(), image))
}
