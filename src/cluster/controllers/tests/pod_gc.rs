//! Pod garbage collector tests.

use super::{check, decide};
use crate::control::pod_gc::PodGc;

#[test]
fn deletes_pods_that_no_node_will_finish() {
    let controller = PodGc::default();
    check(
        &controller,
        "pod default/a",
        "pod default/a node=gone phase=Running",
        "?node-gone",
    );
    check(
        &controller,
        "pod default/a",
        "pod default/a leaving finalizer=x",
        "?unplaced",
    );
    let out_of_service =
        "node n1 taint:node.kubernetes.io/out-of-service:NoExecute\n pod default/a node=n1 leaving";
    check(&controller, "pod default/a", out_of_service, "?out");
    let running = out_of_service.replace("node n1", "node n1 condition:Ready=True");
    check(&controller, "pod default/a", &running, "");
    check(
        &controller,
        "pod default/a",
        "node n1\n pod default/a node=n1 leaving",
        "",
    );
    check(&controller, "pod default/a", "pod default/a", "");
}

#[test]
fn limits_number_of_terminated_pods() {
    let controller = PodGc { max_terminated: 2 };
    let state = "
        pod default/a phase=Succeeded age=30
        pod default/b phase=Failed age=50
        pod default/c phase=Succeeded age=10
        pod default/d phase=Running age=90";
    let found = decide(&controller, "pod /", state);
    assert_eq!(
        found,
        "delete Pod default/b grace=0s  (more than 2 terminated pods)"
    );
    let evicted = state.replace("Succeeded age=10", "Failed status:reason=Evicted age=10");
    assert!(decide(&controller, "pod /", &evicted).starts_with("delete Pod default/c"));
}
