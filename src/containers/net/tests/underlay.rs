//! macvlan networks on the real kernel. The scenarios in `tests/compat` cover the rest.

use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use super::harness::{tcp_request, with_test_env};
use crate::driver::EndpointTarget;
use crate::driver::underlay::UnderlayDriver;
use crate::kernel::netns;
use crate::kernel::route::Rtnetlink;
use crate::model::Endpoint;
use crate::underlay::{MacvlanMode, Mode, Underlay};

const MODE: Mode = Mode::Macvlan(MacvlanMode::Bridge);

fn underlay(parent: Option<&str>) -> Option<Underlay> {
    Some(Underlay {
        parent: parent.map(str::to_owned),
        mode: MODE,
    })
}

/// Docker needs the `dummy` module for this, so it is not a scenario.
#[test]
fn without_a_parent_containers_reach_only_each_other() {
    with_test_env(|env| {
        let network = env.network_with("closed", |spec| spec.underlay = underlay(None));
        let [web, client] = ["web", "client"].map(|name| env.container(name, &[&network]));
        env.serve(&web.namespace, "web", 80);
        let response = tcp_request(&client.namespace, web.endpoints[0].address, 80);
        assert_eq!(response, format!("web tcp {}", client.endpoints[0].address));
        assert!(client.primary().is_none());
    });
}

/// VLAN sub-interfaces are shared in the same way, but need a module that test kernels may lack.
#[test]
fn a_created_parent_is_deleted_with_its_last_network() {
    with_test_env(|env| {
        let first = env.network_with("first", |spec| spec.underlay = underlay(None));
        let second = env.network_with("second", |spec| {
            spec.underlay = underlay(Some(&first.bridge));
        });
        let exists = || {
            Rtnetlink::open()
                .unwrap()
                .link(&first.bridge)
                .unwrap()
                .is_some()
        };
        env.run(env.net.remove_network(&first.id)).unwrap();
        assert!(exists());
        env.run(env.net.remove_network(&second.id)).unwrap();
        assert!(!exists());
    });
}

/// The route of ipvlan's L3 modes, on a link type that every test kernel has.
#[test]
fn an_unspecified_gateway_gives_a_default_route_without_a_next_hop() {
    with_test_env(|env| {
        let network = env.network_with("routed", |spec| spec.underlay = underlay(None));
        let sandbox = env.container("web", &[&network]);
        let namespace = netns::open(&sandbox.namespace).unwrap();
        let endpoint = Endpoint {
            gateway: Some(Ipv4Addr::UNSPECIFIED),
            ..sandbox.endpoints[0].clone()
        };
        let target = EndpointTarget {
            container: &sandbox.container,
            namespace: namespace.as_fd(),
            primary: true,
            primary_ipv6: false,
        };
        let mut driver = UnderlayDriver::open(&env.net.config().table).unwrap();
        driver.detach(target.namespace, &endpoint).unwrap();
        driver.attach(&target, &network, &endpoint, MODE).unwrap();
        let read = || Ok(std::fs::read_to_string("/proc/thread-self/net/route")?);
        let routes = netns::run_in(target.namespace, read).unwrap();
        assert!(
            routes.contains("eth0\t00000000\t00000000\t0001"),
            "{routes}"
        );
    });
}
