//! Tests the lifecycle of networks and endpoints: daemon restarts, recovery from external changes, and
//! cleanup.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use orc_base::{Id, Kind, Name};

use super::harness::{
    TestEnv, in_namespace, is_unreachable, round_trip, tcp_request, udp_request, wait_until,
    with_test_env,
};
use crate::firewall::ruleset::Ruleset;
use crate::kernel::nft::Nft;
use crate::kernel::route::{self, Rtnetlink};
use crate::model::{EndpointSpec, NetworkSpec, PortRange, PortSpec, Protocol, Sandbox};

fn udp_port(host: u16) -> Vec<PortSpec> {
    vec![PortSpec {
        host_ip: None,
        host_port: Some(PortRange::single(host).unwrap()),
        container_port: 80,
        protocol: Protocol::Udp,
    }]
}

/// The names of orc's links on the host.
fn orc_links() -> BTreeSet<String> {
    let links = Rtnetlink::open().unwrap().links().unwrap();
    links
        .into_iter()
        .filter(|link| link.name.starts_with("orc-"))
        .map(|link| link.name)
        .collect()
}

fn default_routes(namespace: &Path) -> Vec<String> {
    let table = in_namespace(namespace, || {
        Ok(std::fs::read_to_string("/proc/thread-self/net/route")?)
    });
    table
        .unwrap()
        .lines()
        .skip(1)
        .map(|line| line.split('\t').collect::<Vec<_>>())
        .filter(|fields| fields[1] == "00000000")
        .map(|fields| fields[0].to_owned())
        .collect()
}

#[test]
fn removal_leaks_nothing() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&front, &back], udp_port(5000));
        assert_eq!(orc_links().len(), 4);
        let error = env.run(env.net.remove_network(&front.id)).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert!(error.to_string().contains("in use by `web`"), "{error}");
        env.run(async {
            env.net.detach(&web.container).await.unwrap();
            env.net.detach(&web.container).await.unwrap();
            env.net.remove_namespace(&web.container).await.unwrap();
            env.net.remove_namespace(&web.container).await.unwrap();
            for network in [&front, &back, &back] {
                env.net.remove_network(&network.id).await.unwrap();
            }
            env.net.flush_removals().await.unwrap();
        });
        assert_eq!(orc_links(), BTreeSet::new());
        assert!(!web.namespace.exists());
        assert_eq!(env.run(env.net.rules_text()).unwrap(), "");
        assert!(!has_table());
        assert!(env.net.networks().is_empty() && env.net.sandboxes().is_empty());
        drop(UdpSocket::bind("0.0.0.0:5000").unwrap());
    });
}

/// Whether orc's main table exists in the kernel.
fn has_table() -> bool {
    let mut nft = Nft::open().unwrap();
    nft.has_table(crate::firewall::ruleset::Family::Ip, "orc")
        .unwrap()
}

