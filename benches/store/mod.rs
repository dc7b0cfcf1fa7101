//! Compares the store's write throughput with etcd's, on the same disk, in alternating rounds.
//!
//! A write sets one of 1,000 keys to a 256-byte value and waits for the acknowledgement. Clients are spread
//! over all members. orc's members and clients run in this process, and the members use mutual TLS over
//! loopback, as in a cluster. etcd's members are processes, reached by gRPC over loopback without any
//! encryption. Both sync every write before acknowledging it, and all members share one disk. The baseline is
//! a sequential 2 KiB append with `fdatasync`.
//!
//! If `etcd` (Debian: `etcd-server`) is not on the `PATH`, only orc is measured.

mod etcd;
mod members;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use orc_store::{Change, Key, RaftStore, Store as _, Transaction};

use crate::measure::{millis, report_metric};

/// Duration of one sample.
const SAMPLE_DURATION: Duration = Duration::from_secs(2);
const ROUNDS: usize = 3;
const CLIENTS: [usize; 2] = [1, 64];
pub(crate) const VALUE_SIZE: usize = 256;
const KEYS: usize = 1000;

/// The result of one round.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    per_second: f64,
    p50: Duration,
    p99: Duration,
}

/// Runs `clients` writers for [`SAMPLE_DURATION`]. `write` receives the client index and the key index.
pub(crate) async fn measure<F>(
    clients: usize,
    write: impl Fn(usize, usize) -> F + Send + Sync + 'static,
) -> Sample
where
    F: Future<Output = ()> + Send,
{
    let write = Arc::new(write);
    let count = Arc::new(AtomicUsize::new(0));
    let started = Instant::now();
    let client = |client: usize| {
        let (write, count) = (write.clone(), count.clone());
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while started.elapsed() < SAMPLE_DURATION {
                let key = count.fetch_add(1, Ordering::Relaxed) % KEYS;
                let start = Instant::now();
                write(client, key).await;
                latencies.push(start.elapsed());
            }
            latencies
        })
    };
    let tasks: Vec<_> = (0..clients).map(client).collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await.expect("a client panicked"));
    }
    let seconds = started.elapsed().as_secs_f64();
    latencies.sort_unstable();
    Sample {
        per_second: latencies.len() as f64 / seconds,
        p50: latencies[latencies.len() / 2],
        p99: latencies[latencies.len() * 99 / 100],
    }
}

async fn measure_orc(members: &[RaftStore], clients: usize) -> Sample {
    let members = members.to_vec();
    measure(clients, move |client, key| {
        let store = members[client % members.len()].clone();
        async move {
            let key = Key::new(format!("key/{key}")).expect("the key is valid");
            let change = Change::Put(key, Bytes::from(vec![b'x'; VALUE_SIZE]));
            let transaction = Transaction {
                preconditions: Vec::new(),
                changes: vec![change],
            };
            store.commit(transaction).await.expect("commit the write");
        }
    })
    .await
}

/// The median time in milliseconds of a 2 KiB append plus `fdatasync`.
fn fsync_baseline(root: &Path) -> f64 {
    use std::io::Write as _;
    let mut file = std::fs::File::create(root.join("floor")).expect("create the file");
    let mut latencies = Vec::new();
    for _ in 0..500 {
        let start = Instant::now();
        file.write_all(&[7; 2048]).expect("commit the write");
        file.sync_data().expect("sync the file");
        latencies.push(start.elapsed());
    }
    latencies.sort_unstable();
    millis(latencies[latencies.len() / 2])
}

/// The proportional set size of a process in MiB (`Pss` in proc_pid_smaps_rollup(5)).
pub(crate) fn memory(pid: u32) -> f64 {
    let path = format!("/proc/{pid}/smaps_rollup");
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with("Pss:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok());
    kib.unwrap_or(0.0) / 1024.0
}

fn median_sample(mut samples: Vec<Sample>) -> Sample {
    samples.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
    samples[samples.len() / 2]
}

fn print_sample(system: &str, nodes: u64, clients: usize, sample: Sample) {
    println!(
        "{system:5} {nodes} nodes {clients:3} clients {:9.0} writes/s  p50 {:7.2} ms  p99 {:7.2} ms",
        sample.per_second,
        millis(sample.p50),
        millis(sample.p99)
    );
}

async fn run() {
    let root =
        tempfile::tempdir_in(std::env::var_os("BENCH_DIR").unwrap_or_else(|| "/var/tmp".into()));
    let root = root.expect("create a temporary directory");
    println!(
        "append 2 KiB and fdatasync: {:.2} ms",
        fsync_baseline(root.path())
    );
    for nodes in [1, 3] {
        let directory = root.path().join(nodes.to_string());
        std::fs::create_dir(&directory).expect("create a temporary directory");
        let orc_side = members::start(&directory, nodes).await;
        let etcd_side = etcd::Cluster::start(&directory, nodes).await;
        for clients in CLIENTS {
            let (mut orc_samples, mut etcd_samples) = (Vec::new(), Vec::new());
            for _ in 0..ROUNDS {
                orc_samples.push(measure_orc(&orc_side, clients).await);
                if let Some(cluster) = &etcd_side {
                    etcd_samples.push(cluster.measure(clients).await);
                }
            }
            let orc_side = median_sample(orc_samples);
            print_sample("orc", nodes, clients, orc_side);
            if !etcd_samples.is_empty() {
                let etcd_side = median_sample(etcd_samples);
                print_sample("etcd", nodes, clients, etcd_side);
                let [orc_side, etcd_side] = [orc_side.per_second, etcd_side.per_second];
                let title = format!("writes, members {nodes}, clients {clients}: store / etcd");
                let details = format!("{orc_side:.0} / {etcd_side:.0} a second");
                report_metric(&title, orc_side / etcd_side, "x", "", &details);
            }
        }
        let pss = memory(std::process::id());
        println!(
            "memory, {nodes} nodes: orc {pss:.0} MiB, all members and the clients in one process"
        );
        if let Some(cluster) = &etcd_side {
            println!("memory, {nodes} nodes: etcd {}", cluster.memory());
        }
        println!("floor afterwards: {:.2} ms", fsync_baseline(root.path()));
        for store in orc_side {
            store.stop().await.expect("stop the member");
        }
    }
}

pub(crate) fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.expect("build the runtime").block_on(run());
}
