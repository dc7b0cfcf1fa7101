//! The DaemonSet controller: runs one pod on every eligible node.
//!
//! Each pod is pinned to its node by node affinity, so it still goes through the scheduler. The history is
//! stored in `ControllerRevision`s, which `kubectl rollout undo` reads. A rolling update replaces pods within
//! `maxUnavailable`, or starts new pods next to the old ones within `maxSurge`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, Taint, Toleration};
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::diff_patch;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::predicates::{matches_node_affinity, tolerated};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::templates::{REVISION_HASH, template_hash};
use orc_reconcile::{names, pods};
use orc_swarm::keys::DRAINED;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::control::Controller;
use crate::control::ownership::{claim_objects, controller_reference};
use crate::control::replacement::{self, Feasibility};
use crate::control::replica_set::owners_of;
use crate::control::revisions::RevisionHistory;
use crate::control::rollout::{bounds, resolve};

/// The delay before a terminated daemon pod is replaced.
const FAILED_POD_DELAY: Duration = Duration::from_secs(10);
/// The taints that all daemon pods tolerate, so that they run whatever state the node is in.
const TOLERATED_TAINTS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];

/// The DaemonSet controller.
#[derive(Debug, Default)]
pub struct DaemonSetController;

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemon-set-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let kind = Kind::of::<DaemonSet>();
        match change.target.kind {
            changed if changed == kind => vec![change.target.clone()],
            node if node == Kind::of::<Node>() => {
                let all = cache.daemon_sets.all();
                all.map(|set| Ref::new::<DaemonSet>(set.namespace(), set.name()))
                    .collect()
            }
            changed
                if changed == Kind::of::<Pod>() || changed == Kind::of::<ControllerRevision>() =>
            {
                owners_of(change, kind)
            }
            _ => Vec::new(),
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(set) = cache
            .daemon_sets
            .get(&object_ref.namespace, &object_ref.name)
        else {
            return decision;
        };
        let Some(spec) = &set.spec else {
            return decision;
        };
        let candidates = cache.owned_or_orphan_pods(set.uid(), &object_ref.namespace);
        let owned = claim_objects(
            object_ref,
            &**set,
            &spec.selector,
            candidates,
            &mut decision,
        );
        let state = DaemonSetState::new(
            cache,
            object_ref,
            set,
            spec,
            template_hash(set),
            &owned,
            now,
        );
        let mut feasibility = Ok(());
        if !set.is_terminating() {
            state.sync_history(cache, &mut decision);
            state.sync_pods(cache, &mut decision);
            feasibility = state.rolling_update(cache, &mut decision);
        }
        let conditions = set
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        if !replacement::sync_condition(
            feasibility,
            object_ref,
            state.set,
            conditions,
            now,
            &mut decision,
        ) {
            state.sync_status(&mut decision);
        }
        decision
    }
}

/// A DaemonSet and its pods, grouped by node.
struct DaemonSetState<'w> {
    object_ref: &'w Ref,
    set: &'w DaemonSet,
    spec: &'w DaemonSetSpec,
    hash: String,
    now: Time,
    /// By node name.
    nodes: BTreeMap<&'w str, NodePods<'w>>,
}

#[derive(Default)]
struct NodePods<'w> {
    should_run: bool,
    may_stay: bool,
    /// Oldest first, without terminating pods.
    pods: Vec<&'w Arc<Pod>>,
    terminating: usize,
}

