//! Tests metrics, usage history, log search, network traces and the restart of unhealthy containers.

use orc_transcript::replay;

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

fn run_on_host(session: &str) {
    let lab = Lab::with_busybox("telemetry");
    run_transcript(&lab, session);
}

fn run_transcript(lab: &Lab, session: &str) {
    let texts = [include_str!("telemetry/prelude.txt"), session].map(str::to_owned);
    replay(&mut lab.command(["bash"]), lab.path().join("work"), &texts);
}

#[test]
fn prometheus_scrapes_containers() {
    run_on_host(include_str!("telemetry/prometheus.txt"));
}

#[test]
fn usage_matches_the_kernel_and_survives_a_crash() {
    run_on_host(include_str!("telemetry/usage.txt"));
}

#[test]
fn logs_are_searched_by_service_time_and_pattern() {
    run_on_host(include_str!("telemetry/logs.txt"));
}

#[test]
fn trace_reports_what_blocks_a_connection() {
    run_on_host(include_str!("telemetry/trace.txt"));
}

#[test]
fn unhealthy_container_restarts_if_configured() {
    run_on_host(include_str!("telemetry/health.txt"));
}

#[test]
fn manager_reports_all_nodes() {
    run_transcript(
        Cluster::new("telemetry", 1, 2).host(),
        include_str!("telemetry/cluster.txt"),
    );
}
