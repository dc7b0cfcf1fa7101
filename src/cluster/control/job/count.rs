//! Which pods of a job have succeeded and failed, and what lets a pod go.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use crate::cache::Cache;
use crate::control::job::indexes::{self, failures_after, index};
use crate::control::job::policy;
use crate::control::job::view::{TRACKING, View};
use crate::control::pods;
use crate::object::Facts;
use crate::operation::{Action, Decision};
use crate::reference::{Kind, Ref};

/// Pods counted in one transaction, at most.
const MAX_COUNTED: usize = 100;

/// The count, with what is counted now.
pub(crate) struct Tally<'w> {
    pub(crate) succeeded: i32,
    pub(crate) failed: i32,
    /// The completed indexes of an indexed job.
    pub(crate) done: BTreeSet<i32>,
    /// Those that have failed too often, when each has a limit of its own.
    pub(crate) lost: BTreeSet<i32>,
    /// Why a `FailJob` rule ends the job.
    pub(crate) fatal: Option<String>,
    pub(crate) counted: Vec<&'w Arc<Pod>>,
}

impl<'w> Tally<'w> {
    pub(crate) fn of(view: &View<'w>) -> Self {
        let status = &view.status;
        let mut tally = Self {
            succeeded: status.succeeded.unwrap_or(0),
            failed: status.failed.unwrap_or(0),
            done: indexes::read(status.completed_indexes.as_deref().unwrap_or_default()),
            lost: indexes::read(status.failed_indexes.as_deref().unwrap_or_default()),
            fatal: None,
            counted: view.uncounted.iter().copied().take(MAX_COUNTED).collect(),
        };
        for pod in tally.counted.clone() {
            match policy::on_failure(view.spec, pod).filter(|_| pods::phase(pod) == "Failed") {
                Some(("Ignore", _)) => continue,
                Some(("FailJob", why)) => drop(tally.fatal.get_or_insert(why)),
                Some(("FailIndex", _)) => tally.lost.extend(index(pod)),
                _ => tally.judge(view, pod),
            }
            match (pods::phase(pod), index(pod)) {
                ("Succeeded", Some(index)) if view.is_indexed() => {
                    tally.done.insert(index);
                }
                ("Succeeded", _) => tally.succeeded += 1,
                // Whoever suspends a job fails nothing.
                ("Failed", _) => tally.failed += 1,
                _ if view.is_suspended() => {}
                _ => tally.failed += 1,
            }
        }
        if view.is_indexed() {
            let completions = view.spec.completions.unwrap_or(0);
            tally.done.retain(|index| (0..completions).contains(index));
            tally.succeeded = i32::try_from(tally.done.len()).unwrap_or(i32::MAX);
        }
        tally
    }
}

impl Tally<'_> {
    /// How many completions need no more tries.
    pub(crate) fn over(&self) -> i32 {
        let lost = i32::try_from(self.lost.len()).unwrap_or(i32::MAX);
        self.succeeded.saturating_add(lost)
    }

    /// Gives an index up when this was one failure too many.
    fn judge(&mut self, view: &View<'_>, pod: &Pod) {
        let limit = view.spec.backoff_limit_per_index;
        if let (Some(limit), Some(index), "Failed") = (limit, index(pod), pods::phase(pod))
            && failures_after(pod) > limit
        {
            self.lost.insert(index);
        }
    }
}

/// Takes the finalizer away.
pub(crate) fn let_go(pod: &Pod) -> Action {
    let finalizers = pod.meta().finalizers.iter().flatten();
    let rest: Vec<_> = finalizers.filter(|name| *name != TRACKING).collect();
    let target = Ref::to::<Pod>(pod.namespace(), pod.name());
    Action::patch(target, pod, json!({ "metadata": { "finalizers": rest } }))
}

/// Deletes a pod that shall not count.
pub(crate) fn give_up(pod: &Pod, cause: &str, decision: &mut Decision) {
    if pod.has_finalizer(TRACKING) {
        decision.push(let_go(pod), cause);
    }
    let target = Ref::to::<Pod>(pod.namespace(), pod.name());
    decision.push(Action::delete(target, pod), cause);
}

/// Lets pods go whose job is no more.
pub(crate) fn let_orphans_go(cache: &Cache, me: &Ref, uid: Option<&str>, decision: &mut Decision) {
    for pod in cache.pods.inside(&me.namespace) {
        let orphan = pod.controller().is_some_and(|owner| {
            owner.kind == Kind::of::<Job>().name
                && owner.name == me.name
                && Some(owner.uid.as_str()) != uid
        });
        let is_stray = || {
            pod.controller().is_none()
                && !cache
                    .jobs
                    .inside(&me.namespace)
                    .any(|job| adopts(job, &**pod) && !pod.is_leaving())
        };
        if pod.has_finalizer(TRACKING) && (orphan || me.name.is_empty() && is_stray()) {
            decision.push(let_go(pod), "job was deleted");
        }
    }
}

/// Whether a job takes a pod that has no controller.
pub(crate) fn adopts(job: &Job, pod: &impl Facts) -> bool {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    !job.is_leaving() && selector.is_some_and(|own| orc_kube::selector::matches(own, pod.labels()))
}
