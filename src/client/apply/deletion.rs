//! Waits for deleted objects to disappear.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::Objects;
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
