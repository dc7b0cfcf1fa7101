//! Pull and unpack of two images from the real `docker-registry`, and how much memory that takes.
//!
//! The baseline is `igzip | tar x`, two layers at a time, which neither downloads, verifies nor syncs. Every round
//! gets a daemon and a data root of its own. Nothing is deleted before the end: ext4 makes files several times slower
//! right after as many were removed. That takes 7 GB of disk.

mod images;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use self::images::{Layout, Shape};
use crate::measure::{figure, median};
use crate::support::lab::{Lab, run, until};
use crate::support::registry::Registry;

/// How often each side runs, in turns.
const ROUNDS: usize = 3;

const SHAPES: [Shape; 2] = [
    // 105 MB as it is moved.
    Shape {
        name: "one",
        layers: 1,
        files: 6_000,
        layer_bytes: 300_000_000,
    },
    Shape {
        name: "ten",
        layers: 10,
        files: 5_600,
        layer_bytes: 50_000_000,
    },
];

pub(crate) fn main() {
    let lab = Lab::new("bench-pull");
    let registry = Registry::start(&lab);
    for shape in &SHAPES {
        let layout = images::make(lab.path(), shape).expect("an image");
        let name = registry.name(&format!("bench/{}:1", shape.name));
        let source = format!("oci:{}", layout.directory.display());
        let target = format!("docker://{name}");
        lab.host([
            "skopeo",
            "copy",
            "-q",
            "--dest-tls-verify=false",
            &source,
            &target,
        ])
        .ok();
        compare(&lab, shape, &layout, &name);
    }
}

fn compare(lab: &Lab, shape: &Shape, layout: &Layout, name: &str) {
    let (mut igzip, mut orc, mut peak) = (Vec::new(), Vec::new(), 0);
    let mut writeback = Vec::new();
    for round in 0..ROUNDS {
        let place = |side: &str| lab.path().join(format!("{}-{side}-{round}", shape.name));
        igzip.push(timed(|| unpack_all(layout, &place("igzip"))));
        let start = Instant::now();
        run(&mut Command::new("sync")).ok();
        writeback.push(start.elapsed());
        let (time, kib) = pull(lab, name, &place("orc"));
        orc.push(time);
        peak = peak.max(kib);
    }
    let [ours, theirs, sync] = [orc, igzip, writeback].map(|times| median(&times).as_secs_f64());
    let details = format!(
        "{ours:.2} s / {theirs:.2} s, whose sync would add {sync:.2} s; {} files, {} MB, {} MB unpacked; peak RSS {} MiB",
        shape.layers * shape.files,
        layout.packed_bytes / 1_000_000,
        layout.bytes / 1_000_000,
        peak / 1024
    );
    let (layers, target) = if shape.layers == 1 {
        ("layer", "<= 0.85")
    } else {
        ("layers", "<= 1")
    };
    let title = format!("pull of {} {layers}: orc / igzip and tar", shape.name);
    figure(&title, ours / theirs, "x", target, &details);
}

/// How long `work` takes on a disk that has nothing else left to write.
fn timed(work: impl FnOnce()) -> Duration {
    run(&mut Command::new("sync")).ok();
    let start = Instant::now();
    work();
    start.elapsed()
}

fn unpack_all(layout: &Layout, place: &Path) {
    std::fs::create_dir_all(place).expect("a directory");
    let script = r#"printf '%s\0' "$@" | xargs -0 -P2 -n1 sh -c 'igzip -dc <"$0" | tar x -C "$(mktemp -dp .)"'"#;
    run(Command::new("sh")
        .args(["-c", script, "sh"])
        .args(&layout.layers)
        .current_dir(place))
    .ok();
}

/// Pulls with a daemon of its own; the time from the command to its end, and the most memory that the
/// daemon took, in KiB.
fn pull(lab: &Lab, name: &str, place: &Path) -> (Duration, u64) {
    let orc = |args: &[&str]| {
        let mut command = lab.command(std::iter::once("orc").chain(args.iter().copied()));
        command
            .env("ORC_DATA_ROOT", place.join("data"))
            .env("ORC_RUN_ROOT", place.join("run"))
            .env(
                "DOCKER_HOST",
                format!("unix://{}", place.join("run/orc.sock").display()),
            );
        command
    };
    std::fs::create_dir_all(place).expect("a directory");
    // Starts the daemon.
    run(&mut orc(&["images"])).ok();
    let time = timed(|| {
        run(&mut orc(&["pull", "-q", name])).ok();
    });
    let peak = peak_kib(&place.join("run/orc.lock"));
    run(&mut orc(&["daemon", "stop"])).ok();
    (time, peak)
}

/// The peak resident set size of the process in a lock file (proc_pid_status(5)).
fn peak_kib(lock: &PathBuf) -> u64 {
    let pid = until("the daemon writes its pid", || {
        std::fs::read_to_string(lock).ok()
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.trim()))
        .expect("the daemon's status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number
        .and_then(|number| number.parse().ok())
        .expect("a number")
}
