//! Tests that NetworkPolicies and Compose networks are enforced identically on every traffic path.
//! `policies/matrix.py` compares real packets with a model of the specification. `FIRST_SEED` and `SEEDS`
//! choose the random policies.

use orc_transcript::replay;

use super::isolation::USER_SHELL;
use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

fn transcript(name: &str) -> String {
    let path = format!("{}/tests/e2e/policies/{name}.txt", crate::REPOSITORY);
    std::fs::read_to_string(path).expect("read the transcript")
}

fn random_policies(first: u32, count: u32) -> String {
    let number = |name: &str, default: u32| {
        std::env::var(name).map_or(default, |text| {
            text.parse().expect("the variable must be a number")
        })
    };
    let first = number("FIRST_SEED", first);
    let steps: Vec<_> = (first..first + number("SEEDS", count))
        .map(|seed| format!("$ matrix apply {seed}"))
        .collect();
    steps.join("\n")
}

fn run_transcripts(lab: &Lab, shell: &[&str], texts: &[String]) {
    let mut shell = lab.command(shell);
    shell.env("SOURCE", crate::REPOSITORY);
    replay(
        &mut shell,
        lab.path(),
        &[&[transcript("prelude")], texts].concat(),
    );
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn every_path_agrees_with_the_model_on_two_nodes() {
    let cluster = Cluster::with_flags("policies", 1, 1, "--dual-stack --dispatcher-heartbeat 30s");
    let texts = [
        transcript("nodes"),
        random_policies(1, 3),
        transcript("networks"),
    ];
    run_transcripts(cluster.host(), &["bash"], &texts);
}

#[test]
fn every_path_agrees_with_the_model_without_root() {
    let texts = [
        transcript("rootless"),
        random_policies(4, 1),
        transcript("leave"),
    ];
    run_transcripts(&Lab::new("policies-rootless"), USER_SHELL, &texts);
}

/// `policies/reach.py` reads the expected answers from SECURITY.md.
#[test]
fn who_reaches_what_equals_the_security_policy() {
    let cluster = Cluster::with_flags("reach", 1, 1, "--dual-stack --dispatcher-heartbeat 30s");
    cluster.import("n2");
    run_transcripts(cluster.host(), &["bash"], &[transcript("reach")]);
}
