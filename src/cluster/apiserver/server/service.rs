//! The request pipeline: authentication, impersonation, authorization, dispatch and audit.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hyper::body::Body;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, ORIGIN, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{Method, Request};
use orc_store::share_read_index;
use tracing::Instrument as _;

use crate::aggregation::METRICS_GROUP;
use crate::auth::authenticator::{Credential, Token};
use crate::auth::decision::Attributes;
use crate::metrics::RequestLabels;
use crate::server::audit::Line;
use crate::server::audit_log::AuditEntry;
use crate::server::batching;
use crate::server::impersonation::Impersonation;
use crate::server::negotiate::{self, Encoding, ResponseFormat};
use crate::server::request::{self, Query, RequestTarget, Resource};
use crate::server::response::{self, Reply};
use crate::server::session::{self, AdapterRoute, Handshake};
use crate::server::state::{Call, ServerDeps, State};
use crate::server::{
    authorize, body, encoding, paths, proxy, reviews, upgrade, usage, verbs, watch,
};
use orc_kube::adapter::Adapter;
use orc_kube::custom::has_condition;
use orc_kube::pki::peer::Peer;
use orc_kube::routes::IDENTITY;
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use orc_kube::{Object, Reason, Result, Status};

const ENDPOINTS_DEPRECATION: &str =
    "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice";

/// The Kubernetes API, independent of the transport.
pub struct Service {
    state: Arc<State>,
    sessions: OnceLock<session::Handler>,
    adapters: OnceLock<Vec<Arc<dyn Adapter>>>,
}

impl Service {
    pub fn new(deps: ServerDeps) -> Arc<Self> {
        Arc::new(Self {
            state: State::new(deps),
            sessions: OnceLock::new(),
            adapters: OnceLock::new(),
        })
    }

    /// Enables namespace sessions. Only the first call has an effect.
    pub fn serve_sessions(&self, handler: session::Handler) {
        self.sessions.get_or_init(|| handler);
    }

    /// Enables the APIs of other orchestrators. Only the first call has an effect.
    pub fn serve_adapters(&self, adapters: Vec<Arc<dyn Adapter>>) {
        self.adapters.get_or_init(|| adapters);
    }

    /// Closes all watches and streams.
    pub fn stop(&self) {
        self.state.stop();
    }

