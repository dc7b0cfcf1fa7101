//! Handlers for [`Backups`]. Repositories are in request bodies, because they include passwords.

use std::sync::Arc;

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::backup::{Backups, MAX_DOCUMENT_BYTES, Removal, Repository};

use crate::server::call::Call;
use crate::server::reply::{self, BINARY, Reply};

fn service(call: &Call) -> Result<Arc<dyn Backups>> {
    call.backups
        .clone()
        .ok_or_else(|| Error::unsupported("this server does not support backups"))
}

fn node(call: &Call) -> String {
    call.query.get("node").unwrap_or_default().to_owned()
}

fn item(call: &Call) -> Result<usize> {
    call.query
        .number("item")?
        .ok_or_else(|| Error::invalid("missing `item` parameter"))
}

/// `GET /orc/v1/backups/policies`
pub(crate) async fn policies(call: Call) -> Result<Reply> {
    reply::ok(&service(&call)?.policies().await?)
}

/// `GET /orc/v1/backups/policies/{subject}`
pub(crate) async fn policy(call: Call) -> Result<Reply> {
    reply::ok(&service(&call)?.policy(&call.name).await?)
}

/// `POST /orc/v1/backups/policies`
pub(crate) async fn set_policy(mut call: Call) -> Result<Reply> {
    service(&call)?
        .set_policy(call.json_up_to(MAX_DOCUMENT_BYTES).await?)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `DELETE /orc/v1/backups/policies/{subject}`
pub(crate) async fn remove_policy(call: Call) -> Result<Reply> {
    service(&call)?.remove_policy(&call.name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/backups/probe`
pub(crate) async fn probe(mut call: Call) -> Result<Reply> {
    reply::ok(
        &service(&call)?
            .probe(call.json_up_to(MAX_DOCUMENT_BYTES).await?)
            .await?,
    )
}

/// `GET /orc/v1/backups/deployments/{subject}`
pub(crate) async fn deployment(call: Call) -> Result<Reply> {
    reply::ok(&service(&call)?.deployment(&call.name).await?)
}

/// `POST /orc/v1/backups/deployments`
pub(crate) async fn set_deployment(mut call: Call) -> Result<Reply> {
    service(&call)?.set_deployment(call.json().await?).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/backups/prune`
pub(crate) async fn prune(mut call: Call) -> Result<Reply> {
    #[derive(serde::Deserialize)]
    struct Request {
        repository: Repository,
        removal: Removal,
    }
    let Request {
        repository,
        removal,
    } = call.json().await?;
    Ok(reply::lines(
        service(&call)?.prune(repository, removal).await?,
    ))
}

/// `POST /orc/v1/backups/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    Ok(reply::lines(
        service(&call)?
            .create(call.json_up_to(MAX_DOCUMENT_BYTES).await?)
            .await?,
    ))
}

/// `POST /orc/v1/backups/list`
pub(crate) async fn list(mut call: Call) -> Result<Reply> {
    reply::ok(&service(&call)?.list(call.json().await?).await?)
}

/// `POST /orc/v1/backups/check`
pub(crate) async fn check(mut call: Call) -> Result<Reply> {
    Ok(reply::lines(
        service(&call)?
            .check(call.json().await?, call.query.flag("read-data"))
            .await?,
    ))
}

/// `POST /orc/v1/backups/locate`
pub(crate) async fn locate(mut call: Call) -> Result<Reply> {
    reply::ok(
        &service(&call)?
            .locate(call.json_up_to(MAX_DOCUMENT_BYTES).await?)
            .await?,
    )
}

/// `POST /orc/v1/backups/sessions`
pub(crate) async fn open(mut call: Call) -> Result<Reply> {
    Ok(reply::lines(
        service(&call)?
            .open(call.json_up_to(MAX_DOCUMENT_BYTES).await?)
            .await?,
    ))
}

/// `GET /orc/v1/backups/sessions/{id}`
pub(crate) async fn manifest(call: Call) -> Result<Reply> {
    reply::ok(&service(&call)?.manifest(&call.name).await?)
}

/// `GET /orc/v1/backups/sessions/{id}/data`
pub(crate) async fn read(call: Call) -> Result<Reply> {
    Ok(reply::stream(
        BINARY,
        service(&call)?.read(&call.name, item(&call)?).await?,
    ))
}

/// `POST /orc/v1/backups/sessions/{id}/stage`
pub(crate) async fn stage(call: Call) -> Result<Reply> {
    Ok(reply::lines(
        service(&call)?
            .stage(&call.name, item(&call)?, &node(&call))
            .await?,
    ))
}

/// `POST /orc/v1/backups/replicas`
pub(crate) async fn stage_archive(call: Call) -> Result<Reply> {
    let (service, node) = (service(&call)?, node(&call));
    Ok(reply::lines(
        service.stage_archive(call.into_stream(), &node).await?,
    ))
}

/// `POST /orc/v1/backups/replicas/{id}/install`
pub(crate) async fn install(mut call: Call) -> Result<Reply> {
    let destination = call.json().await?;
    service(&call)?
        .install(&node(&call), &call.name, destination)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
