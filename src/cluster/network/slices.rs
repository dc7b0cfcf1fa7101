//! Reads the annotations of Services and the endpoints of their EndpointSlices.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::Endpoint;
use orc_host::cluster::Ipv6Prefix;
use orc_host::swarm::COMPOSE;

use crate::object::Facts;

/// What an annotation lists.
pub(super) fn listed<'s>(service: &'s Service, key: &str) -> impl Iterator<Item = &'s str> {
    let text = service.annotations().get(key);
    text.into_iter().flat_map(|text| text.split(','))
}

pub(super) fn is_ready(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.and_then(|all| all.ready) != Some(false)
}

pub(super) fn is_terminating(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.is_some_and(|all| all.terminating == Some(true))
}

fn still_serves(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    is_terminating(endpoint) && conditions.is_some_and(|all| all.serving == Some(true))
}

pub(super) fn is_compose(service: &Service) -> bool {
    service
        .labels()
        .get(COMPOSE)
        .is_some_and(|value| value == "true")
}

/// The filters for the endpoints that get a service's traffic; the first that selects any applies. A Compose service
/// is reachable while no task is healthy, because its members may need each other to become healthy.
pub(super) fn tiers(service: &Service) -> impl Iterator<Item = fn(&Endpoint) -> bool> {
    let all: [fn(&Endpoint) -> bool; 3] = [is_ready, still_serves, |one| !is_terminating(one)];
    all.into_iter()
        .take(if is_compose(service) { 3 } else { 2 })
}

pub(super) fn addresses(all: &[String]) -> impl Iterator<Item = Ipv4Addr> {
    Family::Ipv4.addresses(all)
}

/// An IP family.
#[derive(Clone, Copy)]
pub(super) enum Family {
    Ipv4,
    Ipv6(Ipv6Prefix),
}

impl Family {
    /// The addresses of this family, those of IPv6 without the prefix. Addresses with another prefix are left out.
    pub(super) fn addresses(self, all: &[String]) -> impl Iterator<Item = Ipv4Addr> {
        all.iter().filter_map(move |text| match self {
            Self::Ipv4 => text.parse().ok(),
            Self::Ipv6(prefix) => prefix.extract(text.parse().ok()?),
        })
    }

    pub(super) fn is_of(self, service: &Service) -> bool {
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
