//! The read-only part of the kubelet's HTTPS API, on a node's own port.
//!
//! The managers authenticate and authorize each caller, as in
//! <https://kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz/>. Anonymous requests are refused.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use hyper::Method;
use hyper::http::request::Parts;
use orc_base::Clock;
use orc_kube::pki::peer::Peer;
use orc_kube::remote::RemoteObjects;
use orc_kube::{Reason, Result, Status};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::auth::authenticator::{Credential, ISSUED, certificate_user, revocable_since};
use crate::port::{Client, ConnectionHandler, Stop};
use crate::server::listen::serve_http;
use crate::server::response::{self, Reply};
use crate::server::service::credential;

/// How long a successful review is reused, and so how long revoked access can last.
const CACHE_TTL: Duration = Duration::from_secs(60);
const MAX_CACHED: usize = 1000;
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the body for a path such as `stats/summary`, or `NotFound`.
pub type Endpoints =
    Arc<dyn Fn(String) -> BoxFuture<'static, orc_base::Result<String>> + Send + Sync>;

#[derive(Clone)]
pub struct KubeletServer {
    node: String,
    endpoints: Endpoints,
    api: Arc<RemoteObjects>,
    clock: Arc<dyn Clock>,
    /// The status of successful reviews, by their spec.
    cache: Arc<Mutex<HashMap<Value, (Instant, Value)>>>,
}

#[async_trait]
impl ConnectionHandler for KubeletServer {
    async fn serve_connection(&self, client: Client, stop: Stop) -> orc_base::Result<()> {
        let server = self.clone();
        serve_http(client, stop, move |request, peer| {
            let server = server.clone();
            async move {
                server
                    .handle(request.into_parts().0, peer)
                    .await
                    .unwrap_or_else(|status| response::failure(&status))
            }
        })
        .await
    }
}

impl KubeletServer {
    pub fn new(
        node: String,
        endpoints: Endpoints,
        api: Arc<RemoteObjects>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            node,
            endpoints,
            api,
            clock,
            cache: Arc::default(),
        }
    }

    async fn handle(&self, head: Parts, peer: Option<Peer>) -> Result<Reply> {
        let user = match credential(&head.headers, peer)? {
            Credential::Anonymous => None,
            Credential::Certificate(peer) => {
                let mut user = certificate_user(&peer);
                if let Some(issued) = revocable_since(&peer) {
                    user.name.clone_from(&peer.common_name);
                    user.extra
                        .insert(ISSUED.to_owned(), vec![issued.to_string()]);
                }
                (self.clock.now() < peer.not_after).then(|| user.to_json())
            }
            Credential::Token(token) => {
                let status = self
                    .review(
                        "authentication.k8s.io/v1/tokenreviews",
                        json!({ "token": token.0 }),
                        "authenticated",
                    )
                    .await?;
                status.map(|mut status| status["user"].take())
            }
        };
        let user = user.ok_or_else(|| Status::new(Reason::Unauthorized, "Unauthorized"))?;
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            return Err(Status::new(
                Reason::MethodNotAllowed,
                "this node serves only the read-only part of the kubelet API",
            ));
        }
        let path = head.uri.path().trim_matches('/');
        self.authorize(&user, path).await?;
        Ok(response::kubelet(
            path,
            (self.endpoints)(path.to_owned()).await?,
        ))
    }

    async fn authorize(&self, user: &Value, path: &str) -> Result<()> {
        let subresources: &[&str] = match path.split('/').next() {
            Some("metrics") => &["metrics"],
            Some("stats") => &["stats"],
            Some("pods" | "runningpods") => &["pods", "proxy"],
            Some("healthz") => &["healthz", "proxy"],
            _ => &["proxy"],
        };
        for subresource in subresources {
            let attributes = json!({ "verb": "get", "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node });
            let spec = json!({ "user": user["username"], "uid": user["uid"], "groups": user["groups"], "extra": user["extra"], "resourceAttributes": attributes });
            if self
                .review(
                    "authorization.k8s.io/v1/subjectaccessreviews",
                    spec,
                    "allowed",
                )
                .await?
                .is_some()
            {
                return Ok(());
            }
        }
        let (name, subresources) = (
            orc_kube::json::text(user, "username"),
            subresources.join(" "),
        );
        Err(Status::new(
            Reason::Forbidden,
            format!(
                "Forbidden (user={name}, verb=get, resource=nodes, subresource(s)=[{subresources}])"
            ),
        ))
    }

    /// The review's status, if its field `verdict` is true.
    async fn review(&self, resource: &str, spec: Value, verdict: &str) -> Result<Option<Value>> {
        let cache = || {
            let mut cache = self.cache.lock();
            cache.retain(|_, (since, _)| since.elapsed() < CACHE_TTL);
            cache
        };
        if let Some((_, status)) = cache().get(&spec) {
            return Ok(Some(status.clone()));
        }
        let (path, body) = (format!("/apis/{resource}"), json!({ "spec": spec }));
        let review = tokio::time::timeout(REVIEW_TIMEOUT, self.api.post(&path, body)).await;
        let review = review.map_err(|_| {
            orc_base::Error::unavailable("no manager is available to authorize the request")
        })??;
        let status = Some(review.get(&["status"]).clone()).filter(|status| status[verdict] == true);
        let mut cache = cache();
        if cache.len() < MAX_CACHED {
            cache.extend(
                status
                    .clone()
                    .map(|status| (spec, (Instant::now(), status))),
            );
        }
        Ok(status)
    }
}
