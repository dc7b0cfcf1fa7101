//! Tests HTTP routes on a host and on a cluster, with nginx as the application, curl as the client and Pebble
//! as the CA.

use orc_transcript::replay;

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

pub(super) fn run_transcripts(lab: &Lab, sessions: &[&str]) {
    let texts = [include_str!("routes/prelude.txt")].iter().chain(sessions);
    let mut shell = lab.command(["bash"]);
    shell.env("SOURCE", env!("CARGO_MANIFEST_DIR"));
    replay(
        &mut shell,
        lab.path().join("work"),
        &texts.map(|text| (*text).to_owned()).collect::<Vec<_>>(),
    );
}

#[test]
fn a_host_serves_the_routes_of_its_projects() {
    run_transcripts(&Lab::new("routes"), &[include_str!("routes/host.txt")]);
}

#[test]
fn access_restrictions_apply_on_host_and_cluster() {
    let checks = include_str!("routes/protected/checks.txt");
    let certificates = include_str!("routes/protected/certificates.txt");
    let sessions = [
        include_str!("routes/protected/host.txt"),
        certificates,
        checks,
        include_str!("routes/protected/cluster.txt"),
        certificates,
        checks,
        "$ stop_webhook; orc rm -f cdn >/dev/null; orc swarm leave --force >/dev/null",
    ];
    run_transcripts(&Lab::new("routes"), &sessions);
}

#[test]
fn acme_follows_renewal_information_and_rate_limits() {
    run_transcripts(
        &Lab::with_busybox("routes"),
        &[include_str!("routes/acme.txt")],
    );
}

#[test]
fn no_request_fails_through_updates_and_restarts() {
    run_transcripts(&Lab::new("routes"), &[include_str!("routes/updates.txt")]);
}

#[test]
fn defaults_keep_routes_private_on_host_and_cluster() {
    let sessions = ["host", "checks", "cluster", "checks", "end"].map(|name| {
        let path = format!("{}/tests/e2e/routes/private/{name}.txt", crate::REPOSITORY);
        std::fs::read_to_string(&path).expect(&path)
    });
    run_transcripts(
        &Lab::with_busybox("routes"),
        &sessions.each_ref().map(String::as_str),
    );
}

#[test]
fn every_node_serves_the_routes_of_a_cluster() {
    let sessions = [
        include_str!("routes/cluster.txt"),
        include_str!("routes/kubernetes.txt"),
    ];
    run_transcripts(Cluster::new("routes", 1, 1).host(), &sessions);
}
