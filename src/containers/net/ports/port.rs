//! Reserves host ports for containers.
//!
//! A published port is reserved by a socket that is bound but not listening. DNAT rules redirect packets
//! before they reach it, and no other process can bind the port meanwhile. Where NAT cannot work, the daemon
//! relays traffic on the same socket ([`crate::ports::relay`]). A conflict error names the owner: a container
//! or a host process.
//!
//! orc's IPv6 sockets are `IPV6_V6ONLY`, so the two families are independent. Another process's dual-stack
//! socket conflicts with both.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;

use orc_base::{Error, Kind, Name, Result, bridge_net};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::model::{PortSpec, Protocol, PublishedPort};
use crate::ports::port_owner;

/// The most ports of an IPv4-only container that are also proxied on `[::]`: each costs a second descriptor.
const MAX_RELAYED_PORTS: usize = 4096;

/// Published ports by number, each with its container. `None` is the container being attached.
#[derive(Default)]
struct AllocatedPorts<'a>(HashMap<u16, Vec<(Option<&'a Name>, PublishedPort)>>);

impl<'a> AllocatedPorts<'a> {
    fn insert(&mut self, owner: Option<&'a Name>, port: PublishedPort) {
        self.0
            .entry(port.host_port)
            .or_default()
            .push((owner, port));
    }

    fn check(&self, port: PublishedPort) -> Result<()> {
        let mut same_number = self.0.get(&port.host_port).into_iter().flatten();
        match same_number.find(|(_, other)| other.overlaps(&port)) {
            None => Ok(()),
            Some((Some(name), _)) => Err(Error::conflict(format!(
                "publish {port}: port is already allocated by container `{name}`"
            ))),
            Some((None, _)) => Err(Error::conflict(format!(
                "port {port} is published twice by this container"
            ))),
        }
    }
}

/// Keeps a host port bound until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) port: PublishedPort,
    pub(crate) socket: OwnedFd,
    /// Whether the port spec had no host address.
    has_default_address: bool,
}

/// How a container's ports are published when their spec has no host address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PublishDefaults {
    /// `0.0.0.0` means all addresses, and `::` all IPv6 addresses.
    pub(crate) host_ip: IpAddr,
    /// Whether the container has an IPv6 address to forward to.
    pub(crate) ipv6: bool,
}

impl PublishDefaults {
    fn host_addresses(self) -> Vec<IpAddr> {
        // A specific IPv4 address does not imply all IPv6 addresses.
        if self.ipv6 && self.host_ip == Ipv4Addr::UNSPECIFIED {
            vec![self.host_ip, Ipv6Addr::UNSPECIFIED.into()]
        } else {
            vec![self.host_ip]
        }
    }
}

/// An ephemeral port that is free on IPv4 may be in use on IPv6.
const MAX_EPHEMERAL_ATTEMPTS: usize = 16;

/// Reserves all ports or none. `allocated` are the ports of other containers.
pub(crate) fn reserve_all(
    specs: &[PortSpec],
    defaults: PublishDefaults,
    allocated: &[(&Name, PublishedPort)],
) -> Result<Vec<Reservation>> {
    let mut index = AllocatedPorts::default();
    for (name, port) in allocated {
        index.insert(Some(name), *port);
    }
    let mut reserved: Vec<Reservation> = Vec::with_capacity(specs.len());
    for spec in specs {
        for reservation in reserve(spec, defaults, &index)? {
            index.insert(None, reservation.port);
            reserved.push(reservation);
        }
    }
    let relayed = reserve_relayed(&reserved, &index);
    reserved.extend(relayed);
    Ok(reserved)
}

/// Reserves exactly this port: a node port, or one that was published before the daemon restarted.
pub(crate) fn reserve_exact(port: PublishedPort) -> Result<Reservation> {
    bind(port).map_err(|errno| bind_error(errno, port))
}

/// As Docker does, also publishes on `[::]` each port without a host address, although the container has no
/// IPv6 address. Ports that are in use there are skipped, and so are all on a host without IPv6.
fn reserve_relayed(reserved: &[Reservation], allocated: &AllocatedPorts<'_>) -> Vec<Reservation> {
    // A large UDP range must not use up the limit at the expense of the TCP ports.
    let fits = reserved.len() <= MAX_RELAYED_PORTS;
    reserved
        .iter()
        .filter(|reserved| fits || reserved.port.protocol == Protocol::Tcp)
        .filter(|reserved| {
            reserved.has_default_address && reserved.port.host_ip == Ipv4Addr::UNSPECIFIED
        })
        .map(|reserved| PublishedPort {
            host_ip: Ipv6Addr::UNSPECIFIED.into(),
            ..reserved.port
        })
        .filter(|port| allocated.check(*port).is_ok())
        .take(MAX_RELAYED_PORTS)
        .filter_map(|port| bind(port).ok())
        .collect()
}