impl<'w> DaemonSetState<'w> {
    fn new(
        cache: &'w Cache,
        object_ref: &'w Ref,
        set: &'w DaemonSet,
        spec: &'w DaemonSetSpec,
        hash: String,
        owned: &[&'w Arc<Pod>],
        now: Time,
    ) -> Self {
        let mut nodes: BTreeMap<&str, NodePods> = BTreeMap::new();
        for node in cache.nodes.all() {
            let (should_run, may_stay) = node_eligibility(spec, node);
            let entry = nodes.entry(node.name()).or_default();
            (entry.should_run, entry.may_stay) = (should_run, may_stay);
        }
        for pod in owned {
            let Some(name) = pods::node(pod).or_else(|| pods::target_node(pod)) else {
                continue;
            };
            let Some(entry) = nodes.get_mut(name) else {
                continue;
            };
            match pod.is_terminating() {
                true => entry.terminating += 1,
                false => entry.pods.push(pod),
            }
        }
        for entry in nodes.values_mut() {
            entry
                .pods
                .sort_by_key(|pod| (pod.created(), pod.name().to_owned()));
        }
        Self {
            object_ref,
            set,
            spec,
            hash,
            now,
            nodes,
        }
    }

    /// Creates missing pods, and deletes failed, duplicate and misscheduled ones.
    fn sync_pods(&self, cache: &Cache, decision: &mut Decision) {
        for (node, on_node) in &self.nodes {
            let (failed, live): (Vec<_>, Vec<_>) = on_node
                .pods
                .iter()
                .copied()
                .partition(|pod| needs_replacement(pod));
            for pod in failed {
                let retry = pods::finished_at(pod).plus(FAILED_POD_DELAY);
                match retry <= self.now {
                    true => self.delete(pod, "pod terminated", decision),
                    false => decision.schedule_requeue(retry),
                }
            }
            if !on_node.may_stay {
                for pod in live {
                    self.delete(pod, &format!("{node} is not eligible"), decision);
                }
                continue;
            }
            let surging = self.max_surge() > 0 && live.len() == 2 && !self.is_new(live[0]);
            for pod in live.iter().skip(if surging { 2 } else { 1 }) {
                self.delete(pod, &format!("duplicate pod on {node}"), decision);
            }
            let waiting = on_node.pods.len() > live.len();
            if on_node.should_run && live.is_empty() && !waiting && on_node.terminating == 0 {
                self.create(cache, node, &format!("no pod on {node}"), decision);
            }
        }
    }

    /// Replaces the pods of older templates.
    fn rolling_update(&self, cache: &Cache, decision: &mut Decision) -> Feasibility {
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
            return Ok(());
        }
        match self.max_surge() {
            0 => self.update_without_surge(cache, decision)?,
            surge => self.update_with_surge(surge, decision),
        }
        Ok(())
    }

    /// Deletes old pods within `maxUnavailable`.
    fn update_without_surge(&self, cache: &Cache, decision: &mut Decision) -> Feasibility {
        let eligible: Vec<&NodePods> = self.nodes.values().filter(|n| n.should_run).collect();
        let missing = eligible
            .iter()
            .filter(|on_node| !self.has_available_pod(on_node))
            .count();
        let old = |on_node: &&NodePods<'w>| -> Option<&'w Arc<Pod>> {
            on_node
                .pods
                .iter()
                .copied()
                .find(|pod| !self.is_new(pod) && !needs_replacement(pod))
        };
        let (not_serving, serving): (Vec<_>, Vec<_>) = eligible
            .iter()
            .filter_map(old)
            .partition(|pod| !self.is_available(pod));
        for pod in not_serving {
            self.delete(pod, "outdated template", decision);
        }
        let budget = self.max_unavailable().saturating_sub(missing);
        for pod in serving.into_iter().take(budget) {
            let mut successor = replacement::successor(pod, &self.spec.template);
            let mut spec = json!(successor.spec);
            pin_to_node(&mut spec, pods::node(pod).unwrap_or_default());
            successor.spec = serde_json::from_value(spec).ok();
            replacement::check(cache, &[&**pod], &[successor])?;
            self.delete(pod, "outdated template", decision);
        }
        Ok(())
    }

