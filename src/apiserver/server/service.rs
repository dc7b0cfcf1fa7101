//! One request from its first line to its last: who asks, may they, what is the answer, what is told of it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hyper::body::Body;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, ORIGIN, USER_AGENT};
use hyper::http::request;
use hyper::{Method, Request};
use tracing::Instrument as _;

use crate::aggregation::METRICS;
use crate::auth::authenticator::{Credential, Token};
use crate::auth::decision::Attributes;
use crate::metrics::Asked;
use crate::server::audit::Line;
use crate::server::audit_log::Entry;
use crate::server::impersonation::Impersonation;
use crate::server::negotiate::{self, Form};
use crate::server::request::{self as asked, Query, RequestTarget, Resource};
use crate::server::response::{self, Reply};
use crate::server::session::{self, Handshake};
use crate::server::state::{Call, Parts, State};
use crate::server::{authorize, body, paths, proxy, reviews, upgrade, usage, verbs, watch};
use orc_kube::pki::peer::Peer;
use orc_kube::selector::FieldSelector;
use orc_kube::user::User;
use orc_kube::{Object, Reason, Result, Status};

/// The API, whatever carries it.
pub struct Service {
    state: Arc<State>,
    sessions: OnceLock<session::Handler>,
}

impl Service {
    /// On these parts.
    pub fn new(parts: Parts) -> Arc<Self> {
        Arc::new(Self {
            state: State::new(parts),
            sessions: OnceLock::new(),
        })
    }

    /// Enables the sessions of namespaces. Only the first call has an effect.
    pub fn serve_sessions(&self, handler: session::Handler) {
        self.sessions.get_or_init(|| handler);
    }

    /// Ends all watches and streams.
    pub fn stop(&self) {
        self.state.stop();
    }

    /// Answers a request of somebody with this certificate, or with none.
    pub async fn answer<B>(self: &Arc<Self>, request: Request<B>, peer: Option<Peer>) -> Reply
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let span =
            tracing::info_span!("request", method = %request.method(), path = request.uri().path());
        match self.reply(request, peer).instrument(span).await {
            Ok(reply) => reply,
            Err(status) => response::failure(&status),
        }
    }

    async fn reply<B>(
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
        let place = asked::place(head.uri.path())?;
        let query = Query::parse(head.uri.query().unwrap_or_default())?;
        let credential = credential(&head.headers, peer)?;
        refuse_browsers(&head.headers, &credential)?;
        let sender = self.state.user(&credential).await?;
        if head.method == Method::POST && head.uri.path() == orc_kube::pki::workload::PATH {
            return crate::server::identity::answer(&self.state, &sender, body).await;
        }
        let impersonation = Impersonation::read(&head.headers)?;
        let (user, audited) = match &impersonation {
            Some(asked) => {
                let user = asked.assume(self.state.objects(), &sender).await?;
                let audited = format!("{} as {}", sender.name, user.name);
                (user, audited)
            }
            None => (sender.clone(), sender.name.clone()),
        };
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
        let resource = match place {
            RequestTarget::Other(parts) => {
                return self.other(&head, &user, &parts, &query).await;
            }
            RequestTarget::Resource(resource) => resource,
        };
        let verb = asked::verb(&head.method, &resource, &query)?;
        let wanted = attributes(verb, &resource, &query)?;
        let line = |code| Line {
            user: audited.clone(),
            verb: verb.to_owned(),
            resource: named(&resource),
            namespace: resource.namespace.clone(),
            name: resource.name.clone(),
            code,
        };
        let is_told = !matches!(verb, "get" | "list" | "watch");
        let kind = (&*resource.group, &*resource.version, &*resource.plural);
        let asked = Asked::new(verb, kind, &resource.below);
        let began = self.state.now();
        let allowed = authorize::check(self.state.objects(), &user, &wanted).await;
        let is_told = is_told || allowed.is_err();
        let accept = header(&head.headers, &ACCEPT);
        let answered = async {
            allowed?;
            let call = Call {
                user: user.clone(),
                credential,
                impersonation,
                wanted: wanted.clone(),
                resource: resource.clone(),
                verb,
                query,
                form: Form::Plain,
                accepts_json: accept.contains(','),
                agent: header(&head.headers, &USER_AGENT),
                content_type: header(&head.headers, &CONTENT_TYPE),
                now: began,
                custom: None,
            };
            self.call(call, &head, body, upgrade).await
        };
        let answered = answered.await;
        let code = match &answered {
            Ok(reply) => reply.status().as_u16(),
            Err(status) => status.code(),
        };
        asked.answered(code, self.state.now().since(began));
        if is_told {
            self.state.audit(&line(code));
        }
        self.state.record(&Entry {
            sender: &sender,
            user: &user,
            wanted: &wanted,
            uri: head.uri.path_and_query().map(|path| path.as_str()),
            agent: head
                .headers
                .get("user-agent")
                .and_then(|agent| agent.to_str().ok()),
            received: began,
            code,
        });
        answered
    }

    async fn call<B>(
        self: &Arc<Self>,
        mut call: Call,
        head: &request::Parts,
        body: B,
        upgrade: Option<hyper::upgrade::OnUpgrade>,
    ) -> Result<Reply>
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if upgrade::is_stream(&call) {
            return upgrade::answer(&self.state, call, &head.headers, upgrade).await;
        }
        let resource = &call.resource;
        let extension = self.extension(&resource.group, &resource.version).await?;
        let is_workload =
            resource.group.is_empty() && matches!(resource.plural.as_str(), "pods" | "services");
        if extension.is_some() || is_workload && resource.below == "proxy" {
            let incoming = proxy::Incoming {
                head,
                body: body::read(body).await?,
                upgrade,
            };
            return match extension {
                Some(api) => proxy::to_extension(&self.state, call, &api, incoming).await,
                None => proxy::to_workload(&self.state, call, incoming).await,
            };
        }
        call.form = negotiate::required(&header(&head.headers, &ACCEPT))?;
        if call.resource.group == METRICS {
            return usage::answer(&self.state, &call).await;
        }
        if let Some(review) = reviews::find(&call) {
            let body = body::read(body).await?;
            return reviews::answer(&self.state, &call, review, &body).await;
        }
        if call.verb == "get" && is_node_figures(&call.resource) {
            let of_containers = call.resource.below == asked::CONTAINER_METRICS;
            let text = self
                .state
                .figures_of(&call.resource.name, of_containers)
                .await?;
            return Ok(response::figures(&text));
        }
        let kind = verbs::kind_of(&self.state, &mut call).await?;
        if call.verb == "watch" {
            return watch::answer(&self.state, call, kind).await;
        }
        let body = match call.verb {
            "get" | "list" => Bytes::new(),
            _ => body::read(body).await?,
        };
        if kind == &orc_kube::kinds::SERVICE_ACCOUNT && call.resource.below == "token" {
            return match call.verb {
                "create" => reviews::token_request(&self.state, &call, &body).await,
                verb => Err(Status::not_allowed(kind, verb)),
            };
        }
        let deprecation = call
            .custom
            .as_ref()
            .and_then(|version| version.deprecation.clone());
        Ok(response::warned(
            verbs::answer(&self.state, &call, kind, &body).await?,
            deprecation.as_slice(),
        ))
    }

    /// The APIService of a group's version, if an extension server serves it.
    async fn extension(&self, group: &str, version: &str) -> Result<Option<Object>> {
        if !group.contains('.') {
            return Ok(None);
        }
        let name = format!("{version}.{group}");
        Ok(self
            .state
            .aggregator()
            .remote()
            .await?
            .into_iter()
            .find(|api| api.name() == name))
    }

    /// Everything that is no resource.
    async fn other(
        &self,
        head: &request::Parts,
        user: &User,
        parts: &[String],
        query: &Query,
    ) -> Result<Reply> {
        let verb = match head.method {
            Method::GET | Method::HEAD => "get".to_owned(),
            ref other => other.as_str().to_lowercase(),
        };
        let wanted = Attributes {
            verb,
            path: head.uri.path().to_owned(),
            ..Attributes::default()
        };
        authorize::check(self.state.objects(), user, &wanted).await?;
        if wanted.verb != "get" {
            return Err(Status::new(
                Reason::MethodNotAllowed,
                "the server does not allow this method on the requested resource",
            ));
        }
        let words: Vec<&str> = parts.iter().map(String::as_str).collect();
        if let ["apis", group, version] = words[..]
            && let Some(api) = self.extension(group, version).await?
        {
            return Ok(response::json(
                200,
                &self.state.aggregator().resources(&api).await?,
            ));
        }
        paths::answer(&self.state, &words, &header(&head.headers, &ACCEPT), query).await
    }
}

