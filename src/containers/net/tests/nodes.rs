//! Tests service load balancing, and traffic between the containers of two nodes.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::path::Path;

use orc_host::network::cluster::{NodePortClients, POD_NETWORK, ServicePort};
use orc_host::network::policy::PodPolicy;

use super::harness::{
    HOST, HOST6, NEIGHBOUR, TestEnv, in_namespace, is_unreachable, round_trip, tcp_request,
    udp_request, wait_until, with_test_env,
};
use crate::cluster::overlay::{Overlay, Peer, Transport, VXLAN_OVERHEAD};
use crate::cluster::segments::Segment;
use crate::cluster::services;
use crate::kernel::route::{self, Rtnetlink};
use crate::kernel::{netns, nft};
use crate::model::{Network, PortRange, PortSpec, Protocol, Sandbox};

const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 7);

fn endpoint(sandbox: &Sandbox) -> SocketAddrV4 {
    SocketAddrV4::new(sandbox.endpoints[0].address, 80)
}

fn service(protocol: Protocol, endpoints: &[&Sandbox]) -> ServicePort {
    ServicePort {
        addresses: vec![CLUSTER_IP],
        port: 8000,
        protocol,
        node_port: Some(30080),
        loopback: false,
        relays_ipv6: false,
        endpoints: endpoints.iter().map(|sandbox| endpoint(sandbox)).collect(),
        session_affinity: false,
        affinity_seconds: None,
        clients: Default::default(),
    }
}

fn set_services(env: &TestEnv, services: Vec<ServicePort>) {
    env.run(env.net.set_services(services)).unwrap();
}

/// Connects `times` times from `namespace`, and counts the responses by server name.
fn count_responses(
    namespace: &Path,
    server: Ipv4Addr,
    port: u16,
    times: usize,
) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for _ in 0..times {
        let answer = tcp_request(namespace, server, port);
        let name = answer.split(' ').next().unwrap_or_default().to_owned();
        *counts.entry(name).or_default() += 1;
    }
    counts
}

/// Whether a connection is refused rather than timing out.
fn is_refused(namespace: &Path, server: Ipv4Addr, port: u16) -> bool {
    let error = in_namespace(namespace, || {
        let timeout = std::time::Duration::from_secs(5);
        Ok(std::net::TcpStream::connect_timeout(&(server, port).into(), timeout).map(drop)?)
    });
    error.is_err_and(|error| error.to_string().contains("refused"))
}

#[test]
fn round_robin_follows_endpoint_changes() {
    with_test_env(|env| {
        let neighbour = env.neighbour();
        let host = env.host_namespace();
        // The host needs a route to the cluster IP, because routing happens before DNAT.
        let mut routes = Rtnetlink::open().unwrap();
        let lan = routes.require_link("wire0").unwrap().index;
        routes
            .apply(vec![route::add_default_route(lan, NEIGHBOUR)])
            .unwrap();
        let front = env.network("front");
        let (a, b) = (env.container("a", &[&front]), env.container("b", &[&front]));
        let client = env.container("client", &[&front]);
        env.serve(&a.namespace, "a", 80);
        env.serve(&b.namespace, "b", 80);
        set_services(env, vec![service(Protocol::Tcp, &[&a, &b])]);
        let even = BTreeMap::from([("a".to_owned(), 5), ("b".to_owned(), 5)]);
        assert_eq!(count_responses(&host, CLUSTER_IP, 8000, 10), even);
        assert_eq!(
            count_responses(&client.namespace, CLUSTER_IP, 8000, 10),
            even
        );
        // Hairpin: the client is one of the endpoints.
        assert_eq!(count_responses(&a.namespace, CLUSTER_IP, 8000, 10), even);
        for address in [HOST, front.gateway, Ipv4Addr::LOCALHOST] {
            assert_eq!(
                count_responses(&host, address, 30080, 10),
                even,
                "{address}"
            );
        }
        assert_eq!(count_responses(&neighbour, HOST, 30080, 10), even);
        // The client's address is preserved, since the endpoint is on this node.
        assert!(tcp_request(&neighbour, HOST, 30080).ends_with(&NEIGHBOUR.to_string()));
        assert!(
            is_refused(&client.namespace, CLUSTER_IP, 8001),
            "a port that the service lacks must be refused"
        );

        set_services(env, vec![service(Protocol::Tcp, &[&b])]);
        let only = BTreeMap::from([("b".to_owned(), 4)]);
        assert_eq!(
            count_responses(&client.namespace, CLUSTER_IP, 8000, 4),
            only
        );
        set_services(env, vec![service(Protocol::Tcp, &[])]);
        assert!(is_refused(&client.namespace, CLUSTER_IP, 8000));
        assert!(is_refused(&host, CLUSTER_IP, 8000));
        assert!(is_refused(&neighbour, HOST, 30080));
        set_services(env, vec![]);
        assert!(
            !nft::Nft::open()
                .unwrap()
                .has_table(
                    crate::firewall::ruleset::Family::Ip,
                    &services::table_name("orc")
                )
                .unwrap()
        );
    });
}

