//! Pulls a container's image, with the pod's pull secrets.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::{Error, Result};
use orc_host::image::Image;
use orc_notation::reference::Reference;
use orc_reconcile::object::ResourceExt;

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::execute::outcome::Failure;
use crate::images::credentials::credentials;
use crate::images::mounted;
use crate::images::source::Source;
use crate::sources;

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
    let record = |warning, reason: &str, message: String| {
        shared.record_container_event(pod, container, warning, reason, message);
    };
    let result = async {
        mounted::fetch(
            &shared.images,
            &mounted::mounts(&desired.extras().unwrap_or_default()),
        )
        .await?;
        if let Some(image) = shared.images.find_local(name, policy).await? {
            let message = format!("Container image {name:?} already present on machine");
            record(false, "Pulled", message);
            return Ok(image);
        }
        let credentials = pull_credentials(ctx, desired, name).await?;
        if policy != "Never" {
            record(false, "Pulling", format!("Pulling image {name:?}"));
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
            record(false, "Pulled", message);
        }
        Ok(pulled.image)
    };
    let error = match result.await {
        Ok::<_, Error>(image) => return Some(Ok(image)),
        Err(error) => error,
    };
    // A task's image may also be an ID, which is no reference.
    let reason = if !desired.is_task() && Reference::parse(name).is_err() {
        let message = format!("Failed to apply default image tag {name:?}: {error}");
        record(true, "InspectFailed", message);
        "InvalidImageName"
    } else if policy == "Never" {
        record(true, "ErrImageNeverPull", error.to_string());
        "ErrImageNeverPull"
    } else {
        let message = format!("Failed to pull image {name:?}: {error}");
        record(true, "Failed", message);
        "ErrImagePull"
    };
    // The remaining Events are for Kubernetes clients. They would crowd the cause out of `orc why`.
    if desired.is_task() {
        return Some(Err(Failure { reason, error }));
    }
    record(true, "Failed", format!("Error: {reason}"));
    if reason == "ErrImagePull" {
        record(false, "BackOff", format!("Back-off pulling image {name:?}"));
        record(true, "Failed", "Error: ImagePullBackOff".to_owned());
    }
    Some(Err(Failure { reason, error }))
}

/// The credentials for the image's registry from the pod's `imagePullSecrets`.
pub(super) async fn pull_credentials(
    ctx: &OperationContext,
    desired: &DesiredPod,
    image: &str,
) -> Result<Vec<orc_host::image::Credentials>> {
    let secrets = desired.spec().image_pull_secrets.iter().flatten();
    let names: BTreeSet<&str> = secrets
        .map(|secret| secret.name.as_str())
        .filter(|name| !name.is_empty())
        .collect();
    let objects = &*ctx.shared.deps.objects;
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        match sources::read_pull_secret(objects, desired.pod.namespace(), name).await? {
            Some(data) => found.push(data),
            // This is not an error: the image may be public.
            None => missing.push(name),
        }
    }
    if !missing.is_empty() {
        let message = format!(
            "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
            missing.join(", ")
        );
        let reason = "FailedToRetrieveImagePullSecret";
        ctx.shared.record_event(&desired.pod, true, reason, message);
    }
    Ok(credentials(found.iter(), image))
}
