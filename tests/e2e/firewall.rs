//! Tests containers and `orc doctor` with the real iptables, nftables, ufw and firewalld.

mod site;

use crate::support::lab::Lab;
use site::{
    BackgroundProcess, HOST_IP, IMAGE, NEIGHBOUR_IP, Site, assert_unreachable, fetch_command, link,
    with_ufw,
};

/// A default-deny `nftables.conf`.
const NFTABLES: &str = "nft -f - <<END
flush ruleset
table inet filter {
    chain input {
        type filter hook input priority 0; policy drop;
        iif lo accept
        ct state established,related accept
        iifname lan77 meta l4proto ipv6-icmp accept
    }
    chain forward {
        type filter hook forward priority 0; policy accept;
        jump refuse
    }
    chain refuse {
        reject
    }
}
END";

fn default_deny_policies(backend: &str) {
    let site = Site::new("iptables");
    let host = &site.host;
    let for_each_family = |script: &str| {
        host.script(&format!(
            "for t in iptables-{backend} ip6tables-{backend}; do {script}; done"
        ))
    };
    let load = "$t -w -F; $t -w -P INPUT DROP; $t -w -P FORWARD DROP; $t -w -P OUTPUT DROP
        $t -w -A INPUT -i lo -j ACCEPT; $t -w -A INPUT -i lan77 -p 58 -j ACCEPT
        $t -w -A OUTPUT -o lo -j ACCEPT; $t -w -A OUTPUT -o lan77 -j ACCEPT";
    for_each_family(load);
    let before = for_each_family("$t -w -S");
    assert_eq!(
        site.start_containers("-o com.docker.network.bridge.name=custom0"),
        ""
    );
    site.assert_containers_work();
    site.assert_open_to_lan();
    host.script(&format!(
        "printf 'FROM {IMAGE}\\nRUN timeout 20 wget -q {NEIGHBOUR_IP}:8000' | orc build -"
    ));
    for_each_family(load);
    site.assert_containers_work();
    site.assert_open_to_lan();
    assert_eq!(for_each_family("$t -w -S | grep -v ORC"), before);
    assert!(
        host.script("orc doctor")
            .contains(&format!("iptables-{backend}"))
    );
    site.stop_orc();
    assert_eq!(for_each_family("$t -w -S"), before);
}

#[test]
fn default_deny_policies_of_iptables_nft() {
    default_deny_policies("nft");
}

#[test]
fn default_deny_policies_of_iptables_legacy() {
    default_deny_policies("legacy");
}

#[test]
fn default_deny_chains_of_nftables() {
    let site = Site::new("nftables");
    site.host.script(NFTABLES);
    let before = site.host.script("nft list ruleset");
    site.start_containers("");
    site.assert_containers_work();
    site.host.script(NFTABLES);
    site.assert_containers_work();
    site.assert_open_to_lan();
    site.stop_orc();
    assert_eq!(site.host.script("nft list ruleset"), before);
}

#[test]
fn the_cluster_port_admits_members_and_pending_joins() {
    let site = Site::new("cluster-port");
    let (host, client) = (&site.host, Lab::new("client"));
    link(host, &client, 78);
    host.script(NFTABLES);
    let init = host.script(&format!("orc swarm init --advertise-addr {HOST_IP} 2>&1"));
    assert!(init.contains("join-token --from ADDRESS worker"), "{init}");
    let api = format!("curl -sk --connect-timeout 0.5 https://{HOST_IP}:2377/version");
    let assert_closed = |lab: &Lab| {
        lab.script(&format!("! {api}"));
    };
    assert_closed(&client);
    site.join_neighbour();
    assert_closed(&client);

    // A member needs no token, also after a restart. A pending join ends with its token.
    host.script("orc swarm join-token --rotate worker; orc daemon restart");
    site.neighbour.eventually(&api);
    host.eventually("orc swarm join-token --from 10.78.0.2 worker");
    client.eventually(&api);
    host.script("orc swarm join-token --rotate worker");
    client.eventually(&format!("! {api}"));
    host.script("orc node rm --force lan");
    site.neighbour.eventually(&format!("! {api}"));

    let rule = "nft insert rule inet filter input ip saddr CLIENT tcp dport 2377 accept";
    for command in ["orc doctor || true", "orc kube config 2>&1 >/dev/null"] {
        let output = host.script(command);
        assert!(output.contains(&format!("sudo {rule}")), "{output}");
    }
    host.script(&rule.replace("CLIENT", "10.78.0.2"));
    client.eventually(&api);
    for lab in [&site.neighbour, host] {
        lab.script("orc swarm leave --force");
    }
    host.script("! nft list chain inet filter input | grep '2377.*orc:'");
}

