//! Tests IPv6 networks: connectivity, source addresses, published ports and anti-spoofing.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use orc_base::Result;

use super::harness::{
    HOST6, NEIGHBOUR6, TestEnv, in_namespace, is_unreachable, round_trip, tcp_request, udp_request,
    wait_until, with_test_env,
};
use crate::addressing::address::Mac;
use crate::kernel::netns;
use crate::kernel::route::{self, Rtnetlink};
use crate::model::{EndpointSpec, Ipv6Spec, Network, PortRange, PortSpec, Protocol, Sandbox};

const LOOPBACK6: Ipv6Addr = Ipv6Addr::LOCALHOST;

fn ipv6_network(env: &TestEnv, name: &str) -> Network {
    env.network_with(name, |spec| spec.ipv6 = Some(Ipv6Spec::default()))
}

/// A container's IPv6 address on its first network.
fn ipv6_address(sandbox: &Sandbox) -> Ipv6Addr {
    sandbox.endpoints[0].ipv6.unwrap().address
}

/// Publishes port `host` to container port 80, for TCP and UDP.
fn tcp_and_udp(host_ip: Option<IpAddr>, host: u16) -> Vec<PortSpec> {
    [Protocol::Tcp, Protocol::Udp]
        .map(|protocol| PortSpec {
            host_ip,
            host_port: Some(PortRange::single(host).unwrap()),
            container_port: 80,
            protocol,
        })
        .to_vec()
}

fn only_tcp(host_ip: Option<IpAddr>, host: u16) -> Vec<PortSpec> {
    tcp_and_udp(host_ip, host)[..1].to_vec()
}

/// Reads an IPv6 sysctl of `link` in `namespace`.
fn ipv6_sysctl(namespace: &Path, link: &str, key: &str) -> String {
    let read = || Ok(netns::read_sysctl(&format!("net/ipv6/conf/{link}/{key}")));
    in_namespace(namespace, read).unwrap().unwrap()
}

/// The global addresses of `eth0` in `namespace`, those without duplicate address detection first.
fn global_addresses(namespace: &Path) -> Vec<IpAddr> {
    in_namespace(namespace, || {
        let mut routes = Rtnetlink::open()?;
        let index = routes.require_link("eth0")?.index;
        let all = routes.addresses()?.into_iter();
        Ok(all
            .filter(|(link, _, _)| *link == index)
            .map(|(_, address, _)| address)
            .filter(|address| matches!(address, IpAddr::V6(ip) if !ip.is_unicast_link_local()))
            .collect())
    })
    .unwrap()
}

#[test]
fn containers_reach_each_other_and_external_hosts() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = ipv6_network(env, "front");
        let plan = front.ipv6.unwrap();
        assert_eq!(plan.subnet.prefix(), 64);
        assert_eq!(plan.subnet.address().octets()[0], 0xfd);
        let web = env.container("web", &[&front]);
        let peer = env.container("peer", &[&front]);
        for (namespace, name) in [(&web.namespace, "web"), (&neighbour, "neighbour")] {
            env.serve6(namespace, name, 80);
        }
        env.serve(&web.namespace, "web", 80);
        env.serve6(&env.host_namespace(), "machine", 8080);
        // Works immediately, without the one-second duplicate address detection.
        assert_eq!(
            tcp_request(&peer.namespace, ipv6_address(&web), 80),
            format!("web tcp {}", ipv6_address(&peer))
        );
        assert!(udp_request(&peer.namespace, ipv6_address(&web), 80).starts_with("web udp"));
        assert!(tcp_request(&env.host_namespace(), ipv6_address(&web), 80).starts_with("web"));
        assert!(tcp_request(&peer.namespace, plan.gateway, 8080).starts_with("machine"));
        // IPv4 works too.
        assert!(tcp_request(&peer.namespace, web.endpoints[0].address, 80).starts_with("web"));
        // Outbound traffic is masqueraded, and another host cannot connect in.
        let response = tcp_request(&peer.namespace, NEIGHBOUR6, 80);
        assert_eq!(response, format!("neighbour tcp {HOST6}"));
        assert!(is_unreachable(&neighbour, ipv6_address(&web), 80));
    });
}

