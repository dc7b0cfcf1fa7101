//! Decides what happens to a request: validates it, finds its route, and applies the route's checks and filters.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use orc_base::Clock;
use orc_base::clock::SystemClock;
use orc_host::ingress::federation::{NAMESPACE_HEADER, SERVER_NAME, TOKEN_HEADER};
use orc_host::ingress::table::{ListenerKind, PathMatch, Redirect};
use subtle::ConstantTimeEq as _;

use crate::access_log::Record;
use crate::admission::{self, OriginalRequest};
use crate::attempt::OutboundRequest;
use crate::client::Client;
use crate::compress::Coding;
use crate::filters::header_value;
use crate::origin::Origin;
use crate::otlp::{self, Span};
use crate::path::Path;
use crate::pool::MAX_HEADER_BYTES;
use crate::replay::ReplayBody;
use crate::response::{self, Exchange, ResponseBody};
use crate::route::{RequestAttributes, Route};
use crate::table::Table;
use crate::trace::{self, SpanIds};
use crate::{cors, failover, headers};

const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";

pub(crate) enum Decision {
    Respond(Response<ResponseBody>),
    Forward(Arc<Route>, OutboundRequest),
    /// The inner decision applies once the request is authenticated for each of these routes.
    Authenticate(Vec<(Arc<Route>, OriginalRequest)>, Box<Decision>),
}

/// The request's authority (RFC 9112, section 3.2). Only HTTP/1.0 may have none.
fn authority(head: &Parts) -> Result<Option<HeaderValue>, StatusCode> {
    let mut hosts = head.headers.get_all(header::HOST).iter();
    match (head.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => Ok(authority.as_str().parse().ok()),
        (None, Some(host), None) => Ok((!host.is_empty()).then(|| host.clone())),
        (None, None, _) if head.version == Version::HTTP_10 => Ok(None),
        _ => Err(StatusCode::BAD_REQUEST),
    }
}

