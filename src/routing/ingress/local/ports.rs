//! Detects ready replicas that refuse connections or TLS on their route's port, and unavailable authentication services.
//!
//! An endpoint is probed until it accepts once, and after that only when its upstream reports new errors. A
//! working service therefore sees a single connection without a request.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::{Time, bridge_net};
use orc_host::ingress::access::BackendTls;
use orc_host::ingress::table::{RouteTable, Upstream};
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
    /// Why the TLS handshake fails.
    NoTls(String),
    Refused {
        since: Time,
        is_logged: bool,
    },
}

pub(super) struct Served {
    /// The error count of the upstream.
    errors: u64,
    tls: Option<BackendTls>,
    h2: bool,
}

pub(super) fn endpoints(proxy: &Proxy) -> BTreeMap<Endpoint, Served> {
    let mut all = BTreeMap::new();
    for (name, upstream) in proxy.table().into_iter().flat_map(|table| &table.upstreams) {
        let errors = proxy
            .traffic
            .upstreams
            .get(name)
            .map_or(0, |traffic| traffic.errors);
        all.extend(upstream.endpoints.iter().map(|address| {
            (
                (name.clone(), *address),
                Served {
                    errors,
                    tls: upstream.tls.clone(),
                    h2: upstream.h2c,
                },
            )
        }));
    }
    all
}

/// By route name, the upstreams of its `forward_auth`.
pub(super) type Authorizers = BTreeMap<String, BTreeMap<String, Upstream>>;

pub(super) fn authorizers(table: &RouteTable) -> Authorizers {
    let mut all = Authorizers::new();
    for route in &table.routes {
        if let Some(auth) = &route.access.forward_auth
            && let Some(upstream) = table.upstreams.get(&auth.upstream)
        {
            all.entry(route.name.clone())
                .or_default()
                .insert(auth.upstream.clone(), upstream.clone());
        }
    }
    all
}

impl PortCheck {
    pub(super) async fn refresh(&mut self, mut endpoints: BTreeMap<Endpoint, Served>, now: Time) {
        self.0
            .retain(|endpoint, _| endpoints.contains_key(endpoint));
        endpoints.retain(|endpoint, served| !matches!(self.0.get(endpoint), Some(PortState::Open(seen)) if *seen == served.errors));
        let mut results = stream::iter(endpoints)
            .map(|(endpoint, served)| async move { (probe(endpoint.1, &served).await, endpoint) })
            .buffer_unordered(MAX_CONCURRENT_PROBES);
        while let Some((found, endpoint)) = results.next().await {
            let port_state = match (found, self.0.get(&endpoint)) {
                (Some(found), _) => found,
                (None, Some(&PortState::Refused { since, is_logged })) => {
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
        let mut failure = None;
        for ((_, address), port_state) in self
            .0
            .iter()
            .filter(|((upstream, _), _)| route.upstreams.contains(upstream))
        {
            match port_state {
                PortState::Open(_) => continue,
                PortState::NoTls(reason) => {
                    failure = Some(format!(
                        "the TLS handshake with port {} fails: {reason}: check `backend_tls`",
                        address.port()
                    ));
                }
                PortState::Refused { .. } => {
                    route.refused_ports.insert(address.port());
                    route.refusing.insert(address.ip());
                }
            }
            replicas.insert(address.ip());
        }
        route.ready = route.ready.saturating_sub(replicas.len());
        route
            .outages
            .extend(failure.clone().filter(|_| route.ready == 0));
        route.errors.extend(failure);
    }

    /// Adds an error for each authentication service that is down. Requests wait for one that is idle or starting.
    pub(super) fn annotate_auth(&self, route: &mut RouteStatus, authorizers: &Authorizers) {
        for (name, upstream) in authorizers.get(&route.name).into_iter().flatten() {
            let service = name.split('+').next().unwrap_or_default();
            route.auth_upstreams.insert(service.to_owned());
            let refused = upstream.endpoints.iter().find(|address| {
                let port_state = self.0.get(&(name.clone(), **address));
                matches!(port_state, Some(PortState::Refused { .. }))
            });
            let problem = match refused.map(SocketAddr::port) {
                Some(port) => format!(
                    "refuses connections: it must listen on 0.0.0.0:{port}, or the route must name another port"
                ),
                None if upstream.endpoints.is_empty() && upstream.wait.is_zero() => {
                    "has no ready replica, so requests get 503".to_owned()
                }
                None => continue,
            };
            route
                .auth_errors
                .push(format!("authentication service {service} {problem}"));
        }
        route.errors.extend_from_slice(&route.auth_errors);
    }
}

#[test]
fn an_unavailable_authentication_service_is_an_error() {
    let [open, closed] = [80_u16, 81].map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
    let refused = PortState::Refused {
        since: Time::EPOCH,
        is_logged: false,
    };
    let check = PortCheck([(("auth".to_owned(), closed), refused)].into());
    for (endpoints, wait, error) in [
        (vec![open], 0, ""),
        (vec![closed], 0, "refuses connections"),
        (vec![], 0, "no ready replica"),
        (vec![], 60, ""),
    ] {
        let upstream = Upstream {
            endpoints,
            wait: Duration::from_secs(wait),
            ..Upstream::default()
        };
        let upstreams = BTreeMap::from([("auth".to_owned(), upstream)]);
        let mut route = RouteStatus::default();
        check.annotate_auth(&mut route, &Authorizers::from([(String::new(), upstreams)]));
        assert_eq!(route.errors.is_empty(), error.is_empty(), "{route:?}");
        assert!(route.errors.concat().contains(error), "{route:?}");
    }
}

/// `None` if the connection is refused. An endpoint that is only slow counts as open.
async fn probe(address: SocketAddr, served: &Served) -> Option<PortState> {
    let attempt = async {
        match (bridge_net::connect(address).await, &served.tls) {
            (Err(error), _) if error.kind() == ErrorKind::ConnectionRefused => None,
            (Ok(stream), Some(tls)) => Some(
                match orc_proxy::check_handshake(tls, stream, served.h2).await {
                    Ok(()) => PortState::Open(served.errors),
                    Err(error) => PortState::NoTls(error.to_string()),
                },
            ),
            _ => Some(PortState::Open(served.errors)),
        }
    };
    tokio::time::timeout(CONNECT_TIMEOUT, attempt)
        .await
        .unwrap_or(Some(PortState::Open(served.errors)))
}