#[test]
fn source_is_preserved_without_masquerade() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network_with("front", |spec| {
            spec.masquerade = false;
            spec.ipv6 = Some(Ipv6Spec {
                subnet: Some("2001:db8:1::/64".parse().unwrap()),
                ip_range: Some("2001:db8:1::8000/113".parse().unwrap()),
                gateway: Some("2001:db8:1::ff".parse().unwrap()),
            });
        });
        let web = env.container("web", &[&front]);
        assert_eq!(ipv6_address(&web).to_string(), "2001:db8:1::8000");
        env.serve6(&neighbour, "neighbour", 80);
        let response = tcp_request(&web.namespace, NEIGHBOUR6, 80);
        assert_eq!(response, format!("neighbour tcp {}", ipv6_address(&web)));
    });
}

#[test]
fn networks_are_isolated() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let (front, back) = (ipv6_network(env, "front"), ipv6_network(env, "back"));
        let inner = env.network_with("inner", |spec| {
            spec.internal = true;
            spec.ipv6 = Some(Ipv6Spec::default());
        });
        let web = env.container("web", &[&front]);
        let db = env.container("db", &[&back]);
        let vault = env.container("vault", &[&inner]);
        let peer = env.container("peer", &[&inner]);
        for sandbox in [&web, &db, &vault] {
            env.serve6(&sandbox.namespace, &sandbox.name, 80);
        }
        env.serve6(&neighbour, "neighbour", 80);
        env.serve6(&env.host_namespace(), "machine", 8080);
        assert!(tcp_request(&peer.namespace, ipv6_address(&vault), 80).starts_with("vault"));
        // The host reaches all containers.
        assert!(tcp_request(&env.host_namespace(), ipv6_address(&vault), 80).starts_with("vault"));
        assert!(tcp_request(&env.host_namespace(), ipv6_address(&db), 80).starts_with("db"));
        assert!(is_unreachable(&web.namespace, ipv6_address(&db), 80));
        assert!(is_unreachable(&db.namespace, ipv6_address(&web), 80));
        assert!(is_unreachable(&web.namespace, ipv6_address(&vault), 80));
        assert!(is_unreachable(&neighbour, ipv6_address(&vault), 80));
        // Isolation holds even if the container adds a default route itself.
        let gateway = inner.ipv6.unwrap().gateway;
        assert_eq!(vault.endpoints[0].ipv6.unwrap().gateway, None);
        in_namespace(&vault.namespace, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link("eth0")?.index;
            routes.apply(vec![route::add_default_route(index, gateway)])
        })
        .unwrap();
        for (address, port) in [
            (NEIGHBOUR6, 80),
            (HOST6, 8080),
            (gateway, 8080),
            (ipv6_address(&web), 80),
        ] {
            assert!(is_unreachable(&vault.namespace, address, port), "{address}");
        }
    });
}

