//! Tests the cluster's guarantees under node failures, network partitions and operator errors. Each test
//! creates its own cluster, except those in `updates`.

mod addresses;
mod balancer;
mod encryption;
mod failures;
mod membership;
mod recovery;
mod unresponsive;
mod updates;
mod volumes;
mod watches;

use std::process::Child;

use orc_transcript::replay;

use crate::support::cluster::Cluster;
use crate::support::lab::wait_until;

/// Replays a shell session on the lab's host, with the helpers of `lab.txt`.
#[track_caller]
fn replay_session(cluster: &Cluster, text: &str) {
    let (host, texts) = (
        cluster.host(),
        [include_str!("promises/lab.txt"), text].map(str::to_owned),
    );
    replay(
        &mut host.command(["bash"]),
        host.path().join("work"),
        &texts,
    );
}

/// Returns the manifest of a replicated web server that exits promptly when stopped.
fn web_manifest(replicas: u32) -> String {
    format!(
        r#"
apiVersion: apps/v1
kind: Deployment
metadata: {{ name: web }}
spec:
  replicas: {replicas}
  selector: {{ matchLabels: {{ app: web }} }}
  template:
    metadata: {{ labels: {{ app: web }} }}
    spec:
      containers:
      - name: web
        image: example/busybox:1
        command: [sh, -c, 'trap "exit 0" TERM; mkdir /www; hostname >/www/index.html; httpd -f -p 80 -h /www & wait']
        readinessProbe: {{ httpGet: {{ path: /, port: 80 }}, periodSeconds: 1 }}
---
apiVersion: v1
kind: Service
metadata: {{ name: web }}
spec:
  selector: {{ app: web }}
  ports: [{{ port: 80 }}]
"#
    )
}

impl Cluster {
    /// Deploys [`web_manifest`] and waits for the rollout.
    fn deploy_web(&self, replicas: u32) {
        self.write_file("web.yaml", &web_manifest(replicas));
        self.kubectl("apply -f web.yaml").ok();
        self.kubectl("rollout status deployment web --timeout=60s")
            .ok();
    }

    /// Spawns a shell script on a node without waiting for it.
    fn spawn_on(&self, node: &str, script: &str) -> Child {
        let args = ["orc", "lab", "exec", node, "--", "sh", "-c", script];
        self.host().spawn(args)
    }

    /// Lists the pods that are not being deleted, querying node `via`. Each is `[name, node, uid, ready,
    /// restart count, time of the last readiness change]`.
    fn pods(&self, via: &str) -> Vec<[String; 6]> {
        let columns = "{range .items[*]}{.metadata.name} {.spec.nodeName} {.metadata.uid} \
                       {.status.conditions[?(@.type==\"Ready\")].status} \
                       {.status.containerStatuses[0].restartCount} \
                       {.status.conditions[?(@.type==\"Ready\")].lastTransitionTime} \
                       {.metadata.deletionTimestamp}{\"\\n\"}{end}";
        let output = format!("jsonpath={columns}");
        let listing = self.run_on(via, ["kubectl", "get", "pods", "-o", &output]);
        let fields = |line: &str| -> Vec<String> {
            let fields = line.split(' ').filter(|word| !word.is_empty());
            fields.map(str::to_owned).collect()
        };
        let listing = listing.ok();
        let rows = listing
            .lines()
            .filter_map(|line| fields(line).try_into().ok());
        rows.collect()
    }

    /// Waits until there are exactly `count` pods, all ready and none on `not_on`.
    fn wait_for_pods(&self, via: &str, count: usize, not_on: &str) {
        wait_until("all pods are ready on the expected nodes", || {
            let pods = self.pods(via);
            let ready = pods.iter().all(|pod| pod[3] == "True" && pod[1] != not_on);
            (ready && pods.len() == count).then_some(())
        });
    }

    /// Waits for a leader and returns its name, as reported by node `via`.
    fn leader(&self, via: &str) -> String {
        let format = "orc node ls --format {{.Hostname}}={{.ManagerStatus}}";
        wait_until("a leader is elected", || {
            let listing = self.run_line_on(via, format);
            let lines = listing.stdout.lines();
            let mut leaders = lines.filter_map(|line| line.strip_suffix("=Leader"));
            leaders.next().map(str::to_owned)
        })
    }

    /// Waits until `orc node ls --format` prints `expected` for `node`.
    fn wait_for_node(&self, via: &str, node: &str, format: &str, expected: &str) {
        let line = format!("orc node ls --filter name={node} --format {format}");
        wait_until(&format!("{node} is {expected}"), || {
            (self.run_line_on(via, &line).stdout.trim() == expected).then_some(())
        });
    }
}

/// Waits for a script, asserts success and returns its stdout.
fn wait_for_stdout(child: Child) -> String {
    let output = child.wait_with_output().expect("wait for the script");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
