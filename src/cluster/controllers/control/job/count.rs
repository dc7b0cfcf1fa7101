//! Counts a Job's succeeded and failed pods, and removes their tracking finalizers.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::job::indexes::{self, failure_count, index};
use crate::control::job::policy;
use crate::control::job::state::{JobState, TRACKING_FINALIZER};

/// The maximum number of pods counted in one transaction.
const MAX_COUNTED: usize = 100;

/// The counts from the status, plus the pods in `counted`.
pub(crate) struct PodCounts<'w> {
    pub(crate) succeeded: i32,
    pub(crate) failed: i32,
    /// The completed indexes of an Indexed Job.
    pub(crate) completed_indexes: BTreeSet<i32>,
    /// The indexes that have failed permanently under `backoffLimitPerIndex`.
    pub(crate) failed_indexes: BTreeSet<i32>,
    /// The message of a `FailJob` rule that matched.
    pub(crate) fail_job_message: Option<String>,
    pub(crate) counted: Vec<&'w Arc<Pod>>,
}

impl<'w> PodCounts<'w> {
    pub(crate) fn from_state(state: &JobState<'w>) -> Self {
        let status = &state.status;
        let mut counts = Self {
            succeeded: status.succeeded.unwrap_or(0),
            failed: status.failed.unwrap_or(0),
            completed_indexes: indexes::parse(
                status.completed_indexes.as_deref().unwrap_or_default(),
            ),
            failed_indexes: indexes::parse(status.failed_indexes.as_deref().unwrap_or_default()),
            fail_job_message: None,
            counted: state.uncounted.iter().copied().take(MAX_COUNTED).collect(),
        };
        for pod in counts.counted.clone() {
            match policy::on_failure(state.spec, pod).filter(|_| pods::phase(pod) == "Failed") {
                Some(("Ignore", _)) => continue,
                Some(("FailJob", message)) => drop(counts.fail_job_message.get_or_insert(message)),
                Some(("FailIndex", _)) => counts.failed_indexes.extend(index(pod)),
                _ => counts.check_index_limit(state, pod),
            }
            match (pods::phase(pod), index(pod)) {
                ("Succeeded", Some(index)) if state.is_indexed() => {
                    counts.completed_indexes.insert(index);
                }
                ("Succeeded", _) => counts.succeeded += 1,
                // A pod that was deleted because the Job is suspended does not count as failed.
                ("Failed", _) => counts.failed += 1,
                _ if state.is_suspended() => {}
                _ => counts.failed += 1,
            }
        }
        if state.is_indexed() {
            let completions = state.spec.completions.unwrap_or(0);
            counts
                .completed_indexes
                .retain(|index| (0..completions).contains(index));
            counts.succeeded = i32::try_from(counts.completed_indexes.len()).unwrap_or(i32::MAX);
        }
        counts
    }
}

impl PodCounts<'_> {
    /// The number of completions that have succeeded or failed permanently.
    pub(crate) fn finished_count(&self) -> i32 {
        let failed = i32::try_from(self.failed_indexes.len()).unwrap_or(i32::MAX);
        self.succeeded.saturating_add(failed)
    }

    /// Marks the pod's index as failed if it has exceeded `backoffLimitPerIndex`.
    fn check_index_limit(&mut self, state: &JobState<'_>, pod: &Pod) {
        let limit = state.spec.backoff_limit_per_index;
        if let (Some(limit), Some(index), "Failed") = (limit, index(pod), pods::phase(pod))
            && failure_count(pod) > limit
        {
            self.failed_indexes.insert(index);
        }
    }
}

pub(crate) fn remove_finalizer(pod: &Pod) -> Action {
    let finalizers = pod.meta().finalizers.iter().flatten();
    let rest: Vec<_> = finalizers
        .filter(|name| *name != TRACKING_FINALIZER)
        .collect();
    let target = Ref::new::<Pod>(pod.namespace(), pod.name());
    Action::patch(target, pod, json!({ "metadata": { "finalizers": rest } }))
}

/// Deletes a pod without counting it.
pub(crate) fn delete_uncounted(pod: &Pod, cause: &str, decision: &mut Decision) {
    if pod.has_finalizer(TRACKING_FINALIZER) {
        decision.push(remove_finalizer(pod), cause);
    }
    let target = Ref::new::<Pod>(pod.namespace(), pod.name());
    decision.push(Action::delete(target, pod), cause);
}

/// Removes the finalizer from pods whose Job no longer exists.
pub(crate) fn release_orphans(
    cache: &Cache,
    object_ref: &Ref,
    uid: Option<&str>,
    decision: &mut Decision,
) {
    for pod in cache.pods.in_namespace(&object_ref.namespace) {
        let orphan = pod.controller().is_some_and(|owner| {
            owner.kind == Kind::of::<Job>().name
                && owner.name == object_ref.name
                && Some(owner.uid.as_str()) != uid
        });
        let is_unowned = || {
            pod.controller().is_none()
                && !cache
                    .jobs
                    .in_namespace(&object_ref.namespace)
                    .any(|job| adopts(job, &**pod) && !pod.is_terminating())
        };
        if pod.has_finalizer(TRACKING_FINALIZER)
            && (orphan || object_ref.name.is_empty() && is_unowned())
        {
            decision.push(remove_finalizer(pod), "job was deleted");
        }
    }
}

/// Whether the Job would adopt this pod, which has no controller.
pub(crate) fn adopts(job: &Job, pod: &impl ResourceExt) -> bool {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    !job.is_terminating()
        && selector
            .is_some_and(|job_selector| orc_kube::selector::matches(job_selector, pod.labels()))
}