#[test]
fn published_port_is_dual_stack() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let (front, back) = (ipv6_network(env, "front"), ipv6_network(env, "back"));
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(None, 5000));
        let peer = env.container("peer", &[&front]);
        let other = env.container("other", &[&back]);
        env.serve(&web.namespace, "web", 80);
        env.serve6(&web.namespace, "web", 80);
        let port_names: Vec<_> = web.ports.iter().map(ToString::to_string).collect();
        assert_eq!(
            port_names,
            [
                "5000/tcp on 0.0.0.0",
                "5000/tcp on ::",
                "5000/udp on 0.0.0.0",
                "5000/udp on ::"
            ]
        );
        let host = env.host_namespace();
        let gateway = front.ipv6.unwrap().gateway;
        for address in [HOST6, gateway] {
            assert!(
                tcp_request(&host, address, 5000).starts_with("web tcp"),
                "{address}"
            );
            assert!(
                udp_request(&host, address, 5000).starts_with("web udp"),
                "{address}"
            );
            // Containers of the same network, of another one, and the container itself.
            for client in [&peer, &other, &web] {
                let namespace = &client.namespace;
                assert!(
                    tcp_request(namespace, address, 5000).starts_with("web tcp"),
                    "{}",
                    client.name
                );
                assert!(
                    udp_request(namespace, address, 5000).starts_with("web udp"),
                    "{}",
                    client.name
                );
            }
        }
        // `::1` is relayed by the daemon.
        assert!(tcp_request(&host, LOOPBACK6, 5000).starts_with("web tcp"));
        assert!(udp_request(&host, LOOPBACK6, 5000).starts_with("web udp"));
        // The source address of another host is preserved.
        assert_eq!(
            tcp_request(&neighbour, HOST6, 5000),
            format!("web tcp {NEIGHBOUR6}")
        );
        assert_eq!(
            udp_request(&neighbour, HOST6, 5000),
            format!("web udp {NEIGHBOUR6}")
        );
        // Traffic to the same port on another host is not redirected.
        env.serve6(&neighbour, "neighbour", 5000);
        for namespace in [&host, &other.namespace] {
            assert!(tcp_request(namespace, NEIGHBOUR6, 5000).starts_with("neighbour tcp"));
        }
        env.run(env.net.detach(&web.container)).unwrap();
        assert!(is_unreachable(&host, LOOPBACK6, 5000));
        // All ports are free immediately.
        env.container_with_ports("next", &[&front], tcp_and_udp(None, 5000));
    });
}

#[test]
fn ipv6_clients_are_relayed_to_ipv4_only_containers() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        let mut ports = tcp_and_udp(None, 5000);
        ports.extend(tcp_and_udp(Some(Ipv4Addr::LOCALHOST.into()), 5001));
        ports.extend(tcp_and_udp(Some(LOOPBACK6.into()), 5002));
        ports.extend(tcp_and_udp(Some(HOST6.into()), 5003));
        ports.extend(tcp_and_udp(Some(Ipv6Addr::UNSPECIFIED.into()), 5004));
        ports.extend(tcp_and_udp(Some(Ipv4Addr::UNSPECIFIED.into()), 5005));
        let web = env.container_with_ports("web", &[&front], ports.clone());
        let host = env.host_namespace();
        // While the container is not listening, clients are disconnected immediately.
        assert!(is_unreachable(&host, LOOPBACK6, 5000));
        env.serve(&web.namespace, "web", 80);
        let gateway = front.gateway;
        for (address, port) in [(LOOPBACK6, 5000), (LOOPBACK6, 5002), (HOST6, 5003)] {
            assert_eq!(
                tcp_request(&host, address, port),
                format!("web tcp {gateway}")
            );
            assert_eq!(
                udp_request(&host, address, port),
                format!("web udp {gateway}")
            );
        }
        // A port published on 127.0.0.1 is not relayed on `::1`.
        assert!(is_unreachable(&host, LOOPBACK6, 5001));
        // Ports on `::1` are unreachable from other hosts.
        assert!(is_unreachable(&neighbour, HOST6, 5002));
        // The host has two addresses, and a UDP reply must come from the one that the client has used.
        let second = Ipv6Addr::from_bits(HOST6.to_bits() + 0x100);
        let mut routes = Rtnetlink::open().unwrap();
        let wire = routes.require_link("wire0").unwrap().index;
        routes
            .apply(vec![route::add_address(wire, second, 64)])
            .unwrap();
        for (address, port) in [(HOST6, 5000), (second, 5000), (HOST6, 5003), (second, 5004)] {
            assert!(tcp_request(&neighbour, address, port).starts_with("web"));
            assert!(udp_request(&neighbour, address, port).starts_with("web"));
        }
        assert!(is_unreachable(&neighbour, HOST6, 5005));
        // The relays work again after a daemon restart.
        let (networks, sandboxes) = (env.net.networks(), env.net.sandboxes());
        env.restart();
        env.run(env.net.restore(networks, sandboxes)).unwrap();
        assert!(tcp_request(&host, LOOPBACK6, 5000).starts_with("web"));
        assert!(udp_request(&host, LOOPBACK6, 5000).starts_with("web"));
        // After a detach, the ports are free immediately.
        env.run(env.net.detach(&web.container)).unwrap();
        env.container_with_ports("next", &[&front], ports);
    });
}

