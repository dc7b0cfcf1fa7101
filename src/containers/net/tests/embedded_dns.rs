//! Tests the listener at 127.0.0.11 alongside firewalls and other DNS servers, and its choice of upstream
//! server.

use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::{Record, RecordType};

use super::dns_queries::{addresses, query_tcp, query_udp};
use super::harness::{NEIGHBOUR, TestEnv, in_namespace, tcp_request, udp_request, with_test_env};
use crate::dns::resolv::EMBEDDED_DNS_ADDRESS;
use crate::kernel::route::{self, Rtnetlink};
use crate::model::{Network, Sandbox};

/// The address that the fake upstream servers return for every name.
const EXTERNAL: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const INPUT_DROP: &str = "add table inet wall; add chain inet wall input { type filter hook input priority 0; policy drop; }";

/// Starts a fake DNS server on `address` in `namespace` that responds after `delay`.
fn start_upstream(env: &TestEnv, namespace: &Path, address: &str, delay: Duration) {
    let socket = in_namespace(namespace, || Ok(UdpSocket::bind((address, 53))?)).unwrap();
    socket.set_nonblocking(true).unwrap();
    env.spawn(async move {
        let socket = tokio::net::UdpSocket::from_std(socket).unwrap();
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let mut message = Message::from_vec(&buffer[..length]).unwrap();
            let name = message.queries[0].name().clone();
            message.add_answer(Record::from_rdata(name, 60, EXTERNAL.into()));
            message.metadata.message_type = MessageType::Response;
            tokio::time::sleep(delay).await;
            socket
                .send_to(&message.to_vec().unwrap(), client)
                .await
                .unwrap();
        }
    });
}

fn nft(namespace: &Path, script: &str) {
    let status = in_namespace(namespace, || {
        Ok(Command::new("nft").arg(script).status()?)
    });
    assert!(status.unwrap().success(), "{script}");
}

fn container_with_dns(env: &TestEnv, network: &Network, servers: &[Ipv4Addr]) -> Sandbox {
    let mut request = env.request("web", &[network]);
    request.dns = servers.iter().copied().map(Into::into).collect();
    env.run(env.net.attach(request)).unwrap()
}

fn assert_resolves_itself(sandbox: &Sandbox) {
    for lookup in [query_udp, query_tcp] {
        let answer = lookup(
            &sandbox.namespace,
            EMBEDDED_DNS_ADDRESS,
            &sandbox.name,
            RecordType::A,
        );
        assert_eq!(addresses(&answer), [sandbox.endpoints[0].address]);
    }
}

fn assert_resolves_external(sandbox: &Sandbox) {
    let answer = query_udp(
        &sandbox.namespace,
        EMBEDDED_DNS_ADDRESS,
        "example.test",
        RecordType::A,
    );
    assert_eq!(addresses(&answer), [EXTERNAL]);
}

#[test]
fn resolves_when_the_host_drops_all_input() {
    with_test_env(|env| {
        start_upstream(env, &env.neighbour(), "0.0.0.0", Duration::ZERO);
        nft(&env.host_namespace(), INPUT_DROP);
        let web = container_with_dns(env, &env.network("front"), &[NEIGHBOUR]);
        assert_resolves_itself(&web);
        assert_resolves_external(&web);
    });
}

#[test]
fn a_stateful_firewall_in_the_container_sees_port_53() {
    with_test_env(|env| {
        let web = env.container("web", &[&env.network("front")]);
        nft(&web.namespace, INPUT_DROP);
        for condition in ["ct state established", "ct state new th dport 53"] {
            nft(
                &web.namespace,
                &format!("add rule inet wall input {condition} accept"),
            );
        }
        assert_resolves_itself(&web);
    });
}

#[test]
fn a_container_can_serve_port_53_across_a_daemon_restart() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container("web", &[&front]);
        env.serve(&web.namespace, "own", 53);
        assert_resolves_itself(&web);
        env.restart();
        env.run(env.net.restore(vec![front], vec![web.clone()]))
            .unwrap();
        assert_resolves_itself(&web);
        assert_eq!(
            udp_request(&web.namespace, Ipv4Addr::LOCALHOST, 53),
            "own udp 127.0.0.1"
        );
        assert_eq!(
            tcp_request(&web.namespace, Ipv4Addr::LOCALHOST, 53),
            "own tcp 127.0.0.1"
        );
    });
}

#[test]
fn explicit_servers_are_queried_from_the_container() {
    with_test_env(|env| {
        let front = env.network("front");
        let sandbox = container_with_dns(env, &front, &[EMBEDDED_DNS_ADDRESS, Ipv4Addr::LOCALHOST]);
        start_upstream(env, &sandbox.namespace, "127.0.0.1", Duration::ZERO);
        assert_resolves_external(&sandbox);
        start_upstream(env, &env.host_namespace(), "0.0.0.0", Duration::ZERO);
        assert_resolves_external(&container_with_dns(env, &front, &[front.gateway]));
        assert_resolves_external(&container_with_dns(env, &front, &[EMBEDDED_DNS_ADDRESS]));
    });
}

#[test]
fn the_hosts_server_may_be_link_local_or_implicit() {
    for text in ["nameserver fe80::53%wire0\n", "search corp.test\n"] {
        with_test_env(|env| {
            let neighbour = env.neighbour();
            for (namespace, link, last) in [
                (&neighbour, "eth0", 0x53),
                (&env.host_namespace(), "wire0", 1),
            ] {
                let address = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, last);
                in_namespace(namespace, || {
                    let mut routes = Rtnetlink::open()?;
                    let index = routes.require_link(link)?.index;
                    routes.apply(vec![route::add_address(index, address, 64)])
                })
                .unwrap();
            }
            if text.starts_with("nameserver") {
                start_upstream(env, &neighbour, "fe80::53%eth0", Duration::ZERO);
            } else {
                start_upstream(env, &env.host_namespace(), "127.0.0.1", Duration::ZERO);
            }
            std::fs::write(env.dir.path("resolv.conf"), text).unwrap();
            assert_resolves_external(&env.container("web", &[&env.network("front")]));
        });
    }
}

#[test]
fn skips_unresponsive_server_and_waits_for_slow_one() {
    with_test_env(|env| {
        let _silent = UdpSocket::bind("127.0.0.2:53").unwrap();
        start_upstream(
            env,
            &env.host_namespace(),
            "127.0.0.3",
            Duration::from_millis(2600),
        );
        let servers = "nameserver 127.0.0.2\nnameserver 127.0.0.3\n";
        std::fs::write(env.dir.path("resolv.conf"), servers).unwrap();
        assert_resolves_external(&env.container("web", &[&env.network("front")]));
    });
}
