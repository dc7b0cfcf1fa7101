//! Whether an update is done, goes on, or has failed: pure.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use orc_base::Time;
use orc_host::swarm::{UpdatePolicy, allowed_failures};
use orc_swarm::keys::UNHEALTHY;

use crate::cache::Cache;
use crate::control::replica_set::wanted;
use crate::control::{daemon_set, deployment, pods};
use crate::object::{Facts, from_kube};
use crate::reference::{Kind, Ref};

/// What a container waits for when nothing is wrong.
const FINE: [&str; 4] = [
    "",
    "ContainerCreating",
    "PodInitializing",
    "CrashLoopBackOff",
];

/// How far an update is.
#[derive(Debug, Default)]
pub(super) struct Course<'w> {
    /// How many tasks there should be.
    wanted: usize,
    /// Those of the new template.
    new: Vec<&'w Arc<Pod>>,
    /// How many of the old ones are still wanted.
    old: usize,
    /// Why the ingress rejected the new template.
    canary_failure: Option<&'w str>,
}

/// What is to be said of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Nothing yet; there is something to see at this time.
    Goes { again: Option<Time> },
    /// All tasks are new, and were well for long enough.
    Done,
    /// Too many new tasks have failed; this was one of them, by its uid.
    Failed { task: String },
    /// Too many requests to the new tasks have failed.
    CanaryFailed(String),
}

impl<'w> Course<'w> {
    pub(super) fn of(cache: &'w Cache, me: &Ref) -> Self {
        let course = match me.kind == Kind::of::<Deployment>() {
            true => cache
                .deployments
                .get(&me.namespace, &me.name)
                .map(|own| Self::of_deployment(cache, own)),
            false => cache
                .daemon_sets
                .get(&me.namespace, &me.name)
                .map(|own| Self::of_daemon_set(cache, own)),
        };
        course.unwrap_or_default()
    }

    fn of_deployment(cache: &'w Cache, own: &Deployment) -> Self {
        let sets = cache.dependents(own.uid());
        let sets = sets.filter_map(|set| cache.replica_sets.get(&set.namespace, &set.name));
        let (new, old): (Vec<&Arc<ReplicaSet>>, Vec<_>) =
            sets.partition(|set| deployment::is_newest(own, set));
        let replicas = own.spec.as_ref().and_then(|spec| spec.replicas);
        let old: i32 = old.iter().map(|set| wanted(set)).sum();
        Self {
            wanted: usize::try_from(replicas.unwrap_or(1)).unwrap_or(0),
            new: new
                .iter()
                .flat_map(|set| pods_of(cache, set.uid()))
                .collect(),
            old: usize::try_from(old).unwrap_or(0),
            canary_failure: new.iter().find_map(|set| {
                // The whole trial is monitored, however short `monitor` is.
                let has_exited = deployment::canary::is_on_trial(set)
                    && pods_of(cache, set.uid()).any(|pod| {
                        !pod.is_leaving() && (pods::has_ended(pod) || pods::restarts(pod) > 0)
                    });
                deployment::canary::failure(set).or(has_exited.then_some("it exited"))
            }),
        }
    }

    fn of_daemon_set(cache: &'w Cache, own: &DaemonSet) -> Self {
        let hash = daemon_set::hash(own);
        let is_new = |pod: &&Arc<Pod>| pod.labels().get(daemon_set::HASH) == Some(&hash);
        let (new, old): (Vec<_>, Vec<_>) = pods_of(cache, own.uid()).partition(is_new);
        let status = own.status.as_ref();
        let wanted = status.map_or(0, |status| status.desired_number_scheduled);
        let seen = status.and_then(|status| status.observed_generation);
        Self {
            // Before the change was looked at, nobody knows how many.
            wanted: match seen == Some(own.generation()) {
                true => usize::try_from(wanted).unwrap_or(0),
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

/// Judges an update. Unless `needs_health`, an unhealthy task only delays it.
pub(super) fn judge(
    course: &Course<'_>,
    policy: &UpdatePolicy,
    needs_health: bool,
    now: Time,
) -> Verdict {
    if let Some(reason) = course.canary_failure {
        return Verdict::CanaryFailed(reason.to_owned());
    }
    let failed: Vec<&&Arc<Pod>> = course
        .new
        .iter()
        .filter(|pod| has_failed(pod, policy) || needs_health && is_unhealthy(pod))
        .collect();
    let allowed = allowed_failures(policy.max_failure_ratio, course.wanted.max(1));
    if let Some(first) = failed.first().filter(|_| failed.len() > allowed) {
        return Verdict::Failed {
            task: first.uid().to_owned(),
        };
    }
    let well = |pod: &&&Arc<Pod>| pods::is_ready(pod) || pods::rests_well(pod);
    let well: Vec<_> = course.new.iter().filter(well).collect();
    // Those that may fail count as done when they have.
    if well.len() + failed.len() < course.wanted || course.old > 0 {
        return Verdict::Goes { again: None };
    }
    let since = well.iter().filter_map(|pod| pods::ready_since(pod)).max();
    match since.map(|since| since.plus(policy.monitor)) {
        Some(end) if end > now => Verdict::Goes { again: Some(end) },
        _ => Verdict::Done,
    }
}

/// Whether a new task has failed while it was watched.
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
        let ends = [state, last].into_iter().flatten();
        let mut ends = ends.filter_map(|state| state.terminated.as_ref());
        !FINE.contains(&reason.unwrap_or_default())
            || ends.any(|end| end.exit_code != 0 && was_watched(pod, end, policy))
    })
}

/// Whether a container ended soon after its start, or before it was ever ready.
fn was_watched(pod: &Pod, end: &ContainerStateTerminated, policy: &UpdatePolicy) -> bool {
    let (Some(start), Some(end)) = (&end.started_at, &end.finished_at) else {
        return true;
    };
    let (start, end) = (from_kube(start), from_kube(end));
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    let ready = conditions.find(|one| one.type_ == "Ready");
    let since = ready.and_then(|one| one.last_transition_time.as_ref());
    let never = ready.is_none_or(|one| one.status != "True")
        && since.is_none_or(|since| from_kube(since) <= start);
    never || end.since(start) <= policy.monitor
}

/// Whether the health check of a Compose task fails, which does not stop its container.
fn is_unhealthy(pod: &Pod) -> bool {
    let mut conditions = pod
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    conditions.any(|one| one.reason.as_deref() == Some(UNHEALTHY))
}
