//! Handlers for [`Storage`].

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::StreamExt;
use hyper::StatusCode;
use orc_base::{Error, Result};

use crate::convert::path;
use crate::server::builds::split_line;
use crate::server::call::Call;
use crate::server::reply::{self, Reply, line};
use crate::storage::{MAX_HISTORY_BYTES, Storage};

/// The limit on the first line of a mirror's update.
const MAX_UPDATE_BYTES: usize = 128 << 20;

fn storage(call: &Call) -> Result<Arc<dyn Storage>> {
    let missing = || Error::unsupported("this server does not support client file storage");
    call.storage.clone().ok_or_else(missing)
}

/// `GET /orc/v1/compose/{project}/history`
pub(crate) async fn history(call: Call) -> Result<Reply> {
    reply::ok(&storage(&call)?.history(&call.name.parse()?).await?)
}

/// `PUT /orc/v1/compose/{project}/history`
pub(crate) async fn set_history(mut call: Call) -> Result<Reply> {
    let history = call.json_up_to(MAX_HISTORY_BYTES).await?;
    storage(&call)?
        .set_history(&call.name.parse()?, history)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/compose/{project}/lock`
pub(crate) async fn lock(call: Call) -> Result<Reply> {
    let lock = storage(&call)?.lock_project(&call.name.parse()?).await?;
    let lines = lock.map(|held| line(&held?, b"\n"));
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// `POST /orc/v1/staging/probe`
pub(crate) async fn probe(mut call: Call) -> Result<Reply> {
    let path: PathBuf = call.json().await?;
    reply::ok(&storage(&call)?.directory_identity(&path).await?)
}

/// `POST /orc/v1/staging`
pub(crate) async fn upload(call: Call) -> Result<Reply> {
    let lease = storage(&call)?.upload(call.into_stream()).await?;
    let lines = lease.map(|directory| line(&directory?, b"\n"));
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// `POST /orc/v1/mirrors`
pub(crate) async fn open_mirror(call: Call) -> Result<Reply> {
    let lease = storage(&call)?
        .open_mirror(call.query.required("key")?)
        .await?;
    let lines = lease.map(|directory| line(&directory?, b"\n"));
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// `PUT /orc/v1/mirrors/{name}`
pub(crate) async fn update_mirror(call: Call) -> Result<Reply> {
    let (storage, name) = (storage(&call)?, call.name.parse()?);
    let (update, tar) = split_line(call.into_stream(), "update", MAX_UPDATE_BYTES).await?;
    storage
        .update_mirror(&name, path::decode(&update)?, tar)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/staging/{name}`
pub(crate) async fn download(call: Call) -> Result<Reply> {
    let tar = storage(&call)?.download(&call.name.parse()?).await?;
    Ok(reply::stream("application/x-tar", tar))
}

/// `GET /orc/v1/compose/{project}/handover`
pub(crate) async fn handover(call: Call) -> Result<Reply> {
    reply::ok(&storage(&call)?.handover(&call.name.parse()?).await?)
}

/// `PUT /orc/v1/compose/{project}/handover`
pub(crate) async fn set_handover(mut call: Call) -> Result<Reply> {
    let journal = call.json().await?;
    storage(&call)?
        .set_handover(&call.name.parse()?, journal)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