pub(crate) fn decide(
    exchange: &mut Exchange,
    table: &Table,
    request: Request<Incoming>,
    can_upgrade: bool,
) -> Result<Decision, StatusCode> {
    let (mut head, body) = request.into_parts();
    if head.method == Method::CONNECT || headers::has_unknown_coding(&head.headers) {
        return Err(StatusCode::NOT_IMPLEMENTED);
    }
    // hyper's own limit is on its buffer, which one read may overshoot.
    let sizes = head
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len());
    if sizes.sum::<usize>() > MAX_HEADER_BYTES {
        return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    }
    let uri = head.uri.clone();
    let path = Path::new(uri.path()).ok_or(StatusCode::BAD_REQUEST)?;
    let authority = authority(&head)?;
    let text = authority
        .as_ref()
        .map_or(Some(""), |value| value.to_str().ok());
    let (host, port) = text
        .and_then(headers::split_host)
        .ok_or(StatusCode::BAD_REQUEST)?;
    let mut name = Cow::Borrowed(host.trim_end_matches('.'));
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_mut().make_ascii_lowercase();
    }

    let client = exchange.client.clone();
    if client.is_member()
        && let Some(response) = check_member(table, &mut head, &name)
    {
        return Ok(Decision::Respond(response));
    }
    let namespace = client
        .is_member()
        .then(|| head.headers.remove(NAMESPACE_HEADER))
        .flatten();
    let is_internal = matches!(client.listener, ListenerKind::Internal(_));
    if let Some(token) = path.normalized.strip_prefix(CHALLENGE_PREFIX)
        && let Some(authorization) = table.challenges.get(token).filter(|_| !is_internal)
    {
        return Ok(Decision::Respond(response::text(
            StatusCode::OK,
            authorization.clone(),
        )));
    }
    let caller = is_internal
        .then(|| table.callers.get(&client.peer.ip()))
        .flatten();
    let upgrade = can_upgrade
        .then(|| headers::requested_upgrade(&head.headers))
        .flatten();
    let origin = Origin::from_request(&client, &table.trusted_proxies, &head.headers)
        .ok_or(StatusCode::BAD_REQUEST)?;
    // Only an authentication service gets this hop-by-hop header, here or in another member.
    let credentials = head.headers.get(header::PROXY_AUTHORIZATION).cloned();
    let with_credentials = |headers: &HeaderMap| {
        let mut headers = headers.clone();
        if let Some(value) = &credentials {
            headers.insert(header::PROXY_AUTHORIZATION, value.clone());
        }
        headers
    };
    origin.set_headers(&mut head, &client, authority.as_ref(), port);
    if let Some(caller) = caller {
        head.headers.insert(&headers::X_ORC_CALLER, caller.clone());
    }
    let attributes = RequestAttributes {
        local: client.local,
        method: &head.method,
        path: path.for_matching(),
        query: uri.query().unwrap_or_default(),
        headers: &head.headers,
    };
    let listener = if client.is_member() && !origin.is_https {
        &ListenerKind::Http
    } else {
        &client.listener
    };
    let route = find_route(table, listener, origin, &name, &attributes);
    let mut others = find_protected(table, listener, origin, &name, &attributes, &path)
        .ok_or(StatusCode::BAD_REQUEST)?;
    // Redirecting a client that already uses HTTPS would be a loop.
    let is_secured = |route: &Route| {
        origin.is_https && route.upgrades_to_https() && !route.spec.backends.is_empty()
    };
    // Credentials are requested only after the redirect to HTTPS.
    let needs_https = |route: &Route| route.upgrades_to_https() && !is_secured(route);
    let route = route.map(|literal| {
        let redirect = others.iter().copied().find(|other| needs_https(other));
        redirect.unwrap_or(literal)
    });
    let may_fail_over = table.federation.is_some()
        && !is_internal
        && route.is_some_and(|route| {
            route.spec.policy.failover
                && namespace
                    .as_ref()
                    .is_none_or(|sent| sent == route.spec.scope())
        });
    if client.is_member() && !may_fail_over {
        return Ok(Decision::Respond(failover::unavailable()));
    }
    if route
        .and_then(|route| route.spec.filters.access_log)
        .unwrap_or(table.access_log)
    {
        let name = route.map(|route| route.spec.name.clone());
        exchange.record = Some(Record::new(&head, origin.ip, origin.scheme(), name));
    }
    let route = route.ok_or(StatusCode::NOT_FOUND)?;
    exchange.set_route(route.clone());
    if let Some(ids) = trace::propagate(&mut head.headers, table.collector.is_some()) {
        exchange.span = Some(span(ids, &client, origin, route, &head, &name));
    }

    others.retain(|other| !other.has_checks_of(route));
    let checked = || others.iter().copied().chain([route]);
    if let Some(response) = checked().find_map(|one| check_access(exchange, one, origin, caller)) {
        return Ok(Decision::Respond(response));
    }
    let auths = || {
        let ready = checked().filter(|_| !needs_https(route));
        ready.filter_map(|one| Some((one, one.auth.as_ref()?)))
    };
    if let Some(response) = auths()
        .find_map(|(_, auth)| admission::check_certificate(auth, &client, &name, &mut head.headers))
    {
        return Ok(Decision::Respond(response));
    }
    let filters = &route.spec.filters;
    if let Some(spec) = &filters.cors {
        exchange.added_headers = cors::response_headers(spec, &head);
        // Browsers send preflight requests without credentials.
        if cors::is_preflight(&head) {
            return Ok(Decision::Respond(response::fixed(
                StatusCode::NO_CONTENT,
                None,
                String::new(),
            )));
        }
    }
    if filters.compress && head.method != Method::HEAD {
        exchange.coding = Coding::accepted(&head.headers);
    }
    let mut logins = Vec::new();
    for (one, auth) in auths() {
        if (auth.passwords.is_some() || auth.authorizer.is_some())
            && !admission::check_exemption(&one.spec.access, auth, origin.ip, &mut head.headers)
        {
            let original = OriginalRequest {
                method: head.method.clone(),
                target: with_query(&path.normalized, &uri),
                headers: with_credentials(&head.headers),
            };
            logins.push((one.clone(), original));
        }
    }
    let target = target(route, &path, &uri)?;
    let decision = match filters.redirect.as_ref().filter(|_| !is_secured(route)) {
        Some(spec) => Decision::Respond(
            redirect(spec, &client, origin, (host, port), &target)
                .ok_or(StatusCode::BAD_REQUEST)?,
        ),
        None => {
            let unfiltered = uri
                .path_and_query()
                .filter(|_| may_fail_over && !client.is_member());
            let unfiltered = unfiltered
                .map(|target| Box::new((target.clone(), with_credentials(&head.headers))));
            (table.identity_headers).remove(&route.spec, &mut head.headers);
            let mut request = outbound(route, &client, head, body, target, upgrade)?;
            request.original = unfiltered;
            // Policies apply to the real client, but a pod of another cluster may have the address of one here.
            if client.is_member()
                && table
                    .policies
                    .as_ref()
                    .is_some_and(|policies| policies.pod_address(origin.ip).is_none())
            {
                request.source_ip = Some(origin.ip);
            }
            Decision::Forward(route.clone(), request)
        }
    };
    Ok(if logins.is_empty() {
        decision
    } else {
        Decision::Authenticate(logins, Box::new(decision))
    })
}

