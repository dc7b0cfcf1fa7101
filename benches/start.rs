//! Measures the start-to-exit time of `true` against a baseline, and the memory of an idle shim.
//!
//! The baseline is the `floor` subcommand: a loop of clone3(2) with six namespaces, the overlay, proc and dev
//! mounts, pivot_root(2), execve(2) and wait. orc's time covers create, start, wait and remove over the
//! Docker Engine API socket, on the default bridge network. Both are measured in alternating rounds; compare
//! ratios, since times vary between hosts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_host::Host;
use orc_host::container::{ContainerSpec, NetworkMode, RemoveOptions, WaitFor};

use crate::measure::{baseline_round, pss_mib, report_metric, report_ratio};
use crate::support::lab::Lab;

/// Alternating rounds of orc and the baseline.
const ROUNDS: usize = 10;
pub(crate) const RUNS_PER_ROUND: usize = 20;
/// Memory use is averaged over this many containers.
const IDLE_CONTAINERS: usize = 100;

pub(crate) fn main() {
    let lab = Lab::with_busybox("bench");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("build the runtime");
    runtime.block_on(async {
        let socket = lab.run_root().join("orc.sock");
        let client = orc_docker_api::Client::connect(&socket)
            .await
            .expect("connect to the daemon");
        let host: Arc<dyn Host> = Arc::new(client);
        start_to_exit(&lab, &*host).await;
        memory(&lab, &*host).await;
    });
}

async fn start_to_exit(lab: &Lab, host: &dyn Host) {
    let (mut baseline, mut bridge, mut none) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        baseline.extend(baseline_round(lab));
        for _ in 0..RUNS_PER_ROUND {
            bridge.push(time_run(host, NetworkMode::Networks).await);
            none.push(time_run(host, NetworkMode::None).await);
        }
    }
    for (network, times) in [("without a network", &none), ("on a bridge", &bridge)] {
        let title = format!("`true` through the API, {network}: orc / kernel floor");
        report_ratio(&title, times, &baseline, "");
    }
}

async fn time_run(host: &dyn Host, network_mode: NetworkMode) -> Duration {
    let spec = ContainerSpec {
        image: "example/busybox:1".into(),
        command: Some(vec!["true".into()]),
        network_mode,
        ..ContainerSpec::default()
    };
    let start = Instant::now();
    let id = host
        .create_container(None, &spec)
        .await
        .expect("create the container")
        .id;
    host.start_container(&id)
        .await
        .expect("start the container");
    let exit = host
        .wait_container(&id, WaitFor::NotRunning)
        .await
        .expect("wait for the container");
    host.remove_container(&id, RemoveOptions::default())
        .await
        .expect("remove the container");
    assert_eq!(exit.code, 0);
    start.elapsed()
}

async fn memory(lab: &Lab, host: &dyn Host) {
    let spec = ContainerSpec {
        image: "example/busybox:1".into(),
        command: Some(vec!["sleep".into(), "1000".into()]),
        ..ContainerSpec::default()
    };
    let before = lab.processes();
    let mut ids = Vec::new();
    for _ in 0..IDLE_CONTAINERS {
        let id = host
            .create_container(None, &spec)
            .await
            .expect("create the container")
            .id;
        host.start_container(&id)
            .await
            .expect("start the container");
        ids.push(id);
    }
    let shims: Vec<i32> = lab
        .processes()
        .into_iter()
        .filter(|pid| !before.contains(pid))
        .collect();
    assert_eq!(
        shims.len(),
        IDLE_CONTAINERS,
        "expected one shim per container"
    );
    let total: f64 = shims.iter().map(|pid| pss_mib(&pid.to_string())).sum();
    let details = format!("PSS, with {IDLE_CONTAINERS} containers");
    report_metric(
        "memory of an idle shim",
        total / IDLE_CONTAINERS as f64,
        "MiB",
        "",
        &details,
    );
    for id in ids {
        let force = RemoveOptions {
            force: true,
            volumes: false,
        };
        host.remove_container(&id, force)
            .await
            .expect("remove the container");
    }
}