/// A web page must not probe the API through its visitor's browser. WebSocket libraries send `Origin` too, but with credentials.
fn refuse_browsers(headers: &HeaderMap, credential: &Credential) -> Result<()> {
    if headers.contains_key(ORIGIN) && matches!(credential, Credential::Nothing) {
        return Err(Status::new(
            Reason::Forbidden,
            "anonymous requests with an Origin header are not allowed",
        ));
    }
    Ok(())
}

/// What a request shows; a token comes before the connection's certificate. 401 for headers of other kinds.
fn credential(headers: &HeaderMap, peer: Option<Peer>) -> Result<Credential> {
    let Some(value) = headers.get(AUTHORIZATION) else {
        return Ok(peer.map_or(Credential::Nothing, |peer| {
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

/// Whether a path names the figures of a node, where the kubelet's are found through the API.
fn is_node_figures(resource: &Resource) -> bool {
    let kind = (&*resource.group, &*resource.version, &*resource.plural);
    kind == ("", "v1", "nodes")
        && [asked::NODE_FIGURES, asked::CONTAINER_METRICS].contains(&&*resource.below)
}

fn attributes(verb: &str, resource: &Resource, query: &Query) -> Result<Attributes> {
    let fields = FieldSelector::parse(query.text("fieldSelector"))?;
    // A WebSocket starts with GET, but a role that only reads must not run commands.
    let is_stream = resource.plural == "pods"
        && matches!(resource.below.as_str(), "attach" | "exec" | "portforward");
    Ok(Attributes {
        verb: if is_stream { "create" } else { verb }.to_owned(),
        group: resource.group.clone(),
        resource: resource.plural.clone(),
        subresource: resource.below.clone(),
        // A namespace is read by who may read in it, as in Kubernetes.
        namespace: resource.namespace.clone(),
        name: resource.name.clone(),
        path: String::new(),
        fields: fields.equalities(),
        labels: query.text("labelSelector").to_owned(),
    })
}

fn named(resource: &Resource) -> String {
    let mut name = resource.plural.clone();
    if !resource.below.is_empty() {
        name = format!("{name}/{}", resource.below);
    }
    match resource.group.as_str() {
        "" => name,
        group => format!("{name}.{group}"),
    }
}

/// A header's text, all of its lines; empty when there is none.
fn header(headers: &HeaderMap, name: &hyper::header::HeaderName) -> String {
    let lines = headers.get_all(name).into_iter();
    let lines: Vec<&str> = lines.filter_map(|line| line.to_str().ok()).collect();
    lines.join(",")
}
