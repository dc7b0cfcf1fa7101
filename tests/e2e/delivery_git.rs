//! Deployment from Git.

use super::project::{cluster, host};

#[test]
fn pushes_are_released_on_a_host() {
    host("source");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn pushes_are_released_on_a_cluster() {
    cluster("source");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn bad_commits_and_webhooks_on_a_host() {
    host("source_faults");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn bad_commits_and_webhooks_on_a_cluster() {
    cluster("source_faults");
}
