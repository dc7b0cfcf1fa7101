//! Converts EROFS layers into directories in the background. The task ends when none is left.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_base::duty::Duty;
use orc_notation::digest::Digest;

use crate::container::lifecycle::Phase;
use crate::core::{Core, blocking};
use crate::system::usage::images_used_by;

/// A conversion waits for containers, builds and free space, which have no event in common.
const INTERVAL: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

pub(crate) async fn run(core: Arc<Core>) {
    let mut duty = Duty::new("layer-conversion", MAX_RETRY_DELAY);
    loop {
        let core = core.clone();
        let convert = blocking(move || core.images.store().convert_layers(&|| users(&core)));
        if duty.attempt(convert).await == Some(true) {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The images that containers have mounted, and since when.
fn users(core: &Core) -> Vec<(Digest, Time)> {
    let mut users = Vec::new();
    for container in core.containers.all() {
        let since = match container.phase() {
            Phase::Running { started_at, .. } => started_at,
            // A start, a copy or an export, which may have looked up the layers at any time.
            _ if container.op_lock.try_lock().is_err() => Time::from_secs(0),
            _ => continue,
        };
        let images = images_used_by(&container.record());
        users.extend(
            images
                .iter()
                .filter_map(|id| Some((id.parse().ok()?, since))),
        );
    }
    for record in core.debug_sessions.records() {
        let images = images_used_by(&record).into_iter();
        users.extend(images.filter_map(|id| Some((id.parse().ok()?, record.created))));
    }
    users
}
