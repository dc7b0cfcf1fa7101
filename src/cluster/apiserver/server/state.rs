//! State shared by all requests: the server's dependencies, the limits on long-running requests, and their
//! periodic reauthorization.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use orc_base::{Clock, Kind, Time};
use tokio::sync::watch;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::aggregation::Aggregator;
use crate::auth::authenticator::{Authenticator, Credential};
use crate::auth::decision::Attributes;
use crate::custom::Version;
use crate::local::LocalObjects;
use crate::server::audit::{Line, Sink};
use crate::server::audit_log::{AuditEntry, AuditLog};
use crate::server::authorize;
use crate::server::impersonation::Impersonation;
use crate::server::negotiate::ResponseFormat;
use crate::server::request::{Query, Resource};
use orc_kube::streams::NodeStreams;
use orc_kube::usage::UsageSource;
use orc_kube::user::User;
use orc_kube::{Reason, Result, Status};

/// Limit on concurrent logs, exec and port-forward streams.
const MAX_STREAMS: usize = 1000;
const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(20);

/// Renders this process's metrics in the Prometheus text format.
pub type Metrics = Arc<dyn Fn() -> String + Send + Sync>;

/// Reads a path of the named node's kubelet API.
pub type Kubelets =
    Box<dyn Fn(&str, String) -> BoxFuture<'static, orc_base::Result<String>> + Send + Sync>;

/// The dependencies of an API server.
pub struct ServerDeps {
    pub objects: Arc<LocalObjects>,
    /// Client for extension API servers.
    pub aggregator: Aggregator,
    /// Resource usage of nodes and their pods.
    pub usage: Arc<dyn UsageSource>,
    pub authenticator: Authenticator,
    /// Exec, attach, logs and port-forward for pods on any node.
    pub node_streams: Arc<dyn NodeStreams>,
    pub clock: Arc<dyn Clock>,
    /// Receives the audit lines.
    pub audit: Sink,
    /// Backs `/readyz`: succeeds if the store is currently writable.
    pub ready: Box<dyn Fn() -> orc_base::Result<()> + Send + Sync>,
    /// Backs `/metrics`.
    pub metrics: Metrics,
    pub kubelets: Kubelets,
    /// Limit on concurrent watches. Further ones get 429 with `Retry-After`.
    pub max_watches: usize,
}

/// An authorized request.
pub(super) struct Call {
    pub(super) user: User,
    pub(super) credential: Credential,
    pub(super) impersonation: Option<Impersonation>,
    pub(super) attributes: Attributes,
    pub(super) resource: Resource,
    pub(super) verb: &'static str,
    pub(super) query: Query,
    pub(super) format: ResponseFormat,
    /// Whether `Accept` lists further media types after the one that selected `format`.
    pub(super) accepts_json: bool,
    pub(super) user_agent: String,
    pub(super) content_type: String,
    pub(super) now: Time,
    /// The CRD version that the path names, for a custom resource.
    pub(super) custom: Option<Arc<Version>>,
}

pub(super) struct State {
    deps: ServerDeps,
    audit_log: Option<Arc<AuditLog>>,
    watches: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    stop: watch::Sender<bool>,
}

impl State {
    pub(super) fn new(deps: ServerDeps) -> Arc<Self> {
        Arc::new(Self {
            watches: Arc::new(Semaphore::new(deps.max_watches)),
            audit_log: deps.objects.context.settings.config.audit_log.clone(),
            deps,
            streams: Arc::new(Semaphore::new(MAX_STREAMS)),
            stop: watch::Sender::new(false),
        })
    }

    /// Closes all watches and streams.
    pub(super) fn stop(&self) {
        self.stop.send_replace(true);
    }

    pub(super) fn ready(&self) -> orc_base::Result<()> {
        (self.deps.ready)()
    }

    pub(super) fn metrics(&self) -> String {
        (self.deps.metrics)()
    }

    pub(super) async fn kubelet(&self, node: &str, path: &str) -> Result<String> {
        Ok((self.deps.kubelets)(node, path.to_owned()).await?)
    }

