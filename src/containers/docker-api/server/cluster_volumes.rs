//! Handlers for [`orc_host::swarm::volumes::ClusterVolumes`].

use hyper::StatusCode;
use orc_base::Result;

use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `GET /orc/v1/cluster/volumes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let volumes = call.membership.volumes().await?;
    reply::ok(&volumes.cluster_volumes().await?)
}

/// `POST /orc/v1/cluster/volumes/prepare`
pub(crate) async fn prepare(mut call: Call) -> Result<Reply> {
    let request = call.json().await?;
    let volumes = call.membership.volumes().await?;
    reply::ok(&volumes.prepare_volumes(&request).await?)
}

/// `DELETE /orc/v1/cluster/volumes/{name}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    let (volumes, force) = (call.membership.volumes().await?, call.query.flag("force"));
    reply::ok(&volumes.remove_cluster_volume(&call.name, force).await?)
}

/// `POST /orc/v1/cluster/volumes/{name}/move`
pub(crate) async fn move_volume(call: Call) -> Result<Reply> {
    let (volumes, node) = (
        call.membership.volumes().await?,
        call.query.required("node")?,
    );
    let events = volumes.move_volume(&call.name, node).await?;
    Ok(reply::lines(events))
}

/// `GET /orc/v1/cluster/volumes/{name}/archive`
pub(crate) async fn export(call: Call) -> Result<Reply> {
    let (volumes, node) = (
        call.membership.volumes().await?,
        call.query.required("node")?,
    );
    let tar = volumes.export_from(node, &call.name).await?;
    Ok(reply::stream("application/x-tar", tar))
}

/// `PUT /orc/v1/cluster/volumes/{name}/archive`
pub(crate) async fn import(call: Call) -> Result<Reply> {
    let (node, replace) = (
        call.query.required("node")?.to_owned(),
        call.query.flag("replace"),
    );
    let (volumes, name) = (call.membership.volumes().await?, call.name.clone());
    volumes
        .import_into(&node, &name, call.into_stream(), replace)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/cluster/volumes/{name}/bind`
pub(crate) async fn bind(call: Call) -> Result<Reply> {
    let volumes = call.membership.volumes().await?;
    volumes
        .bind_volume(&call.name, call.query.required("node")?)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `GET /orc/v1/cluster/standbys`
pub(crate) async fn standbys(call: Call) -> Result<Reply> {
    reply::ok(&call.membership.volumes().await?.standbys().await?)
}

/// `POST /orc/v1/cluster/standbys`
pub(crate) async fn set_standbys(mut call: Call) -> Result<Reply> {
    let request = call.json().await?;
    call.membership
        .volumes()
        .await?
        .set_standbys(&request)
        .await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// `POST /orc/v1/cluster/volumes/{name}/failover`
pub(crate) async fn fail_over(call: Call) -> Result<Reply> {
    let volumes = call.membership.volumes().await?;
    reply::ok(
        &volumes
            .fail_over(&call.name, call.query.get("node"), call.query.flag("force"))
            .await?,
    )
}
