//! The real `kubectl` against a whole cluster: what people type, and what they read.
//!
//! Each session is a file in `kubectl/`, written as it looks in a terminal (`support::session`), and has a
//! namespace and a directory of its own.

use std::path::Path;

use crate::e2e::cluster::CLUSTER;
use crate::support::cluster::{Cluster, Shared};
use crate::support::lab::Lab;
use crate::support::session::replay;

/// For sessions that change the API, or that listen on the only manager.
static SMALL: Shared = Shared::new("small", 1, 1);

/// Gives the session's kubectl a namespace of its own by default.
const BEGIN: &str = "\
$ export KUBECACHEDIR=$PWD/../kubectl-cache
$ cp $KUBECONFIG config && export KUBECONFIG=$PWD/config
$ kubectl create namespace NAME && kubectl config set-context --current --namespace=NAME
…
";
const END: &str = "
$ kubectl delete namespace NAME --wait=false
…
";

#[track_caller]
fn plays(cluster: &Cluster, name: &str) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/cluster/kubectl");
    let text = std::fs::read_to_string(tests.join(format!("{name}.txt"))).expect("a session");
    let namespace = format!("kubectl-{name}");
    let directory = cluster.host().path().join(&namespace);
    let mut bash = cluster
        .host()
        .command(["orc", "lab", "exec", "n1", "--", "bash"]);
    let around = |text: &str| text.replace("NAME", &namespace);
    let root = env!("CARGO_MANIFEST_DIR");
    let paths = format!(
        "$ SESSIONS='{}' EXAMPLES='{root}/kubernetes-examples'\n",
        tests.display()
    );
    replay(
        &mut bash,
        directory,
        &[around(BEGIN), paths, text, around(END)],
    );
}

#[test]
fn applies() {
    plays(&CLUSTER.get(), "apply");
}

#[test]
fn creates() {
    plays(&CLUSTER.get(), "create");
}

#[test]
fn deletes() {
    plays(&CLUSTER.get(), "delete");
}

#[test]
fn grants_roles() {
    plays(&CLUSTER.get(), "rbac");
}

#[test]
fn keeps_state() {
    plays(&CLUSTER.get(), "stateful");
}

#[test]
fn describes() {
    plays(&CLUSTER.get(), "describe");
}

#[test]
fn gets() {
    plays(&CLUSTER.get(), "get");
}

#[test]
fn refuses() {
    plays(&CLUSTER.get(), "refusals");
}

#[test]
fn reaches_into_pods() {
    plays(&CLUSTER.get(), "exec");
}

#[test]
fn rolls_out() {
    plays(&CLUSTER.get(), "rollout");
}

#[test]
fn runs_jobs() {
    plays(&CLUSTER.get(), "jobs");
}

#[test]
fn tells_logs() {
    plays(&CLUSTER.get(), "logs");
}

#[test]
fn serves_python() {
    plays(&CLUSTER.get(), "python");
}

#[test]
fn applies_limits() {
    plays(&CLUSTER.get(), "limits");
}

#[test]
fn applies_job_policies() {
    plays(&CLUSTER.get(), "job-policies");
}

#[test]
fn applies_pod_fields() {
    plays(&CLUSTER.get(), "pod-fields");
}

#[test]
fn matches_kube_apiserver_in_details() {
    plays(&CLUSTER.get(), "details");
}

#[test]
fn admits() {
    plays(&SMALL.get(), "admission");
}

#[test]
fn adds_custom_resources() {
    plays(&SMALL.get(), "custom");
}

/// Until its APIService is available, discovery fails for every client of the cluster.
#[test]
fn adds_extensions() {
    plays(&Cluster::new("extension", 1, 0), "extension");
}

#[test]
fn autoscales() {
    plays(&SMALL.get(), "autoscale");
}

#[test]
fn allows_by_network_policy() {
    plays(&SMALL.get(), "network-policy");
}

#[test]
fn accepts_proxies_and_old_protocols() {
    plays(&SMALL.get(), "proxy");
}

/// The manager has a configuration file of its own.
#[test]
fn accepts_other_users() {
    let lab = Lab::with_busybox("users");
    let mut bash = lab.command(["bash"]);
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/cluster/kubectl");
    bash.env("SESSIONS", tests);
    let session = [include_str!("kubectl/users.txt").to_owned()];
    replay(&mut bash, lab.path().join("work"), &session);
}

/// Others would miss a node that is drained, so this has a cluster of its own.
#[test]
fn tends_nodes() {
    let cluster = Cluster::new("nodes", 1, 1);
    plays(&cluster, "disruption");
    plays(&cluster, "nodes");
}
