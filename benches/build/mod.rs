//! Benchmarks Dockerfile builds: cold, fully cached, and the cost of one `RUN`.
//!
//! An API build is timed over the Docker Engine API socket, from the request to the last event, after a
//! `sync`. The CLI results time the same build as an `orc build` process. Cold means that neither the image
//! nor the build cache exists. The baseline is a bare container start once per `RUN`, measured in alternating
//! rounds.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use orc_host::Host;
use orc_host::image::build::{BuildEvent, BuildRequest, BuildSpec, ContextSource, StepState};
use orc_host::storage::CachePrune;

use crate::measure::{baseline_round, median, print_row, report_ratio, report_time};
use crate::support::lab::{Lab, run};

const ROUNDS: usize = 11;
/// The cost of one `RUN` is averaged over this many.
const RUNS: usize = 20;
/// Number of files in the large build context.
const FILES: usize = 10_000;
/// Faster steps are left out of the report.
const MIN_REPORTED_TIME: Duration = Duration::from_micros(100);
const TAG: &str = "bench/built:1";

const FIVE_STEPS: &str = "\
FROM example/busybox:1
WORKDIR /app
COPY files/ ./
RUN cat * > all && wc -c all > size
RUN mkdir -p /etc/app && cp size /etc/app/size
CMD [\"cat\", \"/etc/app/size\"]
";

pub(crate) fn main() {
    let lab = Lab::with_busybox("bench-build");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("build the runtime");
    runtime.block_on(async {
        let socket = lab.run_root().join("orc.sock");
        let host = orc_docker_api::Client::connect(&socket)
            .await
            .expect("connect to the daemon");
        five_steps(&lab, &host).await;
        many_runs(&lab, &host).await;
        many_files(&lab, &host).await;
    });
}

async fn five_steps(lab: &Lab, host: &dyn Host) {
    let context = create_context(lab, "five", FIVE_STEPS);
    write_files(&context.join("files"), 20);
    let (mut cold, mut cached, mut baselines) =
        (Timings::default(), Timings::default(), Vec::new());
    let (mut planning_times, mut export_times) = (Vec::new(), Vec::new());
    let mut steps: BTreeMap<usize, (String, Vec<Duration>)> = BTreeMap::new();
    for _ in 0..ROUNDS {
        baselines.extend(baseline_round(lab));
        clear_cache(host).await;
        let stats = build(host, &context).await;
        assert_eq!(stats.cached, 0, "a cold build must not hit the cache");
        cold.api.push(stats.time);
        planning_times.push(stats.planning);
        export_times.push(stats.export);
        for (number, (text, time)) in stats.steps {
            steps
                .entry(number)
                .or_insert((text, Vec::new()))
                .1
                .push(time);
        }
        let stats = build(host, &context).await;
        assert!(stats.cached >= 4, "too few cached steps: {}", stats.cached);
        cached.api.push(stats.time);
        cached.command.push(time_cli_build(lab, &context));
        clear_cache(host).await;
        cold.command.push(time_cli_build(lab, &context));
    }
    // Two of the five steps are `RUN`s.
    let baseline = median(&baselines) * 2;
    println!("five steps, median of {ROUNDS}:");
    let doubled_baselines: Vec<Duration> = baselines.iter().map(|time| *time * 2).collect();
    print_row("kernel floor of two programs", &doubled_baselines, baseline);
    print_row("orc, cold", &cold.api, baseline);
    print_row("  until the plan stands", &planning_times, baseline);
    // Steps whose result already exists locally take no time.
    let steps = steps
        .values()
        .filter(|(_, times)| median(times) > MIN_REPORTED_TIME);
    for (text, times) in steps {
        print_row(&format!("  {text}"), times, baseline);
    }
    print_row("  from the last step to the image", &export_times, baseline);
    print_row("orc, cached", &cached.api, baseline);
    report_time("`orc build` of five steps, cold", &cold.command, "");
    report_time(
        "`orc build` of five steps, cached",
        &cached.command,
        "<= 30",
    );
}

async fn many_runs(lab: &Lab, host: &dyn Host) {
    let mut dockerfile = String::from("FROM example/busybox:1\n");
    let mut changing = dockerfile.clone();
    for number in 0..RUNS {
        // Distinct commands, so that none is a cache hit for another.
        let _ = writeln!(dockerfile, "RUN true {number}");
        let _ = writeln!(changing, "RUN echo {number} > file");
    }
    let no_op_context = create_context(lab, "nothing", &dockerfile);
    let writing_context = create_context(lab, "something", &changing);
    let (mut no_op_times, mut writing_times, mut baselines) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        baselines.extend(baseline_round(lab));
        for (context, times) in [
            (&no_op_context, &mut no_op_times),
            (&writing_context, &mut writing_times),
        ] {
            clear_cache(host).await;
            times.push(build(host, context).await.time);
        }
    }
    let baseline = median(&baselines);
    let per_run = |times: &[Duration]| -> Vec<Duration> {
        times.iter().map(|time| *time / RUNS as u32).collect()
    };
    println!("one of {RUNS} `RUN`s, median of {ROUNDS}:");
    report_ratio(
        "one `RUN true`: orc / kernel floor",
        &per_run(&no_op_times),
        &baselines,
        "",
    );
    print_row("RUN echo > file", &per_run(&writing_times), baseline);
}

