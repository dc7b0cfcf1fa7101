//! Tests published ports: which clients reach them, and with which source address.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use orc_base::Kind;

use super::harness::{
    HOST, NEIGHBOUR, in_namespace, is_unreachable, round_trip, tcp_request, udp_request,
    wait_until, with_test_env,
};
use crate::model::{PortRange, PortSpec, Protocol};

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Publishes port `host` to container port 80, for TCP and UDP.
fn tcp_and_udp(host_ip: Option<Ipv4Addr>, host: u16) -> Vec<PortSpec> {
    [Protocol::Tcp, Protocol::Udp]
        .map(|protocol| PortSpec {
            host_ip: host_ip.map(IpAddr::V4),
            host_port: Some(PortRange::single(host).unwrap()),
            container_port: 80,
            protocol,
        })
        .to_vec()
}

#[test]
fn published_port_is_reachable_from_all_clients() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(None, 5000));
        let peer = env.container("peer", &[&front]);
        let other = env.container("other", &[&back]);
        env.serve(&web.namespace, "web", 80);
        let host = env.host_namespace();

        // From the host itself, via its loopback, LAN and bridge addresses.
        for address in [
            LOOPBACK,
            Ipv4Addr::new(127, 9, 9, 9),
            HOST,
            front.gateway,
            back.gateway,
        ] {
            assert!(
                tcp_request(&host, address, 5000).starts_with("web tcp"),
                "{address}"
            );
            assert!(
                udp_request(&host, address, 5000).starts_with("web udp"),
                "{address}"
            );
        }
        // From another host, whose source address is preserved.
        assert_eq!(
            tcp_request(&neighbour, HOST, 5000),
            format!("web tcp {NEIGHBOUR}")
        );
        assert_eq!(
            udp_request(&neighbour, HOST, 5000),
            format!("web udp {NEIGHBOUR}")
        );
        // From containers on the same network and on another one, and from the container itself.
        for client in [&peer, &other, &web] {
            for address in [HOST, front.gateway] {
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
    });
}

#[test]
fn port_is_reachable_only_on_its_host_address() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(Some(HOST), 5000));
        let db = env.container_with_ports("db", &[&front], tcp_and_udp(Some(LOOPBACK), 5000));
        env.serve(&web.namespace, "web", 80);
        env.serve(&db.namespace, "db", 80);
        let host = env.host_namespace();
        assert!(tcp_request(&host, HOST, 5000).starts_with("web"));
        assert!(tcp_request(&host, LOOPBACK, 5000).starts_with("db"));
        assert!(udp_request(&host, LOOPBACK, 5000).starts_with("db"));
        assert!(tcp_request(&neighbour, HOST, 5000).starts_with("web"));
        assert!(is_unreachable(&host, front.gateway, 5000));
    });
}

#[test]
fn network_sets_the_default_host_address() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network_with("front", |spec| {
            spec.host_ip = Some(LOOPBACK);
            spec.ipv6 = Some(crate::model::Ipv6Spec::default());
        });
        let mut ports = tcp_and_udp(None, 5000);
        ports.extend(tcp_and_udp(Some(HOST), 5001));
        let web = env.container_with_ports("web", &[&front], ports);
        env.serve(&web.namespace, "web", 80);
        assert!(tcp_request(&env.host_namespace(), LOOPBACK, 5000).starts_with("web"));
        assert!(is_unreachable(&env.host_namespace(), HOST, 5000));
        assert!(is_unreachable(&neighbour, HOST, 5000));
        // An explicit host address overrides the network's default.
        assert!(tcp_request(&neighbour, HOST, 5001).starts_with("web"));
        let addresses: Vec<_> = web.ports.iter().map(|port| port.host_ip).collect();
        assert!(addresses.iter().all(IpAddr::is_ipv4), "{addresses:?}");
        assert!(web.relayed.is_empty());
    });
}

#[test]
fn lan_cannot_reach_unpublished_or_loopback_ports() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(Some(LOOPBACK), 5000));
        env.serve(&web.namespace, "web", 80);
        // The neighbour routes everything through this host, including 127.0.0.0/8, as an attacker would.
        in_namespace(&neighbour, || {
            crate::kernel::netns::ensure_sysctl("net/ipv4/conf/all/route_localnet", "1")?;
            let mut routes = crate::kernel::route::Rtnetlink::open()?;
            let lo = routes.require_link("lo")?.index;
            routes.apply(vec![crate::kernel::route::delete_address(lo, LOOPBACK, 8)])
        })
        .unwrap();
        let container_ip = web.endpoints[0].address;
        for (address, port) in [
            (container_ip, 80),
            (LOOPBACK, 5000),
            (LOOPBACK, 80),
            (HOST, 5000),
        ] {
            assert!(
                is_unreachable(&neighbour, address, port),
                "{address}:{port}"
            );
        }
        // The port does work from the host.
        assert!(tcp_request(&env.host_namespace(), LOOPBACK, 5000).starts_with("web"));
        assert!(tcp_request(&env.host_namespace(), container_ip, 80).starts_with("web"));
        let all = std::fs::read_to_string("/proc/thread-self/net/route").unwrap();
        assert!(!all.is_empty());
        let value = std::fs::read_to_string("/proc/sys/net/ipv4/conf/all/route_localnet").unwrap();
        assert_eq!(
            value.trim(),
            "0",
            "route_localnet must not be set for all interfaces"
        );
    });
}