/// Removes and verifies the federation's token. Returns a rejection, or the response to a health probe.
fn check_member(table: &Table, head: &mut Parts, host: &str) -> Option<Response<ResponseBody>> {
    let tokens = table
        .federation
        .as_ref()
        .zip(head.headers.remove(TOKEN_HEADER));
    if !tokens
        .is_some_and(|(federation, sent)| federation.token.as_bytes().ct_eq(sent.as_bytes()).into())
    {
        // A connection may outlive the key with which it was verified.
        return Some(failover::try_next_member(response::rejection(
            StatusCode::FORBIDDEN,
            "only members of the federation may use this server name",
        )));
    }
    (host == SERVER_NAME).then(|| {
        response::text(
            StatusCode::OK,
            serde_json::json!(table.health()).to_string(),
        )
    })
}

/// Finds the route. A trusted proxy may connect with a different scheme than its client used.
fn find_route<'a>(
    table: &'a Table,
    listener: &ListenerKind,
    origin: Origin,
    host: &str,
    attributes: &RequestAttributes<'_>,
) -> Option<&'a Arc<Route>> {
    let direct = table.find(listener, host, attributes);
    match (listener, origin.is_https) {
        (ListenerKind::Http, true) => {
            // A route without `tls` keeps its requests, unless an HTTPS route is at least as specific.
            let secure = table.find(&ListenerKind::Https, host, attributes);
            let replaces = |secure: &&Arc<Route>| {
                direct.is_none_or(|direct| {
                    direct.upgrades_to_https() || specificity(secure) >= specificity(direct)
                })
            };
            secure.filter(replaces).or(direct)
        }
        (ListenerKind::Https, false) => table
            .find(&ListenerKind::Http, host, attributes)
            .filter(|route| route.upgrades_to_https())
            .or(direct),
        _ => direct,
    }
}

/// [`Table::find_protected`], among the routes that [`find_route`] chooses from.
fn find_protected<'a>(
    table: &'a Table,
    listener: &ListenerKind,
    origin: Origin,
    host: &str,
    attributes: &RequestAttributes<'_>,
    path: &Path<'_>,
) -> Option<Vec<&'a Arc<Route>>> {
    let find = |listener: &ListenerKind| table.find_protected(listener, host, attributes, path);
    match (listener, origin.is_https) {
        (ListenerKind::Http, true) | (ListenerKind::Https, false) => {
            let (mut found, mut plain) = (find(&ListenerKind::Https)?, find(&ListenerKind::Http)?);
            if origin.is_https {
                plain.retain(|route| !found.iter().any(|secure| secure.has_checks_of(route)));
            } else {
                plain.retain(|route| route.upgrades_to_https());
            }
            found.extend(plain);
            Some(found)
        }
        _ => find(listener),
    }
}

fn specificity(route: &Route) -> impl Ord + use<> {
    let matcher = &route.spec.matcher;
    (
        matcher.host.trim_start_matches('*').len(),
        matcher.precedence(),
        route.auth.is_some(),
    )
}

/// Applies the address rules, the caller allow list and the rate limit. Returns the rejection, if any.
fn check_access(
    exchange: &Exchange,
    route: &Route,
    origin: Origin,
    caller: Option<&HeaderValue>,
) -> Option<Response<ResponseBody>> {
    let host = &route.spec.matcher.host;
    if let Some(response) = admission::check_localhost(host, &exchange.client, origin.ip) {
        return Some(response);
    }
    if route.auth.is_some()
        && let Some(response) = admission::check_address(&route.spec.access, origin.ip)
    {
        return Some(response);
    }
    let policy = &route.spec.policy;
    if let (Some(allowed), ListenerKind::Internal(_)) = (&policy.allow, &exchange.client.listener)
        && !caller.is_some_and(|caller| allowed.iter().any(|name| caller == name))
    {
        return Some(response::rejection(
            StatusCode::FORBIDDEN,
            "the calling service is not in the route's allow list",
        ));
    }
    let seconds = route
        .shared
        .limiter
        .take(policy.rate_limit?, origin.ip, exchange.start)
        .err()?;
    let mut response = response::proxy_error(StatusCode::TOO_MANY_REQUESTS);
    response
        .headers_mut()
        .insert(header::RETRY_AFTER, seconds.into());
    Some(response)
}

