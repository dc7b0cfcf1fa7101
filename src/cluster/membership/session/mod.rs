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
use std::sync::{Arc, OnceLock, Weak};

use orc_apiserver::server::session::{Handler, Session};
use orc_base::{Clock, Result};
use orc_docker_api::Client;
use orc_docker_api::projects::{self, Jobs, Permission};
use orc_docker_api::server::listen::{Options, serve_stream};
use orc_docker_api::server::scoped::Authorize;
use orc_kube::kinds::{LEASE, SECRET};
use orc_kube::streams::Connection;
use orc_kube::{Objects, Target};
use orc_swarm_api::{Swarm, Tenant};

use view::ScopedDaemon;

/// The daemon's jobs, which exist only after the membership that they use.
#[derive(Debug, Clone, Default)]
pub struct JobSlot(Arc<OnceLock<Weak<dyn Jobs>>>);

impl JobSlot {
    pub fn set(&self, jobs: &Arc<dyn Jobs>) {
        let _ = self.0.set(Arc::downgrade(jobs));
    }
}

/// Serves sessions by calling the daemon at `socket`.
pub(crate) fn handler(
    socket: &Path,
    jobs: JobSlot,
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
) -> Handler {
    let socket = socket.to_owned();
    Arc::new(move |session, connection| {
        let (socket, objects, clock) = (socket.clone(), objects.clone(), clock.clone());
        let jobs = jobs.0.get().and_then(Weak::upgrade);
        Box::pin(async move {
            let served = async {
                let daemon = Client::connect(&socket).await?;
                serve_session(session, connection, daemon, jobs, objects, clock).await
            };
            if let Err(error) = served.await {
                tracing::debug!(%error, "serve a namespace's session");
            }
        })
    })
}

/// Serves one connection of a session. `daemon` and `cluster` have all permissions.
pub async fn serve_session(
    session: Arc<Session>,
    connection: Box<dyn Connection>,
    daemon: Client,
    jobs: Option<Arc<dyn Jobs>>,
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
        daemon,
        swarm: Arc::new(Swarm::new(session.clone(), session.clone(), clock).for_tenant(tenant)),
        session: session.clone(),
    });
    let tenant = Some(job_tenant(session.clone()));
    let authorize: Authorize = Box::new(move |access| {
        let session = session.clone();
        Box::pin(async move { Ok(session.require_access(access).await?) })
    });
    let options = Options {
        ingress: Some(view.clone()),
        backups: Some(view.clone()),
        jobs,
        tenant,
        ..Options::default()
    };
    serve_stream(connection, view.clone(), view, options, Some(authorize)).await
}

fn job_tenant(session: Arc<Session>) -> projects::Tenant {
    projects::Tenant {
        user: session.user().to_owned(),
        namespace: session.namespace().to_owned(),
        authorize: Arc::new(move |permission, project| {
            let (verb, kind) = match permission {
                Permission::ReadRecord => ("get", &SECRET),
                Permission::WriteRecord => ("update", &SECRET),
                Permission::Lock => ("create", &LEASE),
            };
            let session = session.clone();
            let target = Target::new(
                kind,
                session.namespace(),
                &orc_swarm_api::projects::name(&project),
            );
            Box::pin(async move { Ok(session.require(verb, &target).await?) })
        }),
    }
}
