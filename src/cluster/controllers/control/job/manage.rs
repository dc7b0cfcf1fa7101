//! Keeps the right number of a Job's pods active, and builds new ones.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::Ref;
use orc_reconcile::{names, pods};
use serde_json::{Value, json};

use crate::control::job::backoff;
use crate::control::job::count::{self, PodCounts};
use crate::control::job::indexes::{FAILURES, Failures, IGNORED_FAILURES, INDEX};
use crate::control::job::state::{JobState, TRACKING_FINALIZER};
use crate::control::ownership::controller_reference;
use crate::control::workload::{created_event, is_service};

/// The maximum number of pods created in one reconciliation.
const MAX_BURST: usize = 500;
/// The maximum length of the `generateName` of an indexed pod, so that the index is never cut off.
const MAX_PREFIX_BYTES: usize = 58;

/// Creates missing pods and deletes surplus ones.
pub(crate) fn sync_pods(
    cache: &Cache,
    state: &JobState<'_>,
    counts: &PodCounts<'_>,
    decision: &mut Decision,
) {
    // The pods to keep come first. One without the finalizer would finish without being counted.
    let mut ranked = state.active.clone();
    ranked.sort_by_cached_key(|pod| {
        std::cmp::Reverse((
            pod.has_finalizer(TRACKING_FINALIZER),
            pods::deletion_rank(pod, 0),
        ))
    });
    let mut occupied = BTreeSet::new();
    let (kept, misplaced): (Vec<_>, Vec<_>) = ranked.into_iter().partition(|pod| {
        !state.is_indexed()
            || state
                .valid_index(pod)
                .is_some_and(|index| occupied.insert(index))
    });
    for pod in &misplaced {
        count::delete_uncounted(
            state,
            pod,
            "its index is out of range or has another pod",
            decision,
        );
    }
    let desired = desired_active(state, counts, kept.len());
    for pod in kept.iter().skip(desired).rev() {
        let cause = format!("{} active, {desired} desired", kept.len());
        count::delete_uncounted(state, pod, &cause, decision);
    }
    let mut existing = state.active.len();
    if state.awaits_termination() {
        existing += state.terminating.len();
        occupied.extend(
            state
                .terminating
                .iter()
                .filter_map(|pod| state.valid_index(pod)),
        );
    }
    let missing = desired.saturating_sub(existing).min(MAX_BURST);
    if missing == 0 {
        return;
    }
    match backoff::of_job(state).filter(|end| *end > state.now && !state.has_per_index_backoff()) {
        Some(end) => decision.schedule_requeue(end),
        None => create(cache, state, counts, &occupied, missing, decision),
    }
}

fn desired_active(state: &JobState<'_>, counts: &PodCounts<'_>, active: usize) -> usize {
    if state.is_suspended() {
        return 0;
    }
    let parallelism = state.spec.parallelism.unwrap_or(1);
    let desired = match state.spec.completions {
        Some(completions) => parallelism.min(completions - counts.finished_count()),
        // A work-queue Job starts no new pods once one has succeeded.
        None if counts.succeeded > 0 => return active,
        None => parallelism,
    };
    usize::try_from(desired).unwrap_or(0)
}

fn create(
    cache: &Cache,
    state: &JobState<'_>,
    counts: &PodCounts<'_>,
    occupied: &BTreeSet<i32>,
    missing: usize,
    decision: &mut Decision,
) {
    let namespace = &state.job_ref.namespace;
    let taken = |name: &str| cache.pods.get(namespace, name).is_some();
    let seed = names::seed(state.job);
    let cause = format!("{missing} missing");
    if !state.is_indexed() {
        for name in names::unused(&state.job_ref.name, &seed, missing, taken) {
            let event = created_event(state.job_ref, state.job, &name);
            decision.push_with_event(create_pod(state, &name, None), cause.clone(), event);
        }
        return;
    }
    let due = (0..state.completions())
        .filter(|index| !counts.is_finished(*index) && !occupied.contains(index));
    let mut remaining = missing;
    for index in due {
        if remaining == 0 {
            break;
        }
        if let Some(end) = backoff::of_index(state, index).filter(|end| *end > state.now) {
            decision.schedule_requeue(end);
            continue;
        }
        remaining -= 1;
        let failures = state
            .last_failures
            .get(&index)
            .map(|(_, failures)| *failures);
        let uid = format!("{seed}/{index}");
        for name in names::unused(&indexed_name(state, index), &uid, 1, taken) {
            let action = create_pod(state, &name, Some((index, failures.unwrap_or_default())));
            let event = created_event(state.job_ref, state.job, &name);
            decision.push_with_event(action, format!("index {index} is missing"), event);
        }
    }
}

/// What the names of an index's pods start with.
fn indexed_name(state: &JobState<'_>, index: i32) -> String {
    let room = MAX_PREFIX_BYTES - format!("-{index}-").len();
    format!("{}-{index}", names::truncate(&state.job_ref.name, room))
}

/// Builds the action that creates a pod. For an Indexed Job, `index` is the completion index and its earlier
/// failures.
pub(super) fn create_pod(
    state: &JobState<'_>,
    name: &str,
    index: Option<(i32, Failures)>,
) -> Action {
    let target = Ref::new::<Pod>(&state.job_ref.namespace, name);
    let owner = controller_reference(state.job_ref, state.job);
    let stem = index.map_or(state.job_ref.name.clone(), |(index, _)| {
        indexed_name(state, index)
    });
    let mut object =
        pods::from_template(&state.spec.template, &target, &format!("{stem}-"), &owner);
    let metadata = &mut object["metadata"];
    if let Some(finalizers) = metadata["finalizers"].as_array_mut() {
        finalizers.retain(|name| name != TRACKING_FINALIZER);
        finalizers.push(TRACKING_FINALIZER.into());
    }
    // A manual selector may name the labels of another Job, whose pods this one takes over.
    if state.spec.manual_selector != Some(true) {
        for key in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
            metadata["labels"][key] = json!(state.job.uid());
        }
        for key in ["job-name", "batch.kubernetes.io/job-name"] {
            metadata["labels"][key] = json!(state.job_ref.name);
        }
    }
    if let Some((index, failures)) = index {
        metadata["labels"][INDEX] = json!(index.to_string());
        metadata["annotations"][INDEX] = json!(index.to_string());
        if state.has_per_index_backoff() {
            metadata["annotations"][FAILURES] = json!(failures.counted.to_string());
        }
        if failures.ignored > 0 {
            metadata["annotations"][IGNORED_FAILURES] = json!(failures.ignored.to_string());
        }
        // On a single host, a Compose job gets neither the hostname nor the variable.
        if !state.job.labels().contains_key(orc_host::swarm::COMPOSE) {
            inject_index(state, &mut object["spec"], index);
        }
    }
    Action::Create { target, object }
}

/// Exposes the completion index through the hostname and `JOB_COMPLETION_INDEX`.
fn inject_index(state: &JobState<'_>, spec: &mut Value, index: i32) {
    if spec["hostname"].is_null() || !is_service(state.job) {
        spec["hostname"] = json!(format!("{}-{index}", state.job_ref.name));
    }
    let path = format!("metadata.labels['{INDEX}']");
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
