//! Fixture for the firewall tests: a host and a LAN neighbour, with real firewalls confined to the labs'
//! namespaces.

use std::process::Child;

use crate::support::lab::Lab;

pub(super) const IMAGE: &str = "example/busybox:1";
pub(super) const HOST_IP: &str = "10.77.0.1";
pub(super) const NEIGHBOUR_IP: &str = "10.77.0.2";

/// A host and a neighbour on its LAN. The neighbour serves HTTP on port 8000.
pub(super) struct Site {
    _server: BackgroundProcess,
    pub(super) host: Lab,
    pub(super) neighbour: Lab,
}

/// A process that is killed when dropped.
pub(super) struct BackgroundProcess(Child);

impl BackgroundProcess {
    pub(super) fn start(lab: &Lab, command: &str) -> Self {
        Self(lab.spawn(["sh", "-c", &format!("exec {command} >>background.log 2>&1")]))
    }
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns a shell command that succeeds if an HTTP server responds.
pub(super) fn fetch_command(address: &str, port: u16) -> String {
    format!("curl -gs -o /dev/null --connect-timeout 0.3 --max-time 10 http://{address}:{port}")
}

#[track_caller]
pub(super) fn assert_unreachable(lab: &Lab, address: &str, port: u16) {
    lab.script(&format!("! {}", fetch_command(address, port)));
}

/// Links the labs as 10.N.0.1 and 10.N.0.2, and fd00:N::1 and fd00:N::2. `other` routes through `host`.
pub(super) fn link(host: &Lab, other: &Lab, n: u8) {
    host.script(&format!(
        "ip link add lan{n} type veth peer name lan{n} netns {}",
        other.namespace()
    ));
    for (lab, end) in [(host, 1), (other, 2)] {
        lab.script(&format!(
            "echo 0 >/proc/sys/net/ipv6/conf/lan{n}/accept_dad
             ip addr add 10.{n}.0.{end}/24 dev lan{n}
             ip addr add fd00:{n}::{end}/64 dev lan{n}
             ip link set lan{n} up"
        ));
    }
    other.script(&format!(
        "ip route add default via 10.{n}.0.1; ip route add default via fd00:{n}::1"
    ));
}

/// Runs a script in which `ufw` has a private configuration and uses `backend`: `nft` or `legacy`.
#[track_caller]
pub(super) fn with_ufw(lab: &Lab, backend: &str, script: &str) {
    let script = format!(
        "if [ ! -d ufw ]; then
             mkdir -p ufw/applications.d
             cp /usr/share/ufw/iptables/*.rules /usr/share/ufw/ufw.conf ufw
             cp /etc/default/ufw ufw/default
         fi
         mount --bind ufw /etc/ufw
         mount --bind ufw/default /etc/default/ufw
         # ufw's own lock is private; that of iptables is shared with the daemon.
         mkdir -p host-run; mount --bind /run host-run
         export XTABLES_LOCKFILE=$PWD/host-run/xtables.lock
         mount -t tmpfs none /run
         mount --bind /usr/sbin/xtables-{backend}-multi $(readlink -f /usr/sbin/iptables)
         sudo() {{ \"$@\"; }}
         {script}"
    );
    lab.exec(["unshare", "--mount", "sh", "-ec", &script]).ok();
}

impl Site {
    /// No daemon runs yet, and forwarding is off, as on a stock host.
    pub(super) fn new(test: &str) -> Self {
        let (host, lan) = (Lab::new(test), Lab::new("lan"));
        host.script("echo 0 >/proc/sys/net/ipv4/ip_forward");
        link(&host, &lan, 77);
        lan.script("mkdir www; echo lan >www/index.html");
        let server = BackgroundProcess::start(&lan, "busybox httpd -f -p 8000 -h www");
        host.eventually(&fetch_command(NEIGHBOUR_IP, 8000));
        Self {
            _server: server,
            host,
            neighbour: lan,
        }
    }

    /// Starts `client`, and `web` on port 8080, on a dual-stack network. Returns the warnings.
    pub(super) fn start_containers(&self, network_options: &str) -> String {
        self.host.import("busybox", IMAGE);
        self.host.script(&format!(
            "orc network create --ipv6 {network_options} n >/dev/null
             orc run -d --name client --network n {IMAGE} sleep 999 >/dev/null
             orc run -d --name web --network n -p 8080:80 {IMAGE} httpd -f -h /var/www 2>&1 >/dev/null"))
    }

    /// Checks DNS, container-to-container and outbound traffic, and the published port from localhost.
    #[track_caller]
    pub(super) fn assert_containers_work(&self) {
        for target in ["web", "10.77.0.2:8000", "[fd00:77::2]:8000"] {
            self.host.eventually(&format!(
                "orc exec client timeout 5 wget -qO- 'http://{target}'"
            ));
        }
        self.host.eventually(&fetch_command("127.0.0.1", 8080));
    }

    #[track_caller]
    pub(super) fn assert_open_to_lan(&self) {
        for address in [HOST_IP, "[fd00:77::1]"] {
            self.neighbour.eventually(&fetch_command(address, 8080));
        }
    }

    /// Joins the neighbour to the host's cluster and checks that it reaches a task on the host through the
    /// overlay.
    pub(super) fn assert_overlay_works(&self) {
        self.host.script(&format!(
            "orc swarm init --advertise-addr {HOST_IP}
             orc service create -d --name s --stop-grace-period 0s --constraint node.role==manager \
                 -p 8090:80 {IMAGE} httpd -f -h /var/www"
        ));
        self.join_neighbour();
        self.neighbour.eventually(&fetch_command("127.0.0.1", 8090));
    }

    /// Checks that a join fails until the command in its error has run on the host.
    pub(super) fn join_neighbour(&self) {
        let token = self.host.script("orc swarm join-token -q worker");
        let join = format!(
            "orc swarm join --name lan --token {} {HOST_IP}:2377",
            token.trim()
        );
        let error = self
            .neighbour
            .orc_line(&join["orc ".len()..])
            .expect_failure();
        let admit = format!("orc swarm join-token --from {NEIGHBOUR_IP} worker");
        assert!(error.contains(&format!("`{admit}`")), "{error}");
        self.host.script(&admit);
        self.neighbour.script(&join);
    }

    pub(super) fn stop_orc(&self) {
        self.host.script("orc rm -f web client; orc daemon stop");
    }
}
