//! The settings of a federation. They are the same in all of its clusters.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;

use crate::config::acme::Domain;

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct FederationSettings {
    /// The Secret with the shared key.
    pub(crate) key_from: String,
    /// The addresses at which clients and other members reach each cluster.
    pub(crate) members: BTreeMap<Domain, Vec<Address>>,
    /// The names whose address records follow the members' health.
    #[serde(default)]
    pub(crate) dns_hosts: Vec<Domain>,
    /// In seconds.
    pub(crate) dns_ttl: Option<u16>,
}

/// An IP address with the HTTPS port.
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Address(pub(crate) SocketAddr);

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let address = text
            .parse()
            .or_else(|_| text.parse::<IpAddr>().map(|ip| (ip, 443).into()));
        address
            .map(Self)
            .map_err(|_| "expected an IP address, optionally with a port")
    }
}