    /// Starts new pods next to old ones, and deletes an old pod once its replacement is available.
    fn update_with_surge(&self, surge: usize, decision: &mut Decision) {
        let eligible = || self.nodes.iter().filter(|(_, on_node)| on_node.should_run);
        let mut surging = eligible()
            .filter(|(_, on_node)| on_node.pods.len() > 1)
            .count();
        for (node, on_node) in eligible() {
            let live = on_node.pods.iter().filter(|pod| !needs_replacement(pod));
            let (new, old): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) =
                live.partition(|pod| self.is_new(pod));
            let replaced = new.iter().any(|pod| self.is_available(pod));
            for pod in &old {
                if replaced || new.is_empty() && !self.is_available(pod) {
                    self.delete(pod, "outdated template", decision);
                }
            }
            if new.is_empty() && old.iter().any(|pod| self.is_available(pod)) && surging < surge {
                surging += 1;
                self.create_surge_pod(node, decision);
            }
        }
    }

    fn create(&self, cache: &Cache, node: &str, cause: &str, decision: &mut Decision) {
        let taken = |name: &str| cache.pods.get(&self.object_ref.namespace, name).is_some();
        let uid = format!("{}/{node}", names::seed(self.set));
        for name in names::unused(&self.object_ref.name, &uid, 1, taken) {
            self.create_named(&name, node, cause, decision);
        }
    }

    fn create_surge_pod(&self, node: &str, decision: &mut Decision) {
        let uid = format!("{}/{node}/{}", self.set.uid(), self.hash);
        let name = names::child_name(&self.object_ref.name, &uid, 0);
        self.create_named(&name, node, "surge pod for a rolling update", decision);
    }

    fn create_named(&self, name: &str, node: &str, cause: &str, decision: &mut Decision) {
        let target = Ref::new::<Pod>(&self.object_ref.namespace, name);
        let owner = controller_reference(self.object_ref, self.set);
        let prefix = format!("{}-", self.object_ref.name);
        let mut object = pods::from_template(&self.spec.template, &target, &prefix, &owner);
        object["metadata"]["labels"][REVISION_HASH] = json!(self.hash);
        pin_to_node(&mut object["spec"], node);
        decision.push(Action::Create { target, object }, cause);
    }

    fn delete(&self, pod: &Pod, cause: &str, decision: &mut Decision) {
        let target = Ref::new::<Pod>(pod.namespace(), pod.name());
        let planned = decision
            .operations
            .iter()
            .flat_map(|operation| &operation.actions);
        if !planned.into_iter().any(|action| *action.target() == target) {
            decision.push(Action::delete(target, pod), cause);
        }
    }

    fn is_new(&self, pod: &Pod) -> bool {
        pod.labels().get(REVISION_HASH) == Some(&self.hash)
    }

    fn is_available(&self, pod: &Pod) -> bool {
        let min_ready = self.spec.min_ready_seconds.unwrap_or(0);
        pods::available_at(pod, min_ready).is_some_and(|at| at <= self.now)
    }

    fn has_available_pod(&self, on_node: &NodePods<'_>) -> bool {
        on_node.pods.iter().any(|pod| self.is_available(pod))
    }

    fn rolling_limits(&self) -> (i32, i32) {
        let strategy = self.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let nodes = self.nodes.values().filter(|n| n.should_run).count();
        let nodes = i32::try_from(nodes).unwrap_or(i32::MAX);
        let surge = rolling.and_then(|r| r.max_surge.as_ref());
        let surge = surge.map_or(0, |surge| resolve(surge, nodes, true));
        let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
        let (_, unavailable) = bounds(nodes, Some(&int_or_string(surge)), unavailable, "1");
        (surge, unavailable)
    }

    fn max_surge(&self) -> usize {
        usize::try_from(self.rolling_limits().0).unwrap_or(0)
    }

    fn max_unavailable(&self) -> usize {
        usize::try_from(self.rolling_limits().1.max(1)).unwrap_or(1)
    }

    fn sync_history(&self, cache: &Cache, decision: &mut Decision) {
        let history = RevisionHistory {
            object_ref: self.object_ref,
            owner: self.set,
            template: &self.spec.template,
            hash: &self.hash,
            limit: self.spec.revision_history_limit,
        };
        let is_used = |revision: &ControllerRevision| {
            let mut pods = self.nodes.values().flat_map(|on_node| &on_node.pods);
            pods.any(|pod| pod.labels().get(REVISION_HASH) == revision.labels().get(REVISION_HASH))
        };
        history.sync(cache, is_used, decision);
    }

    fn sync_status(&self, decision: &mut Decision) {
        let eligible = || self.nodes.values().filter(|n| n.should_run);
        let first = |count_nodes: &&NodePods<'w>| count_nodes.pods.first().copied();
        let count_nodes = |predicate: &dyn Fn(&Pod) -> bool| {
            let pods = eligible().filter(|n| n.pods.iter().any(|pod| predicate(pod)));
            pods.count()
        };
        let desired = eligible().count();
        let available =
            count_nodes(&|pod| self.is_available(pod) || pods::is_retained_success(pod));
        let ineligible = self.nodes.values().filter(|n| !n.should_run);
        let upcoming = eligible().flat_map(|n| &n.pods);
        let min_ready = self.spec.min_ready_seconds.unwrap_or(0);
        let upcoming = upcoming.filter_map(|pod| pods::available_at(pod, min_ready));
        if let Some(at) = upcoming.filter(|at| *at > self.now).min() {
            decision.schedule_requeue(at);
        }
        let status = json!({
            "desiredNumberScheduled": desired,
            "currentNumberScheduled": eligible().filter_map(|n| first(&n)).count(),
            "numberMisscheduled": ineligible.filter(|n| !n.pods.is_empty()).count(),
            "numberReady": count_nodes(&|pod| pods::is_ready(pod)),
            "updatedNumberScheduled": count_nodes(&|pod| self.is_new(pod)),
            "numberAvailable": available,
            "numberUnavailable": desired - available,
            "observedGeneration": self.set.generation(),
        });
        if let Some(status) = diff_patch(&self.set.status, status) {
            let action = Action::status(self.object_ref.clone(), self.set, status);
            decision.push(action, "pods or nodes changed");
        }
    }
}

