//! Where a node listens, and where others reach it.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orc_apiserver::membership::Networks;
use orc_base::{Error, Result};
use orc_host::swarm::PORT;
use orc_net::kernel::interfaces::{self, Own};

/// What was asked for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted<'a> {
    /// Where to listen.
    pub(crate) listen: Option<SocketAddr>,
    /// Where it is reached.
    pub(crate) advertise: Option<SocketAddr>,
    /// On which interface that is: `eth0`, `eth0:2377`.
    pub(crate) interface: Option<&'a str>,
}

/// Where to listen and where others reach it. `Invalid` when the machine has several addresses and nobody says
/// which.
pub(crate) fn choose(wanted: &Wanted<'_>) -> Result<(SocketAddr, SocketAddr)> {
    // No other node could reach the pods of a rootless one, so it does not offer to be joined.
    if orc_base::bridge_net::is_separate() {
        let given = [wanted.listen, wanted.advertise].into_iter().flatten();
        let is_local =
            |address: SocketAddr| address.ip().is_loopback() || address.ip().is_unspecified();
        if wanted.interface.is_some() || !given.clone().all(is_local) {
            return Err(single_node());
        }
        let port = given.map(|address| address.port()).find(|port| *port != 0);
        let address = (Ipv4Addr::LOCALHOST, port.unwrap_or(PORT)).into();
        return Ok((address, address));
    }
    decide(wanted, &interfaces::addresses()?, interfaces::outward())
}

/// The error of a rootless daemon that is asked for more.
pub(crate) fn single_node() -> Error {
    Error::unsupported(
        "a rootless cluster has one node, which listens on 127.0.0.1: use `orc swarm init` without an address, or a daemon that runs as root",
    )
}

/// Whether this machine has the address. If that cannot be found out, it is assumed.
pub(crate) fn is_local(address: IpAddr) -> bool {
    address.is_loopback()
        || interfaces::addresses().map_or(true, |all| all.iter().any(|own| own.address == address))
}

/// `Conflict` when the cluster would give an address to others that this machine has itself: neither would be found.
pub(crate) fn check(networks: &Networks) -> Result<()> {
    // A rootless daemon has its bridges elsewhere, so those of the host belong to another daemon.
    if orc_base::bridge_net::is_separate() {
        return apart(networks, &interfaces::addresses_with_bridges()?);
    }
    apart(networks, &interfaces::addresses()?)
}

fn apart(networks: &Networks, own: &[Own]) -> Result<()> {
    for Own { interface, address } in own {
        if let IpAddr::V4(address) = address
            && let Some(others) = networks.claim(*address)
        {
            return Err(Error::conflict(format!(
                "host address {address} on {interface} is within the cluster's address range for {others}: the container range can be changed when the cluster is created, with `orc swarm init --default-addr-pool 172.24.0.0/16`"
            )));
        }
    }
    Ok(())
}

fn decide(
    wanted: &Wanted<'_>,
    own: &[Own],
    outward: Option<IpAddr>,
) -> Result<(SocketAddr, SocketAddr)> {
    let mut listen = wanted
        .listen
        .unwrap_or_else(|| (Ipv4Addr::UNSPECIFIED, PORT).into());
    if listen.port() == 0 {
        listen.set_port(PORT);
    }
    let (address, port) = match (wanted.advertise, wanted.interface) {
        (Some(address), _) if !address.ip().is_unspecified() => (address.ip(), address.port()),
        (other, Some(interface)) => {
            let (name, port) = match interface.split_once(':') {
                Some((name, port)) => (name, port.parse().ok()),
                None => (interface, None),
            };
            let port = port.or(other.map(|other| other.port()));
            (on_interface(name, own)?, port.unwrap_or(0))
        }
        (other, None) => {
            let port = other.map_or(0, |other| other.port());
            let address = match listen.ip().is_unspecified() {
                true => found(own, outward)?,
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

fn on_interface(name: &str, own: &[Own]) -> Result<IpAddr> {
    let mut there = own.iter().filter(|own| own.interface == name);
    let found = there.clone().find(|own| own.address.is_ipv4());
    found
        .or(there.next())
        .map(|own| own.address)
        .ok_or_else(|| {
            Error::invalid(format!(
                "interface {name} does not exist or has no address ({})",
                listed(own)
            ))
        })
}

/// The address by which the machine speaks to the world, else its only one; else it is alone.
fn found(own: &[Own], outward: Option<IpAddr>) -> Result<IpAddr> {
    if let Some(address) = outward.filter(|address| !address.is_loopback()) {
        return Ok(address);
    }
    let mut addresses = own.iter().filter(|own| own.address.is_ipv4());
    match (addresses.next(), addresses.next()) {
        (None, _) => Ok(Ipv4Addr::LOCALHOST.into()),
        (Some(only), None) => Ok(only.address),
        _ => Err(Error::invalid(format!(
            "this host has multiple addresses: specify the one that other nodes can reach with `--advertise-addr` ({})",
            listed(own)
        ))),
    }
}

fn listed(own: &[Own]) -> String {
    let all: Vec<String> = own
        .iter()
        .map(|own| format!("{} on {}", own.address, own.interface))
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
    fn a_machine_keeps_its_own_addresses() {
        let networks = Networks::default();
        apart(
            &networks,
            &own(&[("eth0", "10.0.0.5"), ("eth1", "fd00::1")]),
        )
        .unwrap();
        let told = apart(&networks, &own(&[("eth0", "10.244.3.7")])).unwrap_err();
        assert!(told.to_string().contains("10.244.3.7 on eth0"), "{told}");
    }

    fn own(all: &[(&str, &str)]) -> Vec<Own> {
        let one = |(interface, address): &(&str, &str)| Own {
            interface: (*interface).to_owned(),
            address: address.parse().unwrap(),
        };
        all.iter().map(one).collect()
    }

    fn check(wanted: &Wanted<'_>, all: &[(&str, &str)], outward: Option<&str>, expected: &str) {
        let outward = outward.map(|address| address.parse().unwrap());
        let told = match decide(wanted, &own(all), outward) {
            Ok((listen, address)) => format!("{listen} {address}"),
            Err(error) => error.to_string(),
        };
        assert_eq!(told, expected);
    }

    #[test]
    fn finds_the_address_that_others_reach() {
        let none = Wanted::default();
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
        let on = |interface| Wanted {
            interface: Some(interface),
            ..Wanted::default()
        };
        check(&on("eth1"), &two, None, "0.0.0.0:2377 10.1.0.5:2377");
        check(&on("eth1:99"), &two, None, "0.0.0.0:2377 10.1.0.5:99");
        check(
            &on("eth9"),
            &two[..1],
            None,
            "interface eth9 does not exist or has no address (available: 10.0.0.5 on eth0)",
        );
        let at = |listen: &str, advertise: &str| Wanted {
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
