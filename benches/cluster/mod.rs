//! Cluster benchmarks: replica start-up, leader failover, node loss, many pods, memory and overlay
//! throughput.
//!
//! The cluster is a lab of three managers and a worker on one host, so all nodes share its CPUs and disk.
//! Times are measured by a client connected to one manager over TLS. `BENCH_RUNS` sets how many times the
//! leader is killed.

mod agents;
mod apiserver;
pub(crate) mod client;
pub(crate) mod overlay;
pub(crate) mod wake;

use std::io::{BufRead as _, BufReader};
use std::time::{Duration, Instant};

use crate::measure::{report_metric, report_time, run_parts};
use crate::support::cluster::Cluster;
use crate::support::lab::CommandOutput;

const REPLICAS: u64 = 100;
const PODS: u64 = 10_000;
/// Samples per metric; the median is reported.
const ROUNDS: usize = 5;
/// Default for `BENCH_RUNS`.
const KILLS: usize = 20;

/// Each part uses its own cluster.
pub(crate) fn main() {
    run_parts(&[
        ("load", load),
        ("loss", node_loss),
        ("failover", failover),
        ("vip", vip),
        ("overlay", overlay::compare),
        ("wake", wake::compare),
        ("apiserver", apiserver::compare),
        ("agents", agents::compare),
    ]);
}

/// Starts three managers and a worker, and imports the image on every node.
fn start_cluster(test: &str) -> Cluster {
    let cluster = Cluster::new(test, 3, 1);
    for node in ["n2", "n3", "n4"] {
        cluster.import(node);
    }
    cluster
}

fn load() {
    let cluster = start_cluster("bench");
    report_memory(&cluster, "idle", "<= 60");
    replicas(&cluster);
    many_pods(&cluster);
}

/// Measures recovery from the loss of a worker.
fn node_loss() {
    let cluster = start_cluster("loss");
    for (heartbeat, limit) in [("2s", "<= 15000"), ("500ms", "<= 3000")] {
        let update = format!("docker swarm update --dispatcher-heartbeat {heartbeat}");
        cluster.run_line(&update).ok();
        let rounds: Vec<[Duration; 3]> = (0..ROUNDS).map(|_| kill_worker(&cluster)).collect();
        let column =
            |index: usize| -> Vec<Duration> { rounds.iter().map(|round| round[index]).collect() };
        for (index, label, target) in [
            (0, "marked down", ""),
            (1, "endpoints removed after that", "<= 1000"),
            (2, "pods replaced", limit),
        ] {
            let title = format!("worker killed, heartbeat {heartbeat}: {label}");
            report_time(&title, &column(index), target);
        }
    }
}

/// Kills the worker. Returns the time until it is marked down, from then until its endpoints are removed, and
/// from the kill until all its pods run elsewhere.
fn kill_worker(cluster: &Cluster) -> [Duration; 3] {
    let file = kubeconfig(cluster, "n1");
    let mut watcher = cluster
        .host()
        .spawn([&current_exe(), "client", &file, "loss", "4"]);
    let output = watcher.stdout.take().expect("stdout is piped");
    let mut lines = BufReader::new(output).lines();
    let mut next = || {
        lines
            .next()
            .expect("the watcher's output ended early")
            .expect("read a line");
        Instant::now()
    };
    next();
    // The worker's last heartbeat may be recent or a while ago.
    std::thread::sleep(Duration::from_millis(300));
    let killed = Instant::now();
    cluster.host().orc(["lab", "kill", "n4"]).ok();
    let (marked_down, endpoints_removed, replaced) = (next(), next(), next());
    watcher.wait().expect("wait for the watcher");
    cluster.host().orc(["lab", "start", "n4"]).ok();
    wait_for_leader(cluster);
    // The next round needs a pod on this node.
    let pods_on_worker =
        "get pods -l app=lost --field-selector=spec.nodeName=n4,status.phase=Running -o name";
    while cluster.kubectl(pods_on_worker).ok().is_empty() {
        cluster.kubectl("rollout restart deployment lost").ok();
        let rollout_status = "rollout status deployment lost --timeout=60s";
        cluster.kubectl(rollout_status).ok();
    }
    [
        marked_down - killed,
        endpoints_removed - marked_down,
        replaced - killed,
    ]
}

