//! Handlers for the state, the record and the lock of a Compose project on a cluster.

use futures_util::StreamExt;
use hyper::StatusCode;
use orc_base::Result;

use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};

/// `GET /orc/v1/cluster/projects/{project}/state`
pub(crate) async fn state(call: Call) -> Result<Reply> {
    reply::ok(
        &call
            .membership
            .services()
            .await?
            .project_state(&call.name)
            .await?,
    )
}

/// `GET /orc/v1/cluster/projects/{project}/changes`
pub(crate) async fn changes(call: Call) -> Result<Reply> {
    let changes = call
        .membership
        .services()
        .await?
        .watch_project(&call.name)
        .await?;
    Ok(reply::stream(
        "application/json",
        changes.map(|change| line(&change?, b"\n")).boxed(),
    ))
}

/// `GET /orc/v1/cluster/projects/{project}/history`
pub(crate) async fn history(call: Call) -> Result<Reply> {
    reply::ok(
        &call
            .membership
            .services()
            .await?
            .shared_history(&call.name)
            .await?,
    )
}

/// `PUT /orc/v1/cluster/projects/{project}/history`
pub(crate) async fn set_history(mut call: Call) -> Result<Reply> {
    let history = call.json().await?;
    call.membership
        .services()
        .await?
        .set_shared_history(&call.name, &history)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/cluster/projects/{project}/lock`
pub(crate) async fn lock(call: Call) -> Result<Reply> {
    let lock = call
        .membership
        .services()
        .await?
        .lock_project_in_cluster(&call.name)
        .await?;
    Ok(reply::stream(
        "application/json",
        lock.map(|held| line(&held?, b"\n")).boxed(),
    ))
}
