//! Forwards the container engine's events to the pod workers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::duty::Duty;
use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::Stream;
use orc_host::volume::csi;
use tokio::sync::Notify;

use crate::attempt::LIFECYCLE_EVENTS;
use crate::engine_state::containers;
use crate::naming;
use crate::pod_workers::PodWorkers;

/// The delay before reconnecting to the engine.
const RETRY_DELAY: Duration = Duration::from_secs(1);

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
    events: Stream<Event>,
    pods: Arc<PodWorkers>,
    node_changed: Arc<Notify>,
) {
    let (mut duty, mut first) = (Duty::new("engine-watch", RETRY_DELAY), Some(events));
    loop {
        duty.tick(async {
            let mut events = match first.take() {
                Some(events) => events,
                None => {
                    let events = resubscribe(&*host, &pods).await?;
                    node_changed.notify_one();
                    events
                }
            };
            while let Some(event) = events.next().await {
                dispatch(&event?, &pods, &node_changed);
            }
            Err(Error::unavailable("the engine's event stream ended"))
        })
        .await;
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
