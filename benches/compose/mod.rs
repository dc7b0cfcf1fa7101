//! Compose benchmarks: `up -d` and `down` of many trivial services, a no-op `up`, a rolling update, and
//! `config` of a large project.
//!
//! Each result is the wall-clock time of the `orc` process, with the daemon running and the image local. The
//! baseline is a bare container start once per service, measured in alternating rounds. `host/run.sh`
//! compares with Docker Compose.

mod config;
mod durability;
mod overhead;

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::measure::{baseline_round, median, print_row, report_time, run_parts};
use crate::support::lab::{Lab, run};

/// Pairs of (number of services, rounds).
const SIZES: [(usize, usize); 4] = [(1, 11), (10, 7), (30, 5), (100, 3)];

pub(crate) fn main() {
    run_parts(&[
        ("projects", compare),
        ("config", config),
        ("neighbours", overhead::neighbours),
        ("previous", overhead::previous),
        ("durability", || {
            durability::compare(&Lab::with_busybox("bench-durability"));
        }),
    ]);
}

fn compare() {
    let lab = Lab::with_busybox("bench-compose");
    for (services, rounds) in SIZES {
        up_and_down(&lab, services, rounds);
    }
    rolling_update(&lab);
}

fn config() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let times = config::measure(directory.path());
    report_time("`orc compose config` of 2,000 lines", &times, "<= 50");
}

/// Time allowed for the kernel to delete network interfaces.
const TEARDOWN_DELAY: Duration = Duration::from_millis(500);

fn up_and_down(lab: &Lab, count: usize, rounds: usize) {
    let name = format!("of-{count}");
    let directory = lab.project(&name, &project(count));
    let (mut ups, mut no_op_ups, mut plans, mut downs) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut baselines = Vec::new();
    for _ in 0..rounds {
        baselines.extend(baseline_round(lab));
        ups.push(timed(lab, &directory, "orc up -d"));
        assert_eq!(
            running_count(lab, &directory),
            count,
            "not all services are running"
        );
        no_op_ups.push(timed(lab, &directory, "orc up -d"));
        plans.push(timed(lab, &directory, "orc plan --quiet"));
        downs.push(timed(lab, &directory, "orc down"));
        // The kernel deletes interfaces asynchronously; keep that out of the next `up`.
        std::thread::sleep(TEARDOWN_DELAY);
        assert_eq!(
            running_count(lab, &directory),
            0,
            "containers remain after `down`"
        );
    }
    let baseline = median(&baselines) * u32::try_from(count).expect("the count fits in u32");
    println!("{count} services, median of {rounds}:");
    print_row("kernel floor, one after the other", &[baseline], baseline);
    print_row("`orc up -d`", &ups, baseline);
    print_row("`orc up -d`, nothing to do", &no_op_ups, baseline);
    print_row("`orc plan`, nothing to do", &plans, baseline);
    print_row("`orc down`", &downs, baseline);
    if count == 100 {
        report_time("up -d of 100 services with nothing to do", &no_op_ups, "");
    }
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
