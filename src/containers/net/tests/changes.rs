//! Checks with `nft list` that incremental updates produce the same ruleset as a full replacement.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;

use orc_host::network::cluster::{Ipv6Prefix, ServicePort};
use orc_host::network::endpoints::{EndpointChanges, SegmentChange};
use serde_json::Value;

use super::harness::{HOST, TestEnv, with_test_env};
use crate::ClusterNames;
use crate::cluster::overlay::{Overlay, Transport};
use crate::cluster::segments::Segment;
use crate::model::{Ipv6Spec, PortSpec, Protocol};
use crate::runner::Runner;

fn nft_list(object: &str) -> Value {
    let output = Command::new("nft")
        .args(["--json", "list", object])
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The kernel's ruleset, normalized: handles are removed, and everything is sorted except the rules within a
/// chain.
fn ruleset() -> Vec<Value> {
    let mut objects = nft_list("ruleset")["nftables"].as_array().unwrap().clone();
    for object in objects
        .iter_mut()
        .flat_map(|entry| entry.as_object_mut().unwrap().values_mut())
    {
        object["handle"] = Value::Null;
        if let Some(elements) = object["elem"].as_array_mut() {
            elements.sort_by_key(Value::to_string);
        }
    }
    objects.sort_by_key(|object| match object.get("rule") {
        Some(rule) => format!("{}{}{}", rule["family"], rule["table"], rule["chain"]),
        None => object.to_string(),
    });
    objects
}

fn assert_incremental<T>(env: &TestEnv, change: impl FnOnce() -> T) -> T {
    let (tables, before) = (nft_list("tables"), ruleset());
    let result = change();
    assert_eq!(
        nft_list("tables"),
        tables,
        "a table was replaced instead of updated"
    );
    let changed = ruleset();
    assert_ne!(changed, before);
    env.run(env.net.worker.run(Runner::restore_rules)).unwrap();
    assert_ne!(nft_list("tables"), tables);
    assert_eq!(changed, ruleset());
    result
}

#[test]
fn container_changes_are_incremental() {
    with_test_env(|env| {
        let front = env.network_with("front", |spec| spec.ipv6 = Some(Ipv6Spec::default()));
        let back = env.network("back");
        let all = [
            ("a", &[&front, &back][..]),
            ("b", &[&back]),
            ("c", &[&front]),
        ]
        .map(|(name, networks)| {
            let ports = [None, Some(Ipv4Addr::LOCALHOST.into())].map(|host_ip| PortSpec {
                host_ip,
                host_port: None,
                container_port: 80,
                protocol: Protocol::Tcp,
            });
            assert_incremental(env, || {
                env.container_with_ports(name, networks, ports.into())
            })
        });
        for sandbox in all {
            assert_incremental(env, || env.run(env.net.detach(&sandbox.container)).unwrap());
        }
    });
}

fn service(number: u8, port: u16, endpoints: &[u8]) -> ServicePort {
    ServicePort {
        addresses: vec![Ipv4Addr::new(10, 96, 0, number)],
        port,
        protocol: Protocol::Tcp,
        node_port: (port == 80).then_some(30000 + u16::from(number)),
        loopback: false,
        relays_ipv6: false,
        endpoints: Vec::from_iter(
            endpoints
                .iter()
                .map(|last| SocketAddrV4::new([10, 1, 0, *last].into(), port)),
        ),
        session_affinity: port == 443,
        affinity_seconds: None,
        clients: Default::default(),
    }
}

#[test]
fn service_changes_are_incremental() {
    with_test_env(|env| {
        let set = |services| env.run(env.net.set_services(services)).unwrap();
        set(vec![service(1, 80, &[])]);
        for services in [
            vec![service(1, 80, &[2, 3])],
            vec![service(1, 80, &[1, 2, 3]), service(2, 443, &[4, 5])],
            vec![
                service(1, 80, &[3]),
                service(2, 443, &[5, 6]),
                service(3, 0, &[7]),
            ],
            vec![service(1, 80, &[]), service(2, 443, &[5, 6])],
            vec![service(4, 80, &[8])],
        ] {
            assert_incremental(env, || set(services));
        }
    });
}

#[test]
fn endpoint_changes_are_incremental() {
    /// The first services also have IPv6, which virtual IPs never have.
    const DUAL_STACK_SERVICES: usize = 2;
    with_test_env(|env| {
        let _neighbour = env.neighbour();
        let local_pods = "10.1.1.0/24".parse().unwrap();
        env.network_with("pods", |spec| spec.subnet = Some(local_pods));
        let overlay = Overlay {
            vni: 1,
            port: 4789,
            address: HOST,
            mtu: 1400,
            cluster: "10.1.0.0/16".parse().unwrap(),
            local_pods,
            peers: Vec::new(),
            transport: Transport::Vxlan,
            ipv6: Some(Ipv6Prefix("fd00::".parse().unwrap())),
        };
        let names = ClusterNames {
            domain: "cluster.local".into(),
            services: Vec::new(),
            ipv6: None,
            networks: Default::default(),
        };
        env.run(env.net.set_overlay(Some(overlay))).unwrap();
        env.run(env.net.set_cluster_names(Some(names))).unwrap();
        let set = |services: &[ServicePort], other: u8| {
            let segments =
                [("back", [10, 1, 1, 2]), ("front", [10, 1, 0, 2])].map(|(name, pod)| Segment {
                    name: name.into(),
                    pods: [pod.into(), [10, 1, 0, other].into()].into(),
                    ..Segment::default()
                });
            env.run(env.net.set_segments(segments.into())).unwrap();
            env.run(
                env.net.set_dual_stack_services(
                    services.into(),
                    services[..DUAL_STACK_SERVICES].into(),
                ),
            )
            .unwrap();
        };
        let change = |index, port, endpoints: &[u8], present| {
            let mut changes = EndpointChanges::default();
            for family in &mut changes.families[..=usize::from(index < DUAL_STACK_SERVICES)] {
                family
                    .ports
                    .insert(index, service(0, port, endpoints).endpoints);
            }
            changes.segments.extend([2, 3].map(|last| SegmentChange {
                network: "back".into(),
                name: None,
                address: [10, 1, 0, last].into(),
                present,
            }));
            env.run(env.net.update_endpoints(changes)).unwrap();
        };
        let mut services = vec![
            service(1, 80, &[]),
            service(2, 443, &[4]),
            service(3, 0, &[7]),
            service(4, 0, &[8]),
        ];
        set(&services, 9);
        assert_incremental(env, || change(0, 80, &[2, 3], true));
        assert_incremental(env, || change(1, 443, &[4, 5], false));
        assert_incremental(env, || change(2, 0, &[], true));
        // A full update builds on the changes before it.
        services.push(service(2, 443, &[6]));
        assert_incremental(env, || {
            change(0, 80, &[], false);
            change(3, 0, &[1, 2], false);
            set(&services, 3);
        });
        // The other service with this address and port takes over.
        assert_incremental(env, || change(4, 443, &[], true));
    });
}
