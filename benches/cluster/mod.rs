//! A cluster at work: replicas until they run, a leader that dies, many pods, memory, overlay throughput.
//!
//! Everything runs on one machine, as a lab of three managers and a worker, so all of them share its processors and
//! its disk. Times are those that a client sees who speaks to one manager over TLS. The limits are promises of the
//! design. `BENCH_RUNS` says how often the leader is killed.

mod agents;
mod apiserver;
pub(crate) mod client;
pub(crate) mod overlay;
pub(crate) mod wake;

use std::io::{BufRead as _, BufReader};
use std::time::{Duration, Instant};

use crate::measure::{median, print_limit, run_parts};
use crate::support::cluster::Cluster;
use crate::support::lab::Ran;

const REPLICAS: u64 = 100;
const PODS: u64 = 10_000;
/// How often a figure is taken of which the median counts.
const ROUNDS: usize = 5;
/// How often the leader is killed.
const KILLS: usize = 20;
/// What the design promises, in milliseconds.
const REPLICAS_LIMIT_MS: f64 = 2000.0;
const FAILOVER_LIMIT_MS: f64 = 1000.0;
const VIP_LIMIT_MS: f64 = 2000.0;
const LOSS_LIMIT_MS: f64 = 15_000.0;
const QUICK_LOSS_LIMIT_MS: f64 = 3000.0;
const WITHDRAWN_LIMIT_MS: f64 = 1000.0;

/// Each part has a cluster of its own.
pub(crate) fn main() {
    run_parts(&[
        ("load", load),
        ("admission", admission),
        ("loss", loss),
        ("failover", failover),
        ("vip", vip),
        ("overlay", overlay::compare),
        ("wake", wake::compare),
        ("apiserver", apiserver::compare),
        ("agents", agents::compare),
    ]);
}

/// Three managers and a worker, all with the image.
fn cluster(test: &str) -> Cluster {
    let cluster = Cluster::new(test, 3, 1);
    for machine in ["n2", "n3", "n4"] {
        cluster.import(machine);
    }
    cluster
}

fn load() {
    let cluster = cluster("bench");
    memory(&cluster, "idle");
    replicas(&cluster);
    many(&cluster);
}

/// Pod creation by a user with a role, in new clusters. With `ORC_PREVIOUS`, it alternates with the administrator of that release.
fn admission() {
    let rate = |cluster: &Cluster, file: &str| -> f64 {
        let ran = cluster
            .host()
            .host([&this(), "client", file, "pods", &PODS.to_string()]);
        ran.ok().trim().parse().expect("a rate")
    };
    let previous = std::env::var("ORC_PREVIOUS").ok();
    let (mut rates, mut baselines) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        if let Some(orc) = &previous {
            let cluster = Cluster::of_program(orc, "previous", 3, 1);
            baselines.push(rate(&cluster, &kubeconfig(&cluster, "n1")));
        }
        let cluster = Cluster::new("admission", 3, 1);
        let script = "orc kube config --for bench --role edit --scope default >bench.yaml
            kubectl --kubeconfig bench.yaml config view --raw -o json";
        cluster.file("bench.json", &cluster.sh(script).ok());
        let file = cluster.host().path().join("bench.json");
        rates.push(rate(&cluster, &file.display().to_string()));
    }
    rates.sort_by(f64::total_cmp);
    baselines.sort_by(f64::total_cmp);
    println!("pods created per second with RBAC and admission: {rates:?}");
    if let Some(baseline) = baselines.get(1) {
        println!(
            "  previous release: {baselines:?}; ratio of the medians {:.2}",
            rates[1] / baseline
        );
    }
}

/// Kills a worker and looks how its pods fare.
fn loss() {
    let cluster = cluster("loss");
    for (heartbeat, limit) in [("2s", LOSS_LIMIT_MS), ("500ms", QUICK_LOSS_LIMIT_MS)] {
        let update = format!("docker swarm update --dispatcher-heartbeat {heartbeat}");
        cluster.line(&update).ok();
        let rounds: Vec<[Duration; 3]> = (0..ROUNDS).map(|_| lose(&cluster)).collect();
        let column = |at: usize| -> Vec<Duration> { rounds.iter().map(|one| one[at]).collect() };
        println!("a worker is killed, heartbeat {heartbeat}, median of {ROUNDS}:");
        for (at, what) in [
            "held for dead",
            "endpoints gone after that",
            "replicas elsewhere",
        ]
        .iter()
        .enumerate()
        {
            println!("  {what:26} {:6} ms", median(&column(at)).as_millis());
        }
        print_limit("endpoints gone after that", &column(1), WITHDRAWN_LIMIT_MS);
        print_limit("replicas elsewhere", &column(2), limit);
    }
}

