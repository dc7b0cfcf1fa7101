//! The master's cache of nodes and pods, and the free resources that follow from it. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_kube::json::items;
use orc_kube::resources::{parse_list, pod_total};
use orc_kube::{Object, WatchEvent};

use crate::pods;
use crate::scheduler::resources::Scalars;
use crate::scheduler::task::Task;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: BTreeMap<String, Object>,
    /// By UID.
    pods: BTreeMap<String, PodEntry>,
}

struct PodEntry {
    revision: u64,
    /// Empty while the pod has no node. A task counts on its agent even before it is bound.
    node: String,
    /// `None` once the pod has terminated.
    requests: Option<Scalars>,
    ports: Vec<u16>,
    is_unschedulable: bool,
    task: Option<Task>,
}

/// A node that accepts tasks.
pub(super) struct Capacity {
    pub(super) total: Scalars,
    pub(super) free: Scalars,
    pub(super) used_ports: BTreeSet<u16>,
    used_by_tasks: Scalars,
    free_pods: i64,
}

impl Cluster {
    pub(super) fn apply(&mut self, event: &WatchEvent) {
        let object = event.object();
        match (object.kind(), event) {
            (_, WatchEvent::Bookmark(_)) => {}
            ("Node", WatchEvent::Deleted(_)) => drop(self.nodes.remove(object.name())),
            ("Node", _) => drop(self.nodes.insert(object.name().into(), object.clone())),
            ("Pod", WatchEvent::Deleted(_)) => drop(self.pods.remove(object.uid())),
            ("Pod", _) => self.set_pod(object),
            _ => {}
        }
    }

    /// The result of a write may arrive before older watch events, which are then ignored.
    pub(super) fn set_pod(&mut self, pod: &Object) {
        let revision = pod.resource_version().parse().unwrap_or(0);
        if self
            .pods
            .get(pod.uid())
            .is_some_and(|known| known.revision > revision)
        {
            return;
        }
        let task = Task::from_pod(pod);
        let ports = pod
            .list(&["spec", "containers"])
            .iter()
            .flat_map(|container| items(container, "ports"));
        let ports = ports.filter_map(|port| u16::try_from(port["hostPort"].as_u64()?).ok());
        let is_unschedulable = pods::condition(pod, "PodScheduled")["reason"] == "Unschedulable";
        let entry = PodEntry {
            revision,
            node: match (pod.text(&["spec", "nodeName"]), &task) {
                ("", Some(task)) if !is_unschedulable => task.record.agent.clone(),
                (node, _) => node.into(),
            },
            requests: (!pods::is_terminated(pod))
                .then(|| Scalars::from_list(&pod_total(pod.get(&["spec"]), "requests"))),
            ports: ports
                .chain(
                    task.iter()
                        .flat_map(|task| task.record.ports.iter().copied()),
                )
                .collect(),
            is_unschedulable,
            task,
        };
        self.pods.insert(pod.uid().into(), entry);
    }

    /// All tasks, each with the resources that it holds.
    pub(super) fn tasks(&self) -> impl Iterator<Item = (&Task, Scalars)> {
        self.pods
            .values()
            .filter_map(|pod| Some((pod.task.as_ref()?, pod.requests.unwrap_or_default())))
    }

    /// The incomplete tasks of the framework with this ConfigMap, by ID.
    pub(super) fn tasks_of(&self, owner: &Object) -> BTreeMap<&str, &Task> {
        let own = self
            .tasks()
            .filter(|(task, _)| task.belongs_to(owner) && !task.is_complete());
        own.map(|(task, _)| (task.record.id.as_str(), task))
            .collect()
    }

    pub(super) fn capacities(&self) -> BTreeMap<&str, Capacity> {
        let nodes = self.nodes.values().filter(|node| accepts_tasks(node));
        let mut all = BTreeMap::from_iter(nodes.map(|node| (node.name(), Capacity::new(node))));
        let mut waiting = Vec::new();
        for pod in self.pods.values() {
            let Some(requests) = pod.requests else {
                continue;
            };
            if let Some(node) = all.get_mut(pod.node.as_str()) {
                node.free = node.free - requests;
                node.free_pods -= 1;
                node.used_ports.extend(&pod.ports);
                if pod.task.is_some() {
                    node.used_by_tasks = node.used_by_tasks + requests;
                }
            } else if pod.is_unschedulable && pod.task.is_none() && !waiting.contains(&requests) {
                waiting.push(requests);
            }
        }
        for node in all.values_mut() {
            // A stream of small tasks would otherwise keep a larger pod out forever.
            let is_blocked = |pod: &Scalars| {
                !node.free.contains(*pod) && (node.free + node.used_by_tasks).contains(*pod)
            };
            if node.free_pods <= 0 || waiting.iter().any(is_blocked) {
                node.free = Scalars::default();
            }
        }
        all
    }
}

impl Capacity {
    fn new(node: &Object) -> Self {
        let allocatable = parse_list(node.get(&["status"]), "allocatable");
        let [cpus, mem, disk] = Scalars::from_list(&allocatable).values();
        let total = Scalars::new([cpus, mem.floor(), disk.floor()]);
        Self {
            total,
            free: total,
            used_ports: BTreeSet::new(),
            used_by_tasks: Scalars::default(),
            free_pods: allocatable.get("pods").map_or(0, |count| count.value()),
        }
    }
}

fn accepts_tasks(node: &Object) -> bool {
    let mut taints = node.list(&["spec", "taints"]).iter();
    pods::is_ready(node)
        && !node.flag(&["spec", "unschedulable"])
        && taints.all(|taint| taint["effect"] == "PreferNoSchedule")
}
