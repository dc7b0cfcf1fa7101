//! Chooses and validates a node's listen and advertise addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orc_apiserver::membership::Networks;
use orc_base::{Error, Result};
use orc_host::swarm::{ManagerAddress, PORT};
use orc_net::kernel::interfaces::{self, InterfaceAddress};

/// The addresses given by `--listen-addr` and `--advertise-addr`.
#[derive(Debug, Clone, Default)]
pub(crate) struct AddressOptions<'a> {
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) advertise: Option<SocketAddr>,
    /// The interface whose address is advertised, such as `eth0` or `eth0:2377`.
    pub(crate) interface: Option<&'a str>,
}

/// Returns the listen address and the advertise address. Fails with `Invalid` if the host has several
/// addresses and none was specified.
pub(crate) fn choose(options: &AddressOptions<'_>) -> Result<(SocketAddr, SocketAddr)> {
    // Other nodes could not reach the pods of a rootless node, so it listens on loopback only.
    if orc_base::bridge_net::is_separate() {
        let given = [options.listen, options.advertise].into_iter().flatten();
        let is_local =
            |address: SocketAddr| address.ip().is_loopback() || address.ip().is_unspecified();
        if options.interface.is_some() || !given.clone().all(is_local) {
            return Err(rootless_error());
        }
        let port = given.map(|address| address.port()).find(|port| *port != 0);
        let address = (Ipv4Addr::LOCALHOST, port.unwrap_or(PORT)).into();
        return Ok((address, address));
    }
    choose_from(
        options,
        &interfaces::addresses()?,
        interfaces::default_source_address(),
    )
}

/// The error for a rootless daemon that is asked to be part of a multi-node cluster.
pub(crate) fn rootless_error() -> Error {
    Error::unsupported(
        "a rootless cluster has one node, which listens on 127.0.0.1: use `orc swarm init` without an address, or a daemon that runs as root",
    )
}

/// The addresses of a name, IPv4 first. Fails with `Unavailable` if there are none.
pub(crate) async fn resolve(manager: &ManagerAddress) -> Result<Vec<SocketAddr>> {
    let found = tokio::net::lookup_host((manager.host(), manager.port())).await;
    let mut found = Vec::from_iter(
        found
            .map_err(|error| Error::unavailable(format!("resolve {}: {error}", manager.host())))?,
    );
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

/// Whether the address is assigned to this host. Returns `true` if the interfaces cannot be listed.
pub(crate) fn is_local(address: IpAddr) -> bool {
    address.is_loopback()
        || interfaces::addresses()
            .map_or(true, |all| all.iter().any(|local| local.address == address))
}

/// Fails with `Conflict` if a host address is inside one of the cluster's ranges. If the cluster allocated it
/// too, neither holder would be reachable.
pub(crate) fn check(networks: &Networks) -> Result<()> {
    // A rootless daemon has its bridges in another network namespace, so the host's bridges belong to another
    // daemon.
    if orc_base::bridge_net::is_separate() {
        return check_no_overlap(networks, &interfaces::addresses_with_bridges()?);
    }
    check_no_overlap(networks, &interfaces::addresses()?)
}

fn check_no_overlap(networks: &Networks, local: &[InterfaceAddress]) -> Result<()> {
    for InterfaceAddress { interface, address } in local {
        if let IpAddr::V4(address) = address
            && let Some(range_owner) = networks.describe_range(*address)
        {
            return Err(Error::conflict(format!(
                "host address {address} on {interface} is within the cluster's address range for {range_owner}: the container range can be changed when the cluster is created, with `orc swarm init --default-addr-pool 172.24.0.0/16`"
            )));
        }
    }
    Ok(())
}

fn choose_from(
    options: &AddressOptions<'_>,
    local: &[InterfaceAddress],
    default_source: Option<IpAddr>,
) -> Result<(SocketAddr, SocketAddr)> {
    let mut listen = options
        .listen
        .unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, PORT).into());
    if listen.port() == 0 {
        listen.set_port(PORT);
    }
    let (address, port) = match (options.advertise, options.interface) {
        (Some(address), _) if !address.ip().is_unspecified() => (address.ip(), address.port()),
        (other, Some(interface)) => {
            let (name, port) = match interface.split_once(':') {
                Some((name, port)) => (name, port.parse().ok()),
                None => (interface, None),
            };
            let port = port.or(other.map(|other| other.port()));
            (interface_address(name, local)?, port.unwrap_or(0))
        }
        (other, None) => {
            let port = other.map_or(0, |other| other.port());
            let address = match listen.ip().is_unspecified() {
                true => detect_address(local, default_source)?,
                false => listen.ip(),
            };
            (address, port)
        }
    };
    if address.is_ipv6() {
        return Err(Error::unsupported(format!(
            "cannot advertise {address}: nodes communicate over IPv4 only; specify an IPv4 address with `--advertise-addr`"
        )));
    }
    let port = if port == 0 { listen.port() } else { port };
    Ok((listen, (address, port).into()))
}

