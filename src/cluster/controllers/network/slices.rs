//! Reads the annotations of Services and the endpoints of their EndpointSlices.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::Endpoint;
use orc_host::network::cluster::Ipv6Prefix;
use orc_host::swarm::COMPOSE;
use orc_reconcile::object::ResourceExt;

pub(super) fn is_ready(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.and_then(|conditions| conditions.ready) != Some(false)
}

pub(super) fn is_terminating(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.is_some_and(|conditions| conditions.terminating == Some(true))
}

fn is_draining(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    is_terminating(endpoint)
        && conditions.is_some_and(|conditions| conditions.serving != Some(false))
}

pub(super) fn node_hints(endpoint: &Endpoint) -> Vec<&str> {
    let nodes = endpoint.hints.iter().flat_map(|hints| &hints.for_nodes);
    nodes.flatten().map(|node| node.name.as_str()).collect()
}

pub(super) fn zone_hints(endpoint: &Endpoint) -> Vec<&str> {
    let zones = endpoint.hints.iter().flat_map(|hints| &hints.for_zones);
    zones.flatten().map(|zone| zone.name.as_str()).collect()
}

pub(super) fn is_compose(service: &Service) -> bool {
    service
        .labels()
        .get(COMPOSE)
        .is_some_and(|value| value == "true")
}

/// Endpoint filters in order of preference: the first that selects any endpoint decides which ones get
/// traffic.
///
/// A Compose service stays reachable while no task is healthy, because its tasks may need each other to
/// become healthy.
pub(super) fn endpoint_tiers(service: &Service) -> impl Iterator<Item = fn(&Endpoint) -> bool> {
    let all: [fn(&Endpoint) -> bool; 3] =
        [is_ready, is_draining, |endpoint| !is_terminating(endpoint)];
    all.into_iter()
        .take(if is_compose(service) { 3 } else { 2 })
}

pub(super) fn addresses(texts: &[String]) -> impl Iterator<Item = Ipv4Addr> {
    IpFamily::Ipv4.addresses(texts)
}

#[derive(Clone, Copy)]
pub(super) enum IpFamily {
    Ipv4,
    Ipv6(Ipv6Prefix),
}

impl IpFamily {
    /// Parses the addresses of this family. IPv6 addresses are returned without the prefix, and those with
    /// another prefix are skipped.
    pub(super) fn addresses(self, texts: &[String]) -> impl Iterator<Item = Ipv4Addr> {
        texts.iter().filter_map(move |text| match self {
            Self::Ipv4 => text.parse().ok(),
            Self::Ipv6(prefix) => prefix.extract(text.parse().ok()?),
        })
    }

    pub(super) fn is_used_by(self, service: &Service) -> bool {
        let spec = service.spec.as_ref();
        let families = spec
            .and_then(|spec| spec.ip_families.as_deref())
            .unwrap_or_default();
        let has = |name| families.iter().any(|family| family == name);
        match self {
            Self::Ipv4 => has("IPv4") || !has("IPv6"),
            Self::Ipv6(_) => has("IPv6"),
        }
    }
}
