//! Tests single-host networking: published ports, DNS, network isolation, IPv6 and links.

use std::process::Command;

use crate::support::lab::{Lab, run, wait_until};

const HTTPD: &str = "httpd -f -p 80 -h /var/www";
const PAGE: &str = "<h1>Hello from orc</h1>\n";

/// Another host on the same LAN: a network namespace connected to the lab's by a veth pair.
struct Neighbour(String);

impl Neighbour {
    /// The lab gets 10.9.0.1 and 2001:db8::1, the neighbour 10.9.0.2 and 2001:db8::2.
    fn join(lab: &Lab) -> Self {
        let name = format!("{}-n", lab.namespace());
        let ip = |line: &str| run(Command::new("ip").args(line.split_whitespace())).ok();
        ip(&format!("netns add {name}"));
        let neighbour = Self(name.clone());
        ip(&format!(
            "-n {} link add lan type veth peer name lan netns {name}",
            lab.namespace()
        ));
        for (namespace, last) in [(lab.namespace(), 1), (&name, 2)] {
            ip(&format!("-n {namespace} addr add 10.9.0.{last}/24 dev lan"));
            ip(&format!(
                "-n {namespace} addr add 2001:db8::{last}/64 dev lan nodad"
            ));
            ip(&format!("-n {namespace} link set lan up"));
        }
        neighbour
    }

    fn ip(&self, line: &str) {
        run(Command::new("ip")
            .args(["-n", &self.0])
            .args(line.split_whitespace()))
        .ok();
    }

    fn get(&self, url: &str) -> Option<String> {
        let namespace = format!("--net=/run/netns/{}", self.0);
        let output =
            run(Command::new("nsenter").args([&namespace, "curl", "-sS", "--max-time", "2", url]));
        (output.code == 0).then_some(output.stdout)
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        let _ = Command::new("ip")
            .args(["netns", "delete", &self.0])
            .status();
    }
}

fn wait_for_http(lab: &Lab, url: &str) {
    wait_until("the server responds", || {
        (lab.http(url).code == 0).then_some(())
    });
}

#[test]
fn published_ports_are_reachable_from_host_lan_and_containers() {
    let lab = Lab::with_busybox("ports");
    let neighbour = Neighbour::join(&lab);
    lab.orc_line(&format!(
        "run -d --name web --init -p 8080:80 example/busybox:1 {HTTPD}"
    ))
    .ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    assert_eq!(lab.http("http://localhost:8080/").ok(), PAGE);
    assert_eq!(
        lab.http("http://10.9.0.1:8080/").ok(),
        PAGE,
        "the port should be reachable on another host address"
    );
    assert_eq!(
        neighbour.get("http://10.9.0.1:8080/").as_deref(),
        Some(PAGE),
        "the port should be reachable from another host"
    );
    let address = lab
        .orc([
            "inspect",
            "-f",
            "{{.NetworkSettings.Networks.bridge.Gateway}}",
            "web",
        ])
        .ok();
    let url = format!("http://{}:8080/", address.trim());
    lab.orc_line("network create other").ok();
    for network in ["bridge", "other"] {
        let page = lab
            .orc([
                "run",
                "--rm",
                "--network",
                network,
                "example/busybox:1",
                "wget",
                "-qO-",
                &url,
            ])
            .ok();
        assert_eq!(
            page, PAGE,
            "the port should be reachable from a container on {network}"
        );
    }
    assert_eq!(
        lab.orc(["exec", "web", "wget", "-qO-", &url]).ok(),
        PAGE,
        "the port should be reachable from its own container"
    );
    assert_eq!(
        lab.orc_line("port web 80").ok().lines().next(),
        Some("0.0.0.0:8080")
    );
    lab.orc_line("rm -f web").ok();
    assert_eq!(
        neighbour.get("http://10.9.0.1:8080/"),
        None,
        "the port should no longer be published"
    );
    lab.orc_line("network rm other").ok();
}

