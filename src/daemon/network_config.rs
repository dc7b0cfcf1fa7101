//! Checks the network settings of the configuration file.

use std::net::{IpAddr, Ipv4Addr};

use orc_base::subnet::Subnet;
use orc_base::{Error, Result};
use orc_net::addressing::pools::{BridgeAddress, Pool};
use orc_net::dns::resolv::{Nameserver, check_token};
use orc_net::model::check_mtu;
use serde::Deserialize;

/// An entry of `default-address-pools`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with base and size")]
pub(super) struct PoolEntry {
    #[serde(alias = "Base")]
    base: Subnet,
    #[serde(alias = "Size")]
    size: u8,
}

/// The value of `default-network-opts`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object of options by driver")]
pub(super) struct NetworkOptions {
    bridge: Option<BridgeOptions>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object of driver options")]
struct BridgeOptions {
    #[serde(rename = "com.docker.network.driver.mtu")]
    mtu: Option<String>,
}

/// An empty list means the default pools.
pub(super) fn pools(entries: Vec<PoolEntry>) -> Result<Vec<Pool>> {
    if entries.is_empty() {
        return Ok(Pool::defaults());
    }
    entries
        .into_iter()
        .map(|entry| Pool::new(entry.base, entry.size))
        .collect()
}

/// An empty string means unset.
pub(super) fn bridge_address(text: &str) -> Result<Option<BridgeAddress>> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

/// A unicast address, or an unspecified one. An empty string means unset.
pub(super) fn address(text: &str) -> Result<Option<IpAddr>> {
    match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        _ if text.is_empty() => Ok(None),
        Ok(address) if !address.is_multicast() && address != Ipv4Addr::BROADCAST => {
            Ok(Some(address))
        }
        _ => Err(Error::invalid(
            "expected the IP address of a host, without a port or prefix length",
        )),
    }
}

/// Zero means unset.
pub(super) fn mtu(bytes: u32) -> Result<Option<u32>> {
    (bytes != 0).then(|| check_mtu(bytes)).transpose()
}

pub(super) fn network_mtu(options: NetworkOptions) -> Result<Option<u32>> {
    let Some(text) = options.bridge.and_then(|bridge| bridge.mtu) else {
        return Ok(None);
    };
    mtu(text
        .parse()
        .map_err(|_| Error::invalid(format!("invalid number {text:?}")))?)
}

pub(super) fn servers(addresses: Vec<IpAddr>) -> Vec<Nameserver> {
    addresses.into_iter().map(Nameserver::from).collect()
}

/// Validates the entries for one line of `resolv.conf`.
pub(super) fn resolv_conf_entries(description: &str, entries: Vec<String>) -> Result<Vec<String>> {
    entries
        .iter()
        .try_for_each(|entry| check_token(description, entry))?;
    Ok(entries)
}
