//! Detects ready replicas that refuse connections on their route's port.
//!
//! An endpoint is probed until it accepts once, and after that only when its upstream reports new errors. A
//! working service therefore sees a single connection without a request.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::{Time, bridge_net};
use orc_host::ingress::{RouteStatus, refused_port_message};

use crate::local::proxy::Proxy;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_CONCURRENT_PROBES: usize = 64;
/// How long a new replica may refuse connections before a warning is logged.
const LOG_AFTER: Duration = Duration::from_secs(3);

/// The name of an upstream, and one of its endpoints.
type Endpoint = (String, SocketAddr);

#[derive(Default)]
pub(super) struct PortCheck(BTreeMap<Endpoint, PortState>);

enum PortState {
    /// Holds the upstream's error count at the time of the probe.
    Open(u64),
    Refused {
        since: Time,
        is_logged: bool,
    },
}

/// The endpoints that are being served, each with the error count of its upstream.
pub(super) fn endpoints(proxy: &Proxy) -> BTreeMap<Endpoint, u64> {
    let mut all = BTreeMap::new();
    for (name, upstream) in proxy.table().into_iter().flat_map(|table| &table.upstreams) {
        let errors = proxy
            .traffic
            .upstreams
            .get(name)
            .map_or(0, |traffic| traffic.errors);
        all.extend(
            upstream
                .endpoints
                .iter()
                .map(|address| ((name.clone(), *address), errors)),
        );
    }
    all
}

impl PortCheck {
    pub(super) async fn refresh(&mut self, mut endpoints: BTreeMap<Endpoint, u64>, now: Time) {
        self.0
            .retain(|endpoint, _| endpoints.contains_key(endpoint));
        endpoints.retain(|endpoint, errors| !matches!(self.0.get(endpoint), Some(PortState::Open(seen)) if seen == errors));
        let mut results =
            stream::iter(endpoints)
                .map(|(endpoint, errors)| async move {
                    (is_refused(endpoint.1).await, endpoint, errors)
                })
                .buffer_unordered(MAX_CONCURRENT_PROBES);
        while let Some((is_refused, endpoint, errors)) = results.next().await {
            let port_state = match self.0.get(&endpoint) {
                _ if !is_refused => PortState::Open(errors),
                Some(&PortState::Refused { since, is_logged }) => {
                    let is_due = now.since(since) >= LOG_AFTER;
                    if is_due && !is_logged {
                        tracing::warn!(service = endpoint.0, replica = %endpoint.1.ip(), "{}", refused_port_message(endpoint.1.port()));
                    }
                    PortState::Refused {
                        since,
                        is_logged: is_due,
                    }
                }
                _ => PortState::Refused {
                    since: now,
                    is_logged: false,
                },
            };
            self.0.insert(endpoint, port_state);
        }
    }

    /// Records a route's refused ports in its status, and subtracts the affected replicas from its ready
    /// count.
    pub(super) fn annotate(&self, route: &mut RouteStatus) {
        let mut replicas = BTreeSet::new();
        for ((upstream, address), port_state) in &self.0 {
            if matches!(port_state, PortState::Refused { .. }) && route.upstreams.contains(upstream)
            {
                route.refused_ports.insert(address.port());
                replicas.insert(address.ip());
            }
        }
        route.ready = route.ready.saturating_sub(replicas.len());
    }
}

async fn is_refused(address: SocketAddr) -> bool {
    let result = tokio::time::timeout(CONNECT_TIMEOUT, bridge_net::connect(address)).await;
    matches!(result, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
