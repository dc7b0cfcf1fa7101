//! Handlers for [`ProjectFiles`]. If the `node` parameter is set, a manager forwards the request to that
//! node.

use std::sync::Arc;

use hyper::StatusCode;
use orc_base::Result;
use orc_host::volume::project_files::ProjectFiles;

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

async fn files(call: &mut Call) -> Result<Arc<dyn ProjectFiles>> {
    call.membership
        .project_files(call.query.get("node").unwrap_or_default())
        .await
}

/// `POST /orc/v1/project-files/inspect`
pub(crate) async fn inspect(mut call: Call) -> Result<Reply> {
    let (path, fingerprint) = (call.json().await?, call.query.flag("fingerprint"));
    reply::ok(
        &files(&mut call)
            .await?
            .inspect_path(path, fingerprint)
            .await?,
    )
}

/// `PUT /orc/v1/project-files/volumes/{name}`
pub(crate) async fn seed(mut call: Call) -> Result<Reply> {
    let (files, name) = (files(&mut call).await?, call.name.clone());
    files.seed_volume(&name, call.into_stream()).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/project-files/volumes/{name}`
pub(crate) async fn attach(mut call: Call) -> Result<Reply> {
    let (files, request) = (files(&mut call).await?, call.json().await?);
    files.attach_volume(&call.name, &request).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/project-files/versions/{name}`
pub(crate) async fn moved_version(mut call: Call) -> Result<Reply> {
    let files = files(&mut call).await?;
    reply::ok(&files.moved_version(&call.name).await?)
}

/// `DELETE /orc/v1/project-files/volumes/{name}`
pub(crate) async fn release(mut call: Call) -> Result<Reply> {
    let files = files(&mut call).await?;
    reply::ok(&files.release_volume(&call.name).await?)
}

/// `POST /orc/v1/cluster/images/prefetch`
pub(crate) async fn prefetch_image(call: Call) -> Result<Reply> {
    let (name, node) = (call.query.required("name")?, call.query.get("node"));
    call.membership
        .prefetch_image(name, node.unwrap_or_default())
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/cluster/images/sync`
pub(crate) async fn sync_images(call: Call) -> Result<Reply> {
    call.membership
        .sync_images(call.query.get("project"))
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/cluster/images/platform`
pub(crate) async fn image_platform(call: Call) -> Result<Reply> {
    let name = call.query.required("name")?;
    reply::ok(&call.membership.image_platform(name).await?)
}

/// `POST /orc/v1/cluster/images/adopt`
pub(crate) async fn adopt_image(call: Call) -> Result<Reply> {
    call.membership
        .adopt_image(call.query.required("name")?)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
