//! Decides whether a Job has succeeded or failed.

use std::time::Duration;

use orc_kube::json::text;
use orc_reconcile::object::from_kube;
use orc_reconcile::operation::Decision;
use orc_reconcile::pods;

use crate::control::job::count::PodCounts;
use crate::control::job::policy;
use crate::control::job::state::JobState;

/// How a Job finishes.
pub(super) struct JobOutcome {
    pub(super) is_success: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl JobOutcome {
    fn new(is_success: bool, reason: &str, message: &str) -> Self {
        Self {
            is_success,
            reason: reason.to_owned(),
            message: message.to_owned(),
        }
    }

    /// The type of the condition that is set at once, and of the one that follows when no pod is running.
    pub(super) fn conditions(is_success: bool) -> [&'static str; 2] {
        if is_success {
            ["SuccessCriteriaMet", "Complete"]
        } else {
            ["FailureTarget", "Failed"]
        }
    }
}

impl JobState<'_> {
    /// The Job's outcome, if it is decided.
    pub(super) fn outcome(
        &self,
        counts: &PodCounts<'_>,
        decision: &mut Decision,
    ) -> Option<JobOutcome> {
        // Once the first condition is set, the outcome no longer depends on the pods.
        let conditions = self.conditions();
        for is_success in [true, false] {
            let condition = conditions.get(JobOutcome::conditions(is_success)[0]);
            if condition["status"] == "True" {
                let (reason, message) = (text(condition, "reason"), text(condition, "message"));
                return Some(JobOutcome::new(is_success, reason, message));
            }
        }
        if let Some((reason, message)) = self.failure(counts, decision) {
            return Some(JobOutcome::new(false, reason, message));
        }
        if let Some(index) = policy::matching_success_rule(self.spec, &counts.completed_indexes) {
            let message = format!("Matched rules at index {index}");
            return Some(JobOutcome::new(true, "SuccessPolicy", &message));
        }
        let enough = match self.spec.completions {
            Some(completions) => counts.succeeded >= completions,
            None => counts.succeeded > 0 && self.active.is_empty(),
        };
        let message = "Reached expected number of succeeded pods";
        enough.then(|| JobOutcome::new(true, "CompletionsReached", message))
    }

    /// The first reason to fail the Job, with its message.
    fn failure<'c>(
        &self,
        counts: &'c PodCounts<'_>,
        decision: &mut Decision,
    ) -> Option<(&'static str, &'c str)> {
        if let Some(message) = &counts.fail_job_message {
            return Some(("PodFailurePolicy", message));
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        if counts.failed.saturating_add(counts.held) > limit || self.restarts() >= limit.max(1) {
            return Some((
                "BackoffLimitExceeded",
                "Job has reached the specified backoff limit",
            ));
        }
        if let Some(allowed) = self
            .spec
            .active_deadline_seconds
            .filter(|_| !self.is_suspended())
        {
            let start = self.status.start_time.as_ref().map_or(self.now, from_kube);
            let deadline = start.plus(Duration::from_secs(u64::try_from(allowed).unwrap_or(0)));
            if self.now >= deadline {
                return Some((
                    "DeadlineExceeded",
                    "Job was active longer than specified deadline",
                ));
            }
            decision.schedule_requeue(deadline);
        }
        let failed = counts.failed_indexes.count();
        if self.spec.max_failed_indexes.is_some_and(|max| failed > max) {
            let message = "Job has exceeded the specified maximal number of failed indexes";
            return Some(("MaxFailedIndexesExceeded", message));
        }
        (failed > 0 && counts.finished_count() >= self.completions())
            .then_some(("FailedIndexes", "Job has failed indexes"))
    }

    /// The restarts of all containers and init containers in the unfinished pods, under `OnFailure`.
    fn restarts(&self) -> i32 {
        let template = self.spec.template.spec.as_ref();
        if template.and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
            return 0;
        }
        let unfinished = self.owned.iter().filter(|pod| !pods::is_terminated(pod));
        unfinished
            .flat_map(|pod| &pod.status)
            .flat_map(|status| {
                status
                    .container_statuses
                    .iter()
                    .chain(&status.init_container_statuses)
            })
            .flatten()
            .fold(0, |sum: i32, container| {
                sum.saturating_add(container.restart_count)
            })
    }
}