#[test]
fn a_loopback_port_stays_on_the_host() {
    let lab = Lab::with_busybox("lo");
    let neighbour = Neighbour::join(&lab);
    lab.orc_line(&format!(
        "run -d --name web --init -p 127.0.0.1:8080:80 example/busybox:1 {HTTPD}"
    ))
    .ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    assert_eq!(neighbour.get("http://10.9.0.1:8080/"), None);
    // A LAN neighbour that routes the container subnets through this host must not reach unpublished ports.
    neighbour.ip("route add 172.16.0.0/12 via 10.9.0.1");
    let address = lab
        .orc([
            "inspect",
            "-f",
            "{{.NetworkSettings.Networks.bridge.IPAddress}}",
            "web",
        ])
        .ok();
    assert_eq!(
        neighbour.get(&format!("http://{}/", address.trim())),
        None,
        "an unpublished port should be unreachable"
    );
    lab.orc_line("rm -f web").ok();
}

#[test]
fn client_address_is_preserved() {
    let lab = Lab::with_busybox("client");
    let neighbour = Neighbour::join(&lab);
    let script = "mkdir -p /www/cgi-bin && cd /www/cgi-bin \
        && printf '#!/bin/sh\\necho; echo $REMOTE_ADDR\\n' > who && chmod +x who && exec httpd -f -p 80 -h /www";
    let run = "run -d --name web --init -p 8080:80 example/busybox:1 sh -c";
    lab.orc(run.split(' ').chain([script])).ok();
    let client_address = wait_until("the server responds", || {
        neighbour.get("http://10.9.0.1:8080/cgi-bin/who")
    });
    assert!(client_address.contains("10.9.0.2"), "{client_address}");
    lab.orc_line("rm -f web").ok();
}

#[test]
fn udp_ports_are_published() {
    let lab = Lab::new("udp");
    lab.import("python", "example/python:bookworm");
    let echo = "
import socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind(('', 9999))
while True:
    s.sendto(*s.recvfrom(100))";
    let run = "run -d --name echo -p 9999:9999/udp example/python:bookworm python3 -c";
    lab.orc(run.split(' ').chain([echo])).ok();
    let send = "exec 3<>/dev/udp/127.0.0.1/9999; echo ping >&3; timeout 1 head -n 1 <&3";
    let reply = wait_until("the UDP echo arrives", || {
        let output = lab.exec(["bash", "-c", send]);
        (!output.stdout.is_empty()).then_some(output.stdout)
    });
    assert_eq!(reply, "ping\n");
    lab.orc_line("rm -f echo").ok();
}

#[test]
fn a_port_in_use_names_its_owner() {
    let lab = Lab::with_busybox("conflict");
    lab.orc_line("run -d --name first -p 8080:80 example/busybox:1 sleep 100000")
        .ok();
    let before = lab.snapshot();
    let output = lab.orc_line("run -d --name second -p 8080:80 example/busybox:1 sleep 100000");
    assert_eq!(output.code, 125, "{output}");
    assert!(
        output.stderr.contains("8080") && output.stderr.contains("first"),
        "{output}"
    );
    lab.orc_line("rm -f second");
    before.assert_no_leaks(&lab);

    let mut squatter = lab.spawn(["busybox", "nc", "-l", "-p", "7070"]);
    wait_until("the host process is listening on the port", || {
        lab.exec(["ss", "-Hlnt"])
            .ok()
            .contains(":7070")
            .then_some(())
    });
    let output = lab.orc_line("run -d --name third -p 7070:80 example/busybox:1 sleep 100000");
    let pid = squatter.id().to_string();
    assert!(
        output.code != 0 && output.stderr.contains("7070") && output.stderr.contains(&pid),
        "{output}"
    );
    let _ = squatter.kill();
    let _ = squatter.wait();
    lab.orc_line("start third").ok();
    lab.orc_line("rm -f first third").ok();
}

#[test]
fn process_starts_only_after_network_setup() {
    let lab = Lab::with_busybox("gate");
    // The root file system is prepared concurrently with the network, and many ports make the network the
    // slower of the two.
    let run = r#"orc run --rm -v $PWD:/out -p 20000-20299:20000-20299 -h me example/busybox:1 \
        sh -ec 'echo ran >>/out/runs; grep -qw me /etc/hosts; grep -q 127.0.0.11 /etc/resolv.conf; ip route | grep -q default'"#;
    lab.sh(lab.path(), run).ok();
    lab.orc_line("run -d --name a -p 20299:80 example/busybox:1 sleep 999")
        .ok();
    assert_eq!(lab.sh(lab.path(), run).code, 125);
    assert_eq!(lab.sh(lab.path(), "cat runs").ok(), "ran\n");
    lab.orc_line("rm -f a").ok();
}

