//! Traffic statistics reported by one node's proxy.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::ingress::table::ListenerKind;

/// The upper bounds of the latency buckets, in seconds. One more bucket counts the rest.
pub const LATENCY_BOUNDS: [f64; 14] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// A proxy's state. Counters keep their values when the table changes.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Traffic {
    /// The ports that the table needs but that cannot be opened, each with the reason.
    pub port_errors: Vec<String>,
    /// The parts of the table that are ignored, such as a route with an invalid regular expression.
    pub errors: Vec<String>,
    /// The port to which the node redirects internal calls, while there are internal routes.
    pub internal_port: Option<u16>,
    /// The port of each entry of the table's `loopback_ports` that has a free one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub loopback_ports: Vec<(ListenerKind, u16)>,
    /// Keyed by route name.
    pub routes: BTreeMap<String, RouteTraffic>,
    /// Keyed by upstream name.
    pub upstreams: BTreeMap<String, UpstreamTraffic>,
    /// Endpoints that have left the table but still serve requests. WebSockets do not count.
    pub draining: Vec<SocketAddr>,
}

/// A route's traffic over roughly the last minute.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteTraffic {
    /// Requests per second.
    pub requests: f64,
    /// 5xx responses per second.
    pub errors: f64,
    /// The number of requests in each bucket of [`LATENCY_BOUNDS`], not cumulative.
    pub latency: Vec<u64>,
}

impl RouteTraffic {
    /// Adds the traffic of another node.
    pub fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.latency.resize(LATENCY_BOUNDS.len() + 1, 0);
        for (sum, count) in self.latency.iter_mut().zip(&other.latency) {
            *sum += count;
        }
    }

    /// A quantile of the latency in seconds, as Prometheus' `histogram_quantile` computes it.
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let total = self.latency.iter().sum::<u64>() as f64;
        let (mut rank, mut lower) = (quantile * total, 0.0);
        for (&count, upper) in self.latency.iter().zip(LATENCY_BOUNDS) {
            if count > 0 && rank <= count as f64 {
                return Some(lower + (upper - lower) * rank / count as f64);
            }
            (rank, lower) = (rank - count as f64, upper);
        }
        (total > 0.0).then_some(lower)
    }
}

/// Request counters of an upstream since it was added to the table. Each attempt counts.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpstreamTraffic {
    /// Completed attempts.
    pub requests: u64,
    /// Failed attempts: 5xx responses, gRPC server errors in the headers, timeouts and connection errors.
    pub errors: u64,
    /// Requests in progress, including streams, WebSockets and waiting requests.
    pub active: u32,
    /// Requests that wait for an endpoint.
    pub waiting: u32,
}

#[test]
fn quantiles_are_interpolated_within_a_bucket() {
    let mut traffic = RouteTraffic::default();
    assert_eq!(traffic.quantile(0.5), None);
    let mut latency = vec![0; LATENCY_BOUNDS.len() + 1];
    (latency[10], latency[14]) = (4, 1);
    traffic.add(&RouteTraffic {
        latency,
        ..RouteTraffic::default()
    });
    assert_eq!(traffic.quantile(0.4), Some(0.75));
    assert_eq!(traffic.quantile(0.99), Some(10.0));
}