#[test]
fn idle_tcp_clients_do_not_keep_others_out() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container_with_ports("web", &[&front], only_tcp(None, 5000));
        env.serve(&web.namespace, "web", 80);
        let host = env.host_namespace();
        let connections: Vec<_> = in_namespace(&host, || {
            Ok((0..600)
                .map_while(|_| std::net::TcpStream::connect((LOOPBACK6, 5000)).ok())
                .collect())
        })
        .unwrap();
        assert_eq!(connections.len(), 600);
        assert!(tcp_request(&host, LOOPBACK6, 5000).starts_with("web"));
    });
}

#[test]
fn udp_relay_serves_more_clients_than_sessions() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&front, &back], tcp_and_udp(None, 5000));
        env.serve(&web.namespace, "web", 80);
        let client = || {
            in_namespace(&env.host_namespace(), || {
                let socket = std::net::UdpSocket::bind((LOOPBACK6, 0))?;
                socket.connect((LOOPBACK6, 5000))?;
                socket.set_read_timeout(Some(std::time::Duration::from_secs(10)))?;
                Ok(socket)
            })
            .unwrap()
        };
        // More clients than the session limit, and each gets its reply.
        let clients: Vec<_> = (0..600).map(|_| client()).collect();
        for client in &clients {
            assert_eq!(
                round_trip(client).unwrap(),
                format!("web udp {}", front.gateway)
            );
        }
        // The first sessions have been evicted, which their clients do not notice.
        for client in clients.iter().take(50) {
            assert!(round_trip(client).unwrap().starts_with("web udp"));
        }
        // Sessions also survive a change of the container's primary network.
        env.run(env.net.disconnect(&web.container, &front.id))
            .unwrap();
        assert_eq!(
            round_trip(&clients[0]).unwrap(),
            format!("web udp {}", back.gateway)
        );
        env.run(env.net.detach(&web.container)).unwrap();
        in_namespace(&env.host_namespace(), || {
            Ok(std::net::UdpSocket::bind((LOOPBACK6, 5000)).map(drop)?)
        })
        .expect("the port must be released immediately");
    });
}

#[test]
fn source_spoofing_is_blocked() {
    with_test_env(|env| {
        let front = ipv6_network(env, "front");
        let server = env.container("server", &[&front]);
        let spoofer = env.container("liar", &[&front]);
        let router = {
            let mut request = env.request("router", &[&front]);
            request.allow_forwarding = true;
            env.run(env.net.attach(request)).unwrap()
        };
        env.serve6(&server.namespace, "server", 80);
        let server_ip = ipv6_address(&server);
        let receiver = in_namespace(&server.namespace, || {
            let socket = UdpSocket::bind("[::]:81")?;
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            Ok(socket)
        })
        .unwrap();
        let spoofed_address = |last: u16| {
            let mut segments = server_ip.segments();
            segments[7] = last;
            Ipv6Addr::from(segments)
        };
        let send_from = |sandbox: &Sandbox, last: u16| {
            // A legitimate request fills the neighbour cache first.
            assert!(udp_request(&sandbox.namespace, server_ip, 80).starts_with("server"));
            in_namespace(&sandbox.namespace, || {
                let mut routes = Rtnetlink::open()?;
                let index = routes.require_link("eth0")?.index;
                let address = spoofed_address(last);
                routes.apply(vec![route::add_address(index, address, 64)])?;
                let socket = UdpSocket::bind((address, 0))?;
                socket.send_to(b"hello", (server_ip, 81))?;
                Ok(())
            })
            .unwrap();
            receiver
                .recv_from(&mut [0; 16])
                .map(|(_, client)| client.ip())
        };
        assert!(send_from(&spoofer, 0x77).is_err());
        assert_eq!(send_from(&router, 0x78).unwrap(), spoofed_address(0x78));
        // Its neighbour advertisements for the spoofed address are dropped, so a peer cannot reach that
        // address.
        let peer = env.container("peer", &[&front]);
        env.serve6(&spoofer.namespace, "liar", 80);
        assert!(is_unreachable(&peer.namespace, spoofed_address(0x77), 80));
        assert!(tcp_request(&peer.namespace, ipv6_address(&spoofer), 80).starts_with("liar"));
        // A spoofed MAC address is blocked too.
        in_namespace(&spoofer.namespace, || {
            Rtnetlink::open()?.apply(vec![route::set_mac("eth0", "02:00:00:00:00:99".parse()?)])
        })
        .unwrap();
        assert!(is_unreachable(&spoofer.namespace, server_ip, 80));
    });
}

