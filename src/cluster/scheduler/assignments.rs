//! The scheduler cache: each node's allocatable resources, and the pods that use them.
//!
//! Invariant: a node's used resources are the sum of its pods' requests. Each node has a slot (an index),
//! which is reused after the node is removed. `NodeSummary` holds the fields that every placement reads,
//! stored contiguously because a placement scans all of them.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use orc_kube::selector::Labels;
use orc_reconcile::object::ResourceExt;
use orc_swarm::id::hash;

use crate::pod_counts::PodCounts;
use crate::pod_info::{HostPort, PodInfo};
use crate::predecessors::Predecessors;
use crate::resources::Resources;

/// All nodes, and the pods assigned to them.
#[derive(Debug, Default)]
pub struct Assignments {
    pub(crate) summaries: Vec<NodeSummary>,
    pub(crate) node_infos: Vec<NodeInfo>,
    by_name: HashMap<String, usize>,
    free_slots: Vec<usize>,
    pods: HashMap<String, AssignedPod>,
    /// Pods bound to nodes that are not in the cache, by node name.
    unknown_node_pods: HashMap<String, HashMap<String, Arc<PodInfo>>>,
    /// The distinct taint sets. Most nodes share the same one.
    pub(crate) taint_sets: Vec<Vec<Taint>>,
    pub(crate) counts: PodCounts,
    pub(crate) predecessors: Predecessors,
    pub namespaces: HashMap<String, Labels>,
    /// Keyed by topology label. Built on demand, and cleared when any node's labels change.
    topologies: HashMap<String, Topology>,
}

/// The topology domains of one label.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    /// The domain of each slot, numbered from 1. Zero means that the node lacks the label.
    pub(crate) domain: Vec<u32>,
    /// The number of domains, including domain zero.
    pub(crate) domain_count: usize,
}

/// The fields of a node that every placement reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeSummary {
    pub(crate) present: bool,
    pub(crate) unschedulable: bool,
    pub(crate) taint_set: u32,
    pub(crate) free_cpu: i64,
    pub(crate) free_memory: i64,
    pub(crate) free_disk: i64,
    pub(crate) free_pods: i64,
    pub(crate) allocatable_cpu: i64,
    pub(crate) allocatable_memory: i64,
    /// Breaks ties independently of the node's slot.
    pub(crate) name_hash: u64,
}

/// The remaining fields of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeInfo {
    pub(crate) name: String,
    pub(crate) labels: Labels,
    pub(crate) allocatable: Resources,
    pub(crate) used: Resources,
    pub(crate) max_pods: i64,
    pub(crate) pods: HashMap<String, Arc<PodInfo>>,
    pub(crate) ports: Vec<HostPort>,
}

#[derive(Debug)]
struct AssignedPod {
    slot: usize,
    pod_info: Arc<PodInfo>,
}

/// The pod limit of a node that reports none: the kubelet's default.
const DEFAULT_MAX_PODS: i64 = 110;

impl Assignments {
    /// Builds the scheduler cache from all nodes and bound pods in `cache`.
    pub fn from_cache(cache: &orc_reconcile::cache::Cache) -> Self {
        let mut assignments = Self::new();
        for namespace in cache.namespaces.all() {
            assignments.set_namespace(namespace.name(), Some(namespace.labels()));
        }
        cache
            .nodes
            .all()
            .for_each(|node| assignments.set_node(node));
        cache.pods.all().for_each(|pod| assignments.set_pod(pod));
        assignments
    }

    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or updates a node, keeping its pods.
    pub fn set_node(&mut self, node: &Node) {
        let slot = self.ensure_slot(node.name());
        let status = node.status.as_ref();
        let allocatable = status.and_then(|s| s.allocatable.as_ref().or(s.capacity.as_ref()));
        let node_info = &mut self.node_infos[slot];
        if node_info.labels != *node.labels() || !self.summaries[slot].present {
            node_info.labels = node.labels().clone();
            self.topologies.clear();
        }
        node_info.allocatable = Resources::parse(allocatable);
        node_info.max_pods = allocatable
            .and_then(|map| map.get("pods")?.0.parse().ok())
            .map_or(DEFAULT_MAX_PODS, orc_kube::Quantity::value);
        let spec = node.spec.as_ref();
        let mut taints = spec.and_then(|s| s.taints.clone()).unwrap_or_default();
        taints.retain(|taint| taint.effect != "PreferNoSchedule" || !taint.key.is_empty());
        for taint in &mut taints {
            taint.time_added = None;
        }
        let taint_set = self.intern_taints(taints);
        let summary = &mut self.summaries[slot];
        summary.present = true;
        summary.unschedulable = spec.is_some_and(|spec| spec.unschedulable == Some(true));
        summary.taint_set = taint_set;
        self.refresh(slot);
        let bound = self
            .unknown_node_pods
            .remove(node.name())
            .unwrap_or_default();
        for (_, pod_info) in bound {
            self.add_to_slot(pod_info, slot);
        }
    }

