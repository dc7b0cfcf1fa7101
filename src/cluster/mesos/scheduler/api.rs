//! `POST /api/v1/scheduler`: validates a call, and passes it to the master or redirects to the leader.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Clock;
use orc_base::route::Route;
use orc_kube::adapter::{Adapter, Permission, Request, Response};
use orc_kube::{MAX_BYTES, Objects, Reason, Result, Status};
use orc_marathon::input::{Invalid, decode, ensure};
use tokio::sync::{mpsc, oneshot, watch};

use crate::http;
use crate::scheduler::master::{self, Message, STREAM_ID};
use crate::scheduler::settings::Settings;
use crate::scheduler::wire::Call;

/// Further calls wait for room.
const MAX_QUEUED_CALLS: usize = 64;

/// A framework is a ConfigMap.
pub const ROUTES: &[Route] = &[
    orc_base::route!(POST "/api/v1/scheduler" (Can("create", "configmaps"), JsonUpTo(MAX_BYTES))),
    orc_base::route!(POST "/master/api/v1/scheduler" (Can("create", "configmaps"), JsonUpTo(MAX_BYTES))),
];

/// The scheduler API of one manager.
pub struct Mesos {
    settings: Settings,
    clock: Arc<dyn Clock>,
    leader: Box<dyn Fn() -> Option<SocketAddr> + Send + Sync>,
    /// The channel is closed unless the master runs.
    master: watch::Sender<mpsc::Sender<Message>>,
}

impl Mesos {
    /// `leader` returns the leader's address, if that is another manager.
    pub fn new(
        settings: Settings,
        clock: Arc<dyn Clock>,
        leader: impl Fn() -> Option<SocketAddr> + Send + Sync + 'static,
    ) -> Self {
        Self {
            settings,
            clock,
            leader: Box::new(leader),
            master: watch::Sender::new(mpsc::channel(1).0),
        }
    }

    async fn call(&self, request: Request) -> Result<Response> {
        if request.route.is_none() {
            return Ok(http::with_header(
                http::text(405, "expected a POST request"),
                "allow",
                "POST",
            ));
        }
        if let Some(leader) = (self.leader)() {
            let location = format!("https://{leader}{}", request.head.uri.path());
            return Ok(http::with_header(
                http::text(307, ""),
                "location",
                &location,
            ));
        }
        let invalid = |error: Invalid| Status::bad_request(error.to_string());
        let call: Call = decode(http::json_body(&request)?).map_err(invalid)?;
        if let Some(subscribe) = &call.subscribe {
            let (info, accept) = (&subscribe.framework_info, request.header("accept"));
            if !accept.is_empty() && !accept.contains(http::JSON) && !accept.contains("/*") {
                return Err(Status::new(
                    Reason::NotAcceptable,
                    format!("Accept {accept:?} is not supported: use {}", http::JSON),
                ));
            }
            ensure(
                request.header(STREAM_ID).is_empty(),
                "Mesos-Stream-Id",
                "must not be sent with SUBSCRIBE",
            )
            .and(ensure(
                call.framework_id == info.id,
                "framework_id",
                "differs from subscribe.framework_info.id",
            ))
            .and(info.validate())
            .map_err(invalid)?;
            for role in info.roles() {
                (request.authorize)(Permission {
                    verb: "use",
                    group: "mesos.orc.dev",
                    resource: "roles",
                    name: role.into(),
                })
                .await?;
            }
        }
        let (master, (reply, response)) = (self.master.borrow().clone(), oneshot::channel());
        // A failure drops `reply`.
        drop(master.send((request, call, reply)).await);
        response
            .await
            .map_err(|_| Status::new(Reason::ServiceUnavailable, "the cluster has no leader"))?
    }
}

#[async_trait]
impl Adapter for Mesos {
    fn name(&self) -> &'static str {
        "mesos"
    }

    fn serves(&self, path: &[&str]) -> bool {
        ROUTES
            .iter()
            .any(|route| route.pattern.split('/').skip(1).eq(path.iter().copied()))
    }

    fn routes(&self) -> &'static [Route] {
        ROUTES
    }

    async fn handle(&self, request: Request) -> Response {
        self.call(request)
            .await
            .unwrap_or_else(|status| http::text(status.code(), status.message()))
    }

    async fn run(&self, objects: &dyn Objects) -> Result<()> {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_CALLS);
        self.master.send_replace(sender);
        master::run(objects, &*self.clock, &self.settings, receiver).await
    }
}
