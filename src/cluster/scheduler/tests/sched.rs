//! Scheduler tests: placements, rejection messages and invariants.

use orc_reconcile::fake::object;
use proptest::prelude::*;

use crate::{Assignments, PodInfo, Resources, decide, unschedulable};

/// Parses `text` into a scheduler cache and the pending pods, in input order.
fn parse_state(text: &str) -> (Assignments, Vec<PodInfo>) {
    let mut assignments = Assignments::new();
    let mut pending = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (kind, value) = object(line);
        match kind.name {
            "Node" => assignments.set_node(&serde_json::from_value(value).unwrap()),
            "Namespace" => {
                let namespace: k8s_openapi::api::core::v1::Namespace =
                    serde_json::from_value(value).unwrap();
                assignments.set_namespace(
                    namespace.metadata.name.as_deref().unwrap(),
                    namespace.metadata.labels.as_ref(),
                );
            }
            _ => {
                let pod: k8s_openapi::api::core::v1::Pod = serde_json::from_value(value).unwrap();
                let bound = pod
                    .spec
                    .as_ref()
                    .is_some_and(|spec| spec.node_name.is_some());
                match bound {
                    true => assignments.set_pod(&pod),
                    false => pending.push(PodInfo::new(&pod)),
                }
            }
        }
    }
    (assignments, pending)
}

/// Asserts where the pending pods are placed, or why they are not.
#[track_caller]
fn check(text: &str, expected: &str) {
    let (mut assignments, pending) = parse_state(text);
    let placed = decide(&mut assignments, pending, 7);
    let lines = placed.into_iter().map(|placement| {
        let name = placement.pod_info.name.clone();
        match placement.outcome {
            Ok(chosen) => format!("{name} → {} ({} fit)", chosen.node, chosen.feasible),
            Err(reason) => format!("{name}: {reason}"),
        }
    });
    let found = lines.collect::<Vec<_>>().join("\n");
    let expected = expected
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let expected = expected.collect::<Vec<_>>().join("\n");
    assert!(
        found == expected,
        "actual:\n{found}\n\nexpected:\n{expected}\n"
    );
}

#[test]
fn summarizes_rejections() {
    check(
        "node n1 cpu=4 memory=1Gi
         node n2 cpu=4 memory=1Gi
         node n3 cpu=4 memory=8Gi unschedulable
         pod default/full node=n1 memory=600Mi
         pod default/also node=n2 memory=600Mi
         pod default/new memory=512Mi",
        "new: 0 of 3 nodes fit: 2 lack memory (need 512 MiB), 1 is drained",
    );
    check(
        "node n1 cpu=4 memory=1Gi taint:gpu=yes:NoSchedule
         node n2 cpu=4 memory=1Gi label:disk=hdd
         node n3 cpu=500m memory=1Gi label:disk=ssd
         node n4 cpu=4 memory=1Gi label:disk=ssd pods=1
         node n5 cpu=4 memory=1Gi label:disk=ssd
         pod default/a node=n4
         pod default/b node=n5 port=8080
         pod default/new cpu=1 select:disk=ssd port=8080",
        "new: 0 of 5 nodes fit: 1 has untolerated taint gpu=yes:NoSchedule, 1 lacks label disk=ssd, 1 lacks cpu (need 1), 1 is at the pod limit, 1 has port 8080/TCP in use",
    );
    check("pod default/new", "new: no nodes available");
}

#[test]
fn explains_every_node_and_the_smallest_change() {
    let (mut assignments, pending) = parse_state(
        "node n1 cpu=4 memory=1Gi unschedulable taint:gpu=yes:NoSchedule
         node n2 cpu=4 memory=4Gi
         node n3 cpu=4 memory=8Gi
         pod default/a node=n2 memory=3Gi
         pod default/b node=n3 memory=7Gi
         pod default/new memory=2Gi",
    );
    let explanation = unschedulable::explain(&mut assignments, &pending[0]);
    assert_eq!(
        explanation.to_string(),
        "0 of 3 nodes fit: 2 lack memory (need 2 GiB), 1 is drained\n  \
         n1: is drained; has untolerated taint gpu=yes:NoSchedule; lacks memory: needs 2 GiB, 1 GiB of 1 GiB free\n  \
         n2: lacks memory: needs 2 GiB, 1 GiB of 4 GiB free\n  \
         n3: lacks memory: needs 2 GiB, 1 GiB of 8 GiB free\n\
         would fit with an additional 1 GiB memory on n2"
    );
}

