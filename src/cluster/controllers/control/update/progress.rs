//! Evaluates whether a service update is complete, in progress or failed. No I/O.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use orc_base::Time;
use orc_host::swarm::{UpdatePolicy, allowed_failures};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::templates;
use orc_swarm::keys::UNHEALTHY;

use crate::control::deployment;
use crate::control::replica_set::desired_replicas;

/// The waiting reasons that do not by themselves indicate a failure.
const BENIGN_WAITING_REASONS: [&str; 4] = [
    "",
    "ContainerCreating",
    "PodInitializing",
    "CrashLoopBackOff",
];

/// The state of an update's tasks.
#[derive(Debug, Default)]
pub(super) struct UpdateProgress<'w> {
    /// The desired number of tasks.
    desired: usize,
    /// The pods of the new template.
    new: Vec<&'w Arc<Pod>>,
    /// The number of old replicas that remain.
    old: usize,
    /// Why the ingress rejected the new template.
    canary_failure: Option<&'w str>,
}

/// The result of evaluating an update.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Evaluation {
    /// Undecided. Holds the end of the monitor period, if that is running.
    InProgress { requeue_at: Option<Time> },
    /// All tasks are updated, and stayed healthy for the monitor period.
    Complete,
    /// Too many new tasks have failed. `task` is the pod UID of one of them.
    Failed { task: String },
    /// Too many requests to the new tasks have failed.
    CanaryFailed(String),
}

impl<'w> UpdateProgress<'w> {
    pub(super) fn new(cache: &'w Cache, object_ref: &Ref) -> Self {
        let progress = match object_ref.kind == Kind::of::<Deployment>() {
            true => cache
                .deployments
                .get(&object_ref.namespace, &object_ref.name)
                .map(|workload| Self::from_deployment(cache, workload)),
            false => cache
                .daemon_sets
                .get(&object_ref.namespace, &object_ref.name)
                .map(|workload| Self::from_daemon_set(cache, workload)),
        };
        progress.unwrap_or_default()
    }

    fn from_deployment(cache: &'w Cache, workload: &Deployment) -> Self {
        let sets = cache.dependents(workload.uid());
        let sets = sets.filter_map(|set| cache.replica_sets.get(&set.namespace, &set.name));
        let (new, old): (Vec<&Arc<ReplicaSet>>, Vec<_>) =
            sets.partition(|set| templates::is_newest(workload, set));
        let replicas = workload.spec.as_ref().and_then(|spec| spec.replicas);
        let old: i32 = old.iter().map(|set| desired_replicas(set)).sum();
        Self {
            desired: usize::try_from(replicas.unwrap_or(1)).unwrap_or(0),
            new: new
                .iter()
                .flat_map(|set| pods_of(cache, set.uid()))
                .collect(),
            old: usize::try_from(old).unwrap_or(0),
            canary_failure: new.iter().find_map(|set| {
                // The whole canary test is monitored, however short `monitor` is.
                let has_exited = deployment::canary::is_testing(set)
                    && pods_of(cache, set.uid()).any(|pod| {
                        !pod.is_terminating()
                            && (pods::is_terminated(pod) || pods::restart_count(pod) > 0)
                    });
                deployment::canary::failure(set).or(has_exited.then_some("it exited"))
            }),
        }
    }

    fn from_daemon_set(cache: &'w Cache, workload: &DaemonSet) -> Self {
        let hash = templates::template_hash(workload);
        let is_new = |pod: &&Arc<Pod>| pod.labels().get(templates::REVISION_HASH) == Some(&hash);
        let (new, old): (Vec<_>, Vec<_>) = pods_of(cache, workload.uid()).partition(is_new);
        let status = workload.status.as_ref();
        let desired = status.map_or(0, |status| status.desired_number_scheduled);
        let observed_generation = status.and_then(|status| status.observed_generation);
        Self {
            // The desired count is unknown until the DaemonSet controller has observed the change.
            desired: match observed_generation == Some(workload.generation()) {
                true => usize::try_from(desired).unwrap_or(0),
                false => usize::MAX,
            },
            new,
            old: old.len(),
            canary_failure: None,
        }
    }
}

