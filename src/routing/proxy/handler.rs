//! Serves one request: executes its routing decision and sends the response.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{HeaderMap, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use orc_host::ingress::table::{Fallback, Policy};

use crate::admission::{self, OriginalRequest};
use crate::attempt::OutboundRequest;
use crate::decision::{Decision, decide};
use crate::filters::header_value;
use crate::forward::Forwarder;
use crate::response::{self, Exchange, ResponseBody, relay};
use crate::route::Route;
use crate::state::State;
use crate::{failover, mirror};

pub(crate) async fn handle(
    mut exchange: Exchange,
    mut request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let is_http1 = request.version() != Version::HTTP_2;
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let mut is_read = request.is_end_stream();
    let mut table = exchange.client.state.table();
    let mut decision = decide(&mut exchange, &table, request, upgrade.is_some());
    if let Ok(Decision::Authenticate(logins, pending)) = decision {
        drop(table);
        decision = Ok(Box::pin(authenticate(&mut exchange, &logins, *pending)).await);
        table = exchange.client.state.table();
    }
    let mut response = match decision {
        Ok(Decision::Forward(route, mut request)) => {
            let state = &exchange.client.state;
            for upstream in route.filters.next_mirrors() {
                mirror::start(state, upstream, &request);
            }
            let forwarder = Forwarder::for_route(state, &table, &route, &request, exchange.start);
            // A long request must not keep an old table alive.
            drop(table);
            if let Some(signals) = &request.hints {
                signals.begin_hints().await;
            }
            let response = match forwarder {
                Some(forwarder) => match forwarder.run().await {
                    Ok(forwarded) => relay(forwarded),
                    Err(status) => {
                        Box::pin(recover(&mut exchange, &route, &mut request, status)).await
                    }
                },
                None => response::proxy_error(StatusCode::INTERNAL_SERVER_ERROR),
            };
            if let Some(signals) = &request.hints {
                signals.end_hints().await;
            }
            is_read = request.body.is_complete();
            request.body.stop_buffering();
            response
        }
        Ok(Decision::Respond(response)) => response,
        Ok(Decision::Authenticate(..)) => response::proxy_error(StatusCode::INTERNAL_SERVER_ERROR),
        Err(status) => response::proxy_error(status),
    };
    exchange.finish(&mut response);
    if let (Some(client), StatusCode::SWITCHING_PROTOCOLS) = (upgrade, response.status()) {
        tunnel(client, &mut response, exchange);
        return Ok(response);
    }
    if is_http1 && is_read {
        exchange
            .client
            .http1_state
            .is_opaque
            .store(false, Ordering::Relaxed);
    }
    if is_http1 && exchange.client.state.draining.load(Ordering::Relaxed) {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response.body_mut().exchange = Some(exchange);
    Ok(response)
}

async fn authenticate(
    exchange: &mut Exchange,
    logins: &[(Arc<Route>, OriginalRequest)],
    mut decision: Decision,
) -> Decision {
    let mut unused = HeaderMap::new();
    let headers = match &mut decision {
        Decision::Forward(_, request) => &mut request.headers,
        _ => &mut unused,
    };
    for (route, original) in logins {
        if let Some(auth) = &route.auth
            && let Some(rejection) =
                admission::authenticate(auth, exchange, original, headers).await
        {
            return Decision::Respond(rejection);
        }
    }
    decision
}

/// Responds to a request that the route's backends could not serve.
async fn recover(
    exchange: &mut Exchange,
    route: &Route,
    request: &mut OutboundRequest,
    status: StatusCode,
) -> Response<ResponseBody> {
    let state = &exchange.client.state;
    if exchange.client.is_member() && failover::is_allowed(request, status) {
        return failover::unavailable();
    }
    if let Some(response) = failover::forward(state, &route.spec, request, status).await {
        exchange.has_failed_over = true;
        return response;
    }
    fallback_response(state, &route.spec.policy, request, status).await
}

/// The policy's fallback response, in place of the proxy's own `status`.
async fn fallback_response(
    state: &State,
    policy: &Policy,
    request: &OutboundRequest,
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
            let content_type = header_value(content_type)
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
            match Forwarder::for_upstream(state, name, &policy, request) {
                Some(forwarder) => forwarder
                    .run()
                    .await
                    .map_or_else(|_| response::proxy_error(status), relay),
                None => response::proxy_error(status),
            }
        }
        _ => response::proxy_error(status),
    }
}

/// Splices the two connections once `response` is sent. The endpoint's lease ends here, so that a tunnel
/// never delays an update.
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
