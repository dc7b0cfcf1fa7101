//! Follows the machine: what it shows of pods at the start, and what happens to their containers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::Stream;
use tokio::sync::Notify;

use crate::agent::attempt::{Attempt, LIFE};
use crate::agent::mailbox::Observed;
use crate::agent::marks;
use crate::agent::pods::Pods;

/// How long to wait before the machine is asked again that did not answer.
const AGAIN: Duration = Duration::from_secs(1);

/// What the machine shows of every pod, by uid.
pub(crate) async fn observe(host: &dyn Host) -> Result<BTreeMap<String, Observed>> {
    let mut pods: BTreeMap<String, Observed> = BTreeMap::new();
    for sandbox in host.list_sandboxes().await? {
        if let Some(uid) = sandbox.spec.labels.get(marks::UID).cloned() {
            pods.entry(uid).or_default().sandbox = Some(sandbox);
        }
    }
    for container in containers(host).await? {
        let uid = container.spec.labels.get(marks::UID);
        if let (Some(uid), Some(attempt)) = (uid, Attempt::read(&container)) {
            pods.entry(uid.clone()).or_default().attempts.push(attempt);
        }
    }
    for volume in host.list_known_volumes().await? {
        if let Some(uid) = volume.labels.get(marks::UID) {
            pods.entry(uid.clone()).or_default().volumes = true;
        }
    }
    Ok(pods)
}

async fn containers(host: &dyn Host) -> Result<Vec<orc_host::container::Container>> {
    let filter = ContainerFilter {
        all: true,
        labels: vec![(marks::UID.to_owned(), None)],
        ..ContainerFilter::default()
    };
    host.list_containers(&filter).await
}

/// Everything that happens on the machine.
pub(crate) async fn events(host: &dyn Host) -> Result<Stream<Event>> {
    let filter = EventFilter {
        subjects: vec![
            Subject::Container,
            Subject::Image,
            Subject::Network,
            Subject::Volume,
        ],
        ..EventFilter::default()
    };
    host.events(filter).await
}

/// Tells pods what happens to their containers, and the node what happens to its images, networks and volumes.
pub(crate) async fn follow(
    host: Arc<dyn Host>,
    mut events: Stream<Event>,
    pods: Arc<Pods>,
    node: Arc<Notify>,
) {
    loop {
        let end = match events.next().await {
            Some(Ok(event)) => {
                told(&event, &pods, &node);
                continue;
            }
            Some(Err(error)) => error,
            None => Error::unavailable("the engine's event stream ended"),
        };
        tracing::warn!(error = %end, "resyncing with the container engine");
        events = loop {
            match events_anew(&*host, &pods).await {
                Ok(events) => break events,
                Err(error) => tracing::warn!(%error, "cannot reach the container engine"),
            }
            tokio::time::sleep(AGAIN).await;
        };
        node.notify_one();
    }
}

fn told(event: &Event, pods: &Pods, node: &Notify) {
    match event.subject {
        Subject::Container
            if LIFE.contains(&event.action.as_str())
                || event.action.starts_with("health_status") =>
        {
            if let Some(uid) = event.attributes.get(marks::UID) {
                pods.hint(uid, |mail| mail.change(&event.id));
            }
        }
        // Every pod has volumes of its own, which are not reported.
        Subject::Volume
            if matches!(event.action.as_str(), "create" | "destroy")
                && !event.id.starts_with("k8s_") =>
        {
            node.notify_one();
        }
        Subject::Container | Subject::Volume => {}
        Subject::Image | Subject::Network => node.notify_one(),
    }
}

/// Follows the machine from now on; what happened in between is looked up.
async fn events_anew(host: &dyn Host, pods: &Pods) -> Result<Stream<Event>> {
    let events = events(host).await?;
    for container in containers(host).await? {
        if let Some(uid) = container.spec.labels.get(marks::UID) {
            pods.hint(uid, |mail| mail.change(&container.id));
        }
    }
    pods.tell_all(|mail| mail.unsure = true);
    Ok(events)
}