#[test]
fn names_are_scoped_to_shared_networks() {
    let lab = Lab::with_busybox("dns");
    let file = "
services:
  web:
    image: example/busybox:1
    command: sleep 100000
    init: true
    hostname: webhost
    networks:
      front:
        aliases: [site]
      back:
  db:
    image: example/busybox:1
    command: sleep 100000
    init: true
    networks: [back]
  lone:
    image: example/busybox:1
    command: sleep 100000
    init: true
    networks: [front]
networks:
  front:
  back:
    internal: true
";
    let project = lab.project("dns", file);
    let before = lab.snapshot();
    lab.sh(&project, "orc up -d").ok();
    let resolves = |from: &str, name: &str| {
        lab.sh(
            &project,
            &format!("orc exec {from} nslookup -type=a {name}"),
        )
        .code
            == 0
    };
    for name in ["web", "site", "dns-web-1", "WEB"] {
        assert!(resolves("lone", name), "lone should resolve {name}");
    }
    assert!(resolves("db", "web") && resolves("web", "db") && resolves("web", "lone"));
    assert!(
        !resolves("db", "site"),
        "an alias should resolve only on its own network"
    );
    assert!(
        !resolves("db", "lone") && !resolves("lone", "db"),
        "containers without a shared network should not resolve each other"
    );
    let ping = lab.sh(&project, "orc exec db ping -c 1 -W 2 web").code;
    assert_eq!(ping, 0, "db should reach web");
    let id = lab.orc(["inspect", "-f", "{{.Id}}", "dns-web-1"]).ok();
    assert!(resolves("lone", &id[..12]));
    let hosts = lab
        .sh(
            &project,
            "orc exec web cat /etc/hosts /etc/hostname /etc/resolv.conf",
        )
        .ok();
    assert!(
        hosts.contains("webhost") && hosts.contains("nameserver"),
        "{hosts}"
    );
    lab.sh(&project, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn networks_are_isolated() {
    let lab = Lab::with_busybox("apart");
    lab.orc_line("network create a").ok();
    lab.orc_line("network create b").ok();
    lab.orc_line(&format!(
        "run -d --name web --init --network a example/busybox:1 {HTTPD}"
    ))
    .ok();
    let address = lab
        .orc([
            "inspect",
            "-f",
            "{{.NetworkSettings.Networks.a.IPAddress}}",
            "web",
        ])
        .ok();
    let url = format!("http://{}/", address.trim());
    wait_for_http(&lab, &url);
    let get = |network: &str| {
        lab.orc([
            "run",
            "--rm",
            "--init",
            "--network",
            network,
            "example/busybox:1",
            "timeout",
            "2",
            "wget",
            "-qO-",
            &url,
        ])
        .code
    };
    assert_eq!(get("a"), 0);
    assert_ne!(get("b"), 0);
    assert_ne!(get("none"), 0);
    lab.orc_line("network connect b web").ok();
    let both = lab.orc_line("exec web ls /sys/class/net").ok();
    assert_eq!(
        both.split_whitespace().collect::<Vec<_>>(),
        ["eth0", "eth1", "lo"]
    );
    lab.orc_line("network disconnect b web").ok();
    lab.orc_line("rm -f web").ok();
    lab.orc_line("network rm a b").ok();
}

#[test]
fn host_and_shared_networks() {
    let lab = Lab::with_busybox("modes");
    let host_namespace = lab
        .sh(lab.path(), "busybox readlink /proc/self/ns/net")
        .ok();
    assert_eq!(
        lab.orc_line("run --rm --network host example/busybox:1 readlink /proc/self/ns/net")
            .ok(),
        host_namespace
    );
    lab.orc_line(&format!(
        "run -d --name web --init example/busybox:1 {HTTPD}"
    ))
    .ok();
    let page = wait_until("the page is served over the shared loopback", || {
        let output = lab.orc_line(
            "run --rm --network container:web example/busybox:1 wget -qO- http://127.0.0.1/",
        );
        (output.code == 0).then_some(output.stdout)
    });
    assert_eq!(page, PAGE);
    assert_eq!(
        lab.orc_line("run --rm --network none example/busybox:1 ls /sys/class/net")
            .ok(),
        "lo\n"
    );
    lab.orc_line("rm -f web").ok();
}

#[test]
fn flushed_rules_are_restored() {
    let lab = Lab::with_busybox("flush");
    lab.orc_line(&format!(
        "run -d --name web --init -p 8080:80 example/busybox:1 {HTTPD}"
    ))
    .ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    lab.exec(["nft", "flush", "ruleset"]).ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    lab.orc_line("rm -f web").ok();
}

#[test]
fn networks_have_ipv6() {
    let lab = Lab::with_busybox("ipv6");
    let neighbour = Neighbour::join(&lab);
    let file = "
services:
  web:
    image: example/busybox:1
    command: httpd -f -p 80 -h /var/www
    init: true
    ports: ['8080:80', '[::1]:8081:80']
    networks:
      front: {ipv6_address: 'fd00:77::99'}
  peer:
    image: example/busybox:1
    command: sleep 100000
    init: true
    networks: [front]
  lone:
    image: example/busybox:1
    command: sleep 100000
    init: true
    networks: [back]
networks:
  front:
    enable_ipv6: true
    ipam: {config: [{subnet: 'fd00:77::/64', aux_addresses: {router: 'fd00:77::2'}}]}
  back:
    enable_ipv6: true
";
    let project = lab.project("six", file);
    // The first `up` permanently enables IPv6 forwarding and adds routes on the host, so run it before the
    // snapshot.
    lab.sh(&project, "orc up -d && orc down").ok();
    wait_until("the host has no tentative IPv6 addresses", || {
        let tentative = lab.exec(["ip", "-6", "addr", "show", "tentative"]);
        tentative.ok().is_empty().then_some(())
    });
    let before = lab.snapshot();
    lab.sh(&project, "orc up -d").ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    let sh = |line: &str| lab.sh(&project, line);
    let names = sh("orc exec peer nslookup -type=aaaa web").ok();
    assert!(names.contains("fd00:77::99"), "{names}");
    sh("orc exec peer ping -6 -c 1 -W 2 web").ok();
    let url = "http://[fd00:77::99]/";
    let page = sh(&format!("orc exec peer wget -qO- {url}")).ok();
    assert_eq!(page, PAGE);
    let isolated = sh(&format!("orc exec lone timeout 2 wget -qO- {url}"));
    assert_ne!(
        isolated.code, 0,
        "another network should be isolated: {isolated}"
    );
    // The reserved address is skipped.
    let addresses = sh("orc exec peer ip -6 addr show eth0").ok();
    assert!(addresses.contains("fd00:77::3/64"), "{addresses}");
    let hosts = sh("orc exec web cat /etc/hosts").ok();
    assert!(hosts.contains("fd00:77::99\t"), "{hosts}");

    for url in [
        "http://[::1]:8080/",
        "http://[::1]:8081/",
        "http://[2001:db8::1]:8080/",
        "http://localhost:8080/",
    ] {
        assert_eq!(lab.http(url).ok(), PAGE, "{url}");
    }
    let from_outside = neighbour.get("http://[2001:db8::1]:8080/");
    assert_eq!(from_outside.as_deref(), Some(PAGE));
    neighbour.ip("-6 route add fd00:77::/64 via 2001:db8::1");
    assert_eq!(
        neighbour.get(url),
        None,
        "only published ports should be reachable from the LAN"
    );
    assert_eq!(neighbour.get("http://[2001:db8::1]:8081/"), None);
    let ports = sh("orc port six-web-1 80").ok();
    assert!(
        ports.contains("0.0.0.0:8080\n[::]:8080\n[::1]:8081\n"),
        "{ports}"
    );
    let ipv6_settings = "{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}}/{{.GlobalIPv6PrefixLen}} {{.IPv6Gateway}}{{end}}";
    let ipv6_settings = lab.orc(["inspect", "-f", ipv6_settings, "six-web-1"]).ok();
    assert_eq!(ipv6_settings, "fd00:77::99/64 fd00:77::1\n");
    // A second `up` has nothing to do.
    sh("orc up -d --dry-run").ok();
    let plan = sh("orc plan --steps");
    assert_eq!(plan.code, 0, "{plan}");
    sh("orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn published_ports_serve_ipv6_without_an_ipv6_network() {
    let lab = Lab::with_busybox("local6");
    let neighbour = Neighbour::join(&lab);
    lab.orc_line(&format!(
        "run -d --name web --init -p 8080:80 example/busybox:1 {HTTPD}"
    ))
    .ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    assert_eq!(lab.http("http://[::1]:8080/").ok(), PAGE);
    assert_eq!(
        neighbour.get("http://[2001:db8::1]:8080/").as_deref(),
        Some(PAGE)
    );
    // Also after a daemon restart.
    let daemon = lab.daemon_pid();
    lab.exec(["kill", "-9", &daemon.to_string()]).ok();
    lab.orc_line("ps").ok();
    wait_for_http(&lab, "http://[::1]:8080/");
    lab.orc_line("restart -t 0 web").ok();
    wait_for_http(&lab, "http://[::1]:8080/");
    lab.orc_line("rm -f web").ok();
    assert_ne!(lab.http("http://[::1]:8080/").code, 0);
}

#[test]
fn rename_updates_dns_immediately() {
    let lab = Lab::with_busybox("rename");
    for name in ["web", "peer"] {
        lab.orc_line(&format!(
            "run -d --name {name} --init example/busybox:1 sleep 100000"
        ))
        .ok();
    }
    let resolves = |name: &str| {
        lab.orc_line(&format!("exec peer nslookup -type=a {name}"))
            .code
            == 0
    };
    assert!(resolves("web"));
    lab.orc_line("rename web site").ok();
    assert!(resolves("site") && !resolves("web"));
    // The new name survives a daemon restart.
    let daemon = lab.daemon_pid();
    lab.exec(["kill", "-9", &daemon.to_string()]).ok();
    lab.orc_line("ps").ok();
    assert!(resolves("site") && !resolves("web"));
    lab.orc_line("rm -f site peer").ok();
}

#[test]
fn link_aliases_resolve_only_in_the_linking_container() {
    let lab = Lab::with_busybox("links");
    lab.orc_line("network create shared").ok();
    lab.orc_line("run -d --name other --init --network shared example/busybox:1 sleep 100000")
        .ok();
    let file = "
services:
  app:
    image: example/busybox:1
    command: sleep 100000
    init: true
    links: ['db:base']
    external_links: ['other:far']
    networks: [default, shared]
  db:
    image: example/busybox:1
    command: sleep 100000
    init: true
networks:
  shared: {external: true}
";
    let project = lab.project("links", file);
    lab.sh(&project, "orc up -d").ok();
    let resolves = |from: &str, name: &str| {
        let line = format!("orc exec {from} nslookup -type=a {name}");
        lab.sh(&project, &line).code == 0
    };
    assert!(resolves("app", "base") && resolves("app", "far") && resolves("app", "db"));
    assert!(
        !resolves("db", "base"),
        "a link alias should resolve only in the linking container"
    );
    // The link follows a recreated container.
    lab.sh(&project, "orc up -d --force-recreate db").ok();
    assert!(resolves("app", "base"));
    lab.sh(&project, "orc down").ok();
    // On the default bridge, Docker's CLI sends links in a different API field than on user-defined networks.
    lab.docker(
        "run -d --name new --init --link other:far --network shared example/busybox:1 sleep 1000",
    )
    .ok();
    lab.docker("run -d --name left --init example/busybox:1 sleep 1000")
        .ok();
    lab.docker("run -d --name right --init --link left:west example/busybox:1 sleep 1000")
        .ok();
    assert!(resolves("new", "far") && resolves("right", "west"));
    assert!(!resolves("left", "west"));
    // The link survives a daemon restart, and the hosts file is rewritten when the peer starts.
    lab.orc_line("daemon restart").ok();
    lab.docker("rename left moved").ok();
    lab.docker("restart -t 0 moved").ok();
    lab.docker("exec right grep -w moved /etc/hosts").ok();
    lab.orc_line("rm -f other new moved right").ok();
    lab.orc_line("network rm shared").ok();
}

#[test]
fn deleted_bridge_is_recreated() {
    let lab = Lab::with_busybox("bridge");
    lab.orc_line("network create -o com.docker.network.bridge.name=demo0 net")
        .ok();
    lab.orc_line(&format!(
        "run -d --name web --init --network net -p 8080:80 example/busybox:1 {HTTPD}"
    ))
    .ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    lab.exec(["ip", "link", "delete", "demo0"]).ok();
    wait_for_http(&lab, "http://127.0.0.1:8080/");
    lab.orc_line("rm -f web").ok();
    lab.orc_line("network rm net").ok();
    // The kernel removes the device asynchronously.
    wait_until("the bridge is removed", || {
        let output = lab.exec(["ip", "link", "show", "demo0"]);
        (output.code != 0).then_some(())
    });
}
