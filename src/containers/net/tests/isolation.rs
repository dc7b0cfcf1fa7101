//! Tests isolation: between networks, for internal networks, against spoofing, and by simulated partitions.

use std::net::UdpSocket;
use std::time::Duration;

use super::harness::{
    HOST, NEIGHBOUR, in_namespace, is_unreachable, tcp_request, udp_request, with_test_env,
};
use crate::cluster::partition::Partition;
use crate::kernel::netns;
use crate::kernel::route::{self, Rtnetlink};
use crate::model::Sandbox;

#[test]
fn networks_are_isolated() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container("web", &[&front]);
        let peer = env.container("peer", &[&front]);
        let db = env.container("db", &[&back]);
        let both = env.container("both", &[&front, &back]);
        for sandbox in [&web, &db, &both] {
            env.serve(&sandbox.namespace, &sandbox.name, 80);
        }
        let address = |sandbox: &Sandbox, index: usize| sandbox.endpoints[index].address;
        let response = tcp_request(&peer.namespace, address(&web, 0), 80);
        assert_eq!(response, format!("web tcp {}", address(&peer, 0)));
        assert!(udp_request(&peer.namespace, address(&web, 0), 80).starts_with("web udp"));
        for client in [&web, &peer] {
            assert!(is_unreachable(&client.namespace, address(&db, 0), 80));
            assert!(tcp_request(&client.namespace, address(&both, 0), 80).starts_with("both"));
            assert!(is_unreachable(&client.namespace, address(&both, 1), 80));
        }
        assert!(tcp_request(&both.namespace, address(&db, 0), 80).starts_with("db"));
        assert!(tcp_request(&db.namespace, address(&both, 1), 80).starts_with("both"));
        // The host reaches all of them.
        assert!(tcp_request(&env.host_namespace(), address(&db, 0), 80).starts_with("db"));
    });
}

#[test]
fn internal_networks_have_no_external_access() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let front = env.network("front");
        let inner = env.network_with("inner", |spec| spec.internal = true);
        let vault = env.container("vault", &[&inner]);
        let peer = env.container("peer", &[&inner]);
        let web = env.container("web", &[&front]);
        for sandbox in [&vault, &web] {
            env.serve(&sandbox.namespace, &sandbox.name, 80);
        }
        env.serve(&neighbour, "neighbour", 80);
        env.serve(&env.host_namespace(), "machine", 8080);
        let vault_ip = vault.endpoints[0].address;
        assert!(tcp_request(&peer.namespace, vault_ip, 80).starts_with("vault"));
        assert!(is_unreachable(&web.namespace, vault_ip, 80));
        assert!(is_unreachable(&neighbour, vault_ip, 80));
        // Isolation holds even if the container adds a default route itself.
        assert_eq!(vault.endpoints[0].gateway, None);
        in_namespace(&vault.namespace, || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link("eth0")?.index;
            routes.apply(vec![route::add_default_route(index, inner.gateway)])
        })
        .unwrap();
        for (address, port) in [
            (NEIGHBOUR, 80),
            (HOST, 8080),
            (inner.gateway, 8080),
            (web.endpoints[0].address, 80),
        ] {
            assert!(is_unreachable(&vault.namespace, address, port), "{address}");
        }
        assert!(tcp_request(&web.namespace, front.gateway, 8080).starts_with("machine"));
        // The host can still reach the container directly.
        assert!(tcp_request(&env.host_namespace(), vault_ip, 80).starts_with("vault"));
    });
}