async fn many_files(lab: &Lab, host: &dyn Host) {
    let context = create_context(
        lab,
        "files",
        "FROM example/busybox:1\nCOPY files/ /files/\n",
    );
    write_files(&context.join("files"), FILES);
    let (mut cold, mut cached) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS / 2 {
        // Changing one file invalidates the whole `COPY`. Nothing is removed between rounds, because ext4
        // creates files several times slower for minutes after a mass deletion.
        std::fs::write(context.join("files/round"), round.to_string()).expect("write the file");
        let stats = build(host, &context).await;
        assert_eq!(stats.cached, 0, "COPY must not be cached");
        cold.push(stats.time);
        for _ in 0..2 {
            let stats = build(host, &context).await;
            assert_eq!(stats.cached, 1, "COPY must be cached");
            cached.push(stats.time);
        }
    }
    report_time("`COPY` of 10,000 files, cold", &cold, "");
    report_time("`COPY` of 10,000 files, cached", &cached, "");
}

#[derive(Default)]
struct Timings {
    api: Vec<Duration>,
    command: Vec<Duration>,
}

/// Measurements of one build.
struct BuildStats {
    time: Duration,
    /// From the request to the `Planned` event.
    planning: Duration,
    /// From the end of the last step to the end of the build: writing blobs, syncing and updating the
    /// catalog.
    export: Duration,
    /// The text and duration of each executed step.
    steps: BTreeMap<usize, (String, Duration)>,
    /// Number of cached steps.
    cached: usize,
}

fn create_context(lab: &Lab, name: &str, dockerfile: &str) -> PathBuf {
    let directory = lab.path().join(name);
    std::fs::create_dir_all(&directory).expect("create the directory");
    std::fs::write(directory.join("Dockerfile"), dockerfile).expect("write the file");
    directory
}

/// Writes `files` files of a few kilobytes, 100 per directory.
fn write_files(directory: &Path, files: usize) {
    for number in 0..files {
        let parent = match files > 100 {
            true => directory.join(format!("part-{}", number / 100)),
            false => directory.to_owned(),
        };
        std::fs::create_dir_all(&parent).expect("create the directory");
        let text = format!("this is line {number}\n").repeat(50 + number % 100);
        std::fs::write(parent.join(format!("file-{number}")), text).expect("write the file");
    }
}

/// Removes the built image and prunes the build cache.
async fn clear_cache(host: &dyn Host) {
    if let Err(error) = host.remove_image(TAG, true).await {
        assert_eq!(error.kind(), orc_base::Kind::NotFound, "{error}");
    }
    let prune = CachePrune {
        all: true,
        ..CachePrune::default()
    };
    host.prune_build_cache(&prune)
        .await
        .expect("prune the build cache");
    sync_disk();
}

fn sync_disk() {
    run(&mut Command::new("sync")).ok();
}

async fn build(host: &dyn Host, context: &Path) -> BuildStats {
    sync_disk();
    let spec = BuildSpec {
        context: ContextSource::Directory {
            path: context.to_owned(),
            identity: None,
        },
        tags: vec![TAG.into()],
        ..BuildSpec::default()
    };
    let start = Instant::now();
    let archive = None;
    let mut events = host
        .build_image(BuildRequest {
            spec,
            archive,
            session: None,
        })
        .await
        .expect("start the build");
    let (mut planned, mut started_at, mut steps) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
    let (mut cached, mut image) = (0, None);
    let (mut planned_at, mut step_at) = (start, start);
    while let Some(event) = events.next().await {
        match event.expect("read a build event") {
            BuildEvent::Planned(steps) => {
                planned = steps;
                planned_at = Instant::now();
            }
            BuildEvent::Step { step, state, time } => match state {
                StepState::Running => drop(started_at.insert(step, time)),
                StepState::Cached => cached += 1,
                StepState::Done => {
                    let text = planned[step].text.clone();
                    step_at = Instant::now();
                    steps.insert(step, (text, time.since(started_at[&step])));
                }
                StepState::Failed { .. } | StepState::Cancelled => {}
            },
            BuildEvent::Built { image: id } => image = Some(id),
            _ => {}
        }
    }
    let (time, export_time) = (start.elapsed(), step_at.elapsed());
    assert!(image.is_some(), "the build produced no image");
    BuildStats {
        time,
        planning: planned_at - start,
        export: export_time,
        steps,
        cached,
    }
}

/// Times an `orc build` process.
fn time_cli_build(lab: &Lab, context: &Path) -> Duration {
    sync_disk();
    let context = context.display().to_string();
    let start = Instant::now();
    lab.orc(["build", "-q", "-t", TAG, &context]).ok();
    start.elapsed()
}
