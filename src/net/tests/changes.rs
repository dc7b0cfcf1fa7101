//! Rules that are changed in place end up as those that replace the tables, as `nft` lists them.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;

use orc_host::cluster::ServicePort;
use serde_json::Value;

use super::lab::{Lab, on_a_machine};
use crate::model::{Ipv6Spec, PortSpec, Protocol};
use crate::runner::Runner;

fn list(what: &str) -> Value {
    let output = Command::new("nft")
        .args(["--json", "list", what])
        .output()
        .unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Without handles, and without the order of creation, except for the rules of a chain.
fn ruleset() -> Vec<Value> {
    let mut objects = list("ruleset")["nftables"].as_array().unwrap().clone();
    for object in objects
        .iter_mut()
        .flat_map(|one| one.as_object_mut().unwrap().values_mut())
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

fn in_place<T>(lab: &Lab, change: impl FnOnce() -> T) -> T {
    let (tables, before) = (list("tables"), ruleset());
    let result = change();
    assert_eq!(list("tables"), tables, "a table has a new handle");
    let changed = ruleset();
    assert_ne!(changed, before);
    lab.run(lab.net.worker.run(Runner::restore_rules)).unwrap();
    assert_ne!(list("tables"), tables);
    assert_eq!(changed, ruleset());
    result
}

#[test]
fn containers_change_only_their_elements() {
    on_a_machine(|lab| {
        let front = lab.network_with("front", |spec| spec.ipv6 = Some(Ipv6Spec::default()));
        let back = lab.network("back");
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
            in_place(lab, || lab.published(name, networks, ports.into()))
        });
        for sandbox in all {
            in_place(lab, || lab.run(lab.net.detach(&sandbox.container)).unwrap());
        }
    });
}

#[test]
fn services_change_only_their_chains_and_maps() {
    on_a_machine(|lab| {
        let service = |number, port, endpoints: &[u8]| ServicePort {
            addresses: vec![Ipv4Addr::new(10, 96, 0, number)],
            port,
            protocol: Protocol::Tcp,
            node_port: (port == 80).then_some(30000 + u16::from(number)),
            loopback: false,
            endpoints: Vec::from_iter(
                endpoints
                    .iter()
                    .map(|last| SocketAddrV4::new([10, 1, 0, *last].into(), port)),
            ),
            remembers_clients: port == 443,
        };
        let set = |services| lab.run(lab.net.set_services(services)).unwrap();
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
            in_place(lab, || set(services));
        }
    });
}
