//! Cookie-based session affinity. The cookie is a hash of the endpoint's address, so it is valid on every
//! node.

use std::net::SocketAddr;

use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};
use orc_host::ingress::table::Affinity;

use crate::filters::header_value;
use crate::upstream::Upstream;

/// FNV-1a, which stays the same across releases.
fn token(endpoint: SocketAddr) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    endpoint
        .to_string()
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, step)
}

fn cookie_token(spec: &Affinity, request: &HeaderMap) -> Option<u64> {
    let lines = request
        .get_all(COOKIE)
        .into_iter()
        .flat_map(HeaderValue::to_str);
    let value = lines.flat_map(|line| line.split(';')).find_map(|pair| {
        pair.trim()
            .strip_prefix(spec.cookie.as_str())?
            .strip_prefix('=')
    })?;
    u64::from_str_radix(value, 16).ok()
}

/// The index of the endpoint that the request's cookie names.
pub(crate) fn preferred(
    spec: &Affinity,
    request: &HeaderMap,
    upstream: &Upstream,
) -> Option<usize> {
    let requested = cookie_token(spec, request)?;
    upstream
        .endpoints
        .iter()
        .position(|endpoint| token(endpoint.address) == requested)
}

/// Sets the cookie, unless it already names the endpoint that responded.
pub(crate) fn set_cookie(
    spec: &Affinity,
    request: &HeaderMap,
    endpoint: SocketAddr,
    response: &mut HeaderMap,
) {
    let token = token(endpoint);
    if cookie_token(spec, request) != Some(token)
        && let Ok(cookie) = header_value(&format!("{}={token:x}; {}", spec.cookie, spec.attributes))
    {
        response.append(SET_COOKIE, cookie);
    }
}