fn with_query(target: &str, uri: &Uri) -> String {
    match uri.query() {
        Some(query) if target.contains('?') => format!("{target}&{query}"),
        Some(query) => format!("{target}?{query}"),
        None => target.to_owned(),
    }
}

fn target(route: &Route, path: &Path<'_>, uri: &Uri) -> Result<PathAndQuery, StatusCode> {
    let path = route.target(path).ok_or(StatusCode::BAD_REQUEST)?;
    match uri.path_and_query() {
        Some(target) if path == target.path() && target.as_str().starts_with('/') => {
            Ok(target.clone())
        }
        _ => PathAndQuery::try_from(with_query(&path, uri)).map_err(|_| StatusCode::URI_TOO_LONG),
    }
}

fn outbound(
    route: &Route,
    client: &Client,
    mut head: Parts,
    body: Incoming,
    target: PathAndQuery,
    upgrade: Option<HeaderValue>,
) -> Result<OutboundRequest, StatusCode> {
    let max_bytes = route.spec.access.max_body_bytes;
    if max_bytes.is_some_and(|max| body.size_hint().lower() > max) {
        return Err(StatusCode::PAYLOAD_TOO_LARGE);
    }
    let rewrite = &route.filters.rewrite;
    if let Some(host) = &rewrite.host {
        head.headers.insert(header::HOST, host.clone());
    }
    if let Some(prefix) = &rewrite.stripped {
        head.headers.insert("x-forwarded-prefix", prefix.clone());
    }
    route.filters.request.apply(&mut head.headers);
    // RFC 8297, section 3: some libraries mistake a hint for the final response. Hints are only useful for
    // HTML pages anyway.
    let wants_hints = head.version == Version::HTTP_11
        && head
            .headers
            .get(header::ACCEPT)
            .is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
    Ok(OutboundRequest {
        source_ip: Some(client.source_ip),
        method: head.method,
        target,
        is_grpc: headers::is_grpc(&head.headers),
        headers: head.headers,
        body: ReplayBody::new(body, head.version == Version::HTTP_2, max_bytes),
        upgrade,
        hints: wants_hints.then(|| client.http1_state.clone()),
        original: None,
        was_sent: false.into(),
    })
}

fn span(
    ids: SpanIds,
    client: &Client,
    origin: Origin,
    route: &Route,
    head: &Parts,
    host: &str,
) -> Box<Span> {
    let (PathMatch::Exact(template) | PathMatch::Prefix(template) | PathMatch::Regex(template)) =
        &route.spec.matcher.path;
    Box::new(Span {
        ids,
        start: SystemClock.now(),
        duration: Duration::ZERO,
        method: head.method.clone(),
        version: head.version,
        scheme: origin.scheme(),
        host: otlp::truncate_attribute(host),
        port: client.port,
        path: otlp::truncate_attribute(head.uri.path()),
        user_agent: otlp::user_agent(head.headers.get(header::USER_AGENT)),
        client: (origin.ip, client.peer.port()).into(),
        route: route.spec.name.clone(),
        template: template.clone(),
        status: None,
    })
}

fn redirect(
    spec: &Redirect,
    client: &Client,
    origin: Origin,
    (host, port): (&str, Option<u16>),
    target: &PathAndQuery,
) -> Option<Response<ResponseBody>> {
    let (scheme, port) = match spec.scheme.as_deref() {
        Some(scheme) if origin.is_forwarded => (scheme, None),
        Some("https") => ("https", Some(client.state.https_port)),
        Some(_) => ("http", Some(client.state.http_port)),
        None => (origin.scheme(), port),
    };
    let (host, target_port) = spec
        .to
        .host
        .as_deref()
        .map_or(Some((host, None)), headers::split_host)?;
    let location = match (scheme, spec.port.or(target_port).or(port)) {
        _ if host.is_empty() => return None,
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => {
            format!("{scheme}://{host}{target}")
        }
        (_, Some(port)) => format!("{scheme}://{host}:{port}{target}"),
    };
    let mut response =
        response::fixed(StatusCode::from_u16(spec.status).ok()?, None, String::new());
    response
        .headers_mut()
        .insert(header::LOCATION, header_value(&location).ok()?);
    Some(response)
}