    /// `peer` is the connection's client certificate, if it has one.
    pub async fn handle<B>(self: &Arc<Self>, request: Request<B>, peer: Option<Peer>) -> Reply
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let span =
            tracing::info_span!("request", method = %request.method(), path = request.uri().path());
        let handled = pin!(self.try_handle(request, peer));
        match share_read_index(handled).instrument(span).await {
            Ok(reply) => reply,
            Err(status) => response::failure(&status),
        }
    }

    async fn try_handle<B>(
        self: &Arc<Self>,
        mut request: Request<B>,
        peer: Option<Peer>,
    ) -> Result<Reply>
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let upgrade = request
            .headers()
            .contains_key(hyper::header::UPGRADE)
            .then(|| hyper::upgrade::on(&mut request));
        let (head, body) = request.into_parts();
        let adapter = self
            .adapters
            .get()
            .and_then(|all| AdapterRoute::find(all, head.uri.path()));
        let target = request::parse_path(if adapter.is_some() {
            "/"
        } else {
            head.uri.path()
        })?;
        let mut query = Query::parse(head.uri.query().unwrap_or_default())?;
        let token = adapter
            .as_ref()
            .and_then(|_| AdapterRoute::credential(&head.headers));
        let credential = token.map_or_else(|| credential(&head.headers, peer), Ok)?;
        reject_anonymous_origin(&head.headers, &credential)?;
        let sender = self.state.authenticate(&credential).await?;
        if head.method == IDENTITY.method && head.uri.path() == IDENTITY.pattern {
            return crate::server::identity::handle(&self.state, &sender, body).await;
        }
        let impersonation = Impersonation::from_headers(&head.headers)?;
        let (user, audit_user) = match &impersonation {
            Some(pending) => {
                let user = pending.assume(self.state.objects(), &sender).await?;
                let audit_user = format!("{} as {}", sender.name, user.name);
                (user, audit_user)
            }
            None => (sender.clone(), sender.name.clone()),
        };
        if let Some(route) = adapter {
            let handshake = Handshake {
                sender,
                user,
                credential,
                impersonation,
                upgrade,
            };
            let session = handshake
                .open(&self.state, &route.namespace, Some(head.uri.to_string()))
                .await?;
            return route.handle(self.state.clone(), session, head, body).await;
        }
        if let Some((namespace, handler)) =
            session::namespace(head.uri.path()).zip(self.sessions.get())
        {
            let handshake = Handshake {
                sender,
                user,
                credential,
                impersonation,
                upgrade,
            };
            return handshake
                .accept(&self.state, namespace, handler.clone())
                .await;
        }
        let resource = match target {
            RequestTarget::NonResource(parts) => {
                return self.handle_non_resource(&head, &user, &parts, &query).await;
            }
            RequestTarget::Resource(resource) => resource,
        };
        let verb = request::verb(&head.method, &resource, &query)?;
        if resource.is_watch && !resource.name.is_empty() {
            query.select_name(&resource.name);
        }
        let access = attributes(verb, &resource, &query)?;
        let audit_line = |code| Line {
            user: audit_user.clone(),
            verb: verb.to_owned(),
            resource: qualified_resource(&resource),
            namespace: resource.namespace.clone(),
            name: resource.name.clone(),
            code,
        };
        let should_audit = !matches!(verb, "get" | "list" | "watch");
        let kind = (&*resource.group, &*resource.version, &*resource.plural);
        let scope = match (&*resource.name, &*resource.namespace) {
            ("", "") if verb != "create" => "cluster",
            ("", _) if verb != "create" => "namespace",
            _ => "resource",
        };
        let pending = RequestLabels::new(verb, kind, &resource.subresource, scope);
        let started = self.state.now();
        let allowed = authorize::check(self.state.objects(), &user, &access).await;
        let should_audit = should_audit || allowed.is_err();
        let accept = header(&head.headers, &ACCEPT);
        let result = async {
            allowed?;
            if verb != "watch" && batching::can_wait(&user, &access) {
                batching::delay_request(&self.state).await;
            }
            let call = Call {
                user: user.clone(),
                credential,
                impersonation,
                attributes: access.clone(),
                resource: resource.clone(),
                verb,
                query,
                format: ResponseFormat::Plain,
                accepts_json: accept.contains(','),
                user_agent: header(&head.headers, &USER_AGENT),
                content_type: header(&head.headers, &CONTENT_TYPE),
                now: started,
                custom: None,
            };
            self.dispatch(call, &head, body, upgrade).await
        };
        let result = result.await;
        let code = match &result {
            Ok(reply) => reply.status().as_u16(),
            Err(status) => status.code(),
        };
        pending.record(code, self.state.now().since(started));
        if should_audit {
            self.state.audit(&audit_line(code));
        }
        self.state.record(&AuditEntry {
            sender: &sender,
            user: &user,
            attributes: &access,
            uri: head.uri.path_and_query().map(|path| path.as_str()),
            user_agent: head
                .headers
                .get("user-agent")
                .and_then(|agent| agent.to_str().ok()),
            received: started,
            code,
        });
        result
    }

    async fn dispatch<B>(
        self: &Arc<Self>,
        mut call: Call,
        head: &Parts,
        body: B,
        upgrade: Option<hyper::upgrade::OnUpgrade>,
    ) -> Result<Reply>
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if upgrade::is_stream(&call) {
            return upgrade::handle(&self.state, call, &head.headers, upgrade).await;
        }
        let resource = &call.resource;
        let extension = self.extension(&resource.group, &resource.version).await?;
        let is_workload =
            resource.group.is_empty() && matches!(resource.plural.as_str(), "pods" | "services");
        if extension.is_some() || is_workload && resource.subresource == "proxy" {
            let incoming = proxy::ProxyRequest {
                head,
                body: body::read(body).await?,
                upgrade,
            };
            return match extension {
                Some(api) => proxy::to_extension(&self.state, call, &api, incoming).await,
                None => proxy::to_workload(&self.state, call, incoming).await,
            };
        }
        if call.verb == "get"
            && resource.group.is_empty()
            && let Some(path) = resource.subresource.strip_prefix("proxy/")
        {
            // A name may have the form `NAME:PORT` or `https:NAME:PORT`.
            let node = resource
                .name
                .trim_start_matches("https:")
                .split(':')
                .next()
                .unwrap_or_default();
            return Ok(response::kubelet(
                path,
                self.state.kubelet(node, path).await?,
            ));
        }
        let (encoding, format) = negotiate::select(&header(&head.headers, &ACCEPT))?;
        call.format = format;
        let is_watch = call.verb == "watch";
        match self.handle_resource(call, encoding, body).await {
            Ok(reply) if is_watch => encoding::watch(encoding, reply),
            result => encoding::document(encoding, result).await,
        }
    }

    /// Responds in JSON.
    async fn handle_resource<B>(&self, mut call: Call, encoding: Encoding, body: B) -> Result<Reply>
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if call.resource.group == METRICS_GROUP {
            return usage::handle(&self.state, &call).await;
        }
        if let Some(review) = reviews::find(&call) {
            let body = body::read_up_to(body, body::review_limit(review.kind)).await?;
            return reviews::handle(&self.state, &call, review, &body).await;
        }
        if (&*call.resource.group, &*call.resource.plural, call.verb) == ("", "bindings", "create")
            && call.resource.name.is_empty()
        {
            return verbs::create_binding(&self.state, &call, &body::read(body).await?).await;
        }
        let kind = verbs::resolve_kind(&self.state, &mut call).await?;
        let deprecation = match &call.custom {
            Some(version) => version.deprecation.clone(),
            None => (kind == &orc_kube::kinds::ENDPOINTS).then(|| ENDPOINTS_DEPRECATION.to_owned()),
        };
        // Checked here, so that a write does not succeed with an error response.
        if encoding == Encoding::Protobuf
            && call.custom.is_some()
            && call.format == ResponseFormat::Plain
        {
            return Err(negotiate::not_acceptable());
        }
        if call.verb == "watch" {
            let reply = watch::handle(&self.state, call, kind).await?;
            return Ok(response::with_warnings(reply, deprecation.as_slice()));
        }
        let body = match call.verb {
            "get" | "list" => Bytes::new(),
            _ => body::read(body).await?,
        };
        if kind == &orc_kube::kinds::SERVICE_ACCOUNT && call.resource.subresource == "token" {
            return match call.verb {
                "create" => reviews::token_request(&self.state, &call, &body).await,
                verb => Err(Status::not_allowed(kind, verb)),
            };
        }
        let result = verbs::handle(&self.state, &call, kind, &body).await;
        let reply = result.unwrap_or_else(|status| response::failure(&status));
        Ok(response::with_warnings(reply, deprecation.as_slice()))
    }

    /// The APIService for a group version, if an extension API server serves it.
    async fn extension(&self, group: &str, version: &str) -> Result<Option<Object>> {
        if !group.contains('.') {
            return Ok(None);
        }
        let name = format!("{version}.{group}");
        let all = self.state.aggregator().remote_services().await?;
        match all.into_iter().find(|api| api.name() == name) {
            // Otherwise a client could use a resource that discovery does not list yet.
            Some(api) if !has_condition(api.get(&["status"]), "Available") => Err(Status::new(
                Reason::ServiceUnavailable,
                format!("APIService {name} is not available: see its conditions"),
            )),
            found => Ok(found),
        }
    }

    async fn handle_non_resource(
        &self,
        head: &Parts,
        user: &User,
        segments: &[String],
        query: &Query,
    ) -> Result<Reply> {
        let verb = match head.method {
            Method::GET | Method::HEAD => "get".to_owned(),
            ref other => other.as_str().to_lowercase(),
        };
        let attributes = Attributes {
            verb,
            path: head.uri.path().to_owned(),
            ..Attributes::default()
        };
        authorize::check(self.state.objects(), user, &attributes).await?;
        if attributes.verb != "get" {
            return Err(Status::new(
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            ));
        }
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        if let ["apis", group, version] = segments[..]
            && let Some(api) = self.extension(group, version).await?
        {
            return Ok(response::json(
                200,
                &self.state.aggregator().resources(&api).await?,
            ));
        }
        let accept = header(&head.headers, &ACCEPT);
        let result = paths::handle(&self.state, &segments, &accept, query).await;
        match (&segments[..], negotiate::select(&accept)) {
            (["api" | "apis", ..] | ["openapi", "v2"], Ok((encoding, _))) => {
                encoding::document(encoding, result).await
            }
            _ => result,
        }
    }
}