#[test]
fn the_printed_ufw_command_opens_the_port() {
    let site = Site::new("ufw");
    let (host, lan) = (&site.host, &site.neighbour);
    let ufw = |script: &str| with_ufw(host, "nft", script);
    let suggested_command = |warning: &str| {
        warning
            .lines()
            .find_map(|line| Some(line.split_once("run: ")?.1.to_owned()))
    };
    ufw("ufw --force enable");
    let open = suggested_command(&site.start_containers("")).unwrap();
    assert_eq!(open, "sudo ufw allow 8080/tcp");
    site.assert_containers_work();
    assert_unreachable(lan, HOST_IP, 8080);
    assert_unreachable(lan, "[fd00:77::1]", 8080);
    assert_eq!(suggested_command(&host.script("orc doctor")).unwrap(), open);
    ufw(&open);
    site.assert_open_to_lan();

    // The same container port behind other host ports stays closed.
    let project = host.project(
        "shop",
        &format!(
            "services: {{a: {{image: '{IMAGE}', command: httpd -f -h /var/www, init: true,
          ports: ['8081:80', '8083:80', '127.0.0.1:8085:80', '5000-5009:5000-5009/udp']}}}}"
        ),
    );
    let open = suggested_command(&host.sh(&project, "orc up -d 2>&1").ok()).unwrap();
    assert_eq!(
        open,
        "sudo ufw allow 8081,8083/tcp && sudo ufw allow 5000:5009/udp"
    );
    assert_unreachable(lan, HOST_IP, 8083);
    ufw(&format!("{open}; ufw reload"));
    assert_eq!(
        suggested_command(&host.sh(&project, "orc up -d --force-recreate 2>&1").ok()),
        None
    );
    lan.eventually(&fetch_command(HOST_IP, 8083));
    site.assert_containers_work();
    ufw(&format!(
        "ufw insert 1 deny from {NEIGHBOUR_IP} to {HOST_IP} port 8083"
    ));
    lan.eventually(&format!("! {}", fetch_command(HOST_IP, 8083)));
    lan.eventually(&fetch_command(HOST_IP, 8081));

    let routed = host.project(
        "routed",
        &format!(
            "services: {{a: {{image: '{IMAGE}', command: httpd -f -h /var/www, init: true,
          x-orc-route: {{host: a.test, port: 80, tls: auto}}}}}}"
        ),
    );
    let open = suggested_command(
        &host
            .sh(&routed, "orc compose --progress plain up -d 2>&1")
            .ok(),
    )
    .unwrap();
    assert_eq!(open, "sudo ufw allow 80,443/tcp");
    assert_eq!(suggested_command(&host.script("orc doctor")).unwrap(), open);
    assert_unreachable(lan, HOST_IP, 80);
    ufw(&open);
    lan.eventually(&format!("curl -fkLm2 --connect-to ::{HOST_IP}: a.test"));
    assert_eq!(suggested_command(&host.script("orc doctor")), None);
    host.sh(&routed, "orc down").ok();

    lan.script(NFTABLES);
    site.assert_overlay_works();
    assert_unreachable(lan, HOST_IP, 8090);
    ufw("ufw limit 8090/tcp");
    lan.eventually(&fetch_command(HOST_IP, 8090));

    // The shutdown that `orc system uninstall` runs also removes a cluster node's rules.
    host.script("orc rm -f web client; orc daemon run --shutdown");
    let rules = host
        .script("nft list ruleset; ip -o link show type vxlan; ip -o link | grep orc-wg || true");
    assert!(!rules.to_lowercase().contains("orc"), "{rules}");
}