    /// Removes a node. Its pods are remembered in case it returns.
    pub fn remove_node(&mut self, name: &str) {
        let Some(slot) = self.by_name.remove(name) else {
            return;
        };
        let pods = std::mem::take(&mut self.node_infos[slot].pods);
        for uid in pods.keys() {
            self.pods.remove(uid);
        }
        for pod_info in pods.values() {
            self.counts.remove(pod_info, slot, &self.namespaces);
        }
        if !pods.is_empty() {
            self.unknown_node_pods.insert(name.to_owned(), pods);
        }
        self.summaries[slot] = NodeSummary::default();
        self.node_infos[slot] = NodeInfo::default();
        self.topologies.clear();
        self.free_slots.push(slot);
    }

    /// Adds or updates a pod. A pending or terminated pod uses no resources.
    pub fn set_pod(&mut self, pod: &Pod) {
        self.remove_pod(pod.uid());
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
        let ended = matches!(phase, Some("Succeeded" | "Failed"));
        if let Some(node) = node.filter(|node| !node.is_empty() && !ended) {
            let pod_info = PodInfo::new(pod);
            if let Some(replica) = pod_info.replica {
                self.predecessors.observe(pod, replica, node);
            }
            self.assign(Arc::new(pod_info), node);
        }
    }

    /// Assigns a pod to a node, which need not be in the cache.
    pub fn assign(&mut self, pod_info: Arc<PodInfo>, node: &str) {
        match self.by_name.get(node) {
            Some(slot) => self.add_to_slot(pod_info, *slot),
            None => {
                let unknown_node_pods = self.unknown_node_pods.entry(node.to_owned()).or_default();
                unknown_node_pods.insert(pod_info.uid.clone(), pod_info);
            }
        }
    }

    /// Removes a pod, if it is present.
    pub fn remove_pod(&mut self, uid: &str) {
        let Some(AssignedPod { slot, pod_info }) = self.pods.remove(uid) else {
            self.unknown_node_pods.retain(|_, pods| {
                pods.remove(uid);
                !pods.is_empty()
            });
            return;
        };
        let node_info = &mut self.node_infos[slot];
        node_info.pods.remove(uid);
        node_info.used.subtract(&pod_info.resources);
        for port in &pod_info.ports {
            if let Some(index) = node_info.ports.iter().position(|other| other == port) {
                node_info.ports.swap_remove(index);
            }
        }
        self.counts.remove(&pod_info, slot, &self.namespaces);
        self.refresh(slot);
    }

    /// Removes the pod with this name, whatever its UID.
    pub fn remove_named(&mut self, namespace: &str, name: &str) {
        let same = |assigned: &&AssignedPod| {
            assigned.pod_info.namespace == namespace && assigned.pod_info.name == name
        };
        let uid = self
            .pods
            .values()
            .find(same)
            .map(|assigned| assigned.pod_info.uid.clone());
        if let Some(uid) = uid {
            self.remove_pod(&uid);
        }
    }

    /// Sets a namespace's labels, which affinity terms may select on. `None` removes the namespace.
    pub fn set_namespace(&mut self, name: &str, labels: Option<&Labels>) {
        let before = match labels {
            Some(labels) => self.namespaces.insert(name.to_owned(), labels.clone()),
            None => self.namespaces.remove(name),
        };
        if before.as_ref() != labels {
            let assigned = self
                .pods
                .values()
                .map(|assigned| (&assigned.pod_info, assigned.slot));
            self.counts.recount(assigned, &self.namespaces);
        }
    }

    /// The node that a pod is assigned to.
    pub fn node_of(&self, uid: &str) -> Option<&str> {
        let assigned = self.pods.get(uid)?;
        Some(&self.node_infos[assigned.slot].name)
    }

    /// The names of all nodes, in no particular order.
    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// A node's allocatable and used resources.
    pub fn node_resources(&self, node: &str) -> Option<(&Resources, &Resources)> {
        let node_info = &self.node_infos[*self.by_name.get(node)?];
        Some((&node_info.allocatable, &node_info.used))
    }

