//! The state of a client connection. It lives as long as the connection, its requests and its tunnel.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use hyper::header::HeaderValue;
use orc_host::ingress::table::ListenerKind;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::client_certificate::PresentedChain;
use crate::http1::Http1State;
use crate::state::State;

pub(crate) struct Client {
    pub(crate) state: Arc<State>,
    pub(crate) listener: ListenerKind,
    /// With the PROXY protocol, the client named in its header.
    pub(crate) peer: SocketAddr,
    /// The source address that network policies are evaluated for. It equals `peer`, except that a pod cannot
    /// claim another address.
    pub(crate) source_ip: IpAddr,
    /// Both the connection and the client that a PROXY protocol header names come from a loopback address.
    pub(crate) is_loopback: bool,
    /// The node address that the connection arrived on.
    pub(crate) local: IpAddr,
    /// The PROXY protocol header says that the balancer terminated TLS.
    pub(crate) is_tls_offloaded: bool,
    pub(crate) server_name: Option<String>,
    pub(crate) certificate: Option<Box<PresentedChain>>,
    pub(crate) http1_state: Arc<Http1State>,
    /// The port that the client connected to.
    pub(crate) port: u16,
    pub(crate) ip_header: HeaderValue,
    pub(crate) port_header: HeaderValue,
    pub(crate) activity: Mutex<Activity>,
    pub(crate) _open: TaskTrackerToken,
}

impl Client {
    /// Whether it claims to be a member of the federation. Each of its requests must then have the token.
    pub(crate) fn is_member(&self) -> bool {
        self.server_name.as_deref() == Some(orc_host::ingress::federation::SERVER_NAME)
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    /// The number of requests in progress.
    pub(crate) requests: u32,
    pub(crate) last_finished: Option<Instant>,
}
