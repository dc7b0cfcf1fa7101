//! The lifecycle stages that a pod has reached, with timestamps.
//!
//! Object timestamps have whole seconds. Events have milliseconds, but they expire.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use orc_reconcile::object::ResourceExt;

/// A lifecycle stage, when it was reached, and details about it.
struct Stage {
    name: &'static str,
    at: Option<String>,
    detail: String,
}

/// The stages up to the first one that was not reached, one per line.
pub(crate) fn trace(pod: &Pod, events: &[&Event]) -> String {
    let stages = stages(pod, events);
    let reached = stages.iter().rposition(|stage| stage.at.is_some());
    let mut text = String::new();
    for (number, Stage { name, at, detail }) in stages.iter().enumerate() {
        let at = match at {
            Some(at) => at,
            // Its Event has expired.
            None if Some(number) < reached => continue,
            None => "no",
        };
        let line = format!("  {name:<8} {at:<24} {detail}");
        let _ = write!(text, "\n{}", line.trim_end());
        if at == "no" {
            break;
        }
    }
    text
}

fn stages(pod: &Pod, events: &[&Event]) -> [Stage; 6] {
    let event = |reason: &str| {
        let of_reason = |event: &&Event| event.reason.as_deref() == Some(reason);
        let found = events.iter().copied().filter(of_reason);
        found.min_by_key(|event| first_seen(event))
    };
    let event_time = |reason| event(reason).and_then(first_seen).map(format_millis);
    let condition = |kind: &str| {
        let conditions = pod.status.as_ref()?.conditions.as_ref()?;
        let mut all = conditions.iter();
        let found = all.find(|entry| entry.type_ == kind && entry.status == "True")?;
        found
            .last_transition_time
            .as_ref()
            .map(|time| format_seconds(time.0))
    };
    let status = pod.status.as_ref();
    let created = pod.meta().creation_timestamp.as_ref();
    let start_time = status.and_then(|status| status.start_time.as_ref());
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let pulled = event("Pulled").and_then(|event| event.message.clone());
    let stage = |name, at, detail| Stage { name, at, detail };
    [
        stage(
            "created",
            created.map(|time| format_seconds(time.0)),
            String::new(),
        ),
        stage(
            "bound",
            event_time("Scheduled").or_else(|| condition("PodScheduled")),
            node.map(|node| format!("to {node}")).unwrap_or_default(),
        ),
        stage(
            "seen",
            start_time.map(|time| format_seconds(time.0)),
            "by the node agent".to_owned(),
        ),
        stage("pulled", event_time("Pulled"), pulled.unwrap_or_default()),
        stage(
            "started",
            event_time("Started").or_else(|| started(pod)),
            String::new(),
        ),
        stage("ready", condition("Ready"), String::new()),
    ]
}

/// The earliest start time among the running containers.
fn started(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let running = statuses
        .iter()
        .filter_map(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    running.map(|time| time.0).min().map(format_seconds)
}

/// The time at which an Event first occurred.
fn first_seen(event: &Event) -> Option<Timestamp> {
    let exact = event.event_time.as_ref().map(|time| time.0);
    exact.or_else(|| event.first_timestamp.as_ref().map(|time| time.0))
}

fn format_seconds(time: Timestamp) -> String {
    format!("{time:.0}")
}

fn format_millis(time: Timestamp) -> String {
    format!("{time:.3}")
}
