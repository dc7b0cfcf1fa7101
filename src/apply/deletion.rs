//! Waits for deleted objects to disappear.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::Objects;
use tokio::time::Instant;

use crate::manifest::Manifest;
use crate::send;

/// Between two looks at what is to go.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);

/// Waits until none of the objects is there.
pub async fn until_gone(objects: &dyn Objects, all: &[Manifest], limit: Duration) -> Result<()> {
    let deadline = Instant::now() + limit;
    for manifest in all {
        let target = manifest.target();
        while let Some(object) = send::current(objects, &target).await? {
            // Somebody made it anew.
            if !object.is_being_deleted() {
                break;
            }
            if Instant::now() >= deadline {
                let title = manifest.title();
                return Err(Error::timeout(format!(
                    "timed out waiting for {title} to be deleted: {}",
                    why(&object)
                )));
            }
            tokio::time::sleep(BETWEEN_LOOKS).await;
        }
    }
    Ok(())
}

fn why(object: &orc_kube::Object) -> String {
    match object.finalizers().as_slice() {
        [] => "its node has not terminated it".to_owned(),
        all => format!("blocked by finalizers: {}", all.join(", ")),
    }
}
