//! Access control for the dashboard, which has root-equivalent access to the daemon's host.

use std::net::SocketAddr;

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use orc_base::Id;
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;

use crate::browser::is_launch_peer_allowed;

pub(crate) struct Authenticator {
    address: SocketAddr,
    token: Id,
    /// The path of [`Self::launch_url`], until it has been used.
    launch: Mutex<Option<String>>,
}

pub(crate) fn header(headers: &HeaderMap, name: impl hyper::header::AsHeaderName) -> &str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

impl Authenticator {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self {
            address,
            token: Id::random(),
            launch: Mutex::default(),
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/#token={}", self.address, self.token)
    }

    /// A URL for a browser's command line, which all local users can read. It redirects to
    /// [`Self::url`] once, and only for a process of our own user.
    pub(crate) fn launch_url(&self) -> String {
        let path = format!("/launch/{}", Id::random());
        let url = format!("http://{}{path}", self.address);
        *self.launch.lock() = Some(path);
        url
    }

    /// Consumes the launch URL if `path` matches and the peer is allowed. Returns the URL to redirect to.
    pub(crate) fn launch(&self, path: &str, peer: SocketAddr) -> Option<String> {
        let mut launch = self.launch.lock();
        launch
            .take_if(|expected| expected == path && is_launch_peer_allowed(peer, self.address))?;
        Some(self.url())
    }

    /// A browser's WebSocket cannot set headers, so it sends the token as a subprotocol.
    pub(crate) fn has_token(&self, headers: &HeaderMap) -> bool {
        let bearer = header(headers, AUTHORIZATION).strip_prefix("Bearer ");
        let mut protocols = header(headers, SEC_WEBSOCKET_PROTOCOL).split(',');
        let token = bearer
            .or_else(|| protocols.find_map(|protocol| protocol.trim().strip_prefix("token.")));
        token.is_some_and(|token| {
            token
                .as_bytes()
                .ct_eq(self.token.as_str().as_bytes())
                .into()
        })
    }
}

/// Checking `Host` prevents DNS rebinding, and checking `Origin` prevents cross-site requests. Any port is
/// accepted so that `ssh -L` works.
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    let host = header(headers, HOST);
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok());
    let is_loopback =
        ["127.0.0.1", "localhost", "[::1]"].contains(&name.map_or(host, |(name, _)| name));
    is_loopback
        && headers
            .get_all(ORIGIN)
            .iter()
            .all(|origin| *origin == format!("http://{host}"))
}