#[test]
fn ufw_on_iptables_legacy_starts_later_and_modes_apply() {
    let site = Site::new("ufw-legacy");
    let host = &site.host;
    site.start_containers("");
    with_ufw(
        host,
        "legacy",
        "ufw --force enable; ufw allow from 10.77.0.9 to any port 8080",
    );
    site.assert_containers_work();
    assert_unreachable(&site.neighbour, HOST_IP, 8080);
    host.configure(r#"{"firewall": "bypass-ufw"}"#);
    host.script("orc daemon restart");
    site.assert_open_to_lan();
    host.configure(r#"{"firewall": "off"}"#);
    assert!(
        !host
            .script("orc daemon restart; iptables-legacy-save; ip6tables-legacy-save")
            .contains("ORC")
    );
    assert_doctor_fails(host, "outbound traffic", r#""firewall": "auto""#);
}

#[test]
#[ignore = "needs firewalld: run `make firewalld`"]
fn firewalld_starts_later_and_reloads() {
    let site = Site::new("firewalld");
    let host = &site.host;
    let bus = format!("unix:path={}/bus", host.path().display());
    let env = format!("env DBUS_SYSTEM_BUS_ADDRESS={bus}");
    let _bus = BackgroundProcess::start(
        host,
        &format!("dbus-daemon --session --nofork --address={bus}"),
    );
    let _orc = BackgroundProcess::start(host, &format!("{env} orc daemon run"));
    host.eventually("test -S bus && test -S run/orc.sock");
    site.start_containers("");
    host.script("mkdir etc; echo DefaultZone=public >etc/firewalld.conf");
    let _firewalld = BackgroundProcess::start(
        host,
        &format!("{env} firewalld --nofork --nopid --system-config $PWD/etc --log-target console"),
    );
    host.eventually("nft list table inet firewalld | grep -q filter_FWD_public");
    site.assert_containers_work();
    host.script(&format!("{env} firewall-cmd --reload"));
    site.assert_containers_work();
    site.assert_open_to_lan();
    site.assert_overlay_works();
    host.script("orc swarm leave --force");
    site.stop_orc();
    let rules = host.script("nft list ruleset");
    assert!(
        !["orc", "2377", "4789"]
            .iter()
            .any(|trace| rules.contains(trace)),
        "{rules}"
    );
}

#[test]
fn the_host_does_not_become_a_router() {
    let site = Site::new("router");
    let (host, other) = (&site.host, Lab::new("other"));
    link(host, &other, 78);
    site.start_containers("");
    assert_unreachable(&other, "[fd00:77::2]", 8000);
    for step in ["true", "orc daemon stop", "nft flush ruleset; orc ps"] {
        host.script(step);
        assert_unreachable(&other, NEIGHBOUR_IP, 8000);
    }
    site.stop_orc();
    assert_eq!(
        host.script("nft list tables; cat /proc/sys/net/ipv4/ip_forward"),
        "0\n"
    );

    // A host that already forwarded packets keeps doing so.
    host.script("echo 1 >/proc/sys/net/ipv4/ip_forward; orc ps");
    other.eventually(&fetch_command(NEIGHBOUR_IP, 8000));

    // A container engine that starts later relies on the forwarding that orc enabled.
    host.script(
        "orc daemon stop; echo 0 >/proc/sys/net/ipv4/ip_forward; orc ps
         ip link add docker0 up type bridge; ip link set lan78 master docker0
         ip addr flush lan78; ip addr add 10.78.0.1/24 dev docker0
         orc daemon stop",
    );
    other.eventually(&fetch_command(NEIGHBOUR_IP, 8000));
}

#[test]
fn docker_config_keys_limit_host_changes() {
    let lab = Lab::new("firewall-keys");
    lab.script("iptables -P FORWARD DROP");
    // Expected: whether forwarding is on, whether it is restricted, and whether iptables has orc's rules.
    for (config, expected) in [
        ("{}", [true, true, true]),
        (r#"{"ip-forward": false}"#, [false, false, true]),
        (r#"{"ip-forward-no-drop": true}"#, [true, false, true]),
        (r#"{"iptables": false}"#, [true, true, false]),
    ] {
        lab.configure(config);
        lab.script("echo 0 >/proc/sys/net/ipv4/ip_forward; orc ps");
        let found = [
            lab.script("cat /proc/sys/net/ipv4/ip_forward") == "1\n",
            lab.script("nft list tables").contains("orc_forwarding"),
            lab.script("iptables -S").contains("ORC"),
        ];
        assert_eq!(found, expected, "{config}");
        lab.script("orc daemon stop");
    }
}

#[track_caller]
fn assert_doctor_fails(lab: &Lab, check: &str, fix: &str) {
    let doctor = lab.orc_line("doctor");
    let reports_failure =
        |line: &str| line.starts_with(&format!("FAIL    {check}: ")) && line.contains(fix);
    assert!(
        doctor.code == 1 && doctor.stdout.lines().any(reports_failure),
        "{doctor}"
    );
}

#[test]
fn doctor_fails_exactly_when_containers_would() {
    let lab = Lab::new("doctor");
    let state = "ip -o link; nft list ruleset; orc network ls";
    lab.script("orc network create --subnet 10.99.0.0/24 n");
    let before = lab.script(state);
    // Access to the socket is enough.
    lab.script("chmod o+x . run; chgrp 4242 run/orc.sock");
    lab.script("setpriv --reuid=65534 --regid=4242 --clear-groups orc doctor");
    assert_eq!(lab.script(state), before);

    lab.script("iptables -P FORWARD DROP; iptables -A FORWARD -s 172.16.0.0/12 -j REJECT");
    assert_doctor_fails(&lab, "outbound traffic", "iptables -vnL");
    lab.script("iptables -F FORWARD; orc doctor");
    lab.script("ip rule add to 10.0.0.0/8 prohibit");
    assert_doctor_fails(&lab, "routes", "ip rule add to 10.99.0.1/24 lookup main");
    lab.script("ip rule add to 10.99.0.1/24 lookup main; orc doctor");
    let report = lab.script(
        "ip link add narrow mtu 1460 type veth peer name far; ip link set far up; ip link set narrow up
         ip address add 198.51.100.2/24 dev narrow; ip route replace default via 198.51.100.1
         orc doctor; ip link delete narrow",
    );
    assert!(
        report.contains("narrow has the MTU 1460, and these networks a larger one"),
        "{report}"
    );
    lab.script("echo 0 >/proc/sys/net/ipv4/ip_forward");
    assert_doctor_fails(&lab, "IP forwarding", "sysctl -w net.ipv4.ip_forward=1");
    lab.script("orc daemon stop");
    lab.configure(r#"{"firewall": "ufw"}"#);
    assert_doctor_fails(&lab, "daemon", "bypass-ufw");
}
