//! The [`Driver`] contract tests, run against both the bridge driver and the fake.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use orc_base::{Id, Kind};

use super::harness::{TestEnv, with_test_env};
use crate::addressing::address::Mac;
use crate::driver::bridge::{self, BridgeDriver};
use crate::driver::fake::FakeDriver;
use crate::driver::{Driver, EndpointTarget};
use crate::kernel::netns;
use crate::kernel::route::Rtnetlink;
use crate::model::{Endpoint, IpamConfig, Ipv6Endpoint, Network};

#[test]
fn bridge_driver_meets_the_contract() {
    with_test_env(|env| {
        let driver = BridgeDriver::open("test").unwrap();
        let links = |_: &BridgeDriver| {
            let links = Rtnetlink::open().unwrap().links().unwrap();
            links
                .into_iter()
                .filter(|link| link.name.starts_with("orc-"))
                .map(|link| link.name)
                .collect()
        };
        check_contract(env, driver, links);
    });
}

#[test]
fn fake_driver_meets_the_contract() {
    with_test_env(|env| {
        check_contract(env, FakeDriver::default(), FakeDriver::links);
    });
}

fn check_contract<D: Driver>(env: &TestEnv, mut driver: D, links: impl Fn(&D) -> BTreeSet<String>) {
    let (front, back) = (network("front", 0, false), network("back", 1, true));
    let request = env.request("web", &[]);
    let namespace = netns::open(&request.namespace).unwrap();
    let target = EndpointTarget {
        container: &request.container,
        namespace: namespace.as_fd(),
        primary: true,
        primary_ipv6: true,
    };
    let (eth0, eth1) = (
        endpoint(&request.container, &front, "eth0"),
        endpoint(&request.container, &back, "eth1"),
    );
    let set_of = |items: &[&str]| {
        items
            .iter()
            .map(ToString::to_string)
            .collect::<BTreeSet<_>>()
    };

    // Attaching to a missing network fails.
    let error = driver.attach(&target, &front, &eth0).unwrap_err();
    assert_eq!(error.kind(), Kind::NotFound);
    // Every operation is idempotent.
    for _ in 0..2 {
        driver.create_network(&front).unwrap();
        driver.create_network(&back).unwrap();
        driver.attach(&target, &front, &eth0).unwrap();
        driver.attach(&target, &back, &eth1).unwrap();
        driver.set_default_routes(&target, &eth1).unwrap();
    }
    let expected = set_of(&[&front.bridge, &back.bridge, &eth0.veth, &eth1.veth]);
    assert_eq!(links(&driver), expected);
    // Links with live owners are kept.
    driver
        .remove_orphans(&|id| [&front.id, &back.id, &request.container].contains(&id))
        .unwrap();
    flush_removals(env, &mut driver);
    assert_eq!(links(&driver), expected);
    for _ in 0..2 {
        driver.detach(&request.container, &eth0).unwrap();
        driver.remove_network(&front).unwrap();
        flush_removals(env, &mut driver);
        assert_eq!(links(&driver), set_of(&[&back.bridge, &eth1.veth]));
    }
    // A link that is recreated while its removal is pending survives.
    for _ in 0..5 {
        driver.detach(&request.container, &eth1).unwrap();
        driver.remove_network(&back).unwrap();
        driver.create_network(&back).unwrap();
        driver.attach(&target, &back, &eth1).unwrap();
        flush_removals(env, &mut driver);
        assert_eq!(links(&driver), set_of(&[&back.bridge, &eth1.veth]));
    }
    driver.remove_orphans(&|id| *id == back.id).unwrap();
    flush_removals(env, &mut driver);
    assert_eq!(links(&driver), set_of(&[&back.bridge]));
    driver.remove_orphans(&|_| false).unwrap();
    flush_removals(env, &mut driver);
    assert_eq!(links(&driver), BTreeSet::new());
}

fn flush_removals(env: &TestEnv, driver: &mut impl Driver) {
    env.run(driver.flush_removals()).unwrap();
}

fn network(name: &str, third_octet: u8, ipv6: bool) -> Network {
    let id = Id::random();
    Network {
        bridge: bridge::bridge_name(&id),
        underlay: None,
        id,
        name: name.parse().unwrap(),
        internal: false,
        subnet: format!("10.0.{third_octet}.0/24").parse().unwrap(),
        ip_range: None,
        gateway: [10, 0, third_octet, 1].into(),
        mtu: 1500,
        sealed: false,
        masquerade: true,
        ipv6: ipv6.then(|| IpamConfig {
            subnet: format!("fd00:{third_octet}::/64").parse().unwrap(),
            ip_range: None,
            gateway: format!("fd00:{third_octet}::1").parse().unwrap(),
        }),
        reserved: vec![],
        isolated: false,
        host_ip: None,
    }
}

fn endpoint(container: &Id, network: &Network, interface: &str) -> Endpoint {
    let [a, b, c, _] = network.gateway.octets();
    let address = [a, b, c, 2].into();
    Endpoint {
        network: network.id.clone(),
        interface: interface.into(),
        veth: bridge::veth_name(container, &network.id),
        underlay: None,
        address,
        prefix: 24,
        gateway: Some(network.gateway),
        resolver: network.gateway,
        mac: Mac::from_address(address),
        names: vec![],
        ipv6: network.ipv6.map(|plan| Ipv6Endpoint {
            address: plan.subnet.hosts().nth(1).unwrap(),
            prefix: 64,
            gateway: Some(plan.gateway),
        }),
        link_local: vec![],
        links: vec![],
    }
}