#[test]
fn restart_does_not_disturb_traffic() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container_with_ports("web", &[&front], udp_port(5000));
        let peer = env.container("peer", &[&front]);
        env.serve(&web.namespace, "web", 80);
        let foreign = {
            let mut routes = Rtnetlink::open().unwrap();
            let mac = "02:00:00:00:00:55".parse().unwrap();
            routes
                .apply(vec![
                    route::create_bridge("stranger", mac, 1500),
                    route::set_alias("stranger", &format!("other:{}", Id::random())),
                    // An orphan left by a crashed daemon.
                    route::create_bridge("orc-00000000aa", mac, 1500),
                    route::set_alias("orc-00000000aa", &format!("orc:{}", Id::random())),
                ])
                .unwrap();
            routes.require_link("stranger").unwrap()
        };
        let before: Vec<_> = [&front.bridge, &web.endpoints[0].veth]
            .map(|name| Rtnetlink::open().unwrap().require_link(name).unwrap())
            .into();
        // A UDP flow that continues across the restart.
        let client = in_namespace(&peer.namespace, || {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.connect((web.endpoints[0].address, 80))?;
            socket.set_read_timeout(Some(Duration::from_secs(10)))?;
            Ok(socket)
        })
        .unwrap();
        round_trip(&client).unwrap();
        let (networks, sandboxes) = (env.net.networks(), env.net.sandboxes());
        env.restart();
        round_trip(&client).unwrap();
        env.run(env.net.restore(networks.clone(), sandboxes.clone()))
            .unwrap();
        round_trip(&client).unwrap();
        assert_eq!(
            (env.net.networks(), env.net.sandboxes()),
            (networks, sandboxes)
        );
        let after: Vec<_> = [&front.bridge, &web.endpoints[0].veth]
            .map(|name| Rtnetlink::open().unwrap().require_link(name).unwrap())
            .into();
        assert_eq!(before, after, "the links must not be recreated");
        env.run(env.net.flush_removals()).unwrap();
        assert!(
            Rtnetlink::open()
                .unwrap()
                .link("orc-00000000aa")
                .unwrap()
                .is_none()
        );
        assert_eq!(
            Rtnetlink::open().unwrap().require_link("stranger").unwrap(),
            foreign
        );
        // Ports are still reserved and forwarded, and addresses are still allocated.
        assert!(UdpSocket::bind("0.0.0.0:5000").is_err());
        assert!(udp_request(&env.host_namespace(), Ipv4Addr::LOCALHOST, 5000).starts_with("web"));
        let third = env.container("third", &[&front]);
        let addresses: BTreeSet<_> = env
            .net
            .sandboxes()
            .iter()
            .map(|sandbox| sandbox.endpoints[0].address)
            .collect();
        assert_eq!(addresses.len(), 3);
        assert!(tcp_request(&third.namespace, web.endpoints[0].address, 80).starts_with("web"));
    });
}

#[test]
fn restart_recreates_missing_state() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container_with_ports("web", &[&front], udp_port(5000));
        let exited = env.container("gone", &[&front]);
        env.serve(&web.namespace, "web", 80);
        let peer = env.container("peer", &[&front]);
        let (networks, sandboxes) = (env.net.networks(), env.net.sandboxes());
        env.restart();
        let mut routes = Rtnetlink::open().unwrap();
        let bridge = routes.require_link(&front.bridge).unwrap().index;
        let veth = routes.require_link(&peer.endpoints[0].veth).unwrap().index;
        routes.delete_links(&[bridge, veth]).unwrap();
        Nft::open()
            .unwrap()
            .replace("orc", &Ruleset::default())
            .unwrap();
        crate::kernel::netns::remove(&exited.namespace).unwrap();
        env.run(env.net.restore(networks, sandboxes)).unwrap();
        let address = web.endpoints[0].address;
        assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
        assert!(udp_request(&env.host_namespace(), Ipv4Addr::LOCALHOST, 5000).starts_with("web"));
        assert_eq!(default_routes(&peer.namespace), ["eth0"]);
        assert!(env.net.sandbox(&exited.container).is_none());
    });
}

#[test]
fn flushed_rules_are_restored() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&front], udp_port(5000));
        let db = env.container("db", &[&back]);
        env.serve(&web.namespace, "web", 80);
        for _ in 0..3 {
            Nft::open()
                .unwrap()
                .replace("orc", &Ruleset::default())
                .unwrap();
            wait_until("the rules are restored", has_table);
            assert!(
                udp_request(&env.host_namespace(), Ipv4Addr::LOCALHOST, 5000).starts_with("web")
            );
            assert!(is_unreachable(&db.namespace, web.endpoints[0].address, 80));
        }
        // Changes to foreign tables have no effect.
        let foreign = Ruleset::default();
        Nft::open().unwrap().replace("theirs", &foreign).unwrap();
        assert!(has_table());
    });
}

#[test]
fn deleted_bridge_is_recreated() {
    with_test_env(|env| {
        let front = env.network_with("front", |spec| {
            spec.ipv6 = Some(crate::model::Ipv6Spec::default());
        });
        let back = env.network("back");
        let web = env.container_with_ports("web", &[&front, &back], udp_port(5000));
        let peer = env.container("peer", &[&front]);
        env.serve(&web.namespace, "web", 80);
        env.serve6(&web.namespace, "web", 80);
        for _ in 0..2 {
            let mut routes = Rtnetlink::open().unwrap();
            let bridge = routes.require_link(&front.bridge).unwrap().index;
            routes.delete_links(&[bridge]).unwrap();
            wait_until("the bridge is recreated", || {
                let link = routes.link(&front.bridge).unwrap();
                let veth = routes.require_link(&peer.endpoints[0].veth).unwrap();
                link.is_some_and(|link| veth.master == Some(link.index))
            });
            let address = web.endpoints[0].address;
            assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
            let address = web.endpoints[0].ipv6.unwrap().address;
            assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
            assert!(
                udp_request(&env.host_namespace(), Ipv4Addr::LOCALHOST, 5000).starts_with("web")
            );
        }
        // Links that orc removes itself are not recreated.
        env.run(async {
            env.net.detach(&web.container).await.unwrap();
            env.net.detach(&peer.container).await.unwrap();
            env.net.remove_network(&front.id).await.unwrap();
        });
        std::thread::sleep(Duration::from_millis(300));
        assert_eq!(orc_links(), BTreeSet::from([back.bridge]));
    });
}