#[test]
fn source_spoofing_is_blocked() {
    with_test_env(|env| {
        let front = env.network("front");
        let server = env.container("server", &[&front]);
        let spoofer = env.container("liar", &[&front]);
        let router = {
            let mut request = env.request("router", &[&front]);
            request.allow_forwarding = true;
            env.run(env.net.attach(request)).unwrap()
        };
        env.serve(&server.namespace, "server", 80);
        let server_ip = server.endpoints[0].address;
        let spoofed_address = |last: u8| {
            let [a, b, c, _] = front.gateway.octets();
            std::net::Ipv4Addr::new(a, b, c, last)
        };
        // A receive-only socket, because a reply to a spoofed address could not be delivered.
        let receiver = in_namespace(&server.namespace, || {
            let socket = UdpSocket::bind("0.0.0.0:81")?;
            socket.set_read_timeout(Some(Duration::from_millis(500)))?;
            Ok(socket)
        })
        .unwrap();
        let send_from = |sandbox: &Sandbox, last: u8| {
            // A legitimate request fills the ARP cache first.
            assert!(udp_request(&sandbox.namespace, server_ip, 80).starts_with("server"));
            in_namespace(&sandbox.namespace, || {
                let mut routes = Rtnetlink::open()?;
                let index = routes.require_link("eth0")?.index;
                let address = spoofed_address(last);
                let prefix = front.subnet.prefix();
                routes.apply(vec![route::add_address(index, address, prefix)])?;
                let socket = UdpSocket::bind((address, 0))?;
                socket.send_to(b"hello", (server_ip, 81))?;
                Ok(())
            })
            .unwrap();
            receiver
                .recv_from(&mut [0; 16])
                .map(|(_, client)| client.ip())
        };
        assert!(send_from(&spoofer, 77).is_err());
        assert_eq!(send_from(&router, 78).unwrap(), spoofed_address(78));
        // A spoofed MAC address is blocked too.
        in_namespace(&spoofer.namespace, || {
            Rtnetlink::open()?.apply(vec![route::set_mac("eth0", "02:00:00:00:00:99".parse()?)])
        })
        .unwrap();
        assert!(is_unreachable(&spoofer.namespace, server_ip, 80));
    });
}

#[test]
fn partitions_drop_traffic_per_direction() {
    with_test_env(|env| {
        let front = env.network("front");
        let (one, other) = (
            env.container("one", &[&front]),
            env.container("other", &[&front]),
        );
        let ip_of = |sandbox: &Sandbox| sandbox.endpoints[0].address;
        for sandbox in [&one, &other] {
            env.serve(&sandbox.namespace, &sandbox.name, 80);
        }
        let cut = |from: &Sandbox, to: &Sandbox| Partition {
            network: front.id.clone(),
            from: from.container.clone(),
            to: to.container.clone(),
        };
        let set = |cuts: &[Partition]| {
            let cuts = cuts.iter().cloned().collect();
            env.run(env.net.set_partitions(cuts)).unwrap();
        };
        let bind = |sandbox: &Sandbox| {
            in_namespace(&sandbox.namespace, || {
                let socket = UdpSocket::bind("0.0.0.0:81")?;
                socket.set_read_timeout(Some(Duration::from_millis(500)))?;
                Ok(socket)
            })
            .unwrap()
        };
        let (one_socket, other_socket) = (bind(&one), bind(&other));
        assert!(tcp_request(&one.namespace, ip_of(&other), 80).starts_with("other"));

        set(&[cut(&one, &other)]);
        one_socket.send_to(b"lost", (ip_of(&other), 81)).unwrap();
        assert!(other_socket.recv_from(&mut [0; 16]).is_err());
        other_socket.send_to(b"heard", (ip_of(&one), 81)).unwrap();
        assert!(one_socket.recv_from(&mut [0; 16]).is_ok());

        set(&[cut(&one, &other), cut(&other, &one)]);
        assert!(is_unreachable(&one.namespace, ip_of(&other), 80));
        assert!(is_unreachable(&other.namespace, ip_of(&one), 80));
        // The partition affects only these two containers.
        assert!(tcp_request(&env.host_namespace(), ip_of(&other), 80).starts_with("other"));

        set(&[]);
        assert!(tcp_request(&other.namespace, ip_of(&one), 80).starts_with("one"));
    });
}

#[test]
fn ipv6_is_disabled_on_ipv4_networks() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container("web", &[&front]);
        let read = |link: &str, name: &str| {
            std::fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{link}/{name}"))
                .map(|value| value.trim().to_owned())
                .map_err(Into::into)
        };
        for link in [&front.bridge, &web.endpoints[0].veth] {
            assert_eq!(
                in_namespace(&env.host_namespace(), || read(link, "disable_ipv6")).unwrap(),
                "1"
            );
            assert_eq!(
                in_namespace(&env.host_namespace(), || read(link, "accept_ra")).unwrap(),
                "0"
            );
        }
        let inside = in_namespace(&web.namespace, || {
            Ok((read("eth0", "disable_ipv6")?, read("eth0", "accept_ra")?))
        });
        assert_eq!(inside.unwrap(), ("1".into(), "0".into()));
        let addresses = in_namespace(&web.namespace, || {
            Ok(std::fs::read_to_string("/proc/thread-self/net/if_inet6")?)
        })
        .unwrap();
        assert!(
            addresses.lines().all(|line| line.ends_with(" lo")),
            "{addresses}"
        );
        // Only a non-internal bridge needs `route_localnet`, for replies to 127.0.0.1.
        assert!(netns::ensure_sysctl("net/ipv4/conf/lo/route_localnet", "0").is_ok());
    });
}