/// Whether the pod has terminated and must be replaced.
fn needs_replacement(pod: &Pod) -> bool {
    pods::is_terminated(pod) && !pods::is_retained(pod)
}

fn int_or_string(number: i32) -> k8s_openapi::apimachinery::pkg::util::intstr::IntOrString {
    k8s_openapi::apimachinery::pkg::util::intstr::IntOrString::Int(number)
}

/// Whether a daemon pod should be scheduled on the node, and whether an existing one may keep running.
fn node_eligibility(spec: &DaemonSetSpec, node: &Node) -> (bool, bool) {
    let empty = PodSpec::default();
    let pod = spec.template.spec.as_ref().unwrap_or(&empty);
    if !matches_node_affinity(pod, node) {
        return (false, false);
    }
    let mut tolerations = pod.tolerations.clone().unwrap_or_default();
    tolerations.extend(daemon_tolerations(pod));
    let has_untolerated = |effect: &str| {
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
        let mut taints = taints.into_iter().flatten().filter(|t| t.effect == effect);
        taints.any(|taint: &Taint| {
            !tolerations
                .iter()
                .any(|toleration| tolerated(toleration, taint))
        })
    };
    let may_stay = !has_untolerated("NoExecute");
    (may_stay && !has_untolerated("NoSchedule"), may_stay)
}

fn daemon_tolerations(pod: &PodSpec) -> impl Iterator<Item = Toleration> {
    // A drained node needs its CSI drivers to unmount the volumes of the pods that leave.
    let mut host_paths = pod
        .volumes
        .iter()
        .flatten()
        .flat_map(|volume| &volume.host_path);
    let is_plugin = host_paths.any(|source| source.path.starts_with("/var/lib/kubelet/plugins"));
    TOLERATED_TAINTS
        .into_iter()
        .chain(is_plugin.then_some((DRAINED, "NoExecute")))
        .map(|(key, effect)| Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        })
}

/// Pins a pod spec to the node, and adds the daemon tolerations.
fn pin_to_node(spec: &mut Value, node: &str) {
    let field = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
    let path = "requiredDuringSchedulingIgnoredDuringExecution";
    let terms = &mut spec["affinity"]["nodeAffinity"][path]["nodeSelectorTerms"];
    match terms.as_array_mut().filter(|terms| !terms.is_empty()) {
        Some(terms) => {
            for term in terms {
                term["matchFields"] = json!([field]);
            }
        }
        None => *terms = json!([{ "matchFields": [field] }]),
    }
    let defaults: Vec<Value> =
        daemon_tolerations(&PodSpec::deserialize(&*spec).unwrap_or_default())
            .map(|toleration| json!(toleration))
            .collect();
    match spec["tolerations"].as_array_mut() {
        Some(all) => {
            for toleration in defaults {
                if !all.contains(&toleration) {
                    all.push(toleration);
                }
            }
        }
        None => spec["tolerations"] = json!(defaults),
    }
}
