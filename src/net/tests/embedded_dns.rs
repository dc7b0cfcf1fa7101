//! The listener at 127.0.0.11 beside firewalls and other DNS servers, and its choice of upstream.

use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hickory_proto::op::{Message, MessageType};
use hickory_proto::rr::{Record, RecordType};

use super::lab::{Lab, NEIGHBOUR, inside_of, on_a_machine, tcp, udp};
use super::names::{addresses, ask, ask_tcp};
use crate::dns::resolv::EMBEDDED;
use crate::kernel::route::{self, Routes};
use crate::model::{Network, Sandbox};

/// The address that upstream servers give for every name.
const EXTERNAL: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const INPUT_DROP: &str = "add table inet wall; add chain inet wall input { type filter hook input priority 0; policy drop; }";

/// Starts a server on `address` in `place` that responds after `delay`.
fn upstream(lab: &Lab, place: &Path, address: &str, delay: Duration) {
    let socket = inside_of(place, || Ok(UdpSocket::bind((address, 53))?)).unwrap();
    socket.set_nonblocking(true).unwrap();
    lab.spawn(async move {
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

fn nft(place: &Path, script: &str) {
    let status = inside_of(place, || Ok(Command::new("nft").arg(script).status()?));
    assert!(status.unwrap().success(), "{script}");
}

fn with_dns(lab: &Lab, network: &Network, servers: &[Ipv4Addr]) -> Sandbox {
    let mut request = lab.request("web", &[network]);
    request.dns = servers.iter().copied().map(Into::into).collect();
    lab.run(lab.net.attach(request)).unwrap()
}

fn assert_resolves_itself(sandbox: &Sandbox) {
    for ask in [ask, ask_tcp] {
        let answer = ask(&sandbox.namespace, EMBEDDED, &sandbox.name, RecordType::A);
        assert_eq!(addresses(&answer), [sandbox.endpoints[0].address]);
    }
}

fn assert_resolves_external(sandbox: &Sandbox) {
    let answer = ask(&sandbox.namespace, EMBEDDED, "example.test", RecordType::A);
    assert_eq!(addresses(&answer), [EXTERNAL]);
}

#[test]
fn resolves_when_the_host_drops_all_input() {
    on_a_machine(|lab| {
        upstream(lab, &lab.neighbour(), "0.0.0.0", Duration::ZERO);
        nft(&lab.machine(), INPUT_DROP);
        let web = with_dns(lab, &lab.network("front"), &[NEIGHBOUR]);
        assert_resolves_itself(&web);
        assert_resolves_external(&web);
    });
}

#[test]
fn a_stateful_firewall_in_the_container_sees_port_53() {
    on_a_machine(|lab| {
        let web = lab.container("web", &[&lab.network("front")]);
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
    on_a_machine(|lab| {
        let front = lab.network("front");
        let web = lab.container("web", &[&front]);
        lab.serve(&web.namespace, "own", 53);
        assert_resolves_itself(&web);
        lab.restart();
        lab.run(lab.net.restore(vec![front], vec![web.clone()]))
            .unwrap();
        assert_resolves_itself(&web);
        assert_eq!(
            udp(&web.namespace, Ipv4Addr::LOCALHOST, 53),
            "own udp 127.0.0.1"
        );
        assert_eq!(
            tcp(&web.namespace, Ipv4Addr::LOCALHOST, 53),
            "own tcp 127.0.0.1"
        );
    });
}

#[test]
fn explicit_servers_are_seen_from_the_container() {
    on_a_machine(|lab| {
        let front = lab.network("front");
        let own = with_dns(lab, &front, &[EMBEDDED, Ipv4Addr::LOCALHOST]);
        upstream(lab, &own.namespace, "127.0.0.1", Duration::ZERO);
        assert_resolves_external(&own);
        upstream(lab, &lab.machine(), "0.0.0.0", Duration::ZERO);
        assert_resolves_external(&with_dns(lab, &front, &[front.gateway]));
        assert_resolves_external(&with_dns(lab, &front, &[EMBEDDED]));
    });
}

#[test]
fn the_hosts_server_may_be_link_local_or_implicit() {
    for text in ["nameserver fe80::53%wire0\n", "search corp.test\n"] {
        on_a_machine(|lab| {
            let neighbour = lab.neighbour();
            for (place, link, last) in [(&neighbour, "eth0", 0x53), (&lab.machine(), "wire0", 1)] {
                let address = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, last);
                inside_of(place, || {
                    let mut routes = Routes::open()?;
                    let index = routes.existing(link)?.index;
                    routes.apply(vec![route::add_address(index, address, 64)])
                })
                .unwrap();
            }
            if text.starts_with("nameserver") {
                upstream(lab, &neighbour, "fe80::53%eth0", Duration::ZERO);
            } else {
                upstream(lab, &lab.machine(), "127.0.0.1", Duration::ZERO);
            }
            std::fs::write(lab.places.path("resolv.conf"), text).unwrap();
            assert_resolves_external(&lab.container("web", &[&lab.network("front")]));
        });
    }
}

#[test]
fn a_silent_server_is_skipped_and_a_slow_one_awaited() {
    on_a_machine(|lab| {
        let _silent = UdpSocket::bind("127.0.0.2:53").unwrap();
        upstream(
            lab,
            &lab.machine(),
            "127.0.0.3",
            Duration::from_millis(2600),
        );
        let servers = "nameserver 127.0.0.2\nnameserver 127.0.0.3\n";
        std::fs::write(lab.places.path("resolv.conf"), servers).unwrap();
        assert_resolves_external(&lab.container("web", &[&lab.network("front")]));
    });
}
