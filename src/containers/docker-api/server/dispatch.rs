//! Routes a request to its handler and turns the result into a response.
//!
//! A mutating request runs to completion even if the client disconnects, whereas a `GET` is cancelled. A
//! handler that panics yields a 500 and affects no other request.

use std::sync::Arc;

use hyper::body::Incoming;
use hyper::header::{HeaderValue, SERVER, UPGRADE};
use hyper::{HeaderMap, Request, StatusCode};
use orc_base::route::Route;
use orc_base::{Clock, Error, Result, release};
use orc_host::backup::Backups;
use orc_host::ingress::LocalIngress;
use orc_host::swarm::Membership;
use orc_host::volume::VolumeData;
use tokio::net::unix::UCred;
use tokio::task::JoinHandle;
use tracing::Instrument as _;

use crate::body;
use crate::buildkit::BuildKit;
use crate::convert::info::{API_VERSION, MIN_API_VERSION, format_version};
use crate::convert::registry::{PROXY_HEADER, proxies_from_header};
use crate::health::Health;
use crate::projects::{Jobs, Tenant};
use crate::server::call::{Call, Loopback, discard, is_from_orc};
use crate::server::query::Query;
use crate::server::reply::{self, Reply};
use crate::server::resolver::HostResolver;
use crate::server::route::{self, Endpoint, Match};
use crate::server::routes::endpoints;
use crate::server::{audit, scoped};
use crate::sources::Sources;
use crate::storage::Storage;

/// State shared by all requests.
pub(crate) struct Shared {
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) resolver: Arc<HostResolver>,
    pub(crate) storage: Option<Arc<dyn Storage>>,
    pub(crate) buildkit: Option<Arc<dyn BuildKit>>,
    pub(crate) health: Option<Arc<dyn Health>>,
    pub(crate) volume_data: Option<Arc<dyn VolumeData>>,
    pub(crate) backups: Option<Arc<dyn Backups>>,
    pub(crate) sources: Option<Arc<dyn Sources>>,
    pub(crate) jobs: Option<Arc<dyn Jobs>>,
    pub(crate) tenant: Option<Tenant>,
    /// This host's HTTP ingress routes.
    pub(crate) ingress: Option<Arc<dyn LocalIngress>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) audit: Option<audit::Sink>,
    /// Set if the user is restricted to one namespace.
    pub(crate) authorize: Option<scoped::Authorize>,
    /// The value of the `Server` header.
    pub(crate) server: HeaderValue,
}

/// The other end of a connection.
#[derive(Clone)]
pub(crate) struct Peer {
    pub(crate) credentials: Option<UCred>,
    /// It is one of the daemon's own jobs.
    pub(crate) is_job: bool,
    pub(crate) loopback: Loopback,
}

pub(crate) async fn handle(shared: &Shared, peer: Peer, request: Request<Incoming>) -> Reply {
    let is_head = request.method() == "HEAD";
    let path = audit::redacted_path(request.uri().path());
    let span = if peer.is_job {
        tracing::info_span!("job", path)
    } else {
        tracing::info_span!("request", method = %request.method(), path)
    };
    let is_request = !peer.is_job;
    let mut reply = match route(shared, peer, request).instrument(span.clone()).await {
        Ok(reply) => reply,
        Err(error) => reply::error(&error),
    };
    if is_request {
        span.in_scope(|| tracing::debug!(status = reply.status().as_u16(), "responded"));
    }
    if is_head {
        *reply.body_mut() = body::full("");
    }
    add_headers(reply.headers_mut(), shared);
    reply
}

fn add_headers(headers: &mut HeaderMap, shared: &Shared) {
    if let Ok(version) = HeaderValue::from_str(&format_version(API_VERSION)) {
        headers.insert("api-version", version);
    }
    headers.insert("docker-experimental", HeaderValue::from_static("false"));
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert(SERVER, shared.server.clone());
}