/// A web page must not probe the API through its visitor's browser. WebSocket libraries send `Origin` too, but with credentials.
fn reject_anonymous_origin(headers: &HeaderMap, credential: &Credential) -> Result<()> {
    if headers.contains_key(ORIGIN) && matches!(credential, Credential::Anonymous) {
        return Err(Status::new(
            Reason::Forbidden,
            "anonymous requests with an Origin header are not allowed",
        ));
    }
    Ok(())
}

/// A bearer token takes precedence over the client certificate. Other authorization schemes yield 401.
pub(super) fn credential(headers: &HeaderMap, peer: Option<Peer>) -> Result<Credential> {
    let Some(value) = headers.get(AUTHORIZATION) else {
        return Ok(peer.map_or(Credential::Anonymous, |peer| {
            Credential::Certificate(Box::new(peer))
        }));
    };
    let token = value.to_str().ok().and_then(|value| {
        let (scheme, token) = value.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    });
    match token {
        Some(token) if !token.is_empty() => Ok(Credential::Token(Token(token.to_owned()))),
        _ => Err(Status::new(Reason::Unauthorized, "Unauthorized")),
    }
}

fn attributes(verb: &str, resource: &Resource, query: &Query) -> Result<Attributes> {
    let fields = FieldSelector::parse(query.text("fieldSelector"))?;
    // A WebSocket starts with GET, but a read-only role must not be able to run commands.
    let is_stream = resource.plural == "pods"
        && matches!(
            resource.subresource.as_str(),
            "attach" | "exec" | "portforward"
        );
    Ok(Attributes {
        verb: if is_stream { "create" } else { verb }.to_owned(),
        group: resource.group.clone(),
        resource: resource.plural.clone(),
        subresource: resource.subresource.clone(),
        // As in Kubernetes, a role in a namespace can grant read access to the Namespace object itself.
        namespace: resource.namespace.clone(),
        name: resource.name.clone(),
        path: String::new(),
        fields: fields.equalities(),
        labels: query.text("labelSelector").to_owned(),
    })
}

fn qualified_resource(resource: &Resource) -> String {
    let mut name = resource.plural.clone();
    if !resource.subresource.is_empty() {
        name = format!("{name}/{}", resource.subresource);
    }
    match resource.group.as_str() {
        "" => name,
        group => format!("{name}.{group}"),
    }
}

/// Joins all values of a header with commas. Empty if the header is missing.
fn header(headers: &HeaderMap, name: &hyper::header::HeaderName) -> String {
    let lines = headers.get_all(name).into_iter();
    let lines: Vec<&str> = lines.filter_map(|line| line.to_str().ok()).collect();
    lines.join(",")
}
