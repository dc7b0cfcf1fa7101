//! Writes a Job's status, with the Events of its transitions.

use orc_reconcile::conditions::{ConditionUpdate, Conditions};
use orc_reconcile::object::to_kube;
use orc_reconcile::operation::{Action, Decision, EventSpec, Operation};
use orc_reconcile::pods;
use serde_json::{Value, json};

use crate::control::job::count::{self, PodCounts};
use crate::control::job::outcome::JobOutcome;
use crate::control::job::state::JobState;
use crate::control::workload::{record, status_patch};

const SUSPENDED: &str = "Suspended";

impl JobState<'_> {
    /// Writes the status and removes the counted pods' finalizers, in one transaction.
    pub(super) fn write_status(
        &self,
        counts: &PodCounts<'_>,
        outcome: Option<&JobOutcome>,
        decision: &mut Decision,
    ) {
        let is_idle = self.active.is_empty() && self.terminating.is_empty();
        let ended = outcome.filter(|_| is_idle && counts.counted.len() == self.tracked.len());
        let mut conditions = self.conditions();
        let mut events = Vec::new();
        if let Some(outcome) = outcome {
            let kinds = JobOutcome::conditions(outcome.is_success);
            for kind in &kinds[..=usize::from(ended.is_some())] {
                self.set_condition(
                    &mut conditions,
                    [kind, "True", &outcome.reason, &outcome.message],
                );
            }
        } else {
            events.extend(self.set_suspended(&mut conditions));
        }
        let is_complete = ended.is_some_and(|outcome| outcome.is_success);
        let mut status = self.counters(counts);
        status["completionTime"] = json!(is_complete.then(|| to_kube(self.now)));
        status["conditions"] = conditions.to_json();
        let explicit = [
            "ready",
            "terminating",
            "failedIndexes",
            "uncountedTerminatedPods",
        ];
        let patch = status_patch(&self.status, status, &explicit);
        let write = patch.map(|patch| Action::status(self.job_ref.clone(), self.job, patch));
        let removals = counts
            .counted
            .iter()
            .map(|pod| count::remove_finalizer(pod));
        let actions = Vec::from_iter(write.into_iter().chain(removals));
        if actions.is_empty() {
            return;
        }
        let cause = match (outcome, counts.counted.len()) {
            (Some(outcome), _) => outcome.reason.clone(),
            (None, 0) => "pods changed".to_owned(),
            (None, count) => format!("{count} pods finished"),
        };
        decision.operations.push(Operation {
            actions,
            cause,
            event: ended.map(|outcome| self.outcome_event(outcome)),
        });
        if is_complete
            && self
                .spec
                .completions
                .is_some_and(|wanted| counts.succeeded > wanted)
        {
            let message = "Too many succeeded pods running after completion count reached";
            events.push(EventSpec::warning(
                self.job_ref,
                self.job,
                "TooManySucceededPods",
                message.to_owned(),
            ));
        }
        events.into_iter().for_each(|event| record(event, decision));
    }

    fn counters(&self, counts: &PodCounts<'_>) -> Value {
        let start = self.status.start_time.clone().unwrap_or(to_kube(self.now));
        let completed = counts.completed_indexes.to_string();
        json!({
            "startTime": (!self.is_suspended()).then_some(start),
            "active": self.active.len(),
            "ready": self.active.iter().filter(|pod| pods::is_ready(pod)).count(),
            "terminating": self.terminating.len(),
            "succeeded": counts.succeeded,
            "failed": counts.failed,
            "completedIndexes": (!completed.is_empty()).then_some(completed),
            "failedIndexes": self.has_per_index_backoff().then(|| counts.failed_indexes.to_string()),
            "uncountedTerminatedPods": {},
        })
    }

    fn outcome_event(&self, outcome: &JobOutcome) -> EventSpec {
        if outcome.is_success {
            self.event("Completed", "Job completed".to_owned())
        } else {
            EventSpec::warning(
                self.job_ref,
                self.job,
                &outcome.reason,
                outcome.message.clone(),
            )
        }
    }

    /// Returns the Event if the Job was just suspended or resumed.
    fn set_suspended(&self, conditions: &mut Conditions) -> Option<EventSpec> {
        if self.is_suspended() == conditions.is_true(SUSPENDED) {
            return None;
        }
        let (status, reason, message) = if self.is_suspended() {
            ("True", "Suspended", "Job suspended")
        } else {
            ("False", "Resumed", "Job resumed")
        };
        self.set_condition(
            conditions,
            [SUSPENDED, status, &format!("Job{reason}"), message],
        );
        Some(self.event(reason, message.to_owned()))
    }

    fn set_condition(
        &self,
        conditions: &mut Conditions,
        [kind, status, reason, message]: [&str; 4],
    ) {
        if conditions.set(
            ConditionUpdate {
                kind,
                status,
                reason,
                message,
            },
            self.now,
        ) {
            conditions.set_field(kind, "lastProbeTime", json!(to_kube(self.now)));
        }
    }
}