/// Runs the `client` subcommand on the lab's host against `manager` and returns its output lines.
fn run_client(cluster: &Cluster, manager: &str, command: &str, number: u64) -> Vec<String> {
    let file = kubeconfig(cluster, manager);
    let number = number.to_string();
    let output = cluster
        .host()
        .exec([&current_exe(), "client", &file, command, &number]);
    output.ok().lines().map(str::to_owned).collect()
}

fn current_exe() -> String {
    let path = std::env::current_exe().expect("find the current executable");
    path.display().to_string()
}

fn kubeconfig(cluster: &Cluster, manager: &str) -> String {
    let view = [
        "kubectl",
        "config",
        "view",
        "--raw",
        "--flatten",
        "-o",
        "json",
    ];
    let text = cluster.run_on(manager, view).ok();
    let name = format!("{manager}.json");
    cluster.write_file(&name, &text);
    cluster.host().path().join(name).display().to_string()
}

fn parse_millis(text: &str) -> Duration {
    Duration::from_millis(text.parse().expect("parse milliseconds"))
}

fn parse_micros(text: &str) -> Duration {
    Duration::from_micros(text.parse().expect("parse microseconds"))
}

fn replicas(cluster: &Cluster) {
    // Cordon the worker, because the target is defined for three nodes.
    cluster.kubectl("cordon n4").ok();
    let rounds = (0..ROUNDS).map(|_| run_client(cluster, "n1", "replicas", REPLICAS));
    let rounds: Vec<Vec<String>> = rounds.collect();
    let column = |index: usize| -> Vec<Duration> {
        rounds.iter().map(|r| parse_millis(&r[index])).collect()
    };
    let title = format!("{REPLICAS} replicas on 3 nodes, until all are");
    report_time(&format!("{title} ready"), &column(0), "<= 2000");
    report_time(&format!("{title} gone"), &column(1), "");
    cluster.kubectl("uncordon n4").ok();
}

/// Measures lists, watches and memory with many pods.
fn many_pods(cluster: &Cluster) {
    run_client(cluster, "n1", "pods", PODS);
    for (label, query, accept) in [
        ("as JSON", "", JSON),
        ("as a table", "", TABLE),
        ("a page of 500", "?limit=500", TABLE),
    ] {
        let times: Vec<Duration> = (0..ROUNDS)
            .map(|_| time_list(cluster, query, accept))
            .collect();
        report_time(&format!("list of 10,000 pods: {label}"), &times, "");
    }
    run_client(cluster, "n1", "writes", 0);
    let latencies = run_client(cluster, "n1", "watches", 50);
    let [p50, p99] = [0, 1].map(|index| parse_micros(&latencies[index]).as_secs_f64() * 1e3);
    let title = "from a write to its event, with 50 watchers";
    report_metric(title, p50, "ms", "", &format!("median; p99 {p99:.1} ms"));
    report_memory(cluster, "with 10,000 pods", "");
}

const JSON: &str = "application/json";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// Times a list from the request to the last byte of the response, excluding connection setup.
fn time_list(cluster: &Cluster, query: &str, accept: &str) -> Duration {
    let file = kubeconfig(cluster, "n1");
    let script = format!(
        "field() {{ kubectl --kubeconfig {file} config view --raw -o jsonpath=\"{{$1}}\" | base64 -d >$2; }}
         [ -e key ] || {{ field .clusters[0].cluster.certificate-authority-data ca
         field .users[0].user.client-certificate-data crt; field .users[0].user.client-key-data key; }}
         server=$(kubectl --kubeconfig {file} config view -o jsonpath='{{.clusters[0].cluster.server}}')
         curl -sS --fail --cacert ca --cert crt --key key -H 'Accept: {accept}' -o answer \
           -w '%{{time_pretransfer}} %{{time_total}}' \"$server/api/v1/pods{query}\""
    );
    let host = cluster.host();
    let text = host.sh(host.path(), &script).ok();
    let times: Vec<f64> = text
        .split(' ')
        .map(|time| time.parse().expect("parse seconds"))
        .collect();
    Duration::from_secs_f64(times[1] - times[0])
}

