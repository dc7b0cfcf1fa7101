//! Tests federations, cloud providers, and the Mesos and Marathon APIs with their Python clients. The
//! transcripts use the helpers of `project`.

use super::project::{host, run_transcript};
use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

#[test]
#[ignore = "slow: `make slow` runs it"]
fn a_group_of_clusters_releases_and_fails_over() {
    run_transcript(&Lab::new("federation"), "host", "../platforms/federation");
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn a_cloud_controller_owns_nodes_and_load_balancers() {
    run_transcript(&Lab::new("cloud"), "host", "../platforms/cloud");
}

#[test]
fn every_endpoint_authorizes_and_bounds_its_body() {
    host("../platforms/endpoints");
}

#[test]
fn marathon_clients_manage_apps() {
    host("../platforms/marathon");
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn mesos_frameworks_share_a_node() {
    host("../platforms/mesos");
}

#[test]
fn mesos_frameworks_survive_a_leader_change() {
    run_transcript(
        Cluster::new("mesos", 3, 0).host(),
        "cluster",
        "../platforms/mesos_failover",
    );
}
