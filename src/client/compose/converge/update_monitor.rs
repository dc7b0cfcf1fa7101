//! Counts replica failures during a rolling update and applies each service's failure policy.
//!
//! The plan attaches a `plan::FailurePolicy` to every updated replica. A failed step on such a container does
//! not abort the run. The error is deferred to the step that monitors the container, which either fails or
//! warns and lets the update continue.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::swarm::FailureAction;

use crate::plan::{Action, FailurePolicy, Operation, Plan};

/// How the result of a step affects the rest of the run.
#[derive(Debug)]
pub(crate) enum StepOutcome {
    Done,
    /// The step failed, but the run continues.
    Tolerated(Error),
    /// The step failed and the run is aborted.
    Failed(Error),
}

/// Tracks all rolling updates of one plan.
pub(crate) struct UpdateMonitor<'p> {
    /// ID of the step that monitors each container, by container name.
    monitor_steps: BTreeMap<&'p str, usize>,
    /// First error of each container, deferred until its monitor step.
    errors: BTreeMap<&'p str, Error>,
    /// Number of failed replicas per service.
    failures: BTreeMap<&'p str, usize>,
    /// Containers whose remaining steps are skipped: both the old and the new one after a failed start-first
    /// replacement.
    abandoned: BTreeSet<&'p str>,
    /// Services to roll back, each with the digest of its previous configuration.
    rollbacks: BTreeMap<&'p str, Option<&'p str>>,
}

impl<'p> UpdateMonitor<'p> {
    pub(crate) fn new(plan: &'p Plan) -> Self {
        let monitor_steps = plan.operations().iter();
        let monitor_steps = monitor_steps.filter_map(|step| match &step.action {
            Action::Monitor { name, .. } => Some((name.as_str(), step.id)),
            _ => None,
        });
        Self {
            monitor_steps: monitor_steps.collect(),
            errors: BTreeMap::new(),
            failures: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            rollbacks: BTreeMap::new(),
        }
    }

    /// Whether the step is skipped because its container had a tolerated failure.
    pub(crate) fn should_skip(&self, step: &Operation) -> bool {
        let container = step.action.container();
        container.is_some_and(|name| self.abandoned.contains(name))
    }

    /// For a monitor step, takes the deferred error of an earlier step on the same container.
    pub(crate) fn take_earlier_error(&mut self, step: &'p Operation) -> Option<Error> {
        match &step.action {
            Action::Monitor { name, .. } => self.errors.remove(name.as_str()),
            _ => None,
        }
    }

    pub(crate) fn record_result(&mut self, step: &'p Operation, result: Result<()>) -> StepOutcome {
        let Err(error) = result else {
            return StepOutcome::Done;
        };
        if let Action::Monitor {
            name,
            failure_policy: policy,
            ..
        } = &step.action
        {
            let service = step.service.as_deref().unwrap_or(name);
            return self.record_failure(service, name, policy, error.within(step.cause.clone()));
        }
        let Some(name) = step.action.container() else {
            return StepOutcome::Failed(error);
        };
        match self.monitor_steps.get(name) {
            Some(monitor_step) if *monitor_step > step.id => {
                let copy = Error::new(error.kind(), error.to_string());
                self.errors.entry(name).or_insert(error);
                StepOutcome::Tolerated(copy)
            }
            _ => StepOutcome::Failed(error),
        }
    }

    fn record_failure(
        &mut self,
        service: &'p str,
        name: &'p str,
        policy: &'p FailurePolicy,
        error: Error,
    ) -> StepOutcome {
        let failures = self.failures.entry(service).or_default();
        *failures += 1;
        let tolerated = *failures <= policy.allowed_failures;
        match policy.on_failure {
            FailureAction::Continue => {}
            _ if tolerated => {}
            FailureAction::Pause => return StepOutcome::Failed(error),
            FailureAction::Rollback => {
                self.rollbacks
                    .insert(service, policy.previous_hash.as_deref());
                return StepOutcome::Failed(error);
            }
        }
        if let Some(old) = &policy.old_container {
            self.abandoned.extend([name, old.as_str()]);
        }
        StepOutcome::Tolerated(error)
    }

    /// Returns the services to roll back, each with the digest of its previous configuration.
    pub(crate) fn rollbacks(&self) -> Vec<(String, Option<String>)> {
        let rollbacks = self.rollbacks.iter();
        rollbacks
            .map(|(service, digest)| ((*service).to_owned(), digest.map(str::to_owned)))
            .collect()
    }
}
