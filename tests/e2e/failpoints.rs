//! Kills the daemon or the client at failpoints in the middle of `up` and `pull`. A retry must preserve all
//! data and leak nothing.

use crate::support::lab::Lab;
use crate::support::leaks::Snapshot;
use crate::support::registry::Registry;

/// The failpoints reached while recreating a container. Those named `compose.*` kill the client, and the rest
/// kill the daemon.
const RECREATE_FAILPOINTS: &str = "create.intent create.snapshot create.volumes create.filled create.recorded \
    stop.recorded stop.exited remove.begun remove.hidden rename.recorded \
    start.prepared start.connected start.running \
    compose.create compose.stop compose.remove compose.rename compose.start";

const PROJECT: &str = "
name: p
services:
  a: &service
    image: example/busybox:1
    init: true
    command: sleep 1d
    restart: unless-stopped
    environment: [VERSION]
    volumes: [/anonymous, 'named:/named', 'scratch:/var/www']
  b: *service
volumes:
  named:
  scratch: {labels: {version: '${VOLUME:-0}'}}
networks:
  default: {labels: {version: '${NETWORK:-0}'}}
";

/// A running project with data in its volumes.
struct Project {
    lab: Lab,
    baseline: Snapshot,
}

impl Project {
    fn new(test: &str) -> Self {
        let lab = Lab::with_busybox(test);
        std::fs::write(lab.path().join("compose.yaml"), PROJECT).expect("write the file");
        lab.script("mkdir run/failpoints");
        let empty = lab.snapshot();
        lab.script("orc up -d; for s in a b; do orc exec $s sh -c \"echo $s | tee /anonymous/row /named/$s\"; done");
        Self {
            lab,
            baseline: empty,
        }
    }

    #[track_caller]
    fn retry(&self, variables: &str) {
        let found = self.lab.script(&format!(
            "{variables} orc up -d -y
             orc ps -a --format '{{{{.Names}}}} {{{{.State}}}}' | sort
             for s in a b; do orc exec $s cat /anonymous/row /named/$s /var/www/index.html; done
             orc volume ls -q | wc -l"
        ));
        let page = "<h1>Hello from orc</h1>";
        let expected = format!("p-a-1 running\np-b-1 running\na\na\n{page}\nb\nb\n{page}\n4\n");
        assert_eq!(found, expected, "{variables}");
    }

    fn finish(self) {
        self.lab.script("orc down -v; orc system check");
        self.baseline.assert_no_leaks(&self.lab);
    }
}

#[track_caller]
fn kill_at(lab: &Lab, failpoint: &str, command: &str) {
    let file = lab.run_root().join("failpoints").join(failpoint);
    std::fs::write(&file, "").expect("write the file");
    let output = lab.sh(lab.path(), command);
    assert!(!file.exists(), "{failpoint} was not reached: {output}");
}

/// For each failpoint and suffix: changes `variable`, runs `up` until it is killed, then retries with the
/// suffix appended to the value.
fn kill_and_retry(variable: &str, failpoints: &str, suffixes: &[&str]) {
    let project = Project::new("failpoints");
    for failpoint in failpoints.split(' ') {
        for (round, suffix) in suffixes.iter().enumerate() {
            let change = format!("{variable}={failpoint}-{round}");
            kill_at(&project.lab, failpoint, &format!("{change} orc up -d -y"));
            project.retry(&format!("{change}{suffix}"));
        }
    }
    project.finish();
}

#[test]
fn some_failpoints_during_recreate() {
    kill_and_retry(
        "VERSION",
        "create.recorded remove.hidden compose.stop",
        &["", "-again"],
    );
    kill_and_retry("VOLUME", "remove.hidden fill.copied", &[""]);
}

#[test]
#[ignore = "run `make soak`"]
fn all_failpoints_during_recreate() {
    let suffixes = ["", "-again"];
    kill_and_retry("VERSION", RECREATE_FAILPOINTS, &suffixes);
    let volume = RECREATE_FAILPOINTS
        .replace("rename.recorded", "fill.copied")
        .replace("compose.rename", "fill.moved");
    kill_and_retry("VOLUME", &volume, &suffixes);
    let network = "stop.exited compose.stop compose.remove compose.create start.connected";
    kill_and_retry("NETWORK", network, &suffixes);
}

#[test]
fn all_failpoints_during_pull() {
    let lab = Lab::new("failpoints-pull");
    let registry = Registry::start(&lab);
    let image = registry.reference("app:1");
    lab.import("busybox", &image);
    lab.script(&format!(
        "mkdir run/failpoints; orc push {image}; orc rmi {image}"
    ));
    for step in ["resolved", "layers", "manifest", "committed"] {
        kill_at(&lab, &format!("pull.{step}"), &format!("orc pull {image}"));
        lab.script(&format!(
            "orc run --rm {image} cat /bin/busybox | cmp - /bin/busybox
             orc system check; orc rmi {image}"
        ));
    }
}

#[test]
fn random_kills_during_recreation() {
    let default = std::env::var_os("LONG").map_or(6, |_| 500);
    let kills = std::env::var("KILLS").map_or(default, |count| count.parse().unwrap());
    let project = Project::new("random-kills");
    let lab = &project.lab;
    let started = std::time::Instant::now();
    lab.script("VERSION=first orc up -d");
    let duration = started.elapsed();
    for round in 0..kills {
        let (change, daemon) = (format!("VERSION={round}"), lab.daemon_pid());
        let mut client = lab.spawn(["env", &change, "orc", "up", "-d"]);
        let [fraction] = orc_base::id::random_bytes();
        std::thread::sleep(duration * fraction.into() / 255);
        if round % 2 == 0 {
            client.kill().unwrap();
        } else {
            lab.script(&format!("kill -9 {daemon}"));
        }
        client.wait().unwrap();
        project.retry(&change);
    }
    project.finish();
}