#[test]
fn session_affinity_is_stable_until_it_expires() {
    with_test_env(|env| {
        let front = env.network("front");
        let all: Vec<Sandbox> = ["a", "b", "c", "d"]
            .map(|name| {
                let sandbox = env.container(name, &[&front]);
                env.serve(&sandbox.namespace, name, 80);
                sandbox
            })
            .into();
        let clients: Vec<Sandbox> = (0..12)
            .map(|n| env.container(&format!("client{n}"), &[&front]))
            .collect();
        let backends = |endpoints: &[&Sandbox]| -> Vec<String> {
            let mut service = service(Protocol::Tcp, endpoints);
            service.session_affinity = true;
            set_services(env, vec![service]);
            let backend_of = |client: &Sandbox| {
                let backends = count_responses(&client.namespace, CLUSTER_IP, 8000, 4);
                assert_eq!(backends.len(), 1, "{backends:?}");
                backends.into_keys().next().unwrap()
            };
            clients.iter().map(backend_of).collect()
        };
        let before = backends(&all.iter().collect::<Vec<_>>());
        assert!(before.iter().any(|name| *name != before[0]), "{before:?}");
        let after = backends(&all[1..].iter().collect::<Vec<_>>());
        for (before, after) in before.iter().zip(&after) {
            assert!(before == "a" || before == after, "{before} {after}");
        }
        assert_eq!(
            backends(&Vec::from_iter(&all)),
            after,
            "a new endpoint took clients"
        );

        let expiring = ServicePort {
            session_affinity: true,
            affinity_seconds: Some(1),
            ..service(Protocol::Tcp, &[&all[0], &all[1]])
        };
        set_services(env, vec![expiring]);
        let backend = || count_responses(&clients[0].namespace, CLUSTER_IP, 8000, 1);
        let first = backend();
        std::thread::sleep(std::time::Duration::from_millis(1500));
        assert_ne!(backend(), first);
    });
}

#[test]
fn udp_flow_moves_to_a_new_endpoint() {
    with_test_env(|env| {
        let front = env.network("front");
        let (a, b) = (env.container("a", &[&front]), env.container("b", &[&front]));
        let client = env.container("client", &[&front]);
        env.serve(&a.namespace, "a", 80);
        env.serve(&b.namespace, "b", 80);
        set_services(env, vec![service(Protocol::Udp, &[&a])]);
        let socket = in_namespace(&client.namespace, || {
            let socket = std::net::UdpSocket::bind("0.0.0.0:0")?;
            socket.connect((CLUSTER_IP, 8000))?;
            socket.set_read_timeout(Some(std::time::Duration::from_millis(300)))?;
            Ok(socket)
        })
        .unwrap();
        let served_by =
            |name: &str| round_trip(&socket).is_ok_and(|answer| answer.starts_with(name));
        wait_until("the first endpoint responds", || served_by("a udp"));
        set_services(env, vec![service(Protocol::Udp, &[&b])]);
        wait_until("the new endpoint responds", || served_by("b udp"));
        assert!(udp_request(&client.namespace, CLUSTER_IP, 8000).starts_with("b udp"));
        env.serve(&b.namespace, "moved", 81);
        let mut moved = service(Protocol::Udp, &[&b]);
        moved.endpoints[0].set_port(81);
        set_services(env, vec![moved]);
        wait_until("the new target port responds", || served_by("moved udp"));
    });
}

/// The overlay of node number `local`. Node N has the pod subnet 10.1.N.0/24.
fn overlay(local: u8, peers: &[(u8, Ipv4Addr)], address: Ipv4Addr) -> Overlay {
    let pods = |number: u8| format!("10.1.{number}.0/24").parse().unwrap();
    Overlay {
        vni: 4096,
        port: 4789,
        address,
        mtu: 1500 - VXLAN_OVERHEAD,
        cluster: "10.1.0.0/16".parse().unwrap(),
        local_pods: pods(local),
        transport: Transport::Vxlan,
        ipv6: None,
        peers: peers
            .iter()
            .map(|(number, address)| Peer {
                address: *address,
                pods: pods(*number),
                key: None,
            })
            .collect(),
    }
}

