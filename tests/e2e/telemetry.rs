//! Metrics, usage, log search, network traces and the restart of unhealthy containers.

use crate::support::cluster::Cluster;
use crate::support::lab::Lab;
use crate::support::session::replay;

fn play_on_host(session: &str) {
    let lab = Lab::with_busybox("telemetry");
    play(&lab, session);
}

fn play(lab: &Lab, session: &str) {
    let texts = [include_str!("telemetry/prelude.txt"), session].map(str::to_owned);
    replay(&mut lab.command(["bash"]), lab.path().join("work"), &texts);
}

#[test]
fn prometheus_scrapes_containers() {
    play_on_host(include_str!("telemetry/prometheus.txt"));
}

#[test]
fn usage_matches_the_kernel_and_survives_a_crash() {
    play_on_host(include_str!("telemetry/usage.txt"));
}

#[test]
fn logs_are_searched_by_service_time_and_pattern() {
    play_on_host(include_str!("telemetry/logs.txt"));
}

#[test]
fn a_trace_names_what_stops_a_connection() {
    play_on_host(include_str!("telemetry/trace.txt"));
}

#[test]
fn an_unhealthy_container_restarts_if_asked() {
    play_on_host(include_str!("telemetry/health.txt"));
}

#[test]
fn a_manager_answers_for_all_nodes() {
    play(
        Cluster::new("telemetry", 1, 2).host(),
        include_str!("telemetry/cluster.txt"),
    );
}
