//! Handlers for cluster membership: init, join, leave, tokens, certificates, backup and restore.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use orc_base::{Error, Kind, Result};
use orc_host::swarm::{InitSpec, LocalState, Rotate};
use serde_json::Value;

use crate::convert::cluster;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::cluster as wire;

/// `GET /swarm`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let current = call.membership.cluster().await?;
    reply::ok(&wire::Cluster {
        orc_cluster: call.is_extended().then(|| Box::new(current.clone())),
        ..cluster::to_wire(&current)
    })
}

/// `POST /swarm/init`
pub(crate) async fn init(mut call: Call) -> Result<Reply> {
    let mut body: wire::InitBody = call.json().await?;
    body.spec = wire::canonical_spec(body.spec);
    let node = call.membership.init(&cluster::init_spec(&body)?).await?;
    reply::ok(&node)
}

/// `POST /swarm/join`
pub(crate) async fn join(mut call: Call) -> Result<Reply> {
    let body: wire::JoinBody = call.json().await?;
    call.membership.join(&cluster::join_spec(&body)?).await?;
    Ok(reply::empty(StatusCode::OK))
}

/// `POST /swarm/leave`
pub(crate) async fn leave(call: Call) -> Result<Reply> {
    call.membership.leave(call.query.flag("force")).await?;
    Ok(reply::empty(StatusCode::OK))
}

/// `POST /swarm/update`
pub(crate) async fn update(mut call: Call) -> Result<Reply> {
    let mut settings = wire::canonical_spec(call.json().await?);
    let current = call.membership.cluster().await?;
    call.check_version(current.version)?;
    if call.is_from_orc() {
        cluster::advance_rotation_counter(&mut settings, &current);
    }
    let changes = cluster::changes(&settings, &current)?;
    if !changes.settings.is_empty() {
        call.membership.update_settings(&changes.settings).await?;
    }
    if let Some(interval) = changes.heartbeat {
        call.membership.set_heartbeat(interval).await?;
    }
    if let Some(counter) = &changes.root_rotation {
        // In this order, a client repeats a rotation that has failed.
        call.membership.rotate(Rotate::Root).await?;
        match call.membership.update_settings(counter).await {
            Err(error) if error.kind() == Kind::Unsupported => {}
            stored => stored?,
        }
    }
    let rotations = [
        (call.query.flag("rotateWorkerToken"), Rotate::WorkerToken),
        (call.query.flag("rotateManagerToken"), Rotate::ManagerToken),
        (call.query.flag("rotateManagerUnlockKey"), Rotate::UnlockKey),
    ];
    for (_, rotation) in rotations.into_iter().filter(|(requested, _)| *requested) {
        call.membership.rotate(rotation).await?;
    }
    Ok(reply::empty(StatusCode::OK))
}

/// `GET /swarm/unlockkey`. The key is empty if autolock is off.
pub(crate) async fn unlock_key(call: Call) -> Result<Reply> {
    let unlock_key = call.membership.unlock_key().await?.unwrap_or_default();
    reply::ok(&wire::UnlockKey { unlock_key })
}

/// `POST /swarm/unlock`
pub(crate) async fn unlock(mut call: Call) -> Result<Reply> {
    let body: wire::UnlockKey = call.json().await?;
    match call.membership.unlock(&body.unlock_key).await {
        Err(error) if error.kind() == Kind::Denied => {
            Ok(reply::error_with_status(StatusCode::UNAUTHORIZED, &error))
        }
        unlocked => unlocked.map(|()| reply::empty(StatusCode::OK)),
    }
}

/// `GET /orc/cluster/kubeconfig`
pub(crate) async fn kubeconfig(call: Call) -> Result<Reply> {
    Ok(reply::file(
        "application/json",
        call.membership.kubeconfig().await?,
    ))
}

/// `POST /orc/v1/cluster/kubeconfig?seconds=`
pub(crate) async fn expiring_kubeconfig(call: Call) -> Result<Reply> {
    let lifetime = std::time::Duration::from_secs(call.query.number("seconds")?.unwrap_or(0));
    Ok(reply::file(
        "application/json",
        call.membership.expiring_kubeconfig(lifetime).await?,
    ))
}

/// `POST /orc/v1/cluster/takeover`
pub(crate) async fn take_over(mut call: Call) -> Result<Reply> {
    #[derive(serde::Deserialize)]
    struct Body {
        volumes: Vec<String>,
    }
    let Body { volumes } = call.json::<Body>().await?;
    reply::ok(&call.membership.take_over(&volumes).await?)
}

/// `POST /orc/cluster/backup`
pub(crate) async fn back_up(mut call: Call) -> Result<Reply> {
    let body: Value = call.json().await?;
    let key = body["key"].as_str().unwrap_or_default();
    let backup = call.membership.back_up(key).await?;
    Ok(reply::stream("application/octet-stream", backup))
}

/// `POST /orc/cluster/restore`
pub(crate) async fn restore(call: Call) -> Result<Reply> {
    let header = call.header(wire::RESTORE_HEADER).unwrap_or_default();
    let header = STANDARD.decode(header);
    let header =
        header.map_err(|_| Error::invalid("the `X-Orc-Restore` header is not valid base64"))?;
    let (spec, key): (InitSpec, String) = serde_json::from_slice(&header)?;
    let membership = call.membership.clone();
    let backup = call.into_stream();
    membership.restore(&spec, &key, backup).await?;
    Ok(reply::empty(StatusCode::OK))
}

/// The `Swarm` section of `/info`. If a manager cannot reach the cluster, the error is reported in the
/// section and the request still succeeds.
pub(crate) async fn swarm_info(call: &Call) -> wire::Local {
    let state = match call.membership.state().await {
        Ok(state) => state,
        Err(error) => LocalState::Error {
            node: Default::default(),
            error: error.to_string(),
        },
    };
    let LocalState::Active(node) = &state else {
        return cluster::local_state_to_wire(&state, None);
    };
    if !node.is_manager {
        return cluster::local_state_to_wire(&state, None);
    }
    match call.membership.cluster().await {
        Ok(current) => {
            let without_tokens = wire::Cluster {
                join_tokens: None,
                ..cluster::to_wire(&current)
            };
            cluster::local_state_to_wire(&state, Some(without_tokens))
        }
        Err(error) => wire::Local {
            error: error.to_string(),
            ..cluster::local_state_to_wire(&state, None)
        },
    }
}