fn pod_network(env: &TestEnv, number: u8) -> Network {
    env.network_with(POD_NETWORK, |spec| {
        spec.subnet = Some(format!("10.1.{number}.0/24").parse().unwrap());
        spec.mtu = Some(1500 - VXLAN_OVERHEAD);
    })
}

#[test]
fn ipv6_clients_are_relayed_unless_their_address_matters() {
    with_test_env(|env| {
        let (neighbour, host) = (env.neighbour(), env.host_namespace());
        let host_port = PortSpec {
            host_ip: None,
            host_port: Some(PortRange::single(5000).unwrap()),
            container_port: 80,
            protocol: Protocol::Tcp,
        };
        let web = env.container_with_ports("web", &[&pod_network(env, 1)], vec![host_port]);
        env.serve(&web.namespace, "web", 80);
        let publish = |relays_ipv6, clients| {
            let port = |protocol| ServicePort {
                relays_ipv6,
                clients,
                ..service(protocol, &[&web])
            };
            set_services(env, vec![port(Protocol::Tcp), port(Protocol::Udp)]);
        };
        let set_ingress = |ingress| {
            let policy = PodPolicy {
                ingress,
                ..PodPolicy::default()
            };
            env.run(
                env.net
                    .set_policies([(web.endpoints[0].address, policy)].into()),
            )
            .unwrap();
        };
        let served = || [30080, 5000].map(|port| !is_unreachable(&neighbour, HOST6, port));
        publish(true, NodePortClients::Any);
        assert_eq!(served(), [false, false], "the policies are not known yet");
        set_ingress(None);
        assert_eq!(served(), [true, true]);
        assert!(udp_request(&neighbour, HOST6, 30080).starts_with("web"));
        set_ingress(Some(Vec::new()));
        assert_eq!(served(), [false, false]);
        assert!(tcp_request(&host, std::net::Ipv6Addr::LOCALHOST, 30080).starts_with("web"));
        set_ingress(None);
        for (relays_ipv6, clients) in [
            (true, NodePortClients::Preserved),
            (false, NodePortClients::Any),
        ] {
            publish(relays_ipv6, clients);
            assert_eq!(served(), [false, true]);
        }
    });
}

/// Runs `test` on two simulated hosts on one LAN, as nodes 1 and 2.
fn on_two_nodes(test: impl FnOnce(&mut TestEnv, &mut TestEnv) + Send) {
    with_test_env(|node1| {
        with_test_env(|node2| {
            let namespace2 = netns::open(&node2.host_namespace()).unwrap();
            in_namespace(&node1.host_namespace(), || {
                let mut routes = Rtnetlink::open()?;
                let peer = route::VethPeer {
                    namespace: namespace2.as_fd(),
                    name: "wire0",
                    mac: "02:00:00:00:00:02".parse()?,
                };
                routes.apply(vec![
                    route::create_veth("wire0", 0, 1500, &peer),
                    route::set_up("wire0"),
                ])?;
                let index = routes.require_link("wire0")?.index;
                routes.apply(vec![
                    route::add_address(index, HOST, 24),
                    route::add_default_route(index, NEIGHBOUR),
                ])
            })
            .unwrap();
            let mut routes = Rtnetlink::open().unwrap();
            let index = routes.require_link("wire0").unwrap().index;
            routes
                .apply(vec![
                    route::set_up("wire0"),
                    route::add_address(index, NEIGHBOUR, 24),
                ])
                .unwrap();
            test(node1, node2);
        });
    });
}