#[test]
fn honors_affinity_anti_affinity_and_spread() {
    let nodes = "node n1 cpu=4 memory=8Gi label:zone=a label:host=n1
         node n2 cpu=4 memory=8Gi label:zone=a label:host=n2
         node n3 cpu=4 memory=8Gi label:zone=b label:host=n3\n";
    let apart = "pod default/a label:app=db apart=app=db@host
         pod default/b label:app=db apart=app=db@host
         pod default/c label:app=db apart=app=db@host
         pod default/d label:app=db apart=app=db@host
         pod default/e label:app=db";
    let (mut assignments, pending) = parse_state(&format!("{nodes}{apart}"));
    let placed = decide(&mut assignments, pending, 7);
    let mut chosen_nodes: Vec<&str> = placed
        .iter()
        .filter_map(|p| p.outcome.as_ref().ok())
        .map(|c| c.node.as_str())
        .collect();
    chosen_nodes.sort_unstable();
    assert_eq!(chosen_nodes, ["n1", "n2", "n3"]);
    assert_eq!(
        placed[3].outcome,
        Err("0 of 3 nodes fit: 3 do not match the pod's anti-affinity rules".to_owned())
    );
    // A pod without anti-affinity is still excluded by the anti-affinity of existing pods.
    assert_eq!(
        placed[4].outcome,
        Err("0 of 3 nodes fit: 3 conflict with an existing pod's anti-affinity".to_owned())
    );
    check(
        &format!(
            "{nodes}
         pod default/cache node=n3 label:app=cache
         pod default/web together=app=cache@zone
         pod default/lone together=app=nobody@zone
         pod default/self label:app=self together=app=self@zone"
        ),
        "lone: 0 of 3 nodes fit: 3 do not match the pod's affinity rules
         self → n3 (3 fit)
         web → n3 (1 fit)",
    );
    check(
        &format!(
            "{nodes}
         pod default/x1 node=n1 label:app=s
         pod default/y label:app=s spread=app=s@zone
         pod default/z label:app=s spread=app=s@rack"
        ),
        "y → n3 (1 fit)
         z: 0 of 3 nodes fit: 3 lack label rack",
    );
}

#[test]
fn honors_priority_and_tolerations() {
    check(
        "node n1 cpu=1 memory=1Gi taint:gpu=yes:NoSchedule
         pod default/a cpu=1 tolerate:gpu
         pod default/b cpu=1 tolerate:gpu priority=10",
        "b → n1 (1 fit)
         a: 0 of 1 node fits: 1 lacks cpu (need 1)",
    );
    // A pod runs on a drained node only if it tolerates the `unschedulable` taint.
    check(
        "node n1 cpu=1 memory=1Gi unschedulable taint:node.kubernetes.io/unschedulable:NoSchedule
         pod default/a cpu=1
         pod default/b cpu=1 tolerate:node.kubernetes.io/unschedulable",
        "a: 0 of 1 node fits: 1 is drained
         b → n1 (1 fit)",
    );
}

#[test]
fn spreads_siblings_over_nodes() {
    let pods: String = (0..9)
        .map(|n| format!("pod default/p{n} owner=rs/web cpu=100m\n"))
        .collect();
    let (mut assignments, pending) = parse_state(&format!(
        "node n1 cpu=4 memory=8Gi\nnode n2 cpu=8 memory=8Gi\nnode n3 cpu=16 memory=8Gi\n{pods}"
    ));
    decide(&mut assignments, pending, 1);
    for node in ["n1", "n2", "n3"] {
        let (_, used) = assignments.node_resources(node).unwrap();
        assert_eq!(used.cpu_milli, 300, "{node}");
    }
}