    /// The slot of a known node.
    pub fn find(&self, node: &str) -> Option<usize> {
        self.by_name.get(node).copied()
    }

    /// The slots of all nodes, sorted by node name.
    pub(crate) fn slots(&self) -> Vec<usize> {
        let mut slots: Vec<usize> = self.by_name.values().copied().collect();
        slots.sort_by(|a, b| self.node_infos[*a].name.cmp(&self.node_infos[*b].name));
        slots
    }

    /// The domains of a topology label. [`Assignments::prepare`] must have built them.
    pub(crate) fn topology(&self, label: &str) -> &Topology {
        &self.topologies[label]
    }

    /// Counts the pods that the pod's affinity and spread terms select, and builds the topologies that they
    /// use. Results are cached.
    pub(crate) fn prepare(&mut self, pod_info: &PodInfo) {
        let assigned = self
            .pods
            .values()
            .map(|assigned| (&assigned.pod_info, assigned.slot));
        self.counts.prepare(pod_info, assigned, &self.namespaces);
        let terms = pod_info
            .affinity_terms
            .iter()
            .chain(&pod_info.anti_affinity_terms);
        let terms = terms.chain(pod_info.preferred_terms.iter().map(|(_, term)| term));
        let spread = pod_info.spread.iter().map(|spread| &spread.topology_key);
        let anti_affinities = self.counts.anti_affinities(pod_info, &self.namespaces);
        let labels: Vec<String> = terms
            .map(|term| &term.topology_key)
            .chain(spread)
            .chain(anti_affinities.map(|existing| &existing.topology))
            .filter(|label| !self.topologies.contains_key(*label))
            .cloned()
            .collect();
        for label in labels {
            let topology = self.build_topology(&label);
            self.topologies.insert(label, topology);
        }
    }

    fn build_topology(&self, label: &str) -> Topology {
        let mut ids: HashMap<&str, u32> = HashMap::new();
        let mut domain = vec![0; self.node_infos.len()];
        for (slot, node_info) in self.node_infos.iter().enumerate() {
            if let Some(value) = node_info.labels.get(label) {
                let next = u32::try_from(ids.len() + 1)
                    .expect("the number of topology domains fits in a u32");
                domain[slot] = *ids.entry(value).or_insert(next);
            }
        }
        let domain_count = ids.len() + 1;
        Topology {
            domain,
            domain_count,
        }
    }

    fn add_to_slot(&mut self, pod_info: Arc<PodInfo>, slot: usize) {
        self.counts.add(&pod_info, slot, &self.namespaces);
        let node_info = &mut self.node_infos[slot];
        node_info.used.add(&pod_info.resources);
        node_info.ports.extend(pod_info.ports.iter().cloned());
        node_info
            .pods
            .insert(pod_info.uid.clone(), pod_info.clone());
        self.pods
            .insert(pod_info.uid.clone(), AssignedPod { slot, pod_info });
        self.refresh(slot);
    }

    fn ensure_slot(&mut self, name: &str) -> usize {
        if let Some(slot) = self.by_name.get(name) {
            return *slot;
        }
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.summaries.push(NodeSummary::default());
            self.node_infos.push(NodeInfo::default());
            self.node_infos.len() - 1
        });
        self.node_infos[slot].name = name.to_owned();
        self.summaries[slot].name_hash = hash(name);
        self.by_name.insert(name.to_owned(), slot);
        slot
    }

    fn intern_taints(&mut self, taints: Vec<Taint>) -> u32 {
        let known = self.taint_sets.iter().position(|set| *set == taints);
        let index = known.unwrap_or_else(|| {
            self.taint_sets.push(taints);
            self.taint_sets.len() - 1
        });
        u32::try_from(index).expect("the number of taint sets fits in a u32")
    }

    /// Recomputes the summary of a slot.
    fn refresh(&mut self, slot: usize) {
        let (summary, node_info) = (&mut self.summaries[slot], &self.node_infos[slot]);
        summary.allocatable_cpu = node_info.allocatable.cpu_milli;
        summary.allocatable_memory = node_info.allocatable.memory_bytes;
        summary.free_cpu = summary
            .allocatable_cpu
            .saturating_sub(node_info.used.cpu_milli);
        summary.free_memory = summary
            .allocatable_memory
            .saturating_sub(node_info.used.memory_bytes);
        summary.free_disk = node_info
            .allocatable
            .disk_bytes
            .saturating_sub(node_info.used.disk_bytes);
        let pods = i64::try_from(node_info.pods.len()).unwrap_or(i64::MAX);
        summary.free_pods = node_info.max_pods - pods;
    }
}
