//! Classifies the host of a URL as loopback, link-local or routable.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::subnet::CLOUD_METADATA;
use reqwest::Url;

/// Whether the address is neither loopback nor link-local. Redirect targets may resolve only to such
/// addresses.
pub(crate) fn is_routable(address: IpAddr) -> bool {
    ip_scope(address) == AddressScope::Routable
}

/// Scheme, host and port, safe to display. Omits the path and query, which may contain a signature.
pub(crate) fn origin(url: &Url) -> String {
    let host: String = url.host_str().unwrap_or("").chars().take(255).collect();
    match url.port() {
        Some(port) => format!("{}://{host}:{port}", url.scheme()),
        None => format!("{}://{host}", url.scheme()),
    }
}

/// Whether the host is `localhost`, a subdomain of it or a loopback address.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let by_name = host == "localhost" || host.ends_with(".localhost");
    by_name || ip_literal(url).is_some_and(|address| unmapped(address).is_loopback())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressScope {
    Loopback,
    LinkLocal,
    Routable,
}

pub(crate) fn url_scope(url: &Url) -> AddressScope {
    match ip_literal(url) {
        _ if is_loopback(url) => AddressScope::Loopback,
        Some(address) => ip_scope(address),
        None => AddressScope::Routable,
    }
}

fn ip_scope(address: IpAddr) -> AddressScope {
    match unmapped(address) {
        IpAddr::V4(v4) if v4.is_loopback() || v4.octets()[0] == 0 => AddressScope::Loopback,
        IpAddr::V4(v4) if v4.is_link_local() || v4.is_multicast() || v4.is_broadcast() => {
            AddressScope::LinkLocal
        }
        IpAddr::V6(v6) if v6.is_loopback() || v6.is_unspecified() => AddressScope::Loopback,
        IpAddr::V6(v6) if v6.is_unicast_link_local() || v6.is_multicast() => {
            AddressScope::LinkLocal
        }
        ip if CLOUD_METADATA.contains(&ip) => AddressScope::LinkLocal,
        _ => AddressScope::Routable,
    }
}

/// The URL's host, if it is an IP address.
pub(crate) fn ip_literal(url: &Url) -> Option<IpAddr> {
    let host = url.host_str()?;
    match host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        Some(v6) => v6.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => host.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
    }
}

fn unmapped(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => v6.to_ipv4_mapped().map_or(address, IpAddr::V4),
        v4 => v4,
    }
}
