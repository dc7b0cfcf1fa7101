//! The DaemonSet controller: runs one pod on every eligible node.
//!
//! Each pod is pinned to its node by node affinity, so it still goes through the scheduler. The history is
//! stored in `ControllerRevision`s, which `kubectl rollout undo` reads. A rolling update replaces pods within
//! `maxUnavailable`, or starts new pods next to the old ones within `maxSurge`.

mod placement;
mod update;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec};
use k8s_openapi::api::core::v1::{Node, Pod};
use orc_base::Time;
use orc_kube::selector;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::diff_patch;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::templates::{REVISION_HASH, template_hash};
use orc_reconcile::{names, pods};
use serde_json::json;

use crate::control::Controller;
use crate::control::daemon_set::placement::{node_eligibility, pin_to_node};
use crate::control::ownership::{claim_objects, controller_reference, orphan_labels};
use crate::control::replacement;
use crate::control::replica_set::owners_of;
use crate::control::revisions::RevisionHistory;
use crate::control::workload::{created_event, delete_pod, is_service, record};

/// A terminated pod is replaced only at this age, so that a node that rejects it causes no busy loop.
const MIN_POD_AGE: Duration = Duration::from_secs(10);

/// The DaemonSet controller.
#[derive(Debug, Default)]
pub struct DaemonSetController;

impl Controller for DaemonSetController {
    fn name(&self) -> &'static str {
        "daemonset-controller"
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
                let mut sets = owners_of(change, kind);
                if let Some(labels) = orphan_labels(change) {
                    let all = cache.daemon_sets.in_namespace(&change.target.namespace);
                    let adopters = all.filter(|set| {
                        let spec = set.spec.as_ref();
                        spec.is_some_and(|spec| selector::matches(&spec.selector, labels))
                    });
                    sets.extend(
                        adopters.map(|set| Ref::new::<DaemonSet>(set.namespace(), set.name())),
                    );
                }
                sets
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
            // A refused creation aborts the rest of the decision, and a deletion may free the quota for it.
            decision.operations.sort_by_key(|operation| {
                matches!(&operation.actions[..], [Action::Create { target, .. }] if target.kind == Kind::of::<Pod>())
            });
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
    /// By node name, including the deleted nodes that unscheduled pods wait for.
    nodes: BTreeMap<&'w str, NodePods<'w>>,
}

#[derive(Default)]
struct NodePods<'w> {
    should_run: bool,
    may_stay: bool,
    /// Without terminating pods. Scheduled pods come first, and then the oldest.
    pods: Vec<&'w Pod>,
    /// The terminating pods that may still run.
    terminating: Vec<&'w Pod>,
}

