//! Reserves the node ports of services, in the same way as the published ports of containers.
//!
//! DNAT rules would steal a port from a host process that listens on it, such as `sshd` on 22. So a port that
//! is in use stays with its owner, and the service is reachable on it only through other nodes. The daemon
//! relays the IPv6 clients that the rules cannot serve ([`crate::ports::relay`]).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::{Error, Result};
use orc_host::network::cluster::{NodePortClients, ServicePort};

use crate::cluster::services::limited_addresses;
use crate::model::{Protocol, PublishedPort};
use crate::ports::port::{self, Reservation};
use crate::ports::relay::Relays;

#[derive(Default)]
pub(crate) struct NodePorts {
    bound: BTreeMap<(Protocol, u16), BoundPort>,
    /// The cluster's own ports. No service gets them, even while nothing listens there.
    pub(crate) reserved: Vec<(Protocol, u16)>,
}

struct BoundPort {
    port: PublishedPort,
    second_address: IpAddr,
    _reservations: Vec<Reservation>,
    relays: Relays,
}

impl NodePorts {
    pub(crate) fn ports(&self) -> impl Iterator<Item = PublishedPort> {
        self.bound.values().map(|bound| bound.port)
    }

    /// Restricts the relays of the services that must know their clients. A new relay starts restricted.
    pub(crate) fn restrict<'s>(
        &self,
        services: impl Iterator<Item = &'s ServicePort>,
        is_isolated: impl Fn(Ipv4Addr) -> bool,
    ) {
        for service in services.filter(|service| service.relays_ipv6) {
            let key = service.node_port.map(|port| (service.protocol, port));
            if let Some(bound) = key.and_then(|key| self.bound.get(&key)) {
                let mut endpoints = service.endpoints.iter();
                bound.relays.restrict(
                    service.clients == NodePortClients::Preserved
                        || endpoints.any(|endpoint| is_isolated(*endpoint.ip())),
                );
            }
        }
    }

    /// Binds exactly the node ports of `services`. A port that is in use is cleared from its service, and the
    /// returned errors name its owner. Must be called within a runtime, like [`Relays::start`].
    pub(crate) fn reconcile<'s>(
        &mut self,
        services: impl IntoIterator<Item = &'s mut ServicePort>,
        host_ip: Option<IpAddr>,
    ) -> Vec<Error> {
        let mut before = std::mem::take(&mut self.bound);
        let mut errors = Vec::new();
        for service in services {
            let Some(number) = service.node_port else {
                continue;
            };
            let key = (service.protocol, number);
            // Both families of a service share the port.
            if self.bound.contains_key(&key) {
                continue;
            }
            let (address, second_address) = addresses(service, host_ip);
            let port = PublishedPort {
                host_ip: address,
                host_port: number,
                container_port: service.port,
                protocol: service.protocol,
            };
            // An earlier binding of this port on other addresses would conflict.
            let earlier = before.remove(&key).filter(|bound| {
                (bound.port.host_ip, bound.second_address) == (port.host_ip, second_address)
            });
            let bound = match earlier {
                _ if self.reserved.contains(&key) => Err(Error::conflict(format!(
                    "port {number} is reserved for the cluster"
                ))),
                Some(bound) => Ok(bound),
                None => bind_port(port, second_address),
            };
            match bound {
                Ok(bound) => drop(self.bound.insert(key, bound)),
                Err(error) => {
                    service.node_port = None;
                    errors.push(error);
                }
            }
        }
        errors
    }
}

/// The address that the node port is reported on, and a second one to reserve it on.
fn addresses(service: &ServicePort, host_ip: Option<IpAddr>) -> (IpAddr, IpAddr) {
    let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
    let ipv6 = if service.relays_ipv6 {
        Ipv6Addr::UNSPECIFIED
    } else {
        Ipv6Addr::LOCALHOST
    };
    let Some(limited) = limited_addresses(service, host_ip) else {
        return (Ipv4Addr::UNSPECIFIED.into(), ipv6.into());
    };
    match limited.into_iter().find(|address| *address != loopback) {
        Some(address) if address.is_ipv4() => (address, loopback),
        Some(address) => (loopback, address),
        None if service.loopback => (loopback, ipv6.into()),
        None => (loopback, Ipv6Addr::LOCALHOST.into()),
    }
}

/// Relayed clients are forwarded to 127.0.0.1, where the DNAT rules apply. IPv6 is skipped if the port is in use.
fn bind_port(port: PublishedPort, second_address: IpAddr) -> Result<BoundPort> {
    let port_on = |host_ip| PublishedPort {
        host_ip,
        container_port: port.host_port,
        ..port
    };
    let mut reservations = vec![port::reserve_exact(port_on(port.host_ip))?];
    match port::reserve_exact(port_on(second_address)) {
        Err(error) if second_address.is_ipv4() => return Err(error),
        second => reservations.extend(second),
    }
    let (relays, unrelayed) = Relays::start(reservations)?;
    relays.restrict(true);
    relays.set_targets(vec![Ipv4Addr::LOCALHOST.into()]);
    Ok(BoundPort {
        port,
        second_address,
        _reservations: unrelayed,
        relays,
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::kernel::netns::run_isolated;

    #[test]
    fn port_in_use_stays_with_its_owner() {
        run_isolated(|| {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let _entered = runtime.enter();
            let listener = TcpListener::bind("[::]:0").unwrap();
            let busy = listener.local_addr().unwrap().port();
            let free = if busy == 30_080 { 30_081 } else { 30_080 };
            let service = |port| ServicePort {
                addresses: vec![],
                port: 80,
                protocol: Protocol::Tcp,
                node_port: Some(port),
                loopback: false,
                relays_ipv6: false,
                endpoints: vec![],
                session_affinity: false,
                affinity_seconds: None,
                clients: Default::default(),
            };
            let mut ports = NodePorts::default();
            let mut services = [service(busy), service(free)];
            let errors = ports.reconcile(&mut services, None);
            assert_eq!(errors.len(), 1);
            let pid = format!("(pid {})", std::process::id());
            assert!(errors[0].to_string().contains(&pid), "{errors:?}");
            assert_eq!(services.map(|entry| entry.node_port), [None, Some(free)]);
            assert!(
                TcpListener::bind(("0.0.0.0", free)).is_err(),
                "the port must be reserved"
            );
            drop(listener);
            assert!(ports.reconcile(&mut [service(busy)], None).is_empty());
            assert!(
                TcpListener::bind(("0.0.0.0", free)).is_ok(),
                "the port must be released"
            );
            ports.reserved = vec![(Protocol::Tcp, busy)];
            assert_eq!(ports.reconcile(&mut [service(busy)], None).len(), 1);
            assert_eq!(ports.ports().count(), 0);
        });
    }
}
