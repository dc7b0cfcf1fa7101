//! Node lifecycle controller tests.

use super::{check, decide};
use crate::control::node::NodeController;

const NODE: &str = "node n1";
const OTHER_NODE: &str = "node n2 condition:Ready=True status:allocatable.pods=\"2\"";
const UNREACHABLE: &str = "taint:node.kubernetes.io/unreachable:NoSchedule";

fn controller() -> NodeController {
    NodeController::default()
}

#[test]
fn missed_heartbeats_set_conditions_to_unknown() {
    let state = format!(
        "node n1 condition:Ready=True condition:DiskPressure=False\n{OTHER_NODE}\nheard n1 7"
    );
    check(&controller(), NODE, &state, "look again in 1 s");
    check(
        &controller(),
        NODE,
        &state.replace("n1 7", "n1 8"),
        "?unknown",
    );
}

#[test]
fn taints_follow_node_conditions() {
    let state = format!("node n1 condition:Ready=Unknown taint:mine:NoSchedule\n{OTHER_NODE}");
    check(&controller(), NODE, &state, "?taints");
    let state = format!(
        "node n1 condition:Ready=True unschedulable condition:MemoryPressure=True \
        taint:mine:NoSchedule {UNREACHABLE} taint:node.kubernetes.io/unreachable:NoExecute\n{OTHER_NODE}"
    );
    check(&controller(), NODE, &state, "?untaints");
}

#[test]
fn evicts_pods_when_toleration_expires() {
    let taints = format!("{UNREACHABLE}@5 taint:node.kubernetes.io/unreachable:NoExecute@5");
    let state = format!(
        "node n1 condition:Ready=Unknown {taints}\n{OTHER_NODE}
        pod default/a node=n1 phase=Running ready owner=rs/web
        pod default/b node=n1 phase=Running tolerate:node.kubernetes.io/unreachable=300
        pod default/c node=n1 phase=Running tolerate:node.kubernetes.io/unreachable
        pod default/d node=n1 phase=Succeeded
        pod default/e node=n2 phase=Running"
    );
    check(&controller(), NODE, &state, "?moves");
    // If no node sends heartbeats, the leader is probably partitioned, so nothing is evicted.
    let partitioned = decide(
        &controller(),
        NODE,
        &state.replace(
            "node n2 condition:Ready=True",
            "node n2 condition:Ready=Unknown",
        ),
    );
    assert!(!partitioned.contains("delete"), "{partitioned}");
    // A `NoExecute` taint added by a user always evicts immediately.
    let other = decide(
        &controller(),
        NODE,
        "node n1 condition:Ready=True taint:gpu:NoExecute\n pod default/a node=n1 phase=Running",
    );
    assert_eq!(other, "delete Pod default/a  (n1 has taint gpu)");
}

#[test]
fn keeps_pods_that_cannot_be_replaced() {
    let evicted = |taint: &str, pods: &[&str]| {
        let mut state = format!(
            "{OTHER_NODE}\nnode n1 label:disk=big condition:Ready=Unknown {UNREACHABLE}@100 \
             taint:node.kubernetes.io/unreachable:NoExecute@100 {taint}"
        );
        for (number, pod) in pods.iter().enumerate() {
            state += &format!("\npod default/p{number} node=n1 phase=Running {pod}");
        }
        decide(&controller(), NODE, &state)
            .matches("delete Pod")
            .count()
    };
    // The other node has capacity for two pods.
    assert_eq!(evicted("", &["owner=rs/web"; 3]), 2);
    let irreplaceable = [
        "",
        "owner=rs/db select:disk=big",
        "owner=rs/writer annotation:orc.dev/at-most-one=true",
    ];
    assert_eq!(evicted("", &irreplaceable), 0);
    assert_eq!(
        evicted("taint:orc.dev/drained:NoExecute", &irreplaceable),
        3
    );
    let tolerating = "owner=rs/db select:disk=big tolerate:node.kubernetes.io/unreachable=60";
    assert_eq!(evicted("", &[tolerating]), 1);
}
