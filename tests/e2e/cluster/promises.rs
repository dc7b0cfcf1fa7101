//! What a cluster promises when machines, wires and people fail. All tests but those of updates break clusters of
//! their own.

mod addresses;
mod again;
mod encryption;
mod failures;
mod members;
mod silence;
mod updates;
mod volumes;
mod watches;

use std::process::Child;

use crate::support::cluster::Cluster;
use crate::support::lab::until;
use crate::support::session::replay;

/// Replays a shell session on the lab's host, with the helpers of `lab.txt`.
#[track_caller]
fn session(cluster: &Cluster, text: &str) {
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

/// Some replicas of a web server that ends as soon as it is asked to.
fn web(replicas: u32) -> String {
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
    /// Runs replicas of [`web`] and waits for them.
    fn run_web(&self, replicas: u32) {
        self.file("web.yaml", &web(replicas));
        self.kubectl("apply -f web.yaml").ok();
        self.kubectl("rollout status deployment web --timeout=60s")
            .ok();
    }

    /// Starts a shell script on a machine and lets it run.
    fn spawn_on(&self, machine: &str, script: &str) -> Child {
        let words = ["orc", "lab", "exec", machine, "--", "sh", "-c", script];
        self.host().spawn(words)
    }

    /// The pods that are not being deleted: name, node, uid, readiness, restarts, and since
    /// when it is as ready as it is, in order.
    fn pods(&self, through: &str) -> Vec<[String; 6]> {
        let columns = "{range .items[*]}{.metadata.name} {.spec.nodeName} {.metadata.uid} \
                       {.status.conditions[?(@.type==\"Ready\")].status} \
                       {.status.containerStatuses[0].restartCount} \
                       {.status.conditions[?(@.type==\"Ready\")].lastTransitionTime} \
                       {.metadata.deletionTimestamp}{\"\\n\"}{end}";
        let output = format!("jsonpath={columns}");
        let told = self.on(through, ["kubectl", "get", "pods", "-o", &output]);
        let words = |line: &str| -> Vec<String> {
            let words = line.split(' ').filter(|word| !word.is_empty());
            words.map(str::to_owned).collect()
        };
        let told = told.ok();
        let rows = told.lines().filter_map(|line| words(line).try_into().ok());
        rows.collect()
    }

    /// Waits until so many pods are ready, none of them on `not_on`.
    fn wait_for_pods(&self, through: &str, count: usize, not_on: &str) {
        until("pods run where they can", || {
            let pods = self.pods(through);
            let ready = pods.iter().all(|pod| pod[3] == "True" && pod[1] != not_on);
            (ready && pods.len() == count).then_some(())
        });
    }

    /// The manager that leads, as another machine knows it.
    fn leader(&self, through: &str) -> String {
        let format = "orc node ls --format {{.Hostname}}={{.ManagerStatus}}";
        until("a manager leads", || {
            let told = self.line_on(through, format);
            let lines = told.stdout.lines();
            let mut leaders = lines.filter_map(|line| line.strip_suffix("=Leader"));
            leaders.next().map(str::to_owned)
        })
    }

    /// Waits until `orc node ls` says this of a node.
    fn wait_for_node(&self, through: &str, node: &str, format: &str, wanted: &str) {
        let line = format!("orc node ls --filter name={node} --format {format}");
        until(&format!("{node} is {wanted}"), || {
            (self.line_on(through, &line).stdout.trim() == wanted).then_some(())
        });
    }
}

/// Waits for the end of a script, and gives what it printed.
fn output(child: Child) -> String {
    let output = child.wait_with_output().expect("a script that ends");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
