//! Measures the time and memory to pull and run two images from a real `docker-registry`.
//!
//! The baseline is `igzip | tar x`, two layers at a time, which does not download, verify or sync. Every
//! round gets its own daemon and data root. Nothing is deleted until the end, because ext4 creates files
//! several times slower after a mass deletion. This needs 7 GB of disk.

mod images;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use self::images::{ImageSpec, Layout};
use crate::measure::{median, report_metric};
use crate::support::lab::{Lab, run, wait_until};
use crate::support::registry::Registry;

/// Alternating rounds of orc and the baseline.
const ROUNDS: usize = 3;

const IMAGES: [ImageSpec; 2] = [
    // 105 MB compressed.
    ImageSpec {
        name: "one",
        layers: 1,
        files: 6_000,
        layer_bytes: 300_000_000,
    },
    ImageSpec {
        name: "ten",
        layers: 10,
        files: 5_600,
        layer_bytes: 50_000_000,
    },
];

pub(crate) fn main() {
    let lab = Lab::new("bench-pull");
    let registry = Registry::start(&lab);
    for spec in &IMAGES {
        let layout = images::generate(lab.path(), spec).expect("generate the image");
        let name = registry.reference(&format!("bench/{}:1", spec.name));
        let source = format!("oci:{}", layout.directory.display());
        let target = format!("docker://{name}");
        lab.exec([
            "skopeo",
            "copy",
            "-q",
            "--dest-tls-verify=false",
            &source,
            &target,
        ])
        .ok();
        compare(&lab, spec, &layout, &name);
    }
}

fn compare(lab: &Lab, spec: &ImageSpec, layout: &Layout, name: &str) {
    let (mut igzip, mut orc, mut peak) = (Vec::new(), Vec::new(), 0);
    let mut writeback = Vec::new();
    for round in 0..ROUNDS {
        let directory = |side: &str| lab.path().join(format!("{}-{side}-{round}", spec.name));
        igzip.push(timed(|| unpack_all(layout, &directory("igzip"))));
        let start = Instant::now();
        run(&mut Command::new("sync")).ok();
        writeback.push(start.elapsed());
        let (time, kib) = pull(lab, name, &directory("orc"));
        orc.push(time);
        peak = peak.max(kib);
    }
    let [orc_seconds, baseline_seconds, sync] =
        [orc, igzip, writeback].map(|times| median(&times).as_secs_f64());
    let details = format!(
        "{orc_seconds:.2} s / {baseline_seconds:.2} s, whose sync would add {sync:.2} s; {} files, {} MB, {} MB unpacked; peak RSS {} MiB",
        spec.layers * spec.files,
        layout.compressed_bytes / 1_000_000,
        layout.bytes / 1_000_000,
        peak / 1024
    );
    let (layers, target) = if spec.layers == 1 {
        ("layer", "<= 0.85")
    } else {
        ("layers", "<= 0.8")
    };
    let title = format!(
        "pull and first run of {} {layers}: orc / igzip and tar",
        spec.name
    );
    report_metric(
        &title,
        orc_seconds / baseline_seconds,
        "x",
        target,
        &details,
    );
}

/// Times `work`, after a `sync`.
fn timed(work: impl FnOnce()) -> Duration {
    run(&mut Command::new("sync")).ok();
    let start = Instant::now();
    work();
    start.elapsed()
}

fn unpack_all(layout: &Layout, directory: &Path) {
    std::fs::create_dir_all(directory).expect("create the directory");
    let script = r#"printf '%s\0' "$@" | xargs -0 -P2 -n1 sh -c 'igzip -dc <"$0" | tar x -C "$(mktemp -dp .)"'"#;
    run(Command::new("sh")
        .args(["-c", script, "sh"])
        .args(&layout.layers)
        .current_dir(directory))
    .ok();
}

/// Pulls and runs with a fresh daemon. Returns the duration and the daemon's peak RSS in KiB.
fn pull(lab: &Lab, name: &str, directory: &Path) -> (Duration, u64) {
    let orc = |args: &[&str]| {
        let mut command = lab.command(std::iter::once("orc").chain(args.iter().copied()));
        command
            .env("ORC_DATA_ROOT", directory.join("data"))
            .env("ORC_RUN_ROOT", directory.join("run"))
            .env(
                "DOCKER_HOST",
                format!("unix://{}", directory.join("run/orc.sock").display()),
            );
        command
    };
    std::fs::create_dir_all(directory).expect("create the directory");
    // Starts the daemon.
    run(&mut orc(&["images"])).ok();
    let time = timed(|| {
        run(&mut orc(&["pull", "-q", name])).ok();
        // The image has no program of its own. This one is static.
        run(&mut orc(&[
            "run",
            "--rm",
            "-v",
            "/bin/busybox:/busybox:ro",
            name,
            "/busybox",
            "true",
        ]))
        .ok();
    });
    let peak = peak_kib(&directory.join("run/orc.lock"));
    run(&mut orc(&["daemon", "stop"])).ok();
    (time, peak)
}

/// The peak resident set size of the process whose PID is in `lock` (proc_pid_status(5)).
fn peak_kib(lock: &PathBuf) -> u64 {
    let pid = wait_until("the daemon's PID file", || {
        std::fs::read_to_string(lock).ok()
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim()))
        .expect("read the daemon's /proc status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number
        .and_then(|number| number.parse().ok())
        .expect("parse the peak RSS")
}
