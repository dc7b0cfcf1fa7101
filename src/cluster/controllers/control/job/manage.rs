//! Keeps the right number of a Job's pods active, and builds new ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::Ref;
use orc_reconcile::{names, pods};
use serde_json::{Value, json};

use crate::control::job::count::{self, PodCounts};
use crate::control::job::indexes::{FAILURES, INDEX, index};
use crate::control::job::state::{JobState, TRACKING_FINALIZER};
use crate::control::ownership::controller_reference;

/// The maximum number of pods created in one reconciliation.
const MAX_BURST: usize = 500;

/// Creates missing pods and deletes surplus ones.
pub(crate) fn sync_pods(
    cache: &Cache,
    state: &JobState<'_>,
    counts: &PodCounts<'_>,
    decision: &mut Decision,
) {
    // A pod without the finalizer could finish without being counted.
    let (tracked, untracked): (Vec<&Arc<Pod>>, Vec<&Arc<Pod>>) = state
        .active
        .iter()
        .copied()
        .partition(|pod| pod.has_finalizer(TRACKING_FINALIZER));
    for pod in untracked {
        count::delete_uncounted(pod, "tracking finalizer is missing", decision);
    }
    let desired = desired_active(state, counts, tracked.len());
    let mut surplus = tracked.clone();
    surplus.sort_by_cached_key(|pod| pods::deletion_rank(pod, 0));
    for pod in surplus.iter().take(tracked.len().saturating_sub(desired)) {
        count::delete_uncounted(
            pod,
            &format!("{} active, {desired} desired", tracked.len()),
            decision,
        );
    }
    let replaced_late = state.spec.pod_replacement_policy.as_deref() == Some("Failed");
    let existing = tracked.len() + if replaced_late { state.terminating } else { 0 };
    let missing = desired.saturating_sub(existing).min(MAX_BURST);
    if missing == 0 {
        return;
    }
    let next = state.backoff_until(counts.failed, None);
    if let Some(next) = next.filter(|next| *next > state.now && !state.has_per_index_backoff()) {
        decision.schedule_requeue(next);
        return;
    }
    create(cache, state, counts, &tracked, missing, decision);
}

fn desired_active(state: &JobState<'_>, counts: &PodCounts<'_>, active: usize) -> usize {
    if state.is_suspended() {
        return 0;
    }
    let parallelism = state.spec.parallelism.unwrap_or(1);
    let desired = match state.spec.completions {
        Some(completions) => parallelism.min(completions - counts.finished_count()),
        // A work-queue Job starts no new pods once one has succeeded.
        None if counts.succeeded > 0 => i32::try_from(active).unwrap_or(i32::MAX).min(parallelism),
        None => parallelism,
    };
    usize::try_from(desired).unwrap_or(0)
}

fn create(
    cache: &Cache,
    state: &JobState<'_>,
    counts: &PodCounts<'_>,
    active: &[&Arc<Pod>],
    missing: usize,
    decision: &mut Decision,
) {
    let namespace = &state.job_ref.namespace;
    let taken = |name: &str| cache.pods.get(namespace, name).is_some();
    let seed = names::seed(state.job);
    let cause = format!("{missing} missing");
    if !state.is_indexed() {
        for name in names::unused(&state.job_ref.name, &seed, missing, taken) {
            let event = state.event("SuccessfulCreate", format!("Created pod: {name}"));
            decision.push_with_event(create_pod(state, &name, None), cause.clone(), event);
        }
        return;
    }
    let is_late = state.spec.pod_replacement_policy.as_deref() == Some("Failed");
    let occupying = if is_late { &state.tracked } else { active };
    let running: BTreeSet<i32> = occupying.iter().filter_map(|pod| index(pod)).collect();
    let completions = state.spec.completions.unwrap_or(0);
    let is_finished = |index: &i32| {
        counts.completed_indexes.contains(index) || counts.failed_indexes.contains(index)
    };
    let due = (0..completions).filter(|index| !is_finished(index) && !running.contains(index));
    let mut remaining = missing;
    for index in due {
        if remaining == 0 {
            break;
        }
        let failures = if state.has_per_index_backoff() {
            state.failures(index)
        } else {
            0
        };
        let next = state.backoff_until(failures, Some(index));
        if let Some(next) = next.filter(|next| *next > state.now) {
            decision.schedule_requeue(next);
            continue;
        }
        remaining -= 1;
        let base = format!("{}-{index}", names::truncate(&state.job_ref.name, 50));
        let uid = format!("{seed}/{index}");
        for name in names::unused(&base, &uid, 1, taken) {
            let event = state.event("SuccessfulCreate", format!("Created pod: {name}"));
            let cause = format!("index {index} is missing");
            decision.push_with_event(
                create_pod(state, &name, Some((index, failures))),
                cause,
                event,
            );
        }
    }
}

/// Builds the action that creates a pod. For an Indexed Job, `index` is the completion index and its failure
/// count.
pub(super) fn create_pod(state: &JobState<'_>, name: &str, index: Option<(i32, i32)>) -> Action {
    let target = Ref::new::<Pod>(&state.job_ref.namespace, name);
    let owner = controller_reference(state.job_ref, state.job);
    let prefix = format!("{}-", state.job_ref.name);
    let mut object = pods::from_template(&state.spec.template, &target, &prefix, &owner);
    object["metadata"]["finalizers"] = json!([TRACKING_FINALIZER]);
    let labels = &mut object["metadata"]["labels"];
    for key in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
        labels[key] = json!(state.job.uid());
    }
    for key in ["job-name", "batch.kubernetes.io/job-name"] {
        labels[key] = json!(state.job_ref.name);
    }
    if let Some((index, failures)) = index {
        labels[INDEX] = json!(index.to_string());
        object["metadata"]["annotations"][INDEX] = json!(index.to_string());
        if state.has_per_index_backoff() {
            object["metadata"]["annotations"][FAILURES] = json!(failures.to_string());
        }
        // On a single host, a Compose job gets neither the hostname nor the variable.
        if !state.job.labels().contains_key(orc_host::swarm::COMPOSE) {
            inject_index(&mut object["spec"], &state.job_ref.name, index);
        }
    }
    Action::Create { target, object }
}

/// Exposes the completion index through the hostname and `JOB_COMPLETION_INDEX`.
fn inject_index(spec: &mut Value, job: &str, index: i32) {
    if spec["hostname"].is_null() {
        spec["hostname"] = json!(format!("{job}-{index}"));
    }
    let path = format!("metadata.annotations['{INDEX}']");
    let variable = json!({
        "name": "JOB_COMPLETION_INDEX",
        "valueFrom": { "fieldRef": { "fieldPath": path } },
    });
    for list in ["containers", "initContainers"] {
        for container in spec[list].as_array_mut().into_iter().flatten() {
            match container["env"].as_array_mut() {
                Some(env) if env.iter().any(|v| v["name"] == variable["name"]) => {}
                Some(env) => env.push(variable.clone()),
                None => container["env"] = json!([variable]),
            }
        }
    }
}
