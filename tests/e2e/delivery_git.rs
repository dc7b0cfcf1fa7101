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
fn a_token_follows_redirects_on_its_host_and_uses_the_proxy() {
    host("source_http");
}

#[test]
fn a_commit_arrives_whole_and_works_on_a_host() {
    host("source_files");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn a_commit_arrives_whole_and_works_on_a_cluster() {
    cluster("source_files");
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

#[test]
#[ignore = "needs sops: run `make guides`"]
fn the_dashboard_controls_a_source() {
    host("source_dashboard");
}

#[test]
#[ignore = "needs dockerd, sshd and sops: run `make guides`"]
fn from_docker_to_git_push_on_three_nodes() {
    let lab = crate::support::lab::Lab::new("git-push");
    super::delivery_docker::run(&lab, &["dockerd", "git_push"], None);
}

#[test]
#[ignore = "slow: run `make guides`"]
fn guards_outlast_failures_and_rollbacks() {
    host("source_guards");
    cluster("source_guards");
}

#[test]
#[ignore = "slow: run `make guides`"]
fn a_running_project_gets_a_source() {
    host("source_adoption");
}
