//! Takeovers from a real dockerd, and builds beside production. The transcripts are in `delivery/`.

use std::path::Path;

use orc_transcript::replay;

use crate::support::lab::Lab;

pub(super) fn run(lab: &Lab, names: &[&str], builder: Option<&Lab>) {
    // The daemon has to start outside the transcript's mount namespace.
    lab.orc_line("ps").ok();
    let directory = Path::new(crate::REPOSITORY).join("tests/e2e/delivery");
    let read =
        |name: &&str| std::fs::read_to_string(directory.join(format!("{name}.txt"))).expect(name);
    let mut shell = lab.command(["unshare", "--mount", "--propagation", "slave", "bash"]);
    shell.env("SOURCE", crate::REPOSITORY);
    shell.envs(builder.map(|builder| ("BUILDER", builder.run_root().join("orc.sock"))));
    replay(
        &mut shell,
        lab.path().join("work"),
        &Vec::from_iter(names.iter().map(read)),
    );
}

fn take_over(name: &str) {
    run(
        &Lab::new("takeover"),
        &["dockerd", "takeover_prelude", name],
        None,
    );
}

#[test]
#[ignore = "needs dockerd: run `make guides`"]
fn a_project_moves_from_docker_with_its_data() {
    take_over("takeover");
}

#[test]
#[ignore = "needs dockerd: run `make guides`"]
fn a_failed_takeover_returns_to_docker() {
    take_over("takeover_failures");
}

#[test]
#[ignore = "needs dockerd: run `make guides`"]
fn a_project_moves_from_docker_to_a_cluster() {
    take_over("takeover_cluster");
}

#[test]
#[ignore = "needs dockerd: run `make guides`"]
fn a_project_moves_from_docker_on_another_host() {
    take_over("takeover_remote");
}

#[test]
fn builds_yield_and_can_run_on_another_daemon() {
    let builder = Lab::new("builder");
    builder.orc_line("ps").ok();
    run(&Lab::with_busybox("build-on"), &["builds"], Some(&builder));
}

#[test]
#[ignore = "deploys more releases than a history keeps: run `make guides`"]
fn builds_leave_with_their_release() {
    run(&Lab::with_busybox("old-builds"), &["old_builds"], None);
}

#[test]
#[ignore = "needs dockerd: run `make guides`"]
fn a_takeover_from_another_checkout_misses_nothing() {
    run(
        &Lab::new("takeover"),
        &["dockerd", "takeover_elsewhere"],
        None,
    );
}
