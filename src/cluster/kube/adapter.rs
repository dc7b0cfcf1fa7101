//! The interface between the API server and the APIs of other orchestrators that it hosts.
//!
//! The server authenticates each request, checks its route's permission before it reads the body, and gives the
//! adapter only the permissions of its sender.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use hyper::http::request::Parts;
use orc_base::route::Route;

use crate::objects::Objects;
use crate::status::Result;

/// A response. The server ends its body when the user loses access.
pub type Response = hyper::Response<BoxStream<'static, Bytes>>;

/// An RBAC permission in the request's namespace.
pub struct Permission {
    pub verb: &'static str,
    pub group: &'static str,
    pub resource: &'static str,
    pub name: String,
}

/// Fails with 403 unless the user has the permission.
pub type Authorize = Box<dyn Fn(Permission) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// An authenticated request.
pub struct Request {
    pub head: Parts,
    /// The decoded, non-empty path segments, without the prefix that selects the namespace.
    pub path: Vec<String>,
    /// `None` if the adapter declares no such route. The body is then empty.
    pub route: Option<&'static Route>,
    /// What the route's first placeholder matched.
    pub name: String,
    pub body: Bytes,
    pub user: String,
    pub namespace: String,
    /// Authorizes, admits and audits each call as the user's. Deletions must use `transact`.
    pub objects: Arc<dyn Objects>,
    pub authorize: Authorize,
}

impl Request {
    /// Empty if the header is missing or not ASCII.
    pub fn header(&self, name: &str) -> &str {
        let value = self.head.headers.get(name);
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }
}

/// An API that is implemented on Kubernetes objects.
#[async_trait]
pub trait Adapter: Send + Sync {
    /// The name of the duty that calls [`Adapter::run`].
    fn name(&self) -> &'static str;

    /// Whether a path, in the form of [`Request::path`], belongs to this API.
    fn serves(&self, path: &[&str]) -> bool;

    /// The first route that matches applies.
    fn routes(&self) -> &'static [Route];

    async fn handle(&self, request: Request) -> Response;

    /// The API's controller. The leader runs it with its own permissions, and restarts it when it returns.
    async fn run(&self, objects: &dyn Objects) -> Result<()>;
}
