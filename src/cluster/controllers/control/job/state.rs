//! A snapshot of a Job and its pods for one reconciliation.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_reconcile::cache::Cache;
use orc_reconcile::conditions::Conditions;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::EventSpec;
use orc_reconcile::pods;
use orc_reconcile::reference::Ref;

use crate::control::job::indexes::{failure_count, index as index_of};

/// The finalizer that holds a pod until it is counted.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The delay after the first failure. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// A Job and its pods, grouped by state.
pub(crate) struct JobState<'w> {
    pub(crate) job_ref: &'w Ref,
    pub(crate) job: &'w Job,
    pub(crate) spec: &'w JobSpec,
    pub(crate) status: JobStatus,
    pub(crate) now: Time,
    /// Pods that are pending or running.
    pub(crate) active: Vec<&'w Arc<Pod>>,
    /// Finished or terminating pods that have not been counted yet.
    pub(crate) uncounted: Vec<&'w Arc<Pod>>,
    /// The number of pods that are being deleted and have not finished.
    pub(crate) terminating: usize,
    /// Pods with the tracking finalizer.
    pub(crate) tracked: Vec<&'w Arc<Pod>>,
    pub(crate) failed: Vec<&'w Arc<Pod>>,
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
        Self {
            job_ref,
            job,
            spec,
            status: job.status.clone().unwrap_or_default(),
            now,
            active: owned
                .iter()
                .copied()
                .filter(|pod| pods::is_active(pod))
                .collect(),
            uncounted: owned
                .iter()
                .copied()
                .filter(|pod| !pods::is_active(pod) && pod.has_finalizer(TRACKING_FINALIZER))
                // With either policy, a deleted pod counts by its result.
                .filter(|pod| {
                    pods::is_terminated(pod)
                        || spec.pod_failure_policy.is_none()
                            && spec.pod_replacement_policy.as_deref() != Some("Failed")
                })
                .collect(),
            tracked: owned
                .iter()
                .copied()
                .filter(|pod| pod.has_finalizer(TRACKING_FINALIZER))
                .collect(),
            terminating: owned
                .iter()
                .filter(|p| p.is_terminating() && !pods::is_terminated(p))
                .count(),
            failed: owned
                .iter()
                .copied()
                .filter(|pod| pods::phase(pod) == "Failed")
                .collect(),
        }
    }

    pub(crate) fn event(&self, reason: &str, message: String) -> EventSpec {
        EventSpec {
            involved: self.job_ref.clone(),
            uid: self.job.uid().to_owned(),
            warning: false,
            reason: reason.to_owned(),
            message,
        }
    }

    pub(crate) fn conditions(&self) -> Conditions {
        Conditions::new(self.status.conditions.as_ref())
    }

    pub(crate) fn is_finished(&self) -> bool {
        let conditions = self.conditions();
        conditions.is_true("Complete") || conditions.is_true("Failed")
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

    /// The failure count of an index, according to its pods.
    pub(crate) fn failures(&self, index: i32) -> i32 {
        let owned = self.failed.iter();
        let owned = owned.filter(|pod| index_of(pod) == Some(index));
        owned.map(|pod| failure_count(pod)).max().unwrap_or(0)
    }

    /// The earliest time for the next pod after `failed` failures, of the whole Job or of one index.
    pub(crate) fn backoff_until(&self, failed: i32, index: Option<i32>) -> Option<Time> {
        let owned = self.failed.iter();
        let owned = owned.filter(|pod| index.is_none() || index_of(pod) == index);
        let last = owned.map(|pod| pods::finished_at(pod)).max();
        let doublings = u32::try_from(failed - 1).unwrap_or(0).min(16);
        let wait = INITIAL_BACKOFF
            .saturating_mul(1 << doublings)
            .min(MAX_BACKOFF);
        last.map(|at| at.plus(wait)).filter(|_| failed > 0)
    }
}