/// From the end of a worker until it is held for dead, from then until nobody is led there, and until all of its
/// pods run elsewhere.
fn lose(cluster: &Cluster) -> [Duration; 3] {
    let file = kubeconfig(cluster, "n1");
    let mut watcher = cluster
        .host()
        .spawn([&this(), "client", &file, "loss", "4"]);
    let output = watcher.stdout.take().expect("a pipe");
    let mut lines = BufReader::new(output).lines();
    let mut next = || {
        lines.next().expect("a line").expect("text");
        Instant::now()
    };
    next();
    // It has been told that it lives just now, or a while ago.
    std::thread::sleep(Duration::from_millis(300));
    let killed = Instant::now();
    cluster.host().orc(["lab", "kill", "n4"]).ok();
    let (dead, withdrawn, elsewhere) = (next(), next(), next());
    watcher.wait().expect("the watcher ends");
    cluster.host().orc(["lab", "start", "n4"]).ok();
    leader(cluster);
    // Something has to run there the next time.
    let there =
        "get pods -l app=lost --field-selector=spec.nodeName=n4,status.phase=Running -o name";
    while cluster.kubectl(there).ok().is_empty() {
        cluster.kubectl("rollout restart deployment lost").ok();
        let done = "rollout status deployment lost --timeout=60s";
        cluster.kubectl(done).ok();
    }
    [dead - killed, withdrawn - dead, elsewhere - killed]
}

/// This program again, on the host of the lab, with the way to a manager.
fn client(cluster: &Cluster, manager: &str, question: &str, number: u64) -> Vec<String> {
    let file = kubeconfig(cluster, manager);
    let number = number.to_string();
    let ran = cluster
        .host()
        .host([&this(), "client", &file, question, &number]);
    ran.ok().lines().map(str::to_owned).collect()
}

fn this() -> String {
    let this = std::env::current_exe().expect("this program");
    this.display().to_string()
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
    let text = cluster.on(manager, view).ok();
    let name = format!("{manager}.json");
    cluster.file(&name, &text);
    cluster.host().path().join(name).display().to_string()
}

fn millis(text: &str) -> Duration {
    Duration::from_millis(text.parse().expect("milliseconds"))
}

fn micros(text: &str) -> Duration {
    Duration::from_micros(text.parse().expect("microseconds"))
}

fn replicas(cluster: &Cluster) {
    // The worker is left out: three nodes are the measure.
    cluster.kubectl("cordon n4").ok();
    let rounds = (0..ROUNDS).map(|_| client(cluster, "n1", "replicas", REPLICAS));
    let rounds: Vec<Vec<String>> = rounds.collect();
    let column = |at: usize| -> Vec<Duration> { rounds.iter().map(|r| millis(&r[at])).collect() };
    println!("{REPLICAS} replicas on 3 nodes, image present, median of {ROUNDS}:");
    println!(
        "  until all are ready {:8} ms",
        median(&column(0)).as_millis()
    );
    println!(
        "  until all are gone  {:8} ms",
        median(&column(1)).as_millis()
    );
    print_limit("until all are ready", &column(0), REPLICAS_LIMIT_MS);
    cluster.kubectl("uncordon n4").ok();
}

/// Lists, watches and memory with many pods.
fn many(cluster: &Cluster) {
    let rate = client(cluster, "n1", "pods", PODS);
    println!("{PODS} pods: made {} a second by 32 clients", rate[0]);
    let mut whole = None;
    for (what, path, accept) in [
        ("JSON, whole", "", "application/json"),
        ("JSON, limit=500", "?limit=500", "application/json"),
        (
            "JSON, by label",
            "?labelSelector=app%3Dlost",
            "application/json",
        ),
        ("Table, whole", "", TABLE),
        ("Table, limit=500", "?limit=500", TABLE),
    ] {
        let times: Vec<Duration> = (0..ROUNDS).map(|_| list(cluster, path, accept)).collect();
        let time = median(&times).as_secs_f64() * 1e3;
        let ratio = time / *whole.get_or_insert(time);
        println!("  list as {what:17} {time:8.1} ms {ratio:5.2}×");
    }
    client(cluster, "n1", "writes", 0);
    for watches in [1, 50] {
        let took = client(cluster, "n1", "watches", watches);
        let (half, most) = (micros(&took[0]), micros(&took[1]));
        println!(
            "  write to delivery, {watches:2} watches: p50 {:.1} ms, p99 {:.1} ms",
            half.as_secs_f64() * 1e3,
            most.as_secs_f64() * 1e3
        );
    }
    memory(cluster, "with them");
}

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// From the request to the last byte of the answer: connecting is left out.
fn list(cluster: &Cluster, query: &str, accept: &str) -> Duration {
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
        .map(|time| time.parse().expect("seconds"))
        .collect();
    Duration::from_secs_f64(times[1] - times[0])
}