/// A router advertisement (RFC 4861, 4.2) with a SLAAC prefix. The kernel fills in the checksum.
fn advertisement() -> Vec<u8> {
    let mut message = vec![134, 0, 0, 0, 64, 0, 0x07, 0x08];
    message.extend([0; 8]);
    message.extend([3, 4, 64, 0xc0]);
    message.extend(86_400_u32.to_be_bytes());
    message.extend(86_400_u32.to_be_bytes());
    message.extend([0; 4]);
    message.extend("2001:db8:bad::".parse::<Ipv6Addr>().unwrap().octets());
    message
}

/// Sends router advertisements to all nodes on `eth0`.
fn advertise(namespace: &Path) {
    let send = || -> Result<()> {
        let index = Rtnetlink::open()?.require_link("eth0")?.index;
        let socket = rustix::net::socket(
            rustix::net::AddressFamily::INET6,
            rustix::net::SocketType::RAW,
            Some(rustix::net::ipproto::ICMPV6),
        )?;
        // Receivers ignore any other hop limit (RFC 4861, 6.1.2).
        rustix::net::sockopt::set_ipv6_multicast_hops(&socket, 255)?;
        let all: Ipv6Addr = "ff02::1".parse().unwrap();
        let to = std::net::SocketAddrV6::new(all, 0, 0, index);
        for _ in 0..3 {
            let flags = rustix::net::SendFlags::empty();
            rustix::net::sendto(&socket, &advertisement(), flags, &to)?;
        }
        Ok(())
    };
    in_namespace(namespace, send).unwrap();
}

#[test]
fn rogue_router_advertisements_are_blocked() {
    with_test_env(|env| {
        let front = ipv6_network(env, "front");
        let spoofer = env.container("liar", &[&front]);
        let mut request = env.request("router", &[&front]);
        request.allow_forwarding = true;
        let router = env.run(env.net.attach(request)).unwrap();
        // A container that accepts advertisements, so that the test can fail.
        let accepting = env.container("gullible", &[&front]);
        in_namespace(&accepting.namespace, || {
            netns::ensure_sysctl("net/ipv6/conf/eth0/accept_ra", "2")?;
            netns::ensure_sysctl("net/ipv6/conf/eth0/addr_gen_mode", "0")
        })
        .unwrap();
        let assigned = vec![IpAddr::V6(ipv6_address(&accepting))];
        assert_eq!(global_addresses(&accepting.namespace), assigned);
        advertise(&spoofer.namespace);
        std::thread::sleep(Duration::from_millis(300));
        assert_eq!(global_addresses(&accepting.namespace), assigned);
        // Advertisements from a container that may forward get through.
        advertise(&router.namespace);
        wait_until("an advertisement arrives", || {
            global_addresses(&accepting.namespace).len() == 2
        });
        // The other containers and the host ignore them.
        assert_eq!(
            global_addresses(&spoofer.namespace),
            [IpAddr::V6(ipv6_address(&spoofer))]
        );
        let bridge = Rtnetlink::open()
            .unwrap()
            .require_link(&front.bridge)
            .unwrap();
        let bridge_addresses: Vec<_> = Rtnetlink::open()
            .unwrap()
            .addresses()
            .unwrap()
            .into_iter()
            .filter(|(link, address, _)| *link == bridge.index && address.is_ipv6())
            .map(|(_, address, _)| address)
            .collect();
        let link_local = Mac::from_address(front.gateway).link_local();
        let gateway = front.ipv6.unwrap().gateway;
        assert_eq!(bridge_addresses.len(), 2, "{bridge_addresses:?}");
        assert!(
            bridge_addresses.contains(&gateway.into())
                && bridge_addresses.contains(&link_local.into())
        );
        for key in ["accept_ra", "disable_ipv6"] {
            assert_eq!(ipv6_sysctl(&env.host_namespace(), &front.bridge, key), "0");
        }
    });
}