/// Reserves one port on all addresses that it is published on.
fn reserve(
    spec: &PortSpec,
    defaults: PublishDefaults,
    allocated: &AllocatedPorts<'_>,
) -> Result<Vec<Reservation>> {
    if spec.container_port == 0 {
        return Err(Error::invalid("cannot publish container port 0"));
    }
    let addresses = match spec.host_ip {
        None => defaults.host_addresses(),
        Some(address) => vec![address],
    };
    let try_port = |host_port| reserve_at(spec, &addresses, host_port, allocated);
    let Some(range) = spec.host_port else {
        return reserve_ephemeral(addresses.len(), try_port);
    };
    let mut failure = None;
    for host_port in range.ports() {
        match try_port(host_port) {
            Err(error) if error.kind() == Kind::Conflict => {
                failure.get_or_insert(error);
            }
            other => return other,
        }
    }
    let failure = failure.unwrap_or_else(|| Error::internal("empty port range"));
    match range.ports().count() {
        1 => Err(failure),
        _ => Err(failure.within(format!("no free port in range {range}/{}", spec.protocol))),
    }
}

/// The kernel picks the port for the first address only, so it may conflict on the others.
fn reserve_ephemeral(
    addresses: usize,
    try_port: impl Fn(u16) -> Result<Vec<Reservation>>,
) -> Result<Vec<Reservation>> {
    let mut result = try_port(0);
    for _ in 1..MAX_EPHEMERAL_ATTEMPTS {
        match result {
            Err(error) if error.kind() == Kind::Conflict && addresses > 1 => result = try_port(0),
            other => return other,
        }
    }
    result
}

/// Reserves the same host port on each address. Port 0 picks an ephemeral one.
fn reserve_at(
    spec: &PortSpec,
    addresses: &[IpAddr],
    mut host_port: u16,
    allocated: &AllocatedPorts<'_>,
) -> Result<Vec<Reservation>> {
    let mut reservations = Vec::with_capacity(addresses.len());
    for host_ip in addresses {
        let port = PublishedPort {
            host_ip: *host_ip,
            host_port,
            container_port: spec.container_port,
            protocol: spec.protocol,
        };
        if host_port != 0 {
            allocated.check(port)?;
        }
        let mut reservation = bind(port).map_err(|errno| bind_error(errno, port))?;
        host_port = reservation.port.host_port;
        reservation.has_default_address = spec.host_ip.is_none();
        reservations.push(reservation);
    }
    Ok(reservations)
}

fn bind_error(errno: Errno, port: PublishedPort) -> Error {
    match errno {
        Errno::ADDRINUSE => {
            let owner = port_owner::find(port).map_or_else(
                || "by an unidentified process".to_owned(),
                |process| match process.name.as_str() {
"orc-proxy" => format!("by orc's proxy for routes (pid {}): choose another port, or set `ingress.http-port` and `ingress.https-port` in daemon.json", process.pid),
name => format!("by `{name}` (pid {})", process.pid),
},
            );
            Error::conflict(format!("port {port} is already in use {owner}"))
        }
        Errno::ADDRNOTAVAIL => Error::invalid(format!(
            "port {port} cannot be published: the address is not assigned to this host"
        )),
        Errno::ACCESS if bridge_net::is_separate() => Error::invalid(format!(
            "port {port} cannot be published without root: use a port from 1024, or run `sudo sysctl net.ipv4.ip_unprivileged_port_start={}`",
            port.host_port
        )),
        Errno::MFILE => Error::exhausted(format!(
            "port {port} cannot be published: each port needs a file descriptor, and the daemon has none left; raise its hard limit (`LimitNOFILE`, `ulimit -Hn`) or use the host network"
        )),
        errno => Error::from(errno).within(format!("reserve port {port}")),
    }
}

fn bind(port: PublishedPort) -> Result<Reservation, Errno> {
    // A relayed TCP port needs `SO_REUSEADDR`, because connections to a removed container may not be closed
    // yet. On UDP it would let two sockets share the port.
    match bind_socket(
        port,
        port.may_need_relay() && port.protocol == Protocol::Tcp,
    ) {
        // The connections of an earlier listener block the port unless `SO_REUSEADDR` is set. A listener
        // still causes a conflict, and is reported.
        Err(Errno::ADDRINUSE)
            if bridge_net::on_host(move || port_owner::has_only_connections(port)) =>
        {
            bind_socket(port, true)
        }
        other => other,
    }
}