/// Reports the daemons' proportional set size (`Pss` in proc_pid_smaps_rollup(5)).
fn report_memory(cluster: &Cluster, when: &str, target: &str) {
    for (node, role) in [("n1", "manager"), ("n4", "worker")] {
        let script = "cat /proc/$(cat /orc/run/orc.lock)/smaps_rollup";
        let text = cluster.run_on(node, ["sh", "-c", script]).ok();
        let kib = |name: &str| -> f64 {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            let value = line.and_then(|line| line.split_whitespace().next());
            value.and_then(|value| value.parse().ok()).unwrap_or(0.0)
        };
        let title = format!("memory of a lab's {role}, {when}");
        let details = format!("PSS; RSS {:.0} MiB", kib("Rss:") / 1024.0);
        report_metric(&title, kib("Pss:") / 1024.0, "MiB", target, &details);
    }
}

/// Kills the leader while a client writes through another manager.
fn failover() {
    let cluster = Cluster::new("failover", 3, 0);
    let gaps = kill_leaders(&cluster, &|other| kubeconfig(&cluster, other));
    report_time("leader killed: until the next write", &gaps, "<= 1000");
}

/// Kills the leader while a client writes through the virtual IP, which the leader holds.
fn vip() {
    let cluster = Cluster::with_flags("vip", 3, 0, "--vip $NET.200");
    let script =
        "orc kube config >vip.yaml; kubectl --kubeconfig vip.yaml config view --raw -o json";
    cluster.write_file("vip.json", &cluster.sh(script).ok());
    let file = cluster.host().path().join("vip.json");
    let gaps = kill_leaders(&cluster, &|_| file.display().to_string());
    report_time(
        "leader killed: the same through the virtual IP",
        &gaps,
        "<= 2000",
    );
}

/// `config` returns the writer's kubeconfig, given a surviving manager.
fn kill_leaders(cluster: &Cluster, config: &dyn Fn(&str) -> String) -> Vec<Duration> {
    let kills = std::env::var("BENCH_RUNS").ok();
    let kills = kills.and_then(|text| text.parse().ok()).unwrap_or(KILLS);
    (0..kills).map(|_| kill_leader(cluster, config)).collect()
}

fn kill_leader(cluster: &Cluster, config: &dyn Fn(&str) -> String) -> Duration {
    let (leader, other) = wait_for_leader(cluster);
    let file = config(&other);
    let mut writer = cluster
        .host()
        .spawn([&current_exe(), "client", &file, "writes", "0"]);
    let output = writer.stdout.take().expect("stdout is piped");
    let mut lines = BufReader::new(output).lines();
    lines
        .next()
        .expect("the writer did not start")
        .expect("read a line");
    std::thread::sleep(Duration::from_millis(300));
    cluster.host().orc(["lab", "kill", &leader]).ok();
    let gap = lines
        .next()
        .expect("the writer did not report its longest gap")
        .expect("read a line");
    writer.wait().expect("wait for the writer");
    cluster.host().orc(["lab", "start", &leader]).ok();
    parse_micros(&gap)
}

/// Waits until all nodes are ready, then returns the leader and another manager.
fn wait_for_leader(cluster: &Cluster) -> (String, String) {
    loop {
        for node in cluster.node_names() {
            let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
            let output: CommandOutput =
                cluster.run_on(&node, ["docker", "node", "ls", "--format", format]);
            let all_ready = output.stdout.matches(" Ready ").count() == cluster.node_names().len();
            let node_with_status = |status: &str| {
                let line = output.stdout.lines().find(|line| line.ends_with(status));
                line.and_then(|line| line.split(' ').next())
                    .map(str::to_owned)
            };
            if let (true, Some(leader), Some(other)) = (
                all_ready,
                node_with_status("Leader"),
                node_with_status("Reachable"),
            ) {
                return (leader, other);
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
