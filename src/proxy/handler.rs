//! Serves one request: validates it, finds its route, applies the route's policy and filters, and responds.

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use orc_base::Clock;
use orc_base::clock::SystemClock;
use orc_host::ingress::table::{Entry, Fallback, PathMatch, Policy, Redirect};

use crate::attempt::Outbound;
use crate::client::Client;
use crate::forward::{Answer, Delivery};
use crate::otlp::{self, Span};
use crate::path::Path;
use crate::pool::MAX_HEADER_BYTES;
use crate::replay::Replay;
use crate::response::{self, Exchange, ResponseBody};
use crate::route::{Facts, Route};
use crate::state::State;
use crate::table::Table;
use crate::trace::{self, SpanIds};
use crate::{headers, mirror};

const CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";
/// The most headers that the proxy adds to a request by itself.
const ADDED_HEADERS: usize = 7;

enum Decision {
    Respond(Response<ResponseBody>),
    Forward(Arc<Route>, Outbound),
}

pub(crate) async fn handle(
    mut exchange: Exchange,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let is_http1 = request.version() != Version::HTTP_2;
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let table = exchange.client.state.table();
    let mut response = match decide(&mut exchange, &table, request, upgrade.is_some()) {
        Ok(Decision::Forward(route, request)) => {
            let state = &exchange.client.state;
            for upstream in route.filters.next_mirrors() {
                mirror::start(state, upstream, &request);
            }
            let delivery = Delivery::routed(state, &table, &route, &request, exchange.start);
            // A long request must not keep an old table alive.
            drop(table);
            let response = match delivery {
                Some(delivery) => match delivery.run().await {
                    Ok(answer) => relay(answer),
                    Err(status) => {
                        Box::pin(fall_back(state, &route.spec.policy, &request, status)).await
                    }
                },
                None => response::own(StatusCode::INTERNAL_SERVER_ERROR),
            };
            request.body.release();
            response
        }
        Ok(Decision::Respond(response)) => response,
        Err(status) => response::own(status),
    };
    if let Some(route) = exchange.route() {
        route.filters.response.apply(response.headers_mut());
    }
    exchange.set_status(response.status());
    if let (Some(client), StatusCode::SWITCHING_PROTOCOLS) = (upgrade, response.status()) {
        tunnel(client, &mut response, exchange);
        return Ok(response);
    }
    if is_http1 && exchange.client.state.draining.load(Ordering::Relaxed) {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response.body_mut().exchange = Some(exchange);
    Ok(response)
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

/// Replaces what the client says about itself with what the proxy knows.
fn set_origin(
    head: &mut Parts,
    client: &Client,
    host: Option<&HeaderValue>,
    caller: Option<&HeaderValue>,
) {
    let map = &mut head.headers;
    headers::clean_request(map);
    let _ = map.try_reserve(ADDED_HEADERS);
    if let Some(host) = host {
        map.insert(header::HOST, host.clone());
        map.insert(&headers::X_FORWARDED_HOST, host.clone());
    } else {
        map.remove(header::HOST);
    }
    map.insert(&headers::X_FORWARDED_FOR, client.ip_header.clone());
    map.insert(&headers::X_REAL_IP, client.ip_header.clone());
    map.insert(&headers::X_FORWARDED_PORT, client.port_header.clone());
    map.insert(
        &headers::X_FORWARDED_PROTO,
        HeaderValue::from_static(client.scheme()),
    );
    if let Some(caller) = caller {
        map.insert(&headers::X_ORC_CALLER, caller.clone());
    }
    if head.version == Version::HTTP_2 {
        headers::join_cookies(map);
    }
}

fn decide(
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
    let is_internal = matches!(client.entry, Entry::Internal(_));
    if let Some(token) = path.normal.strip_prefix(CHALLENGE_PREFIX)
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
    set_origin(&mut head, &client, authority.as_ref(), caller);
    let facts = Facts {
        method: &head.method,
        path: path.matched(),
        query: uri.query().unwrap_or_default(),
        headers: &head.headers,
    };
    let route = table
        .find(&client.entry, &name, &facts)
        .ok_or(StatusCode::NOT_FOUND)?;
    exchange.set_route(route.clone());
    if let Some(ids) = trace::propagate(&mut head.headers, table.collector.is_some()) {
        exchange.span = Some(span(ids, &client, route, &head, &name));
    }

    let policy = &route.spec.policy;
    if let Some(allowed) = policy.allow.as_ref().filter(|_| is_internal)
        && !caller.is_some_and(|caller| allowed.iter().any(|name| caller == name))
    {
        return Err(StatusCode::FORBIDDEN);
    }
    if let Some(limit) = policy.rate_limit
        && let Err(seconds) = route
            .shared
            .limiter
            .take(limit, client.peer.ip(), exchange.start)
    {
        let mut response = response::own(StatusCode::TOO_MANY_REQUESTS);
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, seconds.into());
        return Ok(Decision::Respond(response));
    }

    let rewrite = &route.filters.rewrite;
    let target = match (rewrite.path(&path), uri.path_and_query()) {
        (path, Some(target)) if path == target.path() && target.as_str().starts_with('/') => {
            Ok(target.clone())
        }
        (path, _) => PathAndQuery::try_from(match uri.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.into_owned(),
        }),
    };
    let target = target.map_err(|_| StatusCode::URI_TOO_LONG)?;
    if let Some(spec) = &route.spec.filters.redirect {
        return redirect(spec, &client, (host, port), &target)
            .map(Decision::Respond)
            .ok_or(StatusCode::BAD_REQUEST);
    }
    if let Some(host) = &rewrite.host {
        head.headers.insert(header::HOST, host.clone());
    }
    route.filters.request.apply(&mut head.headers);
    let request = Outbound {
        method: head.method,
        target,
        is_grpc: headers::is_grpc(&head.headers),
        headers: head.headers,
        body: Replay::new(body, head.version == Version::HTTP_2),
        upgrade,
    };
    Ok(Decision::Forward(route.clone(), request))
}

