//! What is known about a client's connection. It lives as long as the connection, its requests and its tunnel.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::header::HeaderValue;
use orc_host::ingress::table::Entry;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::state::State;

pub(crate) struct Client {
    pub(crate) state: Arc<State>,
    pub(crate) entry: Entry,
    pub(crate) peer: SocketAddr,
    /// The port that the client connected to.
    pub(crate) port: u16,
    pub(crate) ip_header: HeaderValue,
    pub(crate) port_header: HeaderValue,
    pub(crate) activity: Mutex<Activity>,
    pub(crate) _open: TaskTrackerToken,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Activity {
    /// In progress.
    pub(crate) requests: u32,
    pub(crate) last_finished: Option<Instant>,
}

impl Client {
    pub(crate) fn scheme(&self) -> &'static str {
        if self.entry == Entry::Https {
            "https"
        } else {
            "http"
        }
    }
}
