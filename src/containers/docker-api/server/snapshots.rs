//! The handler that exports a snapshot of a volume.

use futures_util::StreamExt;
use orc_base::Result;
use orc_host::stream::Lease;
use orc_host::volume::snapshot::{FREEZE_TIMEOUT, SnapshotRequest, Source};

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `POST /orc/v1/volumes/{name}/snapshot`
pub(crate) async fn export_volume(call: Call) -> Result<Reply> {
    let daemon = call.membership.node_daemon(call.node()).await?;
    let request = SnapshotRequest {
        sources: vec![Source::volume(&call.name)],
        copy_within: None,
        freeze_timeout: FREEZE_TIMEOUT,
    };
    let snapshot = Lease::acquire(daemon.create_snapshot(&request).await?).await?;
    let tar = daemon
        .export_snapshot(&snapshot.value.id, 0)
        .await?
        .inspect(move |_| {
            let _held = &snapshot;
        });
    Ok(reply::stream("application/x-tar", Box::pin(tar)))
}