fn span(ids: SpanIds, client: &Client, route: &Route, head: &Parts, host: &str) -> Box<Span> {
    let (PathMatch::Exact(template) | PathMatch::Prefix(template) | PathMatch::Regex(template)) =
        &route.spec.matcher.path;
    Box::new(Span {
        ids,
        start: SystemClock.now(),
        duration: Duration::ZERO,
        method: head.method.clone(),
        version: head.version,
        scheme: client.scheme(),
        host: otlp::attribute(host),
        port: client.port,
        path: otlp::attribute(head.uri.path()),
        user_agent: otlp::user_agent(head.headers.get(header::USER_AGENT)),
        client: client.peer,
        route: route.spec.name.clone(),
        template: template.clone(),
        status: None,
    })
}

fn redirect(
    spec: &Redirect,
    client: &Client,
    (host, port): (&str, Option<u16>),
    target: &PathAndQuery,
) -> Option<Response<ResponseBody>> {
    let (scheme, port) = match spec.scheme.as_deref() {
        Some("https") => ("https", Some(client.state.https_port)),
        Some(_) => ("http", Some(client.state.http_port)),
        None => (client.scheme(), port),
    };
    let (host, own_port) = spec
        .to
        .host
        .as_deref()
        .map_or(Some((host, None)), headers::split_host)?;
    let location = match (scheme, spec.port.or(own_port).or(port)) {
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
        .insert(header::LOCATION, location.parse().ok()?);
    Some(response)
}

fn relay(
    Answer {
        response,
        lease,
        active,
    }: Answer,
) -> Response<ResponseBody> {
    let mut response = response.map(|body| ResponseBody::streamed(body, lease, active));
    *response.version_mut() = Version::HTTP_11;
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let protocol = is_upgrade.then(|| response.headers().get(header::UPGRADE).cloned());
    headers::clean_response(response.headers_mut());
    if let Some(protocol) = protocol.flatten() {
        headers::set_upgrade(response.headers_mut(), protocol);
    }
    response
}

/// The response in place of the proxy's own `status`.
async fn fall_back(
    state: &State,
    policy: &Policy,
    request: &Outbound,
    status: StatusCode,
) -> Response<ResponseBody> {
    match policy
        .fallback
        .as_ref()
        .filter(|_| status.is_server_error())
    {
        Some(Fallback::Response {
            status: code,
            content_type,
            body,
        }) => {
            let content_type = content_type
                .parse()
                .ok()
                .filter(|_| !content_type.is_empty());
            response::fixed(
                StatusCode::from_u16(*code).unwrap_or(status),
                content_type,
                body.clone(),
            )
        }
        Some(Fallback::Upstream(name)) if request.body.rewind() => {
            let policy = Policy {
                timeout: policy.timeout,
                attempt_timeout: policy.attempt_timeout,
                ..Policy::default()
            };
            match Delivery::direct(state, name, &policy, request) {
                Some(delivery) => delivery
                    .run()
                    .await
                    .map_or_else(|_| response::own(status), relay),
                None => response::own(status),
            }
        }
        _ => response::own(status),
    }
}

/// Joins the two connections once `response` is sent. The endpoint's lease ends here, so a tunnel delays no update.
fn tunnel(client: OnUpgrade, response: &mut Response<ResponseBody>, exchange: Exchange) {
    let active = response
        .body_mut()
        .upstream
        .take()
        .map(|(_, active)| active);
    let endpoint = hyper::upgrade::on(response);
    tokio::spawn(async move {
        if let Ok((client, endpoint)) = tokio::try_join!(client, endpoint) {
            let (mut client, mut endpoint) = (TokioIo::new(client), TokioIo::new(endpoint));
            let _ = tokio::io::copy_bidirectional(&mut client, &mut endpoint).await;
        }
        drop((active, exchange));
    });
}