impl<'w> NodePods<'w> {
    /// The pods that are neither terminating nor waiting to be replaced.
    fn live(&self) -> impl Iterator<Item = &'w Pod> {
        self.pods
            .iter()
            .copied()
            .filter(|pod| !needs_replacement(pod))
    }

    /// The pod that the status describes. During an update it is the old one, until that is gone.
    fn first(&self) -> Option<&'w Pod> {
        let all = self.pods.iter().chain(&self.terminating);
        all.copied().min_by_key(|pod| seniority(pod))
    }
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
            if pods::node(pod).is_some() && !nodes.contains_key(name) {
                continue;
            }
            let entry = nodes.entry(name).or_default();
            if !pod.is_terminating() {
                entry.pods.push(pod);
            } else if !pods::is_terminated(pod) {
                entry.terminating.push(pod);
            }
        }
        for entry in nodes.values_mut() {
            entry.pods.sort_by_key(|pod| seniority(pod));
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

    /// Creates missing pods, and deletes terminated, duplicate and misscheduled ones.
    fn sync_pods(&self, cache: &Cache, decision: &mut Decision) {
        let may_surge = self.max_surge() > 0;
        for (node, on_node) in &self.nodes {
            if !on_node.may_stay {
                for pod in &on_node.pods {
                    self.delete(pod, &format!("{node} is not eligible"), decision);
                }
                continue;
            }
            for pod in on_node.pods.iter().filter(|pod| needs_replacement(pod)) {
                self.delete_terminated(pod, node, decision);
            }
            // A surge leaves room for one new pod and one old pod.
            let mut is_taken = [false; 2];
            for pod in on_node.live() {
                let place = usize::from(may_surge && self.is_new(pod));
                if std::mem::replace(&mut is_taken[place], true) {
                    self.delete(pod, &format!("duplicate pod on {node}"), decision);
                }
            }
            let is_vacant = on_node.terminating.is_empty() || may_surge && !is_service(self.set);
            if on_node.should_run && on_node.pods.is_empty() && is_vacant {
                self.create(cache, node, &format!("no pod on {node}"), decision);
            }
        }
    }

    fn delete_terminated(&self, pod: &Pod, node: &str, decision: &mut Decision) {
        let due = pod.created().plus(MIN_POD_AGE);
        if due > self.now {
            return decision.schedule_requeue(due);
        }
        let pod_on_node = format!(
            "daemon pod {}/{} on node {node}",
            pod.namespace(),
            pod.name()
        );
        let event = if pods::phase(pod) == "Failed" {
            let message = format!("Found failed {pod_on_node}, will try to kill it");
            EventSpec::warning(self.object_ref, self.set, "FailedDaemonPod", message)
        } else {
            let message = format!("Found succeeded {pod_on_node}, will try to delete it");
            EventSpec::normal(self.object_ref, self.set, "SucceededDaemonPod", message)
        };
        record(event, decision);
        self.delete(pod, "pod terminated", decision);
    }

    fn create(&self, cache: &Cache, node: &str, cause: &str, decision: &mut Decision) {
        let taken = |name: &str| cache.pods.get(&self.object_ref.namespace, name).is_some();
        let uid = format!("{}/{node}", names::seed(self.set));
        for name in names::unused(&self.object_ref.name, &uid, 1, taken) {
            let target = Ref::new::<Pod>(&self.object_ref.namespace, &name);
            let owner = controller_reference(self.object_ref, self.set);
            let prefix = format!("{}-", self.object_ref.name);
            let mut template = self.spec.template.clone();
            pin_to_node(template.spec.get_or_insert_default(), node);
            let mut object = pods::from_template(&template, &target, &prefix, &owner);
            object["metadata"]["labels"][REVISION_HASH] = json!(self.hash);
            let event = created_event(self.object_ref, self.set, &name);
            decision.push_with_event(Action::Create { target, object }, cause, event);
        }
    }

    fn delete(&self, pod: &Pod, cause: &str, decision: &mut Decision) {
        let target = Ref::new::<Pod>(pod.namespace(), pod.name());
        let mut planned = decision
            .operations
            .iter()
            .flat_map(|operation| &operation.actions);
        if !planned.any(|action| *action.target() == target) {
            delete_pod(self.object_ref, self.set, pod, cause, decision);
        }
    }

    fn is_new(&self, pod: &Pod) -> bool {
        pod.labels().get(REVISION_HASH) == Some(&self.hash)
    }

    fn is_available(&self, pod: &Pod) -> bool {
        let min_ready = self.spec.min_ready_seconds.unwrap_or(0);
        pods::available_at(pod, min_ready).is_some_and(|at| at <= self.now)
    }

    fn sync_history(&self, cache: &Cache, decision: &mut Decision) {
        let history = RevisionHistory {
            object_ref: self.object_ref,
            owner: self.set,
            selector: &self.spec.selector,
            template: &self.spec.template,
            hash: &self.hash,
            limit: self.spec.revision_history_limit,
        };
        let is_used = |revision: &ControllerRevision| {
            let mut pods = self
                .nodes
                .values()
                .flat_map(|on_node| on_node.pods.iter().chain(&on_node.terminating));
            pods.any(|pod| pod.labels().get(REVISION_HASH) == revision.labels().get(REVISION_HASH))
        };
        history.sync(cache, is_used, decision);
    }

    fn sync_status(&self, decision: &mut Decision) {
        let eligible = || self.nodes.values().filter(|n| n.should_run);
        let count_nodes = |predicate: &dyn Fn(&Pod) -> bool| {
            eligible()
                .filter(|n| n.first().is_some_and(predicate))
                .count()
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
            "currentNumberScheduled": count_nodes(&|_| true),
            "numberMisscheduled": ineligible.filter_map(NodePods::first).count(),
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

fn seniority(pod: &Pod) -> (bool, Time, &str) {
    (pods::node(pod).is_none(), pod.created(), pod.name())
}
