//! How far a pod has come since it was made, with times.
//!
//! Objects know whole seconds; events, which are forgotten some day, know thousandths.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;

use crate::object::Facts;

/// A step of a pod, when it was taken, and what is known of it.
struct Stage {
    name: &'static str,
    at: Option<String>,
    what: String,
}

/// The stages up to the first that was not reached, one a line.
pub(crate) fn trace(pod: &Pod, events: &[&Event]) -> String {
    let stages = stages(pod, events);
    let reached = stages.iter().rposition(|stage| stage.at.is_some());
    let mut text = String::new();
    for (number, Stage { name, at, what }) in stages.iter().enumerate() {
        let at = match at {
            Some(at) => at,
            // Its event was forgotten.
            None if Some(number) < reached => continue,
            None => "no",
        };
        let line = format!("  {name:<8} {at:<24} {what}");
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
        found.min_by_key(|event| moment(event))
    };
    let told = |reason| event(reason).and_then(moment).map(exactly);
    let condition = |kind: &str| {
        let conditions = pod.status.as_ref()?.conditions.as_ref()?;
        let mut all = conditions.iter();
        let found = all.find(|one| one.type_ == kind && one.status == "True")?;
        found
            .last_transition_time
            .as_ref()
            .map(|time| whole(time.0))
    };
    let status = pod.status.as_ref();
    let created = pod.meta().creation_timestamp.as_ref();
    let seen = status.and_then(|status| status.start_time.as_ref());
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    let pulled = event("Pulled").and_then(|event| event.message.clone());
    let stage = |name, at, what| Stage { name, at, what };
    [
        stage("created", created.map(|time| whole(time.0)), String::new()),
        stage(
            "bound",
            told("Scheduled").or_else(|| condition("PodScheduled")),
            node.map(|node| format!("to {node}")).unwrap_or_default(),
        ),
        stage(
            "seen",
            seen.map(|time| whole(time.0)),
            "by the node agent".to_owned(),
        ),
        stage("pulled", told("Pulled"), pulled.unwrap_or_default()),
        stage(
            "started",
            told("Started").or_else(|| started(pod)),
            String::new(),
        ),
        stage("ready", condition("Ready"), String::new()),
    ]
}

/// When the first of its containers began, as far as one runs.
fn started(pod: &Pod) -> Option<String> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let running = statuses
        .iter()
        .filter_map(|status| status.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    running.map(|time| time.0).min().map(whole)
}

/// When an event happened first.
fn moment(event: &Event) -> Option<Timestamp> {
    let exact = event.event_time.as_ref().map(|time| time.0);
    exact.or_else(|| event.first_timestamp.as_ref().map(|time| time.0))
}

fn whole(time: Timestamp) -> String {
    format!("{time:.0}")
}

fn exactly(time: Timestamp) -> String {
    format!("{time:.3}")
}