#[test]
fn tracks_resources_as_pods_and_nodes_change() {
    let (mut assignments, _) = parse_state("node n1 cpu=1 memory=1Gi\npod default/a node=n1 cpu=1");
    let set = |assignments: &mut Assignments, line: &str| {
        let (_, value) = object(line);
        assignments.set_pod(&serde_json::from_value(value).unwrap());
    };
    let used = |assignments: &Assignments| assignments.node_resources("n1").unwrap().1.cpu_milli;
    assert_eq!(used(&assignments), 1000);
    set(
        &mut assignments,
        "pod default/a node=n1 cpu=1 phase=Succeeded",
    );
    assert_eq!(used(&assignments), 0);
    // A pod bound to a node that is not known yet, and that is then removed and re-added.
    set(&mut assignments, "pod default/b node=n2 cpu=1");
    let (_, node) = object("node n2 cpu=2 memory=1Gi");
    let node = serde_json::from_value(node).unwrap();
    assignments.set_node(&node);
    assert_eq!(assignments.node_resources("n2").unwrap().1.cpu_milli, 1000);
    assignments.remove_node("n2");
    assignments.set_node(&node);
    assert_eq!(assignments.node_resources("n2").unwrap().1.cpu_milli, 1000);
    assignments.remove_pod("pod-b");
    assert_eq!(
        assignments.node_resources("n2").unwrap().1,
        &Resources::default()
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any sequence of placements and removals, no node is overcommitted and the same seed gives the same
    /// result.
    #[test]
    fn never_overcommits_and_is_deterministic(
        nodes in proptest::collection::vec((1u32..8, 1u32..8, any::<bool>()), 1..8),
        pods in proptest::collection::vec((0u32..3000, 0u32..3000, 0u8..4, any::<bool>()), 1..60),
        seed in any::<u64>(),
    ) {
        let mut text = String::new();
        for (index, (cpu, memory, tainted)) in nodes.iter().enumerate() {
            let taint = if *tainted { "taint:t:NoSchedule" } else { "" };
            text += &format!("node n{index} cpu={cpu} memory={memory}Gi pods=10 label:zone=z{} {taint}\n", index % 3);
        }
        for (index, (cpu, memory, kind, tolerates)) in pods.iter().enumerate() {
            let extra = match kind {
                0 => "label:app=a apart=app=a@zone",
                1 => "label:app=b spread=app=b@zone",
                2 => "label:app=c together=app=c@zone port=8080",
                _ => "owner=rs/web",
            };
            let tolerates = if *tolerates { "tolerate:t" } else { "" };
            text += &format!("pod default/p{index} cpu={cpu}m memory={memory}Mi {extra} {tolerates}\n");
        }
        let run = |keep: usize| {
            let (mut assignments, mut pending) = parse_state(&text);
            let late = pending.split_off(keep.min(pending.len()));
            let mut placed = decide(&mut assignments, pending, seed);
            for removed in placed.iter().step_by(3) {
                assignments.remove_pod(&removed.pod_info.uid);
            }
            placed.extend(decide(&mut assignments, late, seed));
            let outcomes: Vec<_> = placed.iter().map(|p| (p.pod_info.name.clone(), p.outcome.clone())).collect();
            (assignments, outcomes)
        };
        let (assignments, first) = run(pods.len() / 2);
        let (_, second) = run(pods.len() / 2);
        prop_assert_eq!(first, second);
        for (index, (_, _, tainted)) in nodes.iter().enumerate() {
            let (allocatable, used) = assignments.node_resources(&format!("n{index}")).unwrap();
            prop_assert!(used.cpu_milli <= allocatable.cpu_milli && used.memory_bytes <= allocatable.memory_bytes);
            let _ = tainted;
        }
    }
}