#[test]
fn transit_traffic_is_not_redirected() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&front], tcp_and_udp(None, 5000));
        let client = env.container("client", &[&back]);
        env.serve(&web.namespace, "web", 80);
        // Traffic to the same port on another host is not redirected.
        env.serve(&neighbour, "neighbour", 5000);
        for namespace in [&env.host_namespace(), &client.namespace] {
            assert!(tcp_request(namespace, NEIGHBOUR, 5000).starts_with("neighbour tcp"));
            assert!(udp_request(namespace, NEIGHBOUR, 5000).starts_with("neighbour udp"));
        }
        // Outbound traffic is masqueraded.
        let response = tcp_request(&client.namespace, NEIGHBOUR, 5000);
        assert_eq!(response, format!("neighbour tcp {HOST}"));
    });
}

#[test]
fn conflicts_name_the_owner_and_leave_nothing() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container_with_ports("web-1", &[&front], tcp_and_udp(None, 5000));
        let request = || {
            let mut request = env.request("web-2", &[&front]);
            request.ports = tcp_and_udp(Some(LOOPBACK), 5000);
            request
        };
        let error = env.run(env.net.attach(request())).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert_eq!(
            error.to_string(),
            "publish 5000/tcp on 127.0.0.1: port is already allocated by container `web-1`"
        );
        assert_eq!(env.net.sandboxes().len(), 1);

        // A conflict with a host process.
        let taken = UdpSocket::bind("0.0.0.0:6000").unwrap();
        let mut conflicting = request();
        conflicting.ports = tcp_and_udp(None, 6000);
        let error = env.run(env.net.attach(conflicting)).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        let pid = format!("(pid {})", std::process::id());
        assert!(error.to_string().contains(&pid), "{error}");
        drop(taken);
        // The TCP port that was reserved first is free again.
        drop(std::net::TcpListener::bind("0.0.0.0:6000").unwrap());

        // A published port cannot be bound by another process, and is free after a detach.
        assert!(std::net::TcpListener::bind("0.0.0.0:5000").is_err());
        env.run(env.net.detach(&web.container)).unwrap();
        env.run(env.net.attach(request())).unwrap();
    });
}

#[test]
fn a_free_port_is_chosen() {
    with_test_env(|env| {
        let front = env.network("front");
        let mut ports = tcp_and_udp(None, 1);
        for port in &mut ports {
            port.host_port = None;
        }
        let web = env.container_with_ports("web", &[&front], ports);
        env.serve(&web.namespace, "web", 80);
        assert!(
            tcp_request(&env.host_namespace(), LOOPBACK, web.ports[0].host_port).starts_with("web")
        );
        assert!(
            udp_request(&env.host_namespace(), LOOPBACK, web.ports[1].host_port).starts_with("web")
        );
    });
}

#[test]
fn host_port_53_can_be_published() {
    with_test_env(|env| {
        let front = env.network("front");
        let dns = env.container_with_ports("dns", &[&front], tcp_and_udp(None, 53));
        env.serve(&dns.namespace, "dns", 80);
        assert!(udp_request(&env.host_namespace(), LOOPBACK, 53).starts_with("dns"));
        assert!(tcp_request(&env.host_namespace(), LOOPBACK, 53).starts_with("dns"));
    });
}

#[test]
fn active_udp_flows_reach_a_replacement_container() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        // An external and a local client, each of which keeps using one socket.
        let clients: Vec<UdpSocket> = [(&neighbour, HOST), (&env.host_namespace(), LOOPBACK)]
            .map(|(namespace, server)| {
                in_namespace(namespace, || {
                    let socket = UdpSocket::bind("0.0.0.0:0")?;
                    socket.set_read_timeout(Some(std::time::Duration::from_millis(200)))?;
                    socket.connect((server, 5000))?;
                    Ok(socket)
                })
                .unwrap()
            })
            .into();
        let answer = |client: &UdpSocket| round_trip(client).unwrap_or_default();
        // They start sending before the port is published.
        assert!(clients.iter().all(|client| answer(client).is_empty()));
        for name in ["first", "second"] {
            // The first container's address is taken again, so the second gets a different one.
            let web = env.container_with_ports(name, &[&front], tcp_and_udp(None, 5000));
            env.container(&format!("beside-{name}"), &[&front]);
            env.serve(&web.namespace, name, 80);
            for client in &clients {
                wait_until("the client's flow reaches the container", || {
                    answer(client).starts_with(name)
                });
            }
            env.run(env.net.detach(&web.container)).unwrap();
            env.container(&format!("instead-of-{name}"), &[&front]);
        }
    });
}

/// An RTP port range, with flows that started before it was published.
#[test]
fn ten_thousand_udp_ports_are_published() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        let client = in_namespace(&neighbour, || Ok(UdpSocket::bind("0.0.0.0:0")?)).unwrap();
        client
            .set_read_timeout(Some(std::time::Duration::from_secs(10)))
            .unwrap();
        let sample = (10_000..=20_000).step_by(10);
        for port in sample.clone() {
            client.send_to(b"early", (HOST, port)).unwrap();
        }
        let ports = (10_000..=20_000).map(|port| tcp_and_udp(None, port).remove(1));
        let media = env.container_with_ports("media", &[&front], ports.collect());
        env.serve(&media.namespace, "media", 80);
        for port in sample {
            client.connect((HOST, port)).unwrap();
            assert_eq!(
                round_trip(&client).unwrap(),
                format!("media udp {NEIGHBOUR}")
            );
        }
    });
}
