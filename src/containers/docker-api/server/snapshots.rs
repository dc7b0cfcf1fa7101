//! Handlers for [`orc_host::volume::snapshot::Snapshots`].

use std::str::FromStr;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use orc_base::Result;
use orc_host::stream::Lease;
use orc_host::volume::snapshot::{FREEZE_TIMEOUT, NodeDaemon, SnapshotRequest, Source};

use crate::server::call::Call;
use crate::server::reply::{self, BINARY, Reply};

async fn daemon(call: &mut Call) -> Result<(Arc<dyn NodeDaemon>, String)> {
    Ok((
        call.membership
            .node_daemon(call.query.get("node").unwrap_or_default())
            .await?,
        call.name.clone(),
    ))
}

fn number<T: FromStr + Default>(call: &Call, name: &str) -> Result<T> {
    Ok(call.query.number(name)?.unwrap_or_default())
}

/// `POST /orc/v1/snapshots`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let (daemon, _) = daemon(&mut call).await?;
    Ok(reply::lines(
        daemon.create_snapshot(&call.json().await?).await?,
    ))
}

/// `GET /orc/v1/snapshots/{id}`
pub(crate) async fn entries(mut call: Call) -> Result<Reply> {
    let ((daemon, id), source) = (daemon(&mut call).await?, number(&call, "source")?);
    Ok(reply::stream(
        BINARY,
        daemon.snapshot_entries(&id, source).await?,
    ))
}

/// `GET /orc/v1/snapshots/{id}/data`
pub(crate) async fn read(mut call: Call) -> Result<Reply> {
    let (source, entry, offset) = (
        number(&call, "source")?,
        number(&call, "entry")?,
        number(&call, "offset")?,
    );
    let (daemon, id) = daemon(&mut call).await?;
    let bytes = daemon.read_snapshot(&id, source, entry, offset).await?;
    Ok(reply::stream(BINARY, Box::pin(stream::iter([Ok(bytes)]))))
}

/// `GET /orc/v1/snapshots/{id}/archive`
pub(crate) async fn export(mut call: Call) -> Result<Reply> {
    let ((daemon, id), source) = (daemon(&mut call).await?, number(&call, "source")?);
    Ok(reply::stream(
        "application/x-tar",
        daemon.export_snapshot(&id, source).await?,
    ))
}

/// `POST /orc/v1/volumes/{name}/snapshot`
pub(crate) async fn export_volume(mut call: Call) -> Result<Reply> {
    let (daemon, name) = daemon(&mut call).await?;
    let request = SnapshotRequest {
        sources: vec![Source::volume(&name)],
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

/// `POST /orc/v1/snapshots/{id}/delta`
pub(crate) async fn delta(mut call: Call) -> Result<Reply> {
    let ((daemon, id), source) = (daemon(&mut call).await?, number(&call, "source")?);
    Ok(reply::stream(
        BINARY,
        daemon
            .snapshot_delta(&id, source, call.into_stream())
            .await?,
    ))
}

/// `GET /orc/v1/replicas/{id}/signature`
pub(crate) async fn signature(mut call: Call) -> Result<Reply> {
    let (daemon, id) = daemon(&mut call).await?;
    Ok(reply::stream(BINARY, daemon.replica_signature(&id).await?))
}

/// `PUT /orc/v1/replicas/{id}/delta`
pub(crate) async fn patch(mut call: Call) -> Result<Reply> {
    let (daemon, id) = daemon(&mut call).await?;
    reply::ok(&daemon.patch_replica(&id, call.into_stream()).await?)
}

/// `PUT /orc/v1/replicas/{id}/archive`
pub(crate) async fn fill(mut call: Call) -> Result<Reply> {
    let (daemon, id) = daemon(&mut call).await?;
    daemon.fill_replica(&id, call.into_stream()).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/replicas/{id}/install`
pub(crate) async fn install(mut call: Call) -> Result<Reply> {
    let (daemon, id) = daemon(&mut call).await?;
    daemon.install_replica(&id, &call.json().await?).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/volumes/{name}/standby`
pub(crate) async fn standby(mut call: Call) -> Result<Reply> {
    let (daemon, name) = daemon(&mut call).await?;
    daemon.update_standby(&name, &call.json().await?).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/standbys`
pub(crate) async fn standby_generations(mut call: Call) -> Result<Reply> {
    let (daemon, _) = daemon(&mut call).await?;
    reply::ok(&daemon.standby_generations().await?)
}

/// `GET /orc/v1/standbys/{name}/archive`
pub(crate) async fn export_standby(mut call: Call) -> Result<Reply> {
    let (daemon, name) = daemon(&mut call).await?;
    Ok(reply::stream(
        "application/x-tar",
        daemon.export_standby(&name).await?,
    ))
}