#[test]
fn containers_of_two_nodes_reach_each_other() {
    on_two_nodes(|node1, node2| {
        let (pods1, pods2) = (pod_network(node1, 1), pod_network(node2, 2));
        let (a, b) = (
            node1.container("a", &[&pods1]),
            node2.container("b", &[&pods2]),
        );
        node1.serve(&a.namespace, "a", 80);
        node2.serve(&b.namespace, "b", 80);
        let (a_ip, b_ip) = (a.endpoints[0].address, b.endpoints[0].address);
        assert!(is_unreachable(&a.namespace, b_ip, 80));
        let set = |env: &TestEnv, overlay| env.run(env.net.set_overlay(Some(overlay))).unwrap();
        set(node1, overlay(1, &[(2, NEIGHBOUR)], HOST));
        set(node2, overlay(2, &[(1, HOST)], NEIGHBOUR));
        // Source addresses are preserved in both directions, for containers and for nodes.
        assert_eq!(tcp_request(&a.namespace, b_ip, 80), format!("b tcp {a_ip}"));
        assert_eq!(udp_request(&b.namespace, a_ip, 80), format!("a udp {b_ip}"));
        assert!(tcp_request(&node1.host_namespace(), b_ip, 80).starts_with("b tcp 10.1.1.0"));

        // A service with its only endpoint on the other node.
        let service = || vec![service(Protocol::Tcp, &[&b])];
        node1.run(node1.net.set_services(service())).unwrap();
        let reaches_b = |namespace: &Path, server, port| {
            tcp_request(namespace, server, port).starts_with("b tcp")
        };
        assert!(tcp_request(&a.namespace, CLUSTER_IP, 8000).ends_with(&a_ip.to_string()));
        assert!(reaches_b(&node1.host_namespace(), CLUSTER_IP, 8000));
        assert!(reaches_b(
            &node1.host_namespace(),
            Ipv4Addr::LOCALHOST,
            30080
        ));
        assert!(
            reaches_b(&node2.host_namespace(), HOST, 30080),
            "node 1's node port must be reachable from another host"
        );

        // The overlay survives a repeated update, deletion of its interface and a change of peers.
        set(node1, overlay(1, &[(2, NEIGHBOUR)], HOST));
        assert!(reaches_b(&a.namespace, b_ip, 80));
        in_namespace(&node1.host_namespace(), || {
            let mut routes = Rtnetlink::open()?;
            let link = routes.require_link("orc-vx1000")?;
            routes.delete_links(&[link.index])
        })
        .unwrap();
        wait_until("the overlay is restored", || {
            in_namespace(&node1.host_namespace(), || {
                Ok(Rtnetlink::open()?.link("orc-vx1000")?.is_some())
            })
            .unwrap()
        });
        assert!(reaches_b(&a.namespace, b_ip, 80));
        set(node1, overlay(1, &[], HOST));
        assert!(is_unreachable(&a.namespace, b_ip, 80));
        set(node1, overlay(1, &[(2, NEIGHBOUR)], HOST));
        assert!(reaches_b(&a.namespace, b_ip, 80));
        node1.run(node1.net.set_overlay(None)).unwrap();
        let remaining = in_namespace(&node1.host_namespace(), || {
            Rtnetlink::open()?.link("orc-vx1000")
        })
        .unwrap();
        assert_eq!(remaining, None);
    });
}

/// The only endpoint is on node 1, and the external traffic policy is `Local`.
#[test]
fn local_policy_depends_on_the_client() {
    on_two_nodes(|node1, node2| {
        let (pods1, pods2) = (pod_network(node1, 1), pod_network(node2, 2));
        let (a, b) = (
            node1.container("a", &[&pods1]),
            node2.container("b", &[&pods2]),
        );
        node1.serve(&a.namespace, "a", 80);
        let balancer = Ipv4Addr::new(203, 0, 113, 1);
        let entries = |local: &[&Sandbox], peer, remote: &[&Sandbox]| {
            let external = |endpoints: &[&Sandbox], clients| ServicePort {
                addresses: vec![balancer],
                clients,
                ..service(Protocol::Tcp, endpoints)
            };
            let at_peer = ServicePort {
                addresses: vec![peer],
                port: 30080,
                node_port: None,
                ..external(remote, NodePortClients::Pods)
            };
            vec![
                external(local, NodePortClients::Any),
                external(&[&a], NodePortClients::Pods),
                at_peer,
            ]
        };
        let set = |env: &TestEnv, overlay| env.run(env.net.set_overlay(Some(overlay))).unwrap();
        set(node1, overlay(1, &[(2, NEIGHBOUR)], HOST));
        set(node2, overlay(2, &[(1, HOST)], NEIGHBOUR));
        set_services(node1, entries(&[&a], NEIGHBOUR, &[]));
        set_services(node2, entries(&[], HOST, &[&a]));

        let (host1, host2) = (node1.host_namespace(), node2.host_namespace());
        assert!(tcp_request(&host2, NEIGHBOUR, 30080).starts_with("a tcp"));
        assert_eq!(
            tcp_request(&host2, HOST, 30080),
            format!("a tcp {NEIGHBOUR}")
        );
        assert!(is_refused(&host1, NEIGHBOUR, 30080));
        let from_b = format!("a tcp {}", b.endpoints[0].address);
        for (address, port) in [(NEIGHBOUR, 30080), (HOST, 30080), (balancer, 8000)] {
            assert_eq!(tcp_request(&b.namespace, address, port), from_b);
        }
        assert!(is_unreachable(&a.namespace, NEIGHBOUR, 30080));
    });
}