async fn route(shared: &Shared, peer: Peer, mut request: Request<Incoming>) -> Result<Reply> {
    let (version, path) = route::split_version(request.uri().path());
    if let Some(version) = version {
        check_version(version)?;
    }
    let client = request.headers().get(crate::version::HEADER);
    let client = client.and_then(|version| version.to_str().ok());
    client.map(release::check_client).transpose()?;
    let (endpoint, name) = match route::find(endpoints(), request.method().as_str(), path) {
        Match::Route(endpoint, name) => (endpoint, orc_base::url::decode(&name)?),
        Match::MethodNotAllowed => {
            let error = Error::invalid(format!(
                "method {} is not allowed for this endpoint",
                request.method()
            ));
            return Ok(reply::error_with_status(
                StatusCode::METHOD_NOT_ALLOWED,
                &error,
            ));
        }
        Match::NotFound => {
            let is_own = path.starts_with("/orc/") && is_from_orc(request.headers());
            let removed = release::removed_route(client).filter(|_| is_own);
            return Err(removed.unwrap_or_else(|| Error::not_found("page not found")));
        }
    };
    let route = &endpoint.route;
    if let Some(authorize) = &shared.authorize
        && let Err(error) = scoped::check(authorize, route.access).await
    {
        tokio::spawn(discard(body::stream(request.into_body(), "client")));
        return Err(error);
    }
    let query = Query::parse(request.uri().query().unwrap_or_default())?;
    // Other upgrades, such as `h2c`, are offers that a server may ignore.
    let wants_upgrade = request
        .headers()
        .get(UPGRADE)
        .is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"tcp"));
    let wants_upgrade = wants_upgrade
        || matches!(route.pattern, "/grpc" | "/session")
        || route.pattern.ends_with("/attach/ws");
    let upgrade = wants_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (parts, body) = request.into_parts();
    let call = Call {
        route,
        host: shared.resolver.resolve(route.pattern, &name).await?,
        membership: shared.membership.clone(),
        resolver: shared.resolver.clone(),
        storage: shared.storage.clone(),
        buildkit: shared.buildkit.clone(),
        health: shared.health.clone(),
        volume_data: shared.volume_data.clone(),
        backups: shared.backups.clone(),
        sources: shared.sources.clone(),
        jobs: shared.jobs.clone(),
        tenant: shared.tenant.clone(),
        loopback: peer.loopback,
        ingress: shared.ingress.clone(),
        clock: shared.clock.clone(),
        name,
        is_scoped: shared.authorize.is_some(),
        api_version: version.unwrap_or(API_VERSION),
        query,
        headers: parts.headers,
        body,
        upgrade,
    };
    let sink = shared.audit.clone().filter(|_| endpoint.is_audited);
    let audited = sink.map(|sink| {
        let name = Some(call.name.as_str())
            .filter(|name| !name.is_empty())
            .or(call.query.get("name"));
        let request = audit::Request {
            peer: peer.credentials,
            method: route.method,
            pattern: route.pattern,
            name: orc_base::redact::image(name.unwrap_or_default()),
            uri: audit::uri(parts.uri.path(), &call.query),
            user_agent: call.header("user-agent").map(str::to_owned),
            received: call.now(),
        };
        (sink, request)
    });
    run(endpoint, call, audited).await
}

/// Rejects a client that is too old or too new, with Docker's messages.
fn check_version(version: (u32, u32)) -> Result<()> {
    let requested = format_version(version);
    if version < MIN_API_VERSION {
        return Err(Error::invalid(format!(
            "client version {requested} is too old. Minimum supported API version is {}, please upgrade your client to a newer version",
            format_version(MIN_API_VERSION)
        )));
    }
    if version > API_VERSION {
        return Err(Error::invalid(format!(
            "client version {requested} is too new. Maximum supported API version is {}",
            format_version(API_VERSION)
        )));
    }
    Ok(())
}

async fn run(
    endpoint: &Endpoint,
    call: Call,
    audited: Option<(audit::Sink, audit::Request)>,
) -> Result<Reply> {
    let proxies = call.header(PROXY_HEADER).map(proxies_from_header);
    let proxies = proxies.transpose()?.unwrap_or_default();
    let route = &endpoint.route;
    let mut handler = (endpoint.handler)(call);
    // Record inside the spawned task, so that a change is audited even if the client disconnects.
    if let Some((sink, request)) = audited {
        handler = Box::pin(audit::record(sink, request, handler));
    }
    let task = tokio::spawn(proxies.scope(handler).in_current_span());
    let _abort_guard = (route.method == "GET").then(|| AbortOnDrop(task.abort_handle()));
    join_handler(task, route).await
}

async fn join_handler(task: JoinHandle<Result<Reply>>, route: &Route) -> Result<Reply> {
    task.await.unwrap_or_else(|_| {
        tracing::error!(
            route = route.pattern,
            "request handler panicked: this is a bug in orc"
        );
        Err(Error::internal(
            "internal error while handling the request: this is a bug in orc",
        ))
    })
}

struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