/// What daemons have of their own, and their part of what is shared (`Pss`, proc_pid_smaps_rollup(5)).
fn memory(cluster: &Cluster, when: &str) {
    for (machine, role) in [("n1", "manager"), ("n4", "worker")] {
        let script = "cat /proc/$(cat /orc/run/orc.lock)/smaps_rollup";
        let text = cluster.on(machine, ["sh", "-c", script]).ok();
        let kib = |name: &str| -> f64 {
            let line = text.lines().find_map(|line| line.strip_prefix(name));
            let word = line.and_then(|line| line.split_whitespace().next());
            word.and_then(|word| word.parse().ok()).unwrap_or(0.0)
        };
        println!(
            "memory of a {role}, {when}: PSS {:.0} MiB, RSS {:.0} MiB",
            kib("Pss:") / 1024.0,
            kib("Rss:") / 1024.0
        );
    }
}

/// Kills the leader while somebody writes through another manager.
fn failover() {
    let cluster = Cluster::new("failover", 3, 0);
    kill_leaders(
        &cluster,
        &|other| kubeconfig(&cluster, other),
        FAILOVER_LIMIT_MS,
    );
}

/// Kills the leader while somebody writes through the virtual IP, which it holds.
fn vip() {
    let cluster = Cluster::with_flags("vip", 3, 0, "--vip $NET.200");
    let script =
        "orc kube config >vip.yaml; kubectl --kubeconfig vip.yaml config view --raw -o json";
    cluster.file("vip.json", &cluster.sh(script).ok());
    let file = cluster.host().path().join("vip.json");
    print!("through the virtual IP: ");
    kill_leaders(&cluster, &|_| file.display().to_string(), VIP_LIMIT_MS);
}

/// `config` is the writer's kubeconfig, given a manager that survives.
fn kill_leaders(cluster: &Cluster, config: &dyn Fn(&str) -> String, limit_ms: f64) {
    let kills = std::env::var("BENCH_RUNS").ok();
    let kills = kills.and_then(|text| text.parse().ok()).unwrap_or(KILLS);
    let mut gaps: Vec<Duration> = (0..kills).map(|_| kill(cluster, config)).collect();
    gaps.sort_unstable();
    let at = |part: usize| gaps[(gaps.len() * part / 100).min(gaps.len() - 1)].as_millis();
    println!(
        "{kills} kills of the leader, to the next accepted write: median {} ms, p90 {} ms, most {} ms",
        at(50),
        at(90),
        at(100)
    );
    print_limit("to the next accepted write", &gaps, limit_ms);
}

fn kill(cluster: &Cluster, config: &dyn Fn(&str) -> String) -> Duration {
    let (leader, other) = leader(cluster);
    let file = config(&other);
    let mut writer = cluster
        .host()
        .spawn([&this(), "client", &file, "writes", "0"]);
    let output = writer.stdout.take().expect("a pipe");
    let mut lines = BufReader::new(output).lines();
    lines.next().expect("it begins").expect("text");
    std::thread::sleep(Duration::from_millis(300));
    cluster.host().orc(["lab", "kill", &leader]).ok();
    let gap = lines.next().expect("the longest gap").expect("text");
    writer.wait().expect("the writer ends");
    cluster.host().orc(["lab", "start", &leader]).ok();
    micros(&gap)
}

/// The leader and another manager; waits until all managers are there.
fn leader(cluster: &Cluster) -> (String, String) {
    loop {
        for machine in cluster.machines() {
            let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
            let ran: Ran = cluster.on(&machine, ["docker", "node", "ls", "--format", format]);
            let is_whole = ran.stdout.matches(" Ready ").count() == cluster.machines().len();
            let of = |word: &str| {
                let line = ran.stdout.lines().find(|line| line.ends_with(word));
                line.and_then(|line| line.split(' ').next())
                    .map(str::to_owned)
            };
            if let (true, Some(leader), Some(other)) = (is_whole, of("Leader"), of("Reachable")) {
                return (leader, other);
            }
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
