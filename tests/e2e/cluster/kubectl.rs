//! Tests the real `kubectl` against a cluster.
//!
//! Each test replays a terminal transcript from `kubectl/` (see `tests/transcript`) in its own namespace and
//! directory.

use std::path::Path;

use orc_transcript::replay;

use crate::e2e::cluster::CLUSTER;
use crate::support::cluster::{Cluster, SharedCluster};
use crate::support::lab::Lab;

/// For transcripts that change the API itself or listen on the only manager.
static SMALL_CLUSTER: SharedCluster = SharedCluster::new("small", 1, 1);

/// Creates the transcript's namespace and makes it kubectl's default.
const SETUP: &str = "\
$ export KUBECACHEDIR=$PWD/../kubectl-cache
$ cp $KUBECONFIG config && export KUBECONFIG=$PWD/config
$ kubectl create namespace NAME && kubectl config set-context --current --namespace=NAME
…
";
const TEARDOWN: &str = "
$ kubectl delete namespace NAME --wait=false
…
";

#[track_caller]
fn run_transcript(cluster: &Cluster, name: &str) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/cluster/kubectl");
    let text =
        std::fs::read_to_string(tests.join(format!("{name}.txt"))).expect("read the transcript");
    let namespace = format!("kubectl-{name}");
    let directory = cluster.host().path().join(&namespace);
    let mut bash = cluster
        .host()
        .command(["orc", "lab", "exec", "n1", "--", "bash"]);
    let with_namespace = |text: &str| text.replace("NAME", &namespace);
    let root = env!("CARGO_MANIFEST_DIR");
    let paths = format!(
        "$ SESSIONS='{}' EXAMPLES='{root}/kubernetes-examples'\n",
        tests.display()
    );
    replay(
        &mut bash,
        directory,
        &[with_namespace(SETUP), paths, text, with_namespace(TEARDOWN)],
    );
}

#[test]
fn apply() {
    run_transcript(&CLUSTER.get(), "apply");
}

#[test]
fn create() {
    run_transcript(&CLUSTER.get(), "create");
}

#[test]
fn delete() {
    run_transcript(&CLUSTER.get(), "delete");
}

#[test]
fn rbac() {
    run_transcript(&CLUSTER.get(), "rbac");
}

#[test]
fn stateful_workloads() {
    run_transcript(&CLUSTER.get(), "stateful");
}

#[test]
fn describe() {
    run_transcript(&CLUSTER.get(), "describe");
}

#[test]
fn get() {
    run_transcript(&CLUSTER.get(), "get");
}

#[test]
fn rejects_invalid_requests() {
    run_transcript(&CLUSTER.get(), "refusals");
}

#[test]
fn exec() {
    run_transcript(&CLUSTER.get(), "exec");
}

#[test]
fn rollout() {
    run_transcript(&CLUSTER.get(), "rollout");
}

#[test]
fn runs_jobs() {
    run_transcript(&CLUSTER.get(), "jobs");
}

#[test]
fn logs() {
    run_transcript(&CLUSTER.get(), "logs");
}

#[test]
fn python_client() {
    run_transcript(&CLUSTER.get(), "python");
}

#[test]
fn applies_limits() {
    run_transcript(&CLUSTER.get(), "limits");
}

#[test]
fn applies_job_policies() {
    run_transcript(&CLUSTER.get(), "job-policies");
}

#[test]
fn terminates_pods() {
    run_transcript(&CLUSTER.get(), "termination");
}

#[test]
fn applies_pod_fields() {
    run_transcript(&CLUSTER.get(), "pod-fields");
}

#[test]
fn matches_kube_apiserver_edge_cases() {
    run_transcript(&CLUSTER.get(), "details");
}

#[test]
fn admission() {
    run_transcript(&SMALL_CLUSTER.get(), "admission");
}

#[test]
fn adds_custom_resources() {
    run_transcript(&SMALL_CLUSTER.get(), "custom");
}

/// Until its APIService is available, discovery fails for every client of the cluster.
#[test]
fn aggregated_api_server() {
    run_transcript(&Cluster::new("extension", 1, 0), "extension");
}

/// Taints and drains nodes.
#[test]
fn applies_rare_fields() {
    run_transcript(&Cluster::new("fields", 1, 1), "rare-fields");
}

#[test]
fn autoscales() {
    run_transcript(&SMALL_CLUSTER.get(), "autoscale");
}

#[test]
fn network_policy() {
    run_transcript(&SMALL_CLUSTER.get(), "network-policy");
}

#[test]
fn accepts_proxies_and_old_protocols() {
    run_transcript(&SMALL_CLUSTER.get(), "proxy");
}

/// Needs its own lab, because the manager uses a custom configuration file.
#[test]
fn authenticates_other_users() {
    let lab = Lab::with_busybox("users");
    let mut bash = lab.command(["bash"]);
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/cluster/kubectl");
    bash.env("SESSIONS", tests);
    let session = [include_str!("kubectl/users.txt").to_owned()];
    replay(&mut bash, lab.path().join("work"), &session);
}

/// Uses its own cluster, because draining a node would disturb other tests.
#[test]
fn node_maintenance() {
    let cluster = Cluster::new("nodes", 1, 1);
    run_transcript(&cluster, "disruption");
    run_transcript(&cluster, "nodes");
}
