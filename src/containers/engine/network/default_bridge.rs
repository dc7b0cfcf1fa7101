//! Derives the configuration of the default bridge network from the daemon's settings.

use std::net::Ipv4Addr;

use orc_host::network::{AddressPool, HOST_GATEWAY_OPTION, NetworkSpec};
use orc_net::Config;
use orc_net::addressing::pools::BridgeAddress;
use orc_net::model::{DEFAULT_MTU, Network};

/// The spec of the default network, given the `current` one if it exists.
pub(crate) fn spec(name: &str, config: &Config, current: Option<&Network>) -> NetworkSpec {
    let pool = desired_address(config, current).map(|address| AddressPool {
        subnet: Some(address.subnet.to_string()),
        gateway: Some(address.gateway.into()),
        ..AddressPool::default()
    });
    NetworkSpec {
        name: name.into(),
        ipam: pool.into_iter().collect(),
        options: [(
            "com.docker.network.driver.mtu".into(),
            mtu(config).to_string(),
        )]
        .into(),
        ..NetworkSpec::default()
    }
}

/// The options that Docker reports for its default network, from which tools read the interface's name.
pub(crate) fn reported_options(config: &Config, network: &Network) -> Vec<(String, String)> {
    let host_ip = config.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
    let gateway = config
        .host_gateway
        .map(|address| (HOST_GATEWAY_OPTION.into(), address.to_string()));
    [
        ("default_bridge", "true"),
        ("enable_icc", "true"),
        ("enable_ip_masquerade", "true"),
        ("host_binding_ipv4", host_ip.to_string().as_str()),
        ("name", network.bridge.as_str()),
    ]
    .map(|(key, value)| (format!("com.docker.network.bridge.{key}"), value.to_owned()))
    .into_iter()
    .chain(gateway)
    .collect()
}

/// A warning if `current` differs from the settings.
pub(crate) fn outdated_warning(config: &Config, current: &Network) -> Option<String> {
    let matches = desired_address(config, Some(current)) == Some(address(current))
        && current.mtu == mtu(config);
    (!matches).then(|| {
        format!(
            "the default bridge still has subnet {} and MTU {}: to apply `bip`, `mtu` and \
             `default-address-pools`, stop its containers, make sure that the new subnet is free, \
             and run `orc daemon restart`",
            current.subnet, current.mtu
        )
    })
}

/// `bip`, or else the current address as long as a pool contains it.
fn desired_address(config: &Config, current: Option<&Network>) -> Option<BridgeAddress> {
    let pooled =
        current.filter(|network| config.pools.iter().any(|pool| pool.covers(network.subnet)));
    config.bridge_address.or(pooled.map(address))
}

fn address(network: &Network) -> BridgeAddress {
    BridgeAddress {
        gateway: network.gateway,
        subnet: network.subnet,
    }
}

fn mtu(config: &Config) -> u32 {
    config.bridge_mtu.unwrap_or(DEFAULT_MTU)
}
