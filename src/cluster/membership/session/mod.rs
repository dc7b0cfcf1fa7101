//! The Docker API for a user who is confined to one namespace, served on the cluster port.
//!
//! Services, networks, secrets and configs are API objects, so the API server's session authorizes access to
//! them. For containers, images, volumes and routes, a [`ScopedDaemon`] checks the corresponding permission, calls
//! this daemon, and filters the response.

mod backups;
mod cluster;
mod host;
mod view;

use std::path::Path;
use std::sync::Arc;

use orc_apiserver::server::session::{Handler, Session};
use orc_base::{Clock, Result};
use orc_docker_api::Client;
use orc_docker_api::server::listen::{Options, serve_scoped};
use orc_docker_api::server::scoped::Authorize;
use orc_kube::Objects;
use orc_kube::streams::Connection;
use orc_swarm_api::{Swarm, Tenant};

use view::ScopedDaemon;

/// Serves sessions by calling the daemon at `socket`.
pub(crate) fn handler(socket: &Path, objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) -> Handler {
    let socket = socket.to_owned();
    Arc::new(move |session, connection| {
        let (socket, objects, clock) = (socket.clone(), objects.clone(), clock.clone());
        Box::pin(async move {
            if let Err(error) = serve(session, connection, &socket, objects, clock).await {
                tracing::debug!(%error, "serve a namespace's session");
            }
        })
    })
}

async fn serve(
    session: Arc<Session>,
    connection: Box<dyn Connection>,
    socket: &Path,
    cluster: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
) -> Result<()> {
    let authorizer = session.clone();
    let tenant = Tenant {
        user: session.user().to_owned(),
        namespace: session.namespace().to_owned(),
        authorize: Box::new(move |verb, target| {
            let authorizer = authorizer.clone();
            Box::pin(async move { Ok(authorizer.authorize(verb, &target, "").await?) })
        }),
        cluster,
    };
    let view = Arc::new(ScopedDaemon {
        daemon: Client::connect(socket).await?,
        swarm: Arc::new(Swarm::new(session.clone(), session.clone(), clock).for_tenant(tenant)),
        session: session.clone(),
    });
    let authorize: Authorize = Box::new(move |access| {
        let session = session.clone();
        Box::pin(async move { Ok(session.require_access(access).await?) })
    });
    let options = Options {
        ingress: Some(view.clone()),
        backups: Some(view.clone()),
        ..Options::default()
    };
    serve_scoped(connection, view.clone(), view, options, authorize).await
}