fn interface_address(name: &str, local: &[InterfaceAddress]) -> Result<IpAddr> {
    let mut candidates = local.iter().filter(|local| local.interface == name);
    let found = candidates.clone().find(|local| local.address.is_ipv4());
    found
        .or(candidates.next())
        .map(|local| local.address)
        .ok_or_else(|| {
            Error::invalid(format!(
                "interface {name} does not exist or has no address ({})",
                format_addresses(local)
            ))
        })
}

/// The source address of the default route, else the host's only IPv4 address, else loopback.
fn detect_address(local: &[InterfaceAddress], default_source: Option<IpAddr>) -> Result<IpAddr> {
    if let Some(address) = default_source.filter(|address| !address.is_loopback()) {
        return Ok(address);
    }
    let mut addresses = local.iter().filter(|local| local.address.is_ipv4());
    match (addresses.next(), addresses.next()) {
        (None, _) => Ok(Ipv4Addr::LOCALHOST.into()),
        (Some(only), None) => Ok(only.address),
        _ => Err(Error::invalid(format!(
            "this host has multiple addresses: specify the one that other nodes can reach with `--advertise-addr` ({})",
            format_addresses(local)
        ))),
    }
}

fn format_addresses(local: &[InterfaceAddress]) -> String {
    let all: Vec<String> = local
        .iter()
        .map(|local| format!("{} on {}", local.address, local.interface))
        .collect();
    match all.is_empty() {
        true => "no addresses found".to_owned(),
        false => format!("available: {}", all.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_host_address_inside_cluster_range() {
        let networks = Networks::default();
        check_no_overlap(
            &networks,
            &interface_addresses(&[("eth0", "10.0.0.5"), ("eth1", "fd00::1")]),
        )
        .unwrap();
        let error = check_no_overlap(&networks, &interface_addresses(&[("eth0", "10.244.3.7")]))
            .unwrap_err();
        assert!(error.to_string().contains("10.244.3.7 on eth0"), "{error}");
    }

    fn interface_addresses(all: &[(&str, &str)]) -> Vec<InterfaceAddress> {
        let parse = |(interface, address): &(&str, &str)| InterfaceAddress {
            interface: (*interface).to_owned(),
            address: address.parse().unwrap(),
        };
        all.iter().map(parse).collect()
    }

    fn check(
        options: &AddressOptions<'_>,
        all: &[(&str, &str)],
        default_source: Option<&str>,
        expected: &str,
    ) {
        let default_source = default_source.map(|address| address.parse().unwrap());
        let actual = match choose_from(options, &interface_addresses(all), default_source) {
            Ok((listen, address)) => format!("{listen} {address}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(actual, expected);
    }

    #[test]
    fn chooses_listen_and_advertise_addresses() {
        let none = AddressOptions::default();
        let two = [
            ("eth0", "10.0.0.5"),
            ("eth1", "10.1.0.5"),
            ("eth0", "fd00::5"),
        ];
        check(&none, &two, Some("10.0.0.5"), "0.0.0.0:2377 10.0.0.5:2377");
        check(&none, &two[..1], None, "0.0.0.0:2377 10.0.0.5:2377");
        check(&none, &[], None, "0.0.0.0:2377 127.0.0.1:2377");
        check(
            &none,
            &two,
            None,
            "this host has multiple addresses: specify the one that other nodes can reach with `--advertise-addr` (available: 10.0.0.5 on eth0, 10.1.0.5 on eth1, fd00::5 on eth0)",
        );
        let on = |interface| AddressOptions {
            interface: Some(interface),
            ..AddressOptions::default()
        };
        check(&on("eth1"), &two, None, "0.0.0.0:2377 10.1.0.5:2377");
        check(&on("eth1:99"), &two, None, "0.0.0.0:2377 10.1.0.5:99");
        check(
            &on("eth9"),
            &two[..1],
            None,
            "interface eth9 does not exist or has no address (available: 10.0.0.5 on eth0)",
        );
        let at = |listen: &str, advertise: &str| AddressOptions {
            listen: listen.parse().ok(),
            advertise: advertise.parse().ok(),
            interface: None,
        };
        check(
            &at("10.1.0.5:0", ""),
            &two,
            None,
            "10.1.0.5:2377 10.1.0.5:2377",
        );
        check(
            &at("0.0.0.0:4000", "10.9.0.1:0"),
            &two,
            None,
            "0.0.0.0:4000 10.9.0.1:4000",
        );
        check(
            &at("", "[fd00::5]:0"),
            &two,
            None,
            "cannot advertise fd00::5: nodes communicate over IPv4 only; specify an IPv4 address with `--advertise-addr`",
        );
    }
}
