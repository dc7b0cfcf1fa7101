//! The answer about one pod, in words.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};

use crate::after;
use crate::cache::Cache;
use crate::control::pods::{has_ended, is_ready, node, phase};
use crate::driver::placing;
use crate::object::Facts;
use crate::reference::Ref;
use crate::sched::{Assignments, Demand, why};
use crate::volume::placement::demand;
use crate::why::trace::trace;

/// Warnings that are shown of one object, at most.
const WARNINGS: usize = 3;
/// What a container waits for while its node gets ready.
const GETS_READY: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Why a pod is where it is.
struct Answer {
    /// `namespace/name`.
    pod: String,
    /// The answer in one line.
    says: String,
    /// More lines, each after a line break.
    details: String,
    /// Whether nobody has to do anything about it.
    is_fine: bool,
}

impl Answer {
    /// The texts to show. Among several, what is said of many is said once, and those that are fine take a line.
    fn print(mut answers: Vec<Self>) -> Vec<String> {
        if answers.len() > 1 {
            let fine = answers.iter_mut().filter(|answer| answer.is_fine);
            fine.for_each(|answer| answer.details.clear());
        }
        let (fine, troubled): (Vec<_>, Vec<_>) = answers.into_iter().partition(|one| one.is_fine);
        let mut alike: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Self {
            pod, says, details, ..
        } in troubled
        {
            alike.entry(says + &details).or_default().push(pod);
        }
        let troubled = alike.into_iter().map(|(says, pods)| match pods.len() {
            1 => format!("{} {says}", pods[0]),
            all => format!("{} and {} more: {says}", pods[0], all - 1),
        });
        let fine = fine
            .into_iter()
            .map(|answer| format!("{} {}{}", answer.pod, answer.says, answer.details));
        troubled.chain(fine).collect()
    }
}

/// Explains pods, with the events of their namespaces.
pub(crate) fn answer(
    cache: &Cache,
    pods: &[&Arc<Pod>],
    events: &BTreeMap<String, Vec<Event>>,
) -> Vec<String> {
    let mut book = Assignments::of(cache);
    let of = |pod: &Pod| events.get(pod.namespace()).map_or(&[][..], Vec::as_slice);
    let answers = pods
        .iter()
        .map(|pod| explain(cache, &mut book, pod, of(pod)));
    Answer::print(answers.collect())
}

/// `book` has all pods, and has them again afterwards.
fn explain(cache: &Cache, book: &mut Assignments, pod: &Pod, events: &[Event]) -> Answer {
    let events = about(events, pod.uid());
    let (says, details, is_fine) = match node(pod) {
        None => (
            format!("is waiting{}", waits(cache, book, pod)),
            String::new(),
            false,
        ),
        Some(node) => placed(cache, book, pod, node, &events),
    };
    Answer {
        pod: format!("{}/{}", pod.namespace(), pod.name()),
        says,
        details,
        is_fine,
    }
}

/// What a workload says that has no pods.
pub(crate) fn without_pods(cache: &Cache, workload: &Ref, events: &[Event]) -> String {
    let uid = |target: &Ref| cache.seen(target).map(|seen| seen.uid().to_owned());
    let own = uid(workload).unwrap_or_default();
    let below = cache.dependents(&own).filter_map(uid);
    let all: Vec<String> = below.chain([own.clone()]).collect();
    let events: Vec<&Event> = all.iter().flat_map(|uid| about(events, uid)).collect();
    let warnings = warnings(&events);
    let why = match warnings.is_empty() {
        true => " and no warnings: no pods are currently desired",
        false => "",
    };
    format!("{workload} has no pods{why}{warnings}")
}

/// What keeps a pod from having a node.
fn waits(cache: &Cache, book: &mut Assignments, pod: &Pod) -> String {
    let spec = pod.spec.clone().unwrap_or_default();
    let gates = spec.scheduling_gates.unwrap_or_default();
    let other = spec
        .scheduler_name
        .filter(|name| name != placing::NAME && !name.is_empty());
    if let Some(gate) = gates.first() {
        return format!(" for scheduling gate {} to be removed", gate.name);
    }
    if let Some(name) = other {
        return format!(" for scheduler {name}, which is not part of orc");
    }
    match after::missing(cache, pod) {
        Some(missing) => missing.trim_start_matches("waiting").to_owned(),
        None => match demand(cache, pod) {
            Ok(demand) => format!(": {}", why::explain(book, &demand)),
            Err(why) => format!(": {why}"),
        },
    }
}

fn placed(
    cache: &Cache,
    book: &mut Assignments,
    pod: &Pod,
    node: &str,
    events: &[&Event],
) -> (String, String, bool) {
    let trace = trace(pod, events);
    if has_ended(pod) {
        let ends = troubles(pod, events);
        let is_fine = phase(pod) == "Succeeded";
        return (
            format!("terminated on {node}: {}", phase(pod)),
            trace + &ends,
            is_fine,
        );
    }
    if !is_ready(pod) {
        let troubles = troubles(pod, events);
        return (format!("is not ready on {node}"), trace + &troubles, false);
    }
    book.remove_pod(pod.uid());
    let demand = demand(cache, pod).unwrap_or_else(|_| Demand::of(pod));
    let why = why::explain(book, &demand);
    book.set_pod(pod);
    let choice = format!("\nif scheduled again, {}", why.to_string().trim_end());
    (format!("is running on {node}"), trace + &choice, true)
}

/// What its containers and its node complain of, one a line.
fn troubles(pod: &Pod, events: &[&Event]) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let all = [status.init_container_statuses, status.container_statuses];
    let all = all.iter().flatten().flatten().filter_map(complaint);
    let lines: String = all.map(|line| format!("\n  {line}")).collect();
    lines + &warnings(events)
}

/// `main waits: ErrImagePull: there is no such image`, `main ended with 1 (3 restarts)`.
fn complaint(status: &ContainerStatus) -> Option<String> {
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
    (!GETS_READY.contains(&reason)).then(|| format!("{name} is waiting: {reason}: {message}"))
}

/// The last warnings, one a line.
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
    found.iter().take(WARNINGS).map(line).collect()
}

fn about<'e>(events: &'e [Event], uid: &str) -> Vec<&'e Event> {
    let is_about = |event: &&Event| event.involved_object.uid.as_deref() == Some(uid);
    events.iter().filter(is_about).collect()
}