#[test]
fn deleted_interface_is_recreated() {
    with_test_env(|env| {
        let front = env.network_with("front", |spec| {
            spec.ipv6 = Some(crate::model::Ipv6Spec::default());
        });
        let back = env.network("back");
        let web = env.container_with_ports("web", &[&front, &back], udp_port(5000));
        let peer = env.container("peer", &[&front]);
        env.serve(&web.namespace, "web", 80);
        env.serve6(&web.namespace, "web", 80);
        let (endpoint, veth) = (&web.endpoints[0], &web.endpoints[0].veth);
        let delete = |name: &str| {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link(name)?.index;
            routes.delete_links(&[index])
        };
        // Delete the interface that has the default route, once from the host and once from the container.
        for from_host in [true, false] {
            let before = Rtnetlink::open().unwrap().require_link(veth).unwrap().index;
            match from_host {
                true => delete(veth).unwrap(),
                false => in_namespace(&web.namespace, || delete("eth0")).unwrap(),
            }
            wait_until("the interface is recreated", || {
                let link = Rtnetlink::open().unwrap().link(veth).unwrap();
                link.is_some_and(|link| link.index != before)
            });
            // This runs on the network thread, and therefore after the whole repair.
            env.run(env.net.flush_removals()).unwrap();
            assert!(tcp_request(&peer.namespace, endpoint.address, 80).starts_with("web"));
            let address = endpoint.ipv6.unwrap().address;
            assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
            assert!(
                udp_request(&env.host_namespace(), Ipv4Addr::LOCALHOST, 5000).starts_with("web")
            );
            assert_eq!(default_routes(&web.namespace), ["eth0"]);
        }
        // Links that orc removes itself are not recreated.
        env.run(async {
            let left = env.net.disconnect(&web.container, &front.id);
            left.await.unwrap();
            env.net.detach(&peer.container).await.unwrap();
            env.net.flush_removals().await.unwrap();
        });
        std::thread::sleep(Duration::from_millis(300));
        let left = [front.bridge, back.bridge, web.endpoints[1].veth.clone()];
        assert_eq!(orc_links(), BTreeSet::from(left));
    });
}

#[test]
fn connects_and_disconnects_a_running_container() {
    with_test_env(|env| {
        let inner = env.network_with("inner", |spec| spec.internal = true);
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container_with_ports("web", &[&inner], udp_port(5000));
        env.serve(&web.namespace, "web", 80);
        let namespace = &web.namespace;
        let host = env.host_namespace();
        assert!(default_routes(namespace).is_empty());
        assert!(is_unreachable(&host, Ipv4Addr::LOCALHOST, 5000));
        let connect = |id: &Id| {
            env.run(
                env.net
                    .connect(&web.container, EndpointSpec::new(id.clone())),
            )
        };
        let first = connect(&front.id).unwrap();
        assert_eq!(first.interface, "eth1");
        assert_eq!(connect(&back.id).unwrap().interface, "eth2");
        assert_eq!(connect(&back.id).unwrap_err().kind(), Kind::Conflict);
        assert_eq!(connect(&Id::random()).unwrap_err().kind(), Kind::NotFound);
        assert_eq!(default_routes(namespace), ["eth1"]);
        assert!(udp_request(&host, Ipv4Addr::LOCALHOST, 5000).starts_with("web"));
        // Disconnecting the primary network moves the default route and the published port.
        let disconnect = |id: &Id| env.run(env.net.disconnect(&web.container, id));
        disconnect(&front.id).unwrap();
        assert_eq!(default_routes(namespace), ["eth2"]);
        assert!(udp_request(&host, Ipv4Addr::LOCALHOST, 5000).starts_with("web"));
        assert!(
            Rtnetlink::open()
                .unwrap()
                .link(&first.veth)
                .unwrap()
                .is_none()
        );
        assert_eq!(disconnect(&front.id).unwrap_err().kind(), Kind::NotFound);
        disconnect(&back.id).unwrap();
        assert!(is_unreachable(&host, Ipv4Addr::LOCALHOST, 5000));
        assert_eq!(env.net.sandbox(&web.container).unwrap().endpoints.len(), 1);
    });
}