    pub(super) fn audit(&self, line: &Line) {
        (self.deps.audit)(line);
    }

    /// Writes to the audit log. Requests from nodes are logged only if forbidden, as they would drown out
    /// everything else.
    pub(super) fn record(&self, entry: &AuditEntry<'_>) {
        if let Some(log) = self
            .audit_log
            .as_ref()
            .filter(|_| entry.sender.node().is_none() || entry.code == 403)
        {
            log.record(entry, self.now());
        }
    }

    /// The user of a static token or an OIDC ID token.
    pub(super) async fn external_user(&self, token: &str) -> orc_base::Result<Option<User>> {
        let config = &self.objects().context.settings.config;
        match (config.tokens.user(token), &config.oidc) {
            (None, Some(oidc)) => oidc.user(token, self.now()).await,
            (user, _) => Ok(user),
        }
    }

    /// Fails with 401 if the credential is invalid.
    pub(super) async fn authenticate(&self, credential: &Credential) -> Result<User> {
        let external = match credential {
            Credential::Token(token) => self.external_user(&token.0).await.transpose(),
            _ => None,
        };
        let result = match external {
            Some(result) => result,
            None => self.deps.authenticator.authenticate(credential).await,
        };
        result.map_err(|error| match error.kind() {
            // The reason is only logged, so that an unauthenticated client learns nothing.
            Kind::Denied => {
                tracing::info!(target: "audit", "401 {error}");
                Status::new(Reason::Unauthorized, "Unauthorized")
            }
            _ => error.into(),
        })
    }

    /// Repeats authentication and authorization for a long-running request.
    pub(super) async fn is_still_allowed(&self, call: &Call) -> bool {
        match self.authenticate(&call.credential).await {
            Ok(user) => {
                let checked = async {
                    let user = match &call.impersonation {
                        Some(impersonation) => impersonation.assume(self.objects(), &user).await?,
                        None => user,
                    };
                    authorize::check(self.objects(), &user, &call.attributes).await
                };
                !checked
                    .await
                    .is_err_and(|status| status.reason() == Reason::Forbidden)
            }
            // Only a definite rejection ends a running request.
            Err(status) => status.reason() != Reason::Unauthorized,
        }
    }

    /// Resolves when the caller loses access or the server stops.
    pub(super) async fn until_revoked(&self, call: &Call) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(REAUTHORIZE_INTERVAL) => {}
                () = self.stopped() => return,
            }
            if !self.is_still_allowed(call).await {
                return;
            }
        }
    }

    /// Resolves when the server stops.
    pub(super) async fn stopped(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.stop.subscribe().wait_for(|stopped| *stopped).await;
    }

    pub(super) fn watch_permit(&self) -> Result<OwnedSemaphorePermit> {
        permit(&self.watches, "watches")
    }

    pub(super) fn open_watches(&self) -> usize {
        self.deps.max_watches - self.watches.available_permits()
    }

    pub(super) fn stream_permit(&self) -> Result<OwnedSemaphorePermit> {
        permit(&self.streams, "streams")
    }

    pub(super) fn objects(&self) -> &LocalObjects {
        &self.deps.objects
    }

    pub(super) fn aggregator(&self) -> &Aggregator {
        &self.deps.aggregator
    }

    pub(super) fn usage(&self) -> &dyn UsageSource {
        &*self.deps.usage
    }

    pub(super) fn authenticator(&self) -> &Authenticator {
        &self.deps.authenticator
    }

    pub(super) fn node_streams(&self) -> Arc<dyn NodeStreams> {
        self.deps.node_streams.clone()
    }

    pub(super) fn now(&self) -> Time {
        self.deps.clock.now()
    }
}

fn permit(semaphore: &Arc<Semaphore>, resource: &str) -> Result<OwnedSemaphorePermit> {
    semaphore.clone().try_acquire_owned().map_err(|_| {
        let text = format!("too many concurrent {resource}, please try again later");
        Status::new(Reason::TooManyRequests, text).retry_after(1)
    })
}
