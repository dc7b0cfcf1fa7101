//! A snapshot of a Job and its pods for one reconciliation.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::Conditions;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::EventSpec;
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;

use crate::control::job::indexes::{Failures, index};
use crate::control::job::policy;
use crate::control::workload::is_service;

/// The finalizer that holds a pod until it is counted.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// A Job and its pods, grouped by state.
pub(crate) struct JobState<'w> {
    pub(crate) job_ref: &'w Ref,
    pub(crate) job: &'w Job,
    pub(crate) spec: &'w JobSpec,
    pub(crate) status: JobStatus,
    pub(crate) now: Time,
    pub(crate) owned: Vec<&'w Arc<Pod>>,
    /// Pods that are pending or running.
    pub(crate) active: Vec<&'w Arc<Pod>>,
    /// Pods that are being deleted and have not finished.
    pub(crate) terminating: Vec<&'w Arc<Pod>>,
    /// Pods with the tracking finalizer, which have not been counted yet.
    pub(crate) tracked: Vec<&'w Arc<Pod>>,
    /// Under `backoffLimitPerIndex`: the last failed pod of each index, and the failures up to it.
    pub(crate) last_failures: BTreeMap<i32, (&'w Pod, Failures)>,
}

impl<'w> JobState<'w> {
    pub(crate) fn new(
        cache: &'w Cache,
        job_ref: &'w Ref,
        job: &'w Job,
        spec: &'w JobSpec,
        now: Time,
    ) -> Self {
        let owned = cache.dependents(job.uid());
        let owned = owned.filter_map(|target| cache.pods.get(&target.namespace, &target.name));
        let owned: Vec<_> = owned
            .filter(|pod| pod.is_controlled_by(job.uid()))
            .collect();
        let select = |predicate: fn(&Pod) -> bool| {
            Vec::from_iter(owned.iter().copied().filter(|pod| predicate(pod)))
        };
        let mut state = Self {
            job_ref,
            job,
            spec,
            status: job.status.clone().unwrap_or_default(),
            now,
            active: select(pods::is_active),
            terminating: select(|pod| pod.is_terminating() && !pods::is_terminated(pod)),
            tracked: select(|pod| pod.has_finalizer(TRACKING_FINALIZER)),
            last_failures: BTreeMap::new(),
            owned,
        };
        if state.has_per_index_backoff() {
            state.last_failures = state.find_last_failures();
        }
        state
    }

    fn find_last_failures(&self) -> BTreeMap<i32, (&'w Pod, Failures)> {
        let mut failed = Vec::new();
        for pod in self
            .owned
            .iter()
            .copied()
            .filter(|pod| self.fails_its_index(pod))
        {
            // A terminating pod without the finalizer may be one that the controller deleted.
            if !pod.is_terminating() || pod.has_finalizer(TRACKING_FINALIZER) {
                let failures = Failures::after(pod, policy::ignores(self.spec, pod));
                failed.extend(index(pod).map(|index| (index, (&**pod, failures))));
            }
        }
        failed.sort_by_key(|(_, (pod, failures))| (failures.total(), pod.created()));
        failed.into_iter().collect()
    }

    /// Whether a deleted pod counts by its result, and is replaced only then.
    pub(crate) fn awaits_termination(&self) -> bool {
        self.spec.pod_failure_policy.is_some()
            || self.spec.pod_replacement_policy.as_deref() == Some("Failed")
    }

    pub(crate) fn has_failed(&self, pod: &Pod) -> bool {
        match pods::phase(pod) {
            "Failed" => true,
            "Succeeded" => false,
            _ => pod.is_terminating() && !self.awaits_termination(),
        }
    }

    /// Whether the pod uses up an attempt of its index. A service's task that is removed, as by a drain, does not.
    pub(crate) fn fails_its_index(&self, pod: &Pod) -> bool {
        self.has_failed(pod) && (pods::is_terminated(pod) || !is_service(self.job))
    }

    /// The pod's completion index, if this Job has it.
    pub(crate) fn valid_index(&self, pod: &Pod) -> Option<i32> {
        index(pod).filter(|index| self.is_indexed() && *index < self.completions())
    }

    pub(crate) fn completions(&self) -> i32 {
        self.spec.completions.unwrap_or(0)
    }

    pub(crate) fn event(&self, reason: &str, message: String) -> EventSpec {
        EventSpec::normal(self.job_ref, self.job, reason, message)
    }

    pub(crate) fn conditions(&self) -> Conditions {
        Conditions::new(self.status.conditions.as_ref())
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    pub(crate) fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    /// Whether each index has its own backoff limit and delay.
    pub(crate) fn has_per_index_backoff(&self) -> bool {
        self.is_indexed() && self.spec.backoff_limit_per_index.is_some()
    }
}
