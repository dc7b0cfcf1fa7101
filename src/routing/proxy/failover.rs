//! Sends a request to another member of the federation when its route has no backend here.
//!
//! The other member gets the request as the client sent it, and applies its own access controls and filters. It
//! never passes the request on, so there are no loops.

use std::sync::atomic::{AtomicBool, Ordering};

use hyper::header::HeaderValue;
use hyper::http::uri::PathAndQuery;
use hyper::{HeaderMap, Response, StatusCode};
use orc_host::ingress::federation::{NAMESPACE_HEADER, TOKEN_HEADER};
use orc_host::ingress::table::{Policy, Route};

use crate::attempt::OutboundRequest;
use crate::forward::Forwarder;
use crate::response::{self, ResponseBody};
use crate::state::State;

/// Marks the response of a member that did not serve the request.
const UNAVAILABLE: &str = "x-orc-unavailable";

pub(crate) fn unavailable() -> Response<ResponseBody> {
    try_next_member(response::proxy_error(StatusCode::SERVICE_UNAVAILABLE))
}

pub(crate) fn try_next_member(mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    response
        .headers_mut()
        .insert(UNAVAILABLE, HeaderValue::from_static("true"));
    response
}

/// Whether another member may get the request after a failure with `status`.
pub(crate) fn is_allowed(request: &OutboundRequest, status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE
    ) && (request.method.is_idempotent() || !request.was_sent.load(Ordering::Relaxed))
        && request.body.rewind()
}

/// `None` if the route does not fail over, or if no member could serve the request.
pub(crate) async fn forward(
    state: &State,
    route: &Route,
    request: &mut OutboundRequest,
    mut status: StatusCode,
) -> Option<Response<ResponseBody>> {
    let mut original = request.original.take()?;
    let federation = state.table().federation.clone()?;
    let mut token = HeaderValue::try_from(federation.token).ok()?;
    token.set_sensitive(true);
    original.1.insert(TOKEN_HEADER, token);
    original
        .1
        .insert(NAMESPACE_HEADER, HeaderValue::from_str(route.scope()).ok()?);
    let policy = Policy {
        timeout: route.policy.timeout,
        ..Policy::default()
    };
    swap(request, &mut original);
    for peer in &federation.peers {
        if !is_allowed(request, status) {
            break;
        }
        let Some(forwarder) = Forwarder::for_upstream(state, peer, &policy, request) else {
            continue;
        };
        match forwarder.run().await {
            Ok(reply) if reply.response.headers().contains_key(UNAVAILABLE) => {
                request.was_sent = AtomicBool::new(false);
            }
            Ok(reply) => return Some(response::relay(reply)),
            Err(failure) => status = failure,
        }
    }
    // A fallback service must not see the token.
    swap(request, &mut original);
    None
}

fn swap(request: &mut OutboundRequest, (target, headers): &mut (PathAndQuery, HeaderMap)) {
    std::mem::swap(&mut request.target, target);
    std::mem::swap(&mut request.headers, headers);
}