/// Pods reach each other only if they share a network, on any node. Published ports are open to all.
#[test]
fn segments_isolate_pods_across_nodes() {
    on_two_nodes(|node1, node2| {
        let (pods1, pods2) = (pod_network(node1, 1), pod_network(node2, 2));
        let pod = |env: &mut TestEnv, name, network: &Network| {
            let pod = env.container(name, &[network]);
            env.serve(&pod.namespace, name, 80);
            let address = pod.endpoints[0].address;
            (pod.namespace, address)
        };
        let (web, web_ip) = pod(node1, "web", &pods1);
        let (db, db_ip) = pod(node2, "db", &pods2);
        let (near, near_ip) = pod(node1, "near", &pods1);
        let (_, far_ip) = pod(node2, "far", &pods2);
        let (any, any_ip) = pod(node1, "any", &pods1);
        let segment = |internal, all: &[Ipv4Addr]| Segment {
            pods: all.iter().copied().collect(),
            internal,
            ..Segment::default()
        };
        let segments = || {
            vec![
                segment(true, &[web_ip, db_ip]),
                segment(false, &[web_ip]),
                segment(false, &[near_ip, far_ip]),
            ]
        };
        let published = || ServicePort {
            endpoints: vec![SocketAddrV4::new(db_ip, 80)],
            ..service(Protocol::Tcp, &[])
        };
        for (env, overlay) in [
            (&*node1, overlay(1, &[(2, NEIGHBOUR)], HOST)),
            (&*node2, overlay(2, &[(1, HOST)], NEIGHBOUR)),
        ] {
            env.run(env.net.set_overlay(Some(overlay))).unwrap();
            env.run(env.net.set_segments(segments())).unwrap();
            set_services(env, vec![published()]);
        }
        let reaches = |from: &Path, to| !is_unreachable(from, to, 80);
        for (from, to) in [
            (&web, db_ip),
            (&db, web_ip),
            (&near, far_ip),
            (&any, web_ip),
        ] {
            assert!(
                reaches(from, to),
                "wrong reachability from {} to {to}",
                from.display()
            );
        }
        assert!(reaches(&any, db_ip) && reaches(&web, any_ip) && reaches(&near, any_ip));
        for (from, to) in [
            (&web, near_ip),
            (&near, web_ip),
            (&near, db_ip),
            (&db, far_ip),
        ] {
            assert!(
                !reaches(from, to),
                "wrong reachability from {} to {to}",
                from.display()
            );
        }
        // The database is reachable through its published port, but has no egress.
        assert!(tcp_request(&near, HOST, 30080).starts_with("db tcp"));
        node2.serve(&node2.host_namespace(), "machine", 8080);
        assert!(tcp_request(&any, NEIGHBOUR, 8080).starts_with("machine tcp"));
        assert!(is_unreachable(&db, NEIGHBOUR, 8080));
        // A pod without a network reaches only the networks that it is no outsider to, and published ports.
        let mut closed = segments();
        for segment in &mut closed[..2] {
            segment.outsiders.insert(any_ip);
        }
        node1.run(node1.net.set_segments(closed)).unwrap();
        assert!(!reaches(&any, web_ip) && !reaches(&any, db_ip));
        assert!(reaches(&any, near_ip) && reaches(&any, far_ip) && reaches(&web, any_ip));
        assert!(tcp_request(&any, HOST, 30080).starts_with("db tcp"));
        // Without segments, there is no isolation.
        node1.run(node1.net.set_segments(vec![])).unwrap();
        assert!(reaches(&near, web_ip));
        // The server's node still blocks a client whose own node has no rules.
        assert!(reaches(&near, far_ip) && reaches(&any, far_ip) && !reaches(&web, far_ip));
        // A new pod accepts only the members of its networks.
        let mut early = segments();
        early[2].unlisted_pods.insert(far_ip);
        node2.run(node2.net.set_segments(early)).unwrap();
        assert!(reaches(&near, far_ip) && !reaches(&any, far_ip));
    });
}
