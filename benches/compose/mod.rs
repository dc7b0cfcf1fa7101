//! Compose benchmarks: an `up` with nothing to do, a rolling update, and `config` of a large project.
//!
//! Each result is the wall-clock time of the `orc` process, with the daemon running and the image local.
//! `host/run.sh` compares with Docker Compose.

mod config;
mod durability;
mod neighbours;

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::measure::{report_time, run_parts};
use crate::support::lab::{Lab, run};

pub(crate) fn main() {
    run_parts(&[
        ("projects", compare),
        ("config", config),
        ("neighbours", neighbours::compare),
        ("durability", || {
            durability::compare(&Lab::with_busybox("bench-durability"));
        }),
    ]);
}

fn compare() {
    let lab = Lab::with_busybox("bench-compose");
    nothing_to_do(&lab);
    rolling_update(&lab);
}

fn config() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let times = config::measure(directory.path());
    report_time("`orc compose config` of 2,000 lines", &times, "<= 50");
}

/// Time allowed for the kernel to delete network interfaces.
const TEARDOWN_DELAY: Duration = Duration::from_millis(500);

fn nothing_to_do(lab: &Lab) {
    let directory = lab.project("idle", &project(100));
    lab.sh(&directory, "orc up -d").ok();
    assert_eq!(running_count(lab, &directory), 100);
    let times = [(); 5].map(|()| timed(lab, &directory, "orc up -d"));
    lab.sh(&directory, "orc down").ok();
    report_time("up -d of 100 services with nothing to do", &times, "");
}

/// Updates ten replicas, two at a time, waiting for each to become healthy.
fn rolling_update(lab: &Lab) {
    let text = |round: usize| {
        format!(
            "services:\n  web:\n    image: example/busybox:1\n    command: sleep 1000\n    \
             stop_signal: SIGKILL\n    environment: {{ROUND: '{round}'}}\n    \
             healthcheck: {{test: [CMD, 'true'], interval: 1s, start_period: 1s, start_interval: 10ms}}\n    \
             deploy: {{replicas: 10, update_config: {{parallelism: 2, order: start-first}}}}\n"
        )
    };
    let directory = lab.project("rolling", &text(0));
    lab.sh(&directory, "orc up -d").ok();
    let mut times = Vec::new();
    for round in 1..=5 {
        lab.project("rolling", &text(round));
        times.push(timed(lab, &directory, "orc up -d"));
        assert_eq!(
            running_count(lab, &directory),
            10,
            "not all replicas are running"
        );
    }
    lab.sh(&directory, "orc down").ok();
    report_time("rolling update of 10 replicas, two at a time", &times, "");
}

/// A Compose file of idle services that stop immediately.
fn project(services: usize) -> String {
    let mut text = String::from("services:\n");
    for number in 0..services {
        let _ = writeln!(
            text,
            "  s{number}: {{image: 'example/busybox:1', command: sleep 1000, stop_signal: SIGKILL}}"
        );
    }
    text
}

fn running_count(lab: &Lab, directory: &Path) -> usize {
    lab.sh(directory, "orc compose ps -q").ok().lines().count()
}

/// Times one command, after a `sync`.
fn timed(lab: &Lab, directory: &Path, command: &str) -> Duration {
    run(&mut Command::new("sync")).ok();
    let args: Vec<&str> = command.split(' ').collect();
    let mut command = lab.command(args);
    command.current_dir(directory);
    let start = Instant::now();
    let output = run(&mut command);
    let time = start.elapsed();
    output.ok();
    time
}