fn bind_socket(mut port: PublishedPort, reuse: bool) -> Result<Reservation, Errno> {
    let kind = match port.protocol {
        Protocol::Tcp => SocketType::STREAM,
        Protocol::Udp => SocketType::DGRAM,
    };
    let family = match port.host_ip {
        IpAddr::V4(_) => AddressFamily::INET,
        IpAddr::V6(_) => AddressFamily::INET6,
    };
    let create = move || rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None);
    let socket = bridge_net::on_host(create)?;
    if port.host_ip.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    if reuse {
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    if port.protocol == Protocol::Udp && !port.may_need_relay() {
        // Do not queue the datagrams that arrive while the DNAT rules are missing.
        sockopt::set_socket_recv_buffer_size(&socket, 0)?;
    }
    rustix::net::bind(&socket, &SocketAddr::new(port.host_ip, port.host_port))?;
    let bound = SocketAddr::try_from(rustix::net::getsockname(&socket)?)?;
    port.host_port = bound.port();
    Ok(Reservation {
        port,
        socket,
        has_default_address: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel::netns::run_isolated;
    use crate::model::PortRange;

    const IPV4_ONLY: PublishDefaults = PublishDefaults {
        host_ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        ipv6: false,
    };
    const DUAL_STACK: PublishDefaults = PublishDefaults {
        host_ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        ipv6: true,
    };

    fn reserve_all(
        specs: &[PortSpec],
        allocated: &[(&Name, PublishedPort)],
    ) -> Result<Vec<Reservation>> {
        super::reserve_all(specs, IPV4_ONLY, allocated)
    }

    fn port_names(reserved: &[Reservation]) -> Vec<String> {
        reserved
            .iter()
            .map(|reserved| reserved.port.to_string())
            .collect()
    }

    fn spec(host_ip: &str, host_port: Option<u16>, protocol: Protocol) -> PortSpec {
        PortSpec {
            host_ip: Some(host_ip.parse().unwrap()),
            host_port: host_port.map(|port| PortRange::single(port).unwrap()),
            container_port: 80,
            protocol,
        }
    }

    #[test]
    fn reserved_port_cannot_be_bound() {
        run_isolated(|| {
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                let reserved = reserve_all(&[spec("127.0.0.1", None, protocol)], &[]).unwrap();
                let port = reserved[0].port;
                assert!(port.host_port >= 1024, "{port}");
                let address = (port.host_ip, port.host_port);
                let is_in_use = match protocol {
                    Protocol::Tcp => std::net::TcpListener::bind(address).is_err(),
                    Protocol::Udp => std::net::UdpSocket::bind(address).is_err(),
                };
                assert!(is_in_use, "{port}");
                drop(reserved);
                drop(reserve_exact(port).unwrap());
            }
        });
    }

    #[test]
    fn conflict_names_the_owning_process() {
        run_isolated(|| {
            // A dual-stack listener, as most servers use.
            let listener = std::net::TcpListener::bind("[::]:0").unwrap();
            let port = listener.local_addr().unwrap().port();
            for host_ip in ["0.0.0.0", "127.0.0.1"] {
                let requested = spec(host_ip, Some(port), Protocol::Tcp);
                let error = reserve_all(&[requested], &[]).unwrap_err();
                assert_eq!(error.kind(), Kind::Conflict);
                let pid = format!("(pid {})", std::process::id());
                assert!(error.to_string().contains(&pid), "{error}");
            }
        });
    }

    #[test]
    fn conflict_names_the_owning_container() {
        run_isolated(|| {
            let name: Name = "web-1".parse().unwrap();
            let reserved = reserve_all(&[spec("127.0.0.1", None, Protocol::Tcp)], &[]).unwrap();
            let port = reserved[0].port;
            let requested = spec("0.0.0.0", Some(port.host_port), Protocol::Tcp);
            let error =
                reserve_all(std::slice::from_ref(&requested), &[(&name, port)]).unwrap_err();
            assert_eq!(error.kind(), Kind::Conflict);
            let expected = format!(
                "publish {}/tcp on 0.0.0.0: port is already allocated by container `web-1`",
                port.host_port
            );
            assert_eq!(error.to_string(), expected);
            // The same number with another protocol does not conflict.
            reserve_all(
                &[PortSpec {
                    protocol: Protocol::Udp,
                    ..requested
                }],
                &[(&name, port)],
            )
            .unwrap();
        });
    }

    #[test]
    fn range_uses_first_free_port_and_reservation_is_atomic() {
        run_isolated(|| {
            let reserved = reserve_all(&[spec("127.0.0.1", None, Protocol::Tcp)], &[]).unwrap();
            let first = reserved[0].port.host_port;
            let mut requested = spec("127.0.0.1", None, Protocol::Tcp);
            requested.host_port = Some(PortRange::new(first, first.saturating_add(50)).unwrap());
            let next = reserve_all(&[requested], &[]).unwrap();
            assert!(next[0].port.host_port > first);
            drop(reserved);

            let free = spec("127.0.0.1", Some(first), Protocol::Tcp);
            let error = reserve_all(&[free.clone(), free.clone()], &[]).unwrap_err();
            assert!(error.to_string().contains("published twice"), "{error}");
            reserve_all(&[free], &[]).unwrap();
        });
    }

    #[test]
    fn invalid_port_specs_are_rejected() {
        run_isolated(|| {
            let kind = |spec| reserve_all(&[spec], &[]).unwrap_err().kind();
            assert_eq!(
                kind(spec("203.0.113.9", None, Protocol::Tcp)),
                Kind::Invalid
            );
            assert_eq!(kind(spec("fd00::9", None, Protocol::Tcp)), Kind::Invalid);
            let mut zero = spec("127.0.0.1", None, Protocol::Tcp);
            zero.container_port = 0;
            assert_eq!(kind(zero), Kind::Invalid);
        });
    }

    #[test]
    fn default_address_covers_both_families() {
        run_isolated(|| {
            let default_spec = |host_port: Option<u16>| PortSpec {
                host_ip: None,
                ..spec("::", host_port, Protocol::Tcp)
            };
            let reserved =
                super::reserve_all(&[default_spec(Some(5000))], DUAL_STACK, &[]).unwrap();
            assert_eq!(
                port_names(&reserved),
                ["5000/tcp on 0.0.0.0", "5000/tcp on ::"]
            );
            drop(reserved);
            // An ephemeral port is the same in both families.
            let reserved = super::reserve_all(&[default_spec(None)], DUAL_STACK, &[]).unwrap();
            assert_eq!(reserved[0].port.host_port, reserved[1].port.host_port);
            drop(reserved);
            // The same holds for a container without IPv6, unless the port has an address.
            let specs = [
                default_spec(Some(5000)),
                spec("0.0.0.0", Some(5001), Protocol::Tcp),
                default_spec(Some(5002)),
                spec("::", Some(5002), Protocol::Tcp),
            ];
            assert_eq!(
                port_names(&super::reserve_all(&specs, IPV4_ONLY, &[]).unwrap()).join(", "),
                "5000/tcp on 0.0.0.0, 5001/tcp on 0.0.0.0, 5002/tcp on 0.0.0.0, 5002/tcp on ::, 5000/tcp on ::"
            );
            // A port that is in use only on IPv6 conflicts with dual-stack publishing.
            let foreign = reserve_all(&[spec("::", Some(5000), Protocol::Tcp)], &[]).unwrap();
            rustix::net::listen(&foreign[0].socket, 1).unwrap();
            let error =
                super::reserve_all(&[default_spec(Some(5000))], DUAL_STACK, &[]).unwrap_err();
            assert_eq!(error.kind(), Kind::Conflict);
            super::reserve_all(&[default_spec(Some(5000))], IPV4_ONLY, &[]).unwrap();
            let loopback_only = PublishDefaults {
                host_ip: Ipv4Addr::LOCALHOST.into(),
                ipv6: true,
            };
            let reserved =
                super::reserve_all(&[default_spec(Some(5000))], loopback_only, &[]).unwrap();
            assert_eq!(port_names(&reserved), ["5000/tcp on 127.0.0.1"]);
        });
    }

    #[test]
    fn time_wait_does_not_block_a_port() {
        run_isolated(|| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let client = std::net::TcpStream::connect(address).unwrap();
            let (server, _) = listener.accept().unwrap();
            // The side that closes first enters `TIME_WAIT`.
            drop(server);
            drop(client);
            drop(listener);
            let requested = spec("127.0.0.1", Some(address.port()), Protocol::Tcp);
            reserve_all(&[requested], &[]).unwrap();
        });
    }
}