#[test]
fn failed_attach_is_rolled_back() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let before = (orc_links(), env.run(env.net.rules_text()).unwrap());
        let mut request = env.request("web", &[&front, &back]);
        request.ports = udp_port(5000);
        // The kernel rejects the second interface, because the container already has one with that name.
        in_namespace(&request.namespace, || {
            let mac = "02:00:00:00:00:55".parse()?;
            Rtnetlink::open()?.apply(vec![route::create_bridge("eth1", mac, 1500)])
        })
        .unwrap();
        let error = env.run(env.net.attach(request.clone())).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert!(error.to_string().contains("network `back`"), "{error}");
        env.run(env.net.flush_removals()).unwrap();
        assert_eq!(
            before,
            (orc_links(), env.run(env.net.rules_text()).unwrap())
        );
        assert!(env.net.sandboxes().is_empty());
        drop(UdpSocket::bind("0.0.0.0:5000").unwrap());
        // An immediate retry succeeds.
        request.endpoints[1].interface = Some("back0".into());
        let web = env.run(env.net.attach(request.clone())).unwrap();
        env.run(env.net.detach(&web.container)).unwrap();
        env.run(env.net.attach(request.clone())).unwrap();
        assert_eq!(
            env.run(env.net.attach(request)).unwrap_err().kind(),
            Kind::Conflict
        );

        let mut missing_namespace = env.request("nowhere", &[&front]);
        missing_namespace.namespace = "/no/such/place".into();
        let error = env.run(env.net.attach(missing_namespace)).unwrap_err();
        assert_eq!(error.kind(), Kind::NotFound);
        let mut host = env.request("host", &[&front]);
        host.namespace = env.host_namespace();
        assert_eq!(
            env.run(env.net.attach(host)).unwrap_err().kind(),
            Kind::Invalid
        );
    });
}

#[test]
fn subnets_of_the_host_are_avoided() {
    with_test_env(|env| {
        let _neighbour = env.neighbour();
        let spec = |subnet: &str| {
            let mut spec = NetworkSpec::new(Id::random(), "front".parse().unwrap());
            spec.subnet = Some(subnet.parse().unwrap());
            spec
        };
        for subnet in ["192.0.2.0/24", "192.0.2.128/25", "192.0.0.0/16"] {
            let error = env.run(env.net.create_network(spec(subnet))).unwrap_err();
            assert_eq!(error.kind(), Kind::Conflict, "{error}");
            assert!(error.to_string().contains("wire0"), "{error}");
        }
        // Automatic allocation skips the host's subnets.
        in_namespace(&env.host_namespace(), || {
            let mut routes = Rtnetlink::open()?;
            let index = routes.require_link("wire0")?.index;
            let address = Ipv4Addr::new(172, 17, 0, 9);
            routes.apply(vec![route::add_address(index, address, 24)])
        })
        .unwrap();
        let network = env.network("front");
        assert_eq!(network.subnet.to_string(), "172.17.4.0/22");
    });
}

#[test]
fn foreign_links_are_not_modified() {
    with_test_env(|env| {
        let mac = "02:00:00:00:00:55".parse().unwrap();
        let mut routes = Rtnetlink::open().unwrap();
        routes
            .apply(vec![route::create_bridge("br0", mac, 1500)])
            .unwrap();
        let foreign = routes.require_link("br0").unwrap();
        let mut spec = NetworkSpec::new(Id::random(), "front".parse().unwrap());
        spec.bridge_name = Some("br0".into());
        let error = env.run(env.net.create_network(spec)).unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert_eq!(routes.require_link("br0").unwrap(), foreign);
        let named = env.network_with("named", |spec| spec.bridge_name = Some("demo0".into()));
        assert_eq!(named.bridge, "demo0");
        let web = env.container("web", &[&named]);
        let peer = env.container("peer", &[&named]);
        env.serve(&web.namespace, "web", 80);
        assert!(tcp_request(&peer.namespace, web.endpoints[0].address, 80).starts_with("web"));
    });
}