fn pods_of<'w>(cache: &'w Cache, uid: &str) -> impl Iterator<Item = &'w Arc<Pod>> + use<'w> {
    let all: Vec<_> = cache.dependents(uid).collect();
    let pods = all.into_iter();
    pods.filter_map(|target| cache.pods.get(&target.namespace, &target.name))
}

/// Unless `needs_health` is set, an unhealthy task only delays the update.
pub(super) fn evaluate(
    progress: &UpdateProgress<'_>,
    policy: &UpdatePolicy,
    needs_health: bool,
    now: Time,
) -> Evaluation {
    if let Some(reason) = progress.canary_failure {
        return Evaluation::CanaryFailed(reason.to_owned());
    }
    let failed: Vec<&&Arc<Pod>> = progress
        .new
        .iter()
        .filter(|pod| has_failed(pod, policy) || needs_health && is_unhealthy(pod))
        .collect();
    let allowed = allowed_failures(policy.max_failure_ratio, progress.desired.max(1));
    if let Some(first) = failed.first().filter(|_| failed.len() > allowed) {
        return Evaluation::Failed {
            task: first.uid().to_owned(),
        };
    }
    let healthy =
        |pod: &&&Arc<Pod>| pods::proven_since(pod).is_some() || pods::is_retained_success(pod);
    let healthy: Vec<_> = progress.new.iter().filter(healthy).collect();
    // Tolerated failures count as finished tasks.
    if healthy.len() + failed.len() < progress.desired || progress.old > 0 {
        return Evaluation::InProgress { requeue_at: None };
    }
    let since = healthy
        .iter()
        .filter_map(|pod| pods::proven_since(pod))
        .max();
    match since.map(|since| since.plus(policy.monitor)) {
        Some(end) if end > now => Evaluation::InProgress {
            requeue_at: Some(end),
        },
        _ => Evaluation::Complete,
    }
}

/// Whether a new task has failed within the monitor period.
fn has_failed(pod: &Pod, policy: &UpdatePolicy) -> bool {
    if pods::phase(pod) == "Failed" {
        // A rollback returns to a ReplicaSet that may still have an evicted pod.
        return !pods::is_evicted(pod);
    }
    let statuses = pod.status.as_ref();
    let statuses = statuses.and_then(|status| status.container_statuses.as_ref());
    statuses.into_iter().flatten().any(|container| {
        let state = container.state.as_ref();
        let waiting = state.and_then(|state| state.waiting.as_ref());
        let reason = waiting.and_then(|waiting| waiting.reason.as_deref());
        let last = container.last_state.as_ref();
        let exits = [state, last].into_iter().flatten();
        let mut exits = exits.filter_map(|state| state.terminated.as_ref());
        !BENIGN_WAITING_REASONS.contains(&reason.unwrap_or_default())
            || exits.any(|exit| exit.exit_code != 0 && is_within_monitor_period(pod, exit, policy))
    })
}

/// Whether a container exited within the monitor period, or before it was ever ready.
fn is_within_monitor_period(
    pod: &Pod,
    terminated: &ContainerStateTerminated,
    policy: &UpdatePolicy,
) -> bool {
    let (Some(start), Some(terminated)) = (&terminated.started_at, &terminated.finished_at) else {
        return true;
    };
    let (start, terminated) = (from_kube(start), from_kube(terminated));
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    let ready = conditions.find(|condition| condition.type_ == "Ready");
    let since = ready.and_then(|condition| condition.last_transition_time.as_ref());
    let was_never_ready =
        pods::proven_since(pod).is_none() && since.is_none_or(|since| from_kube(since) <= start);
    was_never_ready || terminated.since(start) <= policy.monitor
}

/// Whether the health check of a Compose task fails, which does not stop its container.
fn is_unhealthy(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    conditions.any(|condition| condition.reason.as_deref() == Some(UNHEALTHY))
}
