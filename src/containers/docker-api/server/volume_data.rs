//! Handlers for [`VolumeData`].

use std::sync::Arc;

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::volume::VolumeData;

use crate::server::call::Call;
use crate::server::reply::{self, BINARY, Reply};

fn service_and_name(call: &Call) -> Result<(Arc<dyn VolumeData>, String)> {
    let missing = || Error::unsupported("this server does not support copying volumes");
    Ok((
        call.volume_data.clone().ok_or_else(missing)?,
        call.name.clone(),
    ))
}

/// `GET /orc/v1/volumes/{name}/archive`
pub(crate) async fn export(call: Call) -> Result<Reply> {
    let (data, name) = service_and_name(&call)?;
    Ok(reply::stream(
        "application/x-tar",
        data.export_volume(&name).await?,
    ))
}

/// `PUT /orc/v1/volumes/{name}/archive`
pub(crate) async fn import(call: Call) -> Result<Reply> {
    let ((data, name), replace) = (service_and_name(&call)?, call.query.flag("replace"));
    data.import_volume(&name, call.into_stream(), replace)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/volumes/{name}/changes`
pub(crate) async fn changes(call: Call) -> Result<Reply> {
    let (data, name) = service_and_name(&call)?;
    Ok(reply::stream(
        BINARY,
        data.volume_changes(&name, call.into_stream()).await?,
    ))
}

/// `POST /orc/v1/replicas`
pub(crate) async fn create_replica(call: Call) -> Result<Reply> {
    let lease = service_and_name(&call)?.0.create_replica().await?;
    Ok(reply::lines(lease))
}

/// `GET /orc/v1/replicas/{id}`
pub(crate) async fn manifest(call: Call) -> Result<Reply> {
    let (data, id) = service_and_name(&call)?;
    Ok(reply::stream(BINARY, data.replica_manifest(&id).await?))
}

/// `PUT /orc/v1/replicas/{id}`
pub(crate) async fn update_replica(call: Call) -> Result<Reply> {
    let ((data, id), verify) = (service_and_name(&call)?, call.query.flag("verify"));
    data.update_replica(&id, call.into_stream(), verify).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/replicas/{id}/commit`
pub(crate) async fn commit_replica(mut call: Call) -> Result<Reply> {
    let (data, id) = service_and_name(&call)?;
    data.commit_replica(&id, &call.json().await?).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/volumes/{name}/retain`
pub(crate) async fn retain(mut call: Call) -> Result<Reply> {
    let (data, name) = service_and_name(&call)?;
    data.retain_volume(&name, &call.json().await?).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
