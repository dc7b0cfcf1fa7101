//! Prevents an update from stopping a ready pod whose replacement could not be scheduled.
//!
//! The workload then gets the condition [`UPDATE_BLOCKED`], and the update resumes automatically once a node
//! fits.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_base::Time;
use orc_host::swarm::UPDATE_BLOCKED_PREFIX;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::UPDATE_BLOCKED;
use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;
use orc_scheduler::volume::placement;
use orc_scheduler::{Assignments, PodInfo, decide, preempt};
use orc_swarm::keys::SLOT;
use serde::Serialize;
use serde_json::json;

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// `Err` holds the reason why an update must wait.
pub(super) type Feasibility = Result<(), String>;

/// The pod that would replace `old` under `template`. It keeps the UID, so that it does not compete with
/// itself for a volume.
///
/// The template has not been through admission. Whatever admission might add is assumed to favour the update.
pub(super) fn successor(old: &Pod, template: &PodTemplateSpec) -> Pod {
    let desired = template.metadata.clone().unwrap_or_default();
    let mut metadata = old.metadata.clone();
    let mut annotations = desired.annotations.unwrap_or_default();
    annotations.extend(
        old.annotations()
            .get(SLOT.name)
            .map(|slot| (String::from(SLOT), slot.clone())),
    );
    (metadata.labels, metadata.annotations) = (desired.labels, Some(annotations));

    let before = old.spec.clone().unwrap_or_default();
    let mut spec = template.spec.clone().unwrap_or_default();
    let is_new_class = spec.priority_class_name.is_some()
        && spec.priority_class_name != before.priority_class_name;
    spec.priority = if is_new_class {
        Some(i32::MAX)
    } else {
        before.priority
    };
    spec.tolerations
        .get_or_insert_default()
        .extend(before.tolerations.unwrap_or_default());
    // The claims of ephemeral volumes are created only with the pod.
    spec.volumes
        .get_or_insert_default()
        .retain(|volume| volume.ephemeral.is_none());
    Pod {
        metadata,
        spec: Some(spec),
        status: None,
    }
}

/// Checks that all `successors` could be scheduled once the pods in `stopped` are gone.
pub(super) fn check(cache: &Cache, stopped: &[&Pod], successors: &[Pod]) -> Feasibility {
    let scheduled = successors.iter().filter(|pod| needs_scheduler(pod));
    let pod_infos = scheduled
        .map(|pod| placement::pod_info_with_volumes(cache, pod))
        .collect::<Result<Vec<_>, _>>()?;
    let place_on = |is_candidate: &dyn Fn(&str) -> bool| {
        let mut assignments = Assignments::new();
        for namespace in cache.namespaces.all() {
            assignments.set_namespace(namespace.name(), Some(namespace.labels()));
        }
        for node in cache.nodes.all().filter(|node| is_candidate(node.name())) {
            assignments.set_node(node);
            for pod in cache.pods_on(node.name()) {
                if !pod.is_terminating() && !releases_ports(cache, pod) {
                    assignments.set_pod(pod);
                }
            }
        }
        stopped
            .iter()
            .for_each(|pod| assignments.remove_pod(pod.uid()));
        try_schedule(&mut assignments, pod_infos.clone())
    };
    // The freed nodes usually suffice, which avoids reading every pod in the cluster at each step.
    place_on(&|node| stopped.iter().any(|pod| pods::node(pod) == Some(node)))
        .or_else(|_| place_on(&|_| true))
}

fn needs_scheduler(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| {
        spec.node_name.as_deref().is_none_or(str::is_empty)
            && matches!(
                spec.scheduler_name.as_deref(),
                None | Some("" | "default-scheduler")
            )
    })
}

/// Whether the pod's workload is giving up one of its host ports. Otherwise two workloads that swap ports
/// would wait for each other.
fn releases_ports(cache: &Cache, pod: &Pod) -> bool {
    let template = || {
        let (namespace, owner) = (pod.namespace(), pod.controller()?);
        Some(match owner.kind.as_str() {
            "DaemonSet" => {
                &cache
                    .daemon_sets
                    .get(namespace, &owner.name)?
                    .spec
                    .as_ref()?
                    .template
            }
            "StatefulSet" => {
                &cache
                    .stateful_sets
                    .get(namespace, &owner.name)?
                    .spec
                    .as_ref()?
                    .template
            }
            _ => {
                let owner = cache
                    .replica_sets
                    .get(namespace, &owner.name)?
                    .controller()?;
                &cache
                    .deployments
                    .get(namespace, &owner.name)?
                    .spec
                    .as_ref()?
                    .template
            }
        })
    };
    let held = PodInfo::new(pod).ports;
    !held.is_empty()
        && template().is_some_and(|template| {
            let desired = PodInfo::new(&successor(pod, template)).ports;
            held.iter().any(|port| !desired.contains(port))
        })
}

fn try_schedule(assignments: &mut Assignments, pod_infos: Vec<PodInfo>) -> Feasibility {
    for placement in decide(assignments, pod_infos, 0) {
        if let Err(reason) = placement.outcome
            && preempt::victims(assignments, &placement.pod_info).is_none()
        {
            return Err(reason);
        }
    }
    Ok(())
}

/// Sets or removes the condition. Returns whether that writes the status, which a decision can do only once.
pub(super) fn sync_condition<C: Serialize>(
    feasibility: Feasibility,
    object_ref: &Ref,
    workload: &impl ResourceExt,
    conditions: Option<&Vec<C>>,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let mut conditions = Conditions::new(conditions);
    let write = |conditions: &Conditions| {
        Action::status(
            object_ref.clone(),
            workload,
            json!({ "conditions": conditions.to_json() }),
        )
    };
    let Err(reason) = feasibility else {
        let was_blocked = conditions.is_true(UPDATE_BLOCKED);
        if was_blocked {
            conditions.remove(UPDATE_BLOCKED);
            decision.push(write(&conditions), "the update can continue");
        }
        return was_blocked;
    };
    decision.schedule_requeue(now.plus(RETRY_INTERVAL));
    let message = format!("{UPDATE_BLOCKED_PREFIX}{reason}");
    let blocked = ConditionUpdate {
        kind: UPDATE_BLOCKED,
        status: "True",
        reason: "Unschedulable",
        message: &message,
    };
    let is_new = conditions.set(blocked, now);
    if is_new {
        let event = EventSpec::warning(object_ref, workload, UPDATE_BLOCKED, message);
        decision.push_with_event(write(&conditions), reason, event);
    }
    is_new
}