#[test]
fn enabling_forwarding_preserves_accept_ra() {
    with_test_env(|env| {
        let _neighbour = env.neighbour();
        let host = env.host_namespace();
        let set = |key: &str, value| {
            in_namespace(&host, || {
                netns::ensure_sysctl(&format!("net/ipv6/conf/{key}"), value)
            })
            .unwrap();
        };
        set("wire0/accept_ra", "1");
        set("lo/accept_ra", "0");
        assert_eq!(ipv6_sysctl(&host, "all", "forwarding"), "0");
        // A network without IPv6 changes nothing.
        env.network("four");
        assert_eq!(ipv6_sysctl(&host, "all", "forwarding"), "0");
        assert_eq!(ipv6_sysctl(&host, "wire0", "accept_ra"), "1");
        let front = ipv6_network(env, "front");
        assert_eq!(ipv6_sysctl(&host, "all", "forwarding"), "1");
        assert_eq!(ipv6_sysctl(&host, "wire0", "accept_ra"), "2");
        assert_eq!(ipv6_sysctl(&host, "lo", "accept_ra"), "0");
        assert_eq!(ipv6_sysctl(&host, &front.bridge, "accept_ra"), "0");
    });
}

#[test]
fn static_addresses_are_assigned() {
    with_test_env(|env| {
        let front = env.network_with("front", |spec| {
            spec.ipv6 = Some(Ipv6Spec {
                subnet: Some("fd00:7::/64".parse().unwrap()),
                ..Ipv6Spec::default()
            });
        });
        let mut request = env.request("web", &[&front]);
        request.endpoints[0].ipv6 = Some("fd00:7::99".parse().unwrap());
        request.endpoints[0].link_local =
            vec!["169.254.8.8".parse().unwrap(), "fe80::8".parse().unwrap()];
        request.endpoints[0].mac = Some("02:00:00:00:00:77".parse().unwrap());
        request.endpoints[0].interface = Some("lan0".into());
        let web = env.run(env.net.attach(request)).unwrap();
        let peer = {
            let mut request = env.request("peer", &[&front]);
            request.endpoints[0].link_local = vec!["169.254.8.9".parse().unwrap()];
            env.run(env.net.attach(request)).unwrap()
        };
        env.serve(&web.namespace, "web", 80);
        env.serve6(&web.namespace, "web", 80);
        assert!(tcp_request(&peer.namespace, ipv6_address(&web), 80).starts_with("web"));
        let response = tcp_request(
            &peer.namespace,
            "169.254.8.8".parse::<IpAddr>().unwrap(),
            80,
        );
        assert_eq!(response, "web tcp 169.254.8.9");
        let listed = in_namespace(&web.namespace, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link("lan0")?.index;
            let all = routes.addresses()?.into_iter();
            let assigned = all.filter(|(link, _, _)| *link == index);
            Ok(assigned
                .map(|(_, address, prefix)| format!("{address}/{prefix}"))
                .collect::<Vec<_>>())
        })
        .unwrap();
        for expected in [
            "fd00:7::99/64",
            "fe80::ff:fe00:77/64",
            "fe80::8/64",
            "169.254.8.8/16",
        ] {
            assert!(
                listed.iter().any(|text| text == expected),
                "{expected}: {listed:?}"
            );
        }
    });
}

