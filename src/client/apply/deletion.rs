//! Finds the data that a deletion destroys, and waits for deleted objects to disappear.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::kinds::{NAMESPACE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STATEFUL_SET};
use orc_kube::{ObjectKind, Objects, Target};
use tokio::time::Instant;

use crate::manifest::Manifest;
use crate::send;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn wait_until_deleted(
    objects: &dyn Objects,
    manifests: &[Manifest],
    timeout: Duration,
) -> Result<()> {
    let deadline = Instant::now() + timeout;
    for manifest in manifests {
        let target = manifest.target();
        while let Some(object) = send::current(objects, &target).await? {
            // The object has been recreated.
            if !object.is_being_deleted() {
                break;
            }
            if Instant::now() >= deadline {
                let title = manifest.display_name();
                return Err(Error::timeout(format!(
                    "timed out waiting for {title} to be deleted: {}",
                    pending_reason(&object)
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

fn pending_reason(object: &orc_kube::Object) -> String {
    match object.finalizers().as_slice() {
        [] => "its node has not terminated it".to_owned(),
        finalizers => format!("blocked by finalizers: {}", finalizers.join(", ")),
    }
}

/// The namespace whose data is lost if `target` is deleted. Empty for a volume that no claim has.
pub async fn data_namespace(objects: &dyn Objects, target: &Target) -> Result<Option<String>> {
    let is = |kind: &ObjectKind| target.kind.storage() == kind.storage();
    let kinds = [
        &NAMESPACE,
        &PERSISTENT_VOLUME,
        &PERSISTENT_VOLUME_CLAIM,
        &STATEFUL_SET,
    ];
    if !kinds.into_iter().any(is) {
        return Ok(None);
    }
    let Some(object) = send::current(objects, target).await? else {
        return Ok(None);
    };
    let retention = [
        "spec",
        "persistentVolumeClaimRetentionPolicy",
        "whenDeleted",
    ];
    let namespace = if is(&NAMESPACE) {
        object.name()
    } else if is(&PERSISTENT_VOLUME) {
        object.text(&["spec", "claimRef", "namespace"])
    } else if is(&STATEFUL_SET) && object.text(&retention) != "Delete" {
        return Ok(None);
    } else {
        object.namespace()
    };
    Ok(Some(namespace.to_owned()))
}
