//! Observes the container engine: lists the existing pods at startup, and then forwards engine events to the
//! pod workers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::Stream;
use orc_host::volume::csi;
use tokio::sync::Notify;

use crate::attempt::{Attempt, LIFECYCLE_EVENTS};
use crate::mailbox::ObservedPod;
use crate::naming;
use crate::pod_workers::PodWorkers;

/// The delay before reconnecting to the engine.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sandboxes, containers and volumes in the engine, by pod UID.
pub(crate) async fn observe(host: &dyn Host) -> Result<BTreeMap<String, ObservedPod>> {
    let mut pods: BTreeMap<String, ObservedPod> = BTreeMap::new();
    for sandbox in host.list_sandboxes().await? {
        if let Some(uid) = sandbox.spec.labels.get(naming::UID).cloned() {
            pods.entry(uid).or_default().sandbox = Some(sandbox);
        }
    }
    for container in containers(host).await? {
        let uid = container.spec.labels.get(naming::UID);
        if let (Some(uid), Some(attempt)) = (uid, Attempt::from_container(&container)) {
            pods.entry(uid.clone()).or_default().attempts.push(attempt);
        }
    }
    for volume in host.list_known_volumes().await? {
        if let Some(uid) = volume.labels.get(naming::UID) {
            let pod = pods.entry(uid.clone()).or_default();
            pod.has_volumes = true;
            pod.has_csi_volumes |= volume.driver == csi::DRIVER;
        }
    }
    Ok(pods)
}

async fn containers(host: &dyn Host) -> Result<Vec<orc_host::container::Container>> {
    let filter = ContainerFilter {
        all: true,
        labels: vec![(naming::UID.to_owned(), None)],
        ..ContainerFilter::default()
    };
    host.list_containers(&filter).await
}

/// Subscribes to the engine's events.
pub(crate) async fn subscribe(host: &dyn Host) -> Result<Stream<Event>> {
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

/// Forwards container events to the pod workers, and image, network and volume events to the node status
/// reporter.
pub(crate) async fn watch(
    host: Arc<dyn Host>,
    mut events: Stream<Event>,
    pods: Arc<PodWorkers>,
    node_changed: Arc<Notify>,
) {
    loop {
        let error_or_eof = match events.next().await {
            Some(Ok(event)) => {
                dispatch(&event, &pods, &node_changed);
                continue;
            }
            Some(Err(error)) => error,
            None => Error::unavailable("the engine's event stream ended"),
        };
        tracing::warn!(error = %error_or_eof, "resyncing with the container engine");
        events = loop {
            match resubscribe(&*host, &pods).await {
                Ok(events) => break events,
                Err(error) => tracing::warn!(%error, "cannot reach the container engine"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        node_changed.notify_one();
    }
}

fn dispatch(event: &Event, pods: &PodWorkers, node_changed: &Notify) {
    match event.subject {
        Subject::Container
            if LIFECYCLE_EVENTS.contains(&event.action.as_str())
                || event.action.starts_with("health_status") =>
        {
            if let Some(uid) = event.attributes.get(naming::UID) {
                pods.send_if_present(uid, |inbox| inbox.mark_changed(&event.id));
            }
        }
        // Of the per-pod volumes, only those of CSI drivers are part of the node's status.
        Subject::Volume
            if matches!(event.action.as_str(), "create" | "destroy")
                && (!event.id.starts_with("k8s_")
                    || event
                        .attributes
                        .get("driver")
                        .is_some_and(|driver| driver == csi::DRIVER)) =>
        {
            node_changed.notify_one();
        }
        Subject::Image | Subject::Network => node_changed.notify_one(),
        _ => {}
    }
}

/// Subscribes again, and has the workers inspect their containers to catch up on missed events.
async fn resubscribe(host: &dyn Host, pods: &PodWorkers) -> Result<Stream<Event>> {
    let events = subscribe(host).await?;
    for container in containers(host).await? {
        if let Some(uid) = container.spec.labels.get(naming::UID) {
            pods.send_if_present(uid, |inbox| inbox.mark_changed(&container.id));
        }
    }
    pods.broadcast(|inbox| inbox.needs_resync = true);
    Ok(events)
}