#[test]
fn connect_and_disconnect_update_ipv6() {
    with_test_env(|env| {
        let (ipv4_only, dual_stack) = (env.network("four"), ipv6_network(env, "six"));
        let web = env.container_with_ports("web", &[&ipv4_only], only_tcp(None, 5000));
        let peer = env.container("peer", &[&dual_stack]);
        env.serve(&web.namespace, "web", 80);
        let endpoint = env
            .run(
                env.net
                    .connect(&web.container, EndpointSpec::new(dual_stack.id.clone())),
            )
            .unwrap();
        let address = endpoint.ipv6.unwrap().address;
        env.serve6(&web.namespace, "web", 80);
        assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
        assert!(tcp_request(&env.host_namespace(), LOOPBACK6, 5000).starts_with("web"));
        let default_routes = || {
            in_namespace(&web.namespace, || {
                let table = std::fs::read_to_string("/proc/thread-self/net/ipv6_route")?;
                let mut lines = table.lines().map(|line| line.split_ascii_whitespace());
                Ok(lines
                    .by_ref()
                    .map(|fields| fields.collect::<Vec<_>>())
                    .filter(|fields| fields[1] == "00" && fields[9] != "lo")
                    .map(|fields| fields[9].to_owned())
                    .collect::<Vec<_>>())
            })
            .unwrap()
        };
        assert_eq!(default_routes(), ["eth1"]);
        env.run(env.net.disconnect(&web.container, &dual_stack.id))
            .unwrap();
        assert!(default_routes().is_empty());
        assert!(is_unreachable(&peer.namespace, address, 80));
        assert!(tcp_request(&env.host_namespace(), LOOPBACK6, 5000).starts_with("web"));
    });
}

#[test]
fn a_restart_keeps_ipv6() {
    with_test_env(|env| {
        let front = ipv6_network(env, "front");
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(None, 5000));
        let peer = env.container("peer", &[&front]);
        env.serve6(&web.namespace, "web", 80);
        let before = Rtnetlink::open()
            .unwrap()
            .require_link(&web.endpoints[0].veth)
            .unwrap();
        let (networks, sandboxes) = (env.net.networks(), env.net.sandboxes());
        env.restart();
        assert!(tcp_request(&peer.namespace, ipv6_address(&web), 80).starts_with("web"));
        env.run(env.net.restore(networks, sandboxes)).unwrap();
        let after = Rtnetlink::open()
            .unwrap()
            .require_link(&web.endpoints[0].veth)
            .unwrap();
        assert_eq!(before, after, "the link must not be recreated");
        assert!(tcp_request(&peer.namespace, ipv6_address(&web), 80).starts_with("web"));
        assert!(tcp_request(&env.host_namespace(), LOOPBACK6, 5000).starts_with("web"));
        assert!(
            udp_request(&env.host_namespace(), front.ipv6.unwrap().gateway, 5000)
                .starts_with("web")
        );
        // Removing everything leaves no rules.
        env.run(async {
            for sandbox in env.net.sandboxes() {
                env.net.detach(&sandbox.container).await.unwrap();
            }
            env.net.remove_network(&front.id).await.unwrap();
        });
        assert_eq!(env.run(env.net.rules_text()).unwrap(), "");
    });
}

#[test]
fn isolated_network_allows_only_published_ports() {
    for br_netfilter in ["1", "0"] {
        with_test_env(|env| {
            // Without br_netfilter these sysctls do not exist, and both iterations are the same.
            for tool in ["iptables", "ip6tables"] {
                let name = format!("net/bridge/bridge-nf-call-{tool}");
                netns::ensure_sysctl(&name, br_netfilter).unwrap();
            }
            check_isolated_network(env);
        });
    }
}

fn check_isolated_network(env: &TestEnv) {
    let front = env.network_with("front", |spec| {
        spec.isolated = true;
        spec.ipv6 = Some(Ipv6Spec::default());
    });
    let web = env.container_with_ports("web", &[&front], tcp_and_udp(None, 5000));
    let peer = env.container("peer", &[&front]);
    env.serve(&web.namespace, "web", 80);
    env.serve6(&web.namespace, "web", 80);
    let namespace = &peer.namespace;
    assert!(is_unreachable(namespace, web.endpoints[0].address, 80));
    assert!(is_unreachable(namespace, ipv6_address(&web), 80));
    assert!(tcp_request(&env.host_namespace(), ipv6_address(&web), 80).starts_with("web"));
    let gateway = front.ipv6.unwrap().gateway;
    assert!(tcp_request(namespace, gateway, 5000).starts_with("web tcp"));
    assert!(tcp_request(namespace, front.gateway, 5000).starts_with("web tcp"));
}
