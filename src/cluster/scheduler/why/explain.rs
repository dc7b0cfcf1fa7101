//! Formats the explanation for each pod.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};
use orc_base::Time;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::{is_at_most_one, is_only_writer, is_ready, is_terminated, node, phase};
use orc_reconcile::reference::Ref;

use crate::SCHEDULER_NAME;
use crate::depends_on;
use crate::volume::placement::pod_info_with_volumes;
use crate::why::trace::trace;
use crate::{Assignments, PodInfo, unschedulable};

/// The maximum number of warnings shown per object.
const MAX_WARNINGS: usize = 3;
/// The waiting reasons of a container that its node is still preparing.
const PREPARING_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The explanation for one pod.
struct PodExplanation {
    /// `namespace/name`.
    pod: String,
    /// A one-line summary.
    summary: String,
    /// Further lines, each preceded by a newline.
    details: String,
    /// Whether the pod needs no attention.
    is_healthy: bool,
}

impl PodExplanation {
    /// Renders the explanations. With several pods, identical explanations are merged and each healthy pod
    /// gets one line.
    fn render(mut explanations: Vec<Self>) -> Vec<String> {
        if explanations.len() > 1 {
            let healthy = explanations
                .iter_mut()
                .filter(|explanation| explanation.is_healthy);
            healthy.for_each(|explanation| explanation.details.clear());
        }
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = explanations
            .into_iter()
            .partition(|explanation| explanation.is_healthy);
        let mut by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Self {
            pod,
            summary,
            details,
            ..
        } in unhealthy
        {
            by_text.entry(summary + &details).or_default().push(pod);
        }
        let unhealthy = by_text.into_iter().map(|(summary, pods)| match pods.len() {
            1 => format!("{} {summary}", pods[0]),
            count => format!("{} and {} more: {summary}", pods[0], count - 1),
        });
        let healthy = healthy.into_iter().map(|explanation| {
            format!(
                "{} {}{}",
                explanation.pod, explanation.summary, explanation.details
            )
        });
        unhealthy.chain(healthy).collect()
    }
}

/// Explains `pods`. `events` is keyed by namespace.
pub(crate) fn explain_pods(
    cache: &Cache,
    pods: &[&Arc<Pod>],
    events: &BTreeMap<String, Vec<Event>>,
    now: Time,
) -> Vec<String> {
    let mut assignments = Assignments::from_cache(cache);
    let events_of = |pod: &Pod| events.get(pod.namespace()).map_or(&[][..], Vec::as_slice);
    let explanations = pods
        .iter()
        .map(|pod| explain(cache, &mut assignments, pod, events_of(pod), now));
    PodExplanation::render(explanations.collect())
}

/// `assignments` must contain all pods, and is restored before returning.
fn explain(
    cache: &Cache,
    assignments: &mut Assignments,
    pod: &Pod,
    events: &[Event],
    now: Time,
) -> PodExplanation {
    let events = events_for(events, pod.uid());
    let (summary, details, is_healthy) = match node(pod) {
        None => (
            format!("is waiting{}", pending_reason(cache, assignments, pod)),
            String::new(),
            false,
        ),
        Some(node) => explain_scheduled(cache, assignments, pod, node, &events, now),
    };
    let details = details + &why_not_replaced(cache, pod).unwrap_or_default();
    PodExplanation {
        pod: format!("{}/{}", pod.namespace(), pod.name()),
        summary,
        details,
        is_healthy,
    }
}

/// The way out for a pod that must not run twice, and whose node does not respond.
fn why_not_replaced(cache: &Cache, pod: &Pod) -> Option<String> {
    let name = node(pod).filter(|_| is_at_most_one(cache, pod) && !is_terminated(pod))?;
    let conditions = cache
        .nodes
        .get("", name)?
        .status
        .as_ref()?
        .conditions
        .as_ref()?;
    conditions
        .iter()
        .find(|it| it.type_ == "Ready" && it.status != "True")?;
    let (reason, other_way) = if is_only_writer(cache, pod) {
        (
            "a second copy would write to the same shared data",
            "\nif two copies may write to it at once, list its mount in `x-orc-concurrent` and run `orc up`",
        )
    } else {
        ("it has orc.dev/at-most-one", "")
    };
    Some(format!(
        "\nit is not replaced while it may still run on {name}, because {reason}\nif {name} is really off, run `orc node rm --force {name}`{other_way}"
    ))
}

/// Explains a workload that has no pods.
pub(crate) fn without_pods(cache: &Cache, workload: &Ref, events: &[Event]) -> String {
    let uid = |target: &Ref| {
        cache
            .metadata(target)
            .map(|metadata| metadata.uid().to_owned())
    };
    let workload_uid = uid(workload).unwrap_or_default();
    let dependents = cache.dependents(&workload_uid).filter_map(uid);
    let all: Vec<String> = dependents.chain([workload_uid.clone()]).collect();
    let events: Vec<&Event> = all.iter().flat_map(|uid| events_for(events, uid)).collect();
    let warnings = warnings(&events);
    let suffix = match warnings.is_empty() {
        true => " and no warnings: no pods are currently desired",
        false => "",
    };
    format!("{workload} has no pods{suffix}{warnings}")
}

