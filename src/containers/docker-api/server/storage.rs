//! Handlers for the directories that a client shares with the daemon or mirrors to it.

use std::path::PathBuf;

use hyper::StatusCode;
use orc_base::Result;

use crate::convert::path;
use crate::server::builds::split_line;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `POST /orc/v1/staging/probe`
pub(crate) async fn probe(mut call: Call) -> Result<Reply> {
    let path: PathBuf = call.json().await?;
    reply::ok(&call.storage()?.directory_identity(&path).await?)
}

/// `PUT /orc/v1/mirrors/{name}`
pub(crate) async fn update_mirror(call: Call) -> Result<Reply> {
    let (storage, name) = (call.storage()?, call.name.parse()?);
    let (update, tar) = split_line(call, "update").await?;
    storage
        .update_mirror(&name, path::decode(&update)?, tar)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
