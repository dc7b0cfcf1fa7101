//! Counts a Job's succeeded and failed pods, and removes their tracking finalizers.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::Conditions;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::job::indexes::{Failures, Indexes};
use crate::control::job::policy;
use crate::control::job::state::{JobState, TRACKING_FINALIZER};
use crate::control::workload::{delete_pod, is_service};

/// The maximum number of pods counted in one transaction.
const MAX_COUNTED: usize = 100;

/// The counts from the status, plus the pods in `counted`.
pub(crate) struct PodCounts<'w> {
    pub(crate) succeeded: i32,
    pub(crate) failed: i32,
    /// The failures of pods that stay uncounted until their index has a new pod.
    pub(crate) held: i32,
    /// The completed indexes of an Indexed Job.
    pub(crate) completed_indexes: Indexes,
    /// The indexes that have failed permanently under `backoffLimitPerIndex`.
    pub(crate) failed_indexes: Indexes,
    /// The message of a `FailJob` rule that matched.
    pub(crate) fail_job_message: Option<String>,
    pub(crate) counted: Vec<&'w Arc<Pod>>,
}

impl<'w> PodCounts<'w> {
    pub(crate) fn from_state(state: &JobState<'w>) -> Self {
        let status = &state.status;
        let parse = |text: &Option<String>| {
            Indexes::parse(text.as_deref().unwrap_or_default(), state.completions())
        };
        let mut counts = Self {
            succeeded: status.succeeded.unwrap_or(0),
            failed: status.failed.unwrap_or(0),
            held: 0,
            completed_indexes: parse(&status.completed_indexes),
            failed_indexes: parse(&status.failed_indexes),
            fail_job_message: None,
            counted: Vec::new(),
        };
        let running =
            BTreeSet::from_iter(state.active.iter().filter_map(|pod| state.valid_index(pod)));
        for pod in state.tracked.iter().copied() {
            if counts.counted.len() == MAX_COUNTED {
                break;
            }
            if pods::phase(pod) == "Succeeded" {
                match state.valid_index(pod) {
                    Some(index) => counts.completed_indexes.insert(index),
                    None => counts.succeeded += 1,
                }
                counts.counted.push(pod);
            } else if state.has_failed(pod) {
                counts.apply_failure(state, pod);
                if counts.is_awaiting_replacement(state, pod, &running) {
                    counts.held += i32::from(!policy::ignores(state.spec, pod));
                } else {
                    counts.count_failure(state, pod);
                }
            }
        }
        if state.is_indexed() {
            counts.succeeded = counts.completed_indexes.count();
        }
        counts
    }

    /// Once the outcome is decided, gives up on the other pods. They count as failed if the Job does.
    pub(crate) fn count_remaining(&mut self, state: &JobState<'w>, is_success: bool) {
        let counted = BTreeSet::from_iter(self.counted.iter().copied().map(|pod| pod.name()));
        let remaining = state
            .tracked
            .iter()
            .copied()
            .filter(|pod| !counted.contains(pod.name()));
        for pod in remaining.take(MAX_COUNTED - counted.len()) {
            if is_success && !state.has_failed(pod) {
                self.counted.push(pod);
            } else {
                self.count_failure(state, pod);
            }
        }
    }

    fn count_failure(&mut self, state: &JobState<'w>, pod: &'w Arc<Pod>) {
        let belongs = !state.is_indexed() || state.valid_index(pod).is_some();
        self.failed += i32::from(belongs && !policy::ignores(state.spec, pod));
        self.counted.push(pod);
    }

    /// Applies `podFailurePolicy` and `backoffLimitPerIndex` to a failed pod.
    fn apply_failure(&mut self, state: &JobState<'_>, pod: &Pod) {
        let limit = state.spec.backoff_limit_per_index;
        let is_last_attempt = match policy::on_failure(state.spec, pod) {
            Some(("Ignore", _)) => false,
            Some(("FailIndex", _)) => true,
            rule => {
                if let Some(("FailJob", message)) = rule {
                    self.fail_job_message.get_or_insert(message);
                }
                limit.is_some_and(|limit| Failures::after(pod, false).counted > limit)
            }
        };
        if let Some(index) = state.valid_index(pod)
            && is_last_attempt
            && state.fails_its_index(pod)
            && !self.is_finished(index)
        {
            self.failed_indexes.insert(index);
        }
    }

    /// Whether a failed pod must stay, because it is the only record of how often its index has failed.
    fn is_awaiting_replacement(
        &self,
        state: &JobState<'_>,
        pod: &Pod,
        running: &BTreeSet<i32>,
    ) -> bool {
        let index = state
            .valid_index(pod)
            .filter(|index| !self.is_finished(*index) && !running.contains(index));
        let last = index.and_then(|index| state.last_failures.get(&index));
        last.is_some_and(|(last, _)| last.name() == pod.name()) && !is_service(state.job)
    }

    pub(crate) fn is_finished(&self, index: i32) -> bool {
        self.completed_indexes.contains(index) || self.failed_indexes.contains(index)
    }

    /// The number of completions that have succeeded or failed permanently.
    pub(crate) fn finished_count(&self) -> i32 {
        self.succeeded.saturating_add(self.failed_indexes.count())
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
pub(crate) fn delete_uncounted(
    state: &JobState<'_>,
    pod: &Pod,
    cause: &str,
    decision: &mut Decision,
) {
    if pod.has_finalizer(TRACKING_FINALIZER) {
        decision.push(remove_finalizer(pod), cause);
    }
    delete_pod(state.job_ref, state.job, pod, cause, decision);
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
        && !is_finished(job)
        && !is_managed_elsewhere(job)
        && selector
            .is_some_and(|job_selector| orc_kube::selector::matches(job_selector, pod.labels()))
}

pub(crate) fn is_finished(job: &Job) -> bool {
    let conditions = Conditions::new(
        job.status
            .as_ref()
            .and_then(|status| status.conditions.as_ref()),
    );
    conditions.is_true("Complete") || conditions.is_true("Failed")
}

pub(crate) fn is_managed_elsewhere(job: &Job) -> bool {
    let manager = job
        .spec
        .as_ref()
        .and_then(|spec| spec.managed_by.as_deref());
    manager.is_some_and(|name| name != "kubernetes.io/job-controller")
}