/// The reason why a pod is not scheduled.
fn pending_reason(cache: &Cache, assignments: &mut Assignments, pod: &Pod) -> String {
    let spec = pod.spec.clone().unwrap_or_default();
    let gates = spec.scheduling_gates.unwrap_or_default();
    let other = spec
        .scheduler_name
        .filter(|name| name != SCHEDULER_NAME && !name.is_empty());
    if let Some(gate) = gates.first() {
        return format!(" for scheduling gate {} to be removed", gate.name);
    }
    if let Some(name) = other {
        return format!(" for scheduler {name}, which is not part of orc");
    }
    match depends_on::unmet_dependencies(cache, pod) {
        Some(missing) => missing.trim_start_matches("waiting").to_owned(),
        None => match pod_info_with_volumes(cache, pod) {
            Ok(pod_info) => format!(": {}", unschedulable::explain(assignments, &pod_info)),
            Err(reason) => format!(": {reason}"),
        },
    }
}

fn explain_scheduled(
    cache: &Cache,
    assignments: &mut Assignments,
    pod: &Pod,
    node: &str,
    events: &[&Event],
    now: Time,
) -> (String, String, bool) {
    let trace = trace(pod, events);
    if is_terminated(pod) {
        let failures = describe_problems(pod, events);
        let is_healthy = phase(pod) == "Succeeded";
        return (
            format!("terminated on {node}: {}", phase(pod)),
            trace + &failures,
            is_healthy,
        );
    }
    let crashes = describe_crash_loops(pod, now);
    if !crashes.is_empty() {
        let details = trace + &crashes + &warnings(events);
        return (format!("is in a crash loop on {node}"), details, false);
    }
    if !is_ready(pod) {
        let problems = describe_problems(pod, events);
        return (format!("is not ready on {node}"), trace + &problems, false);
    }
    assignments.remove_pod(pod.uid());
    let pod_info = pod_info_with_volumes(cache, pod).unwrap_or_else(|_| PodInfo::new(pod));
    let why = unschedulable::explain(assignments, &pod_info);
    assignments.set_pod(pod);
    let choice = format!("\nif scheduled again, {}", why.to_string().trim_end());
    (format!("is running on {node}"), trace + &choice, true)
}

/// One line for each container that is running, but keeps crashing.
fn describe_crash_loops(pod: &Pod, now: Time) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let all = [status.init_container_statuses, status.container_statuses];
    let line = |status: &ContainerStatus| {
        let restarts = orc_swarm::restarts::crash_loop(&serde_json::to_value(status).ok()?, now)?;
        Some(format!("\n  {}: {restarts}", status.name))
    };
    all.iter().flatten().flatten().filter_map(line).collect()
}

/// The pod's container problems and warning Events, one per line.
fn describe_problems(pod: &Pod, events: &[&Event]) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let all = [status.init_container_statuses, status.container_statuses];
    let all = all.iter().flatten().flatten().filter_map(container_problem);
    let lines: String = all.map(|line| format!("\n  {line}")).collect();
    lines + &warnings(events)
}

/// For example, `main is waiting: ErrImagePull: …` or `main exited with code 1 (3 restarts)`.
fn container_problem(status: &ContainerStatus) -> Option<String> {
    let name = &status.name;
    let state = status.state.as_ref()?;
    let last = status
        .last_state
        .as_ref()
        .and_then(|last| last.terminated.as_ref());
    if let Some(ended) = state
        .terminated
        .as_ref()
        .or(last)
        .filter(|ended| ended.exit_code != 0)
    {
        let restarts = status.restart_count;
        return Some(format!(
            "{name} exited with code {} ({restarts} restarts)",
            ended.exit_code
        ));
    }
    let waiting = state.waiting.as_ref()?;
    let reason = waiting.reason.as_deref()?;
    let message = waiting.message.as_deref().unwrap_or_default();
    (!PREPARING_REASONS.contains(&reason))
        .then(|| format!("{name} is waiting: {reason}: {message}"))
}

/// The most recent warning Events, one per line.
fn warnings(events: &[&Event]) -> String {
    let is_warning = |event: &&&Event| event.type_.as_deref() == Some("Warning");
    let mut found: Vec<&Event> = events.iter().filter(is_warning).copied().collect();
    found.sort_by_key(|event| std::cmp::Reverse(event.last_timestamp.as_ref().map(|time| time.0)));
    let line = |event: &&Event| {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let times = event.count.filter(|count| *count > 1);
        let times = times
            .map(|count| format!(" ({count} times)"))
            .unwrap_or_default();
        format!(
            "\n  {}: {}{times}",
            text(&event.reason),
            text(&event.message)
        )
    };
    found.iter().take(MAX_WARNINGS).map(line).collect()
}

fn events_for<'e>(events: &'e [Event], uid: &str) -> Vec<&'e Event> {
    let is_about = |event: &&Event| event.involved_object.uid.as_deref() == Some(uid);
    events.iter().filter(is_about).collect()
}