#[test]
fn concurrent_attach_and_detach() {
    with_test_env(|env| {
        let front = env.network("front");
        let requests: Vec<_> = (0..20)
            .map(|number| {
                let mut request = env.request(&format!("web-{number}"), &[&front]);
                request.ports = udp_port(5000 + number);
                request
            })
            .collect();
        let ids: Vec<Id> = requests
            .iter()
            .map(|request| request.container.clone())
            .collect();
        let sandboxes: Vec<Sandbox> = join_all(
            env,
            requests.into_iter().map(|request| env.net.attach(request)),
        );
        let addresses: BTreeSet<_> = sandboxes
            .iter()
            .map(|sandbox| sandbox.endpoints[0].address)
            .collect();
        assert_eq!(addresses.len(), 20);
        let names: BTreeSet<Name> = sandboxes.into_iter().map(|sandbox| sandbox.name).collect();
        assert_eq!(names.len(), 20);
        join_all(env, ids.iter().map(|id| env.net.detach(id)));
        env.run(env.net.remove_network(&front.id)).unwrap();
        env.run(env.net.flush_removals()).unwrap();
        assert_eq!(orc_links(), BTreeSet::new());
    });
}

#[test]
fn subnet_and_bridge_name_are_reusable_immediately() {
    with_test_env(|env| {
        let customize = |spec: &mut NetworkSpec| {
            spec.bridge_name = Some("demo0".into());
            spec.subnet = Some("10.7.0.0/24".parse().unwrap());
            spec.ipv6 = Some(crate::model::Ipv6Spec {
                subnet: Some("fd00:7::/64".parse().unwrap()),
                ..crate::model::Ipv6Spec::default()
            });
        };
        let default_name = |spec: &mut NetworkSpec| {
            customize(spec);
            spec.bridge_name = None;
        };
        let kept = env.network("kept");
        for round in 0..6 {
            let front = match round % 2 {
                0 => env.network_with("front", customize),
                _ => env.network_with("front", default_name),
            };
            let web = env.container("web", &[&front]);
            let peer = env.container("peer", &[&front]);
            env.serve(&web.namespace, "web", 80);
            let address = web.endpoints[0].address;
            assert!(tcp_request(&env.host_namespace(), address, 80).starts_with("web"));
            assert!(tcp_request(&peer.namespace, address, 80).starts_with("web"));
            env.run(async {
                for sandbox in env.net.sandboxes() {
                    env.net.detach(&sandbox.container).await.unwrap();
                }
                env.net.remove_network(&front.id).await.unwrap();
            });
            // An automatically allocated subnet is free immediately too.
            let first = env.network("first");
            env.run(env.net.remove_network(&first.id)).unwrap();
            let second = env.network("second");
            assert_eq!(first.subnet, second.subnet);
            env.run(env.net.remove_network(&second.id)).unwrap();
        }
        env.run(env.net.flush_removals()).unwrap();
        assert_eq!(orc_links(), BTreeSet::from([kept.bridge]));
        assert!(Rtnetlink::open().unwrap().link("demo0").unwrap().is_none());
    });
}

/// Runs all futures concurrently. Panics if any fails.
fn join_all<T>(
    env: &TestEnv,
    work: impl Iterator<Item = impl Future<Output = orc_base::Result<T>>>,
) -> Vec<T> {
    let mut work: Vec<_> = work.map(Box::pin).collect();
    env.run(async {
        // Each round polls every future, so all are started before any is awaited.
        let mut results = Vec::new();
        std::future::poll_fn(|context| {
            work.retain_mut(|future| match future.as_mut().poll(context) {
                std::task::Poll::Ready(result) => {
                    results.push(result.unwrap());
                    false
                }
                std::task::Poll::Pending => true,
            });
            match work.is_empty() {
                true => std::task::Poll::Ready(()),
                false => std::task::Poll::Pending,
            }
        })
        .await;
        results
    })
}
