//! Reads the annotations of Services and the endpoints of their EndpointSlices.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::Endpoint;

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

pub(super) fn still_serves(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    is_terminating(endpoint) && conditions.is_some_and(|all| all.serving == Some(true))
}

pub(super) fn addresses(all: &[String]) -> impl Iterator<Item = Ipv4Addr> {
    all.iter().filter_map(|text| text.parse().ok())
}
