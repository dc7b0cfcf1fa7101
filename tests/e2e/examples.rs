//! Tests that each example project prints what its `expect.txt` shows and leaks nothing.
//!
//! The transcript runs in a writable copy of the project's directory.

use std::path::{Path, PathBuf};

use orc_transcript::{Format, Shell, Step};

use crate::support::lab::Lab;

pub(crate) fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("compose-examples")
        .join(name)
}

/// The steps of an example's `expect.txt`, in a copy of the example below the shell's current directory.
pub(crate) fn example_steps(name: &str) -> Vec<Step> {
    let text = std::fs::read_to_string(example(name).join("expect.txt")).expect("read expect.txt");
    let enter = format!("$ cp -r \"$SOURCE/compose-examples/{name}\" .\n$ cd {name}");
    println!("example {name}");
    [&enter, &text, "$ cd .."]
        .into_iter()
        .flat_map(|text| orc_transcript::steps(text, Format::Stdout))
        .collect()
}

fn check_example(lab: &Lab, name: &str) {
    let before = lab.snapshot();
    run_example(lab, name);
    before.assert_no_leaks(lab);
}

fn run_example(lab: &Lab, name: &str) {
    let mut bash = lab.command(["bash"]);
    Shell::new(bash.env("SOURCE", crate::REPOSITORY), lab.path()).run(&example_steps(name));
}

#[test]
fn every_example_is_run() {
    let this = include_str!("examples.rs");
    let directory = example("");
    for entry in std::fs::read_dir(directory).expect("list the examples") {
        let entry = entry.expect("read the directory entry");
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_run = this.contains(&format!(", \"{name}\");"))
            || PYTHON_AND_REDIS_EXAMPLES.contains(&&*name);
        assert!(
            is_run || !entry.path().is_dir(),
            "no test runs the example {name}"
        );
    }
}

/// The examples that need Python or Redis. They share a host, because importing the images takes longer than
/// running them.
const PYTHON_AND_REDIS_EXAMPLES: [&str; 6] = [
    "counter",
    "visits",
    "flask-dev",
    "migrate",
    "volumes",
    "workers",
];

#[test]
fn python_and_redis_examples() {
    let lab = Lab::with_busybox("servers");
    lab.import("python", "example/python:bookworm");
    lab.import("redis", "example/redis:7");
    for name in PYTHON_AND_REDIS_EXAMPLES {
        check_example(&lab, name);
    }
}

#[test]
fn hello() {
    check_example(&Lab::with_busybox("hello"), "hello");
}

#[test]
fn production() {
    // As for `routes`.
    run_example(&Lab::with_busybox("production"), "production");
}

#[test]
fn health() {
    check_example(&Lab::with_busybox("health"), "health");
}

#[test]
fn provider() {
    check_example(&Lab::with_busybox("provider"), "provider");
}

#[test]
fn scale() {
    check_example(&Lab::with_busybox("scale"), "scale");
}

#[test]
fn contexts() {
    check_example(&Lab::with_busybox("contexts"), "contexts");
}

#[test]
fn limits() {
    check_example(&Lab::with_busybox("limits"), "limits");
}

#[test]
fn monitoring() {
    check_example(&Lab::with_busybox("monitoring"), "monitoring");
}

#[test]
fn networks() {
    check_example(&Lab::with_busybox("networks"), "networks");
}

#[test]
fn overrides() {
    check_example(&Lab::with_busybox("overrides"), "overrides");
}

#[test]
fn profiles() {
    check_example(&Lab::with_busybox("profiles"), "profiles");
}

#[test]
fn reuse() {
    check_example(&Lab::with_busybox("reuse"), "reuse");
}

#[test]
fn secrets() {
    check_example(&Lab::with_busybox("secrets"), "secrets");
}

#[test]
fn sidecar() {
    check_example(&Lab::with_busybox("sidecar"), "sidecar");
}

#[test]
fn watch() {
    check_example(&Lab::with_busybox("watch"), "watch");
}

#[test]
fn hooks() {
    check_example(&Lab::with_busybox("hooks"), "hooks");
}

#[test]
fn ipv6() {
    check_example(&Lab::with_busybox("ipv6"), "ipv6");
}

#[test]
fn rolling() {
    check_example(&Lab::with_busybox("rolling"), "rolling");
}

#[test]
fn routes() {
    // The local CA and the access log outlive the project, so this has no leak check.
    run_example(&Lab::with_busybox("routes"), "routes");
}
