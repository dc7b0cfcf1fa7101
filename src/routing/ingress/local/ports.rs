//! Detects ready replicas that refuse connections on their route's port, and unavailable authentication services.
//!
//! An endpoint is probed until it accepts once, and after that only when its upstream reports new errors. A
//! working service therefore sees a single connection without a request.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::{Time, bridge_net};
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

async fn is_refused(address: SocketAddr) -> bool {
    let result = tokio::time::timeout(CONNECT_TIMEOUT, bridge_net::connect(address)).await;
    matches!(result, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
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
