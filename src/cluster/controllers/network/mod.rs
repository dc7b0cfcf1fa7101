//! Computes the desired network state of a node. `table` and `tracker` hold the pure logic; this module
//! watches the API objects.
//!
//! Every node derives its state from the same objects, so nodes need no coordination: an endpoint disappears
//! everywhere as soon as its EndpointSlice drops it.

mod health;
pub(crate) mod overlays;
pub mod policy;
mod proxied;
mod slices;
mod table;
pub(crate) mod tracker;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use orc_base::{Result, Time};
use orc_kube::kinds::{ENDPOINT_SLICE, NETWORK_POLICY, NODE, POD, SERVICE};
use orc_kube::{FieldSelector, Objects};
use orc_reconcile::events::EventQueue;
use orc_reconcile::informer::{CacheUpdate, Informers, WatchSpec};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::Ref;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub use crate::network::health::HealthChecks;
pub use crate::network::table::NodeAddressing;
use crate::network::tracker::Tracker;
pub use crate::network::tracker::Update;

/// A full update takes time proportional to the number of service ports, so new Services wait this long per
/// port for the next one, up to `MAX_UPDATE_DELAY`.
const UPDATE_DELAY_PER_PORT: Duration = Duration::from_millis(5);
const MAX_UPDATE_DELAY: Duration = Duration::from_secs(3);

/// A stream of updates to a node's desired network state.
pub struct NetworkWatcher {
    objects: Arc<dyn Objects>,
    informers: Informers,
    tracker: Tracker,
    new_services_due: Instant,
}

impl NetworkWatcher {
    /// Lists the objects and starts watching them.
    pub async fn open(objects: Arc<dyn Objects>, addressing: NodeAddressing) -> Result<Self> {
        let watched = [&NODE, &SERVICE, &ENDPOINT_SLICE];
        let watched = watched.into_iter().map(WatchSpec::all).collect();
        let mut tracker = Tracker::new(addressing);
        let informers = Informers::open(&*objects, watched, |kind, object| {
            tracker.apply(CacheUpdate::Upsert(kind, object));
        });
        Ok(Self {
            informers: informers.await?,
            objects,
            tracker,
            new_services_due: Instant::now(),
        })
    }

    /// Waits for the next update. The first one is a full update.
    ///
    /// The caller must have applied all earlier updates. `applied` receives the revision of the EndpointSlices
    /// that they reflect, which also advances with changes that need no update.
    pub async fn next(&mut self, applied: &watch::Sender<u64>) -> Result<Update> {
        loop {
            for change in self.informers.poll_ready(&*self.objects).await? {
                self.tracker.apply(change);
            }
            self.watch_policies().await?;
            if self.new_services_due <= Instant::now() {
                self.tracker.include_new_services();
            }
            if let Some(update) = self.tracker.update() {
                if let Update::Full(network) = &update {
                    let delay = UPDATE_DELAY_PER_PORT * network.services.len() as u32;
                    self.new_services_due = Instant::now() + delay.min(MAX_UPDATE_DELAY);
                }
                return Ok(update);
            }
            self.mark_applied(applied);
            let event = tokio::select! {
                event = self.informers.wait() => event,
                () = sleep_until(self.new_services_due), if self.tracker.has_new_services => continue,
            };
            for change in self.informers.read(&*self.objects, event).await? {
                self.tracker.apply(change);
            }
        }
    }

    /// Reports that all updates so far are in effect.
    pub fn mark_applied(&self, applied: &watch::Sender<u64>) {
        applied.send_replace(self.informers.revision(&ENDPOINT_SLICE).unwrap_or(0));
    }

    /// Watches NetworkPolicies and, while any exist or a route protects a port, this node's pods.
    async fn watch_policies(&mut self) -> Result<()> {
        let (objects, tracker) = (&*self.objects, &mut self.tracker);
        let is_watched = |informers: &Informers, kind| {
            informers
                .object_kinds()
                .any(|watched_kind| watched_kind == kind)
        };
        if !is_watched(&self.informers, &NETWORK_POLICY) {
            let on_object = |kind, object| tracker.apply(CacheUpdate::Upsert(kind, object));
            self.informers
                .add(objects, WatchSpec::all(&NETWORK_POLICY), on_object)
                .await?;
        }
        if !tracker.needs_pods() {
            self.informers
                .remove(&POD)
                .into_iter()
                .for_each(|update| tracker.apply(update));
        } else if !is_watched(&self.informers, &POD) {
            let local_pods = WatchSpec {
                object_kind: &POD,
                fields: FieldSelector::equal("spec.nodeName", &tracker.addressing.node),
            };
            self.informers
                .add(objects, local_pods, |kind, object| {
                    tracker.apply(CacheUpdate::Upsert(kind, object));
                })
                .await?;
        }
        Ok(())
    }

    /// Syncs the health check node ports with the last update.
    pub fn update_health(&self, checks: &mut HealthChecks) {
        checks.update(&self.tracker.cache, &self.tracker.addressing.node);
    }

    /// Records a warning Event on the node because a node port could not be opened for a Service.
    pub async fn warn_port_taken(&mut self, reason: &str, now: Time) {
        let name = &self.tracker.addressing.node;
        let Some(node) = self.tracker.cache.nodes.get("", name) else {
            return;
        };
        let event = EventSpec {
            involved: Ref::new::<Node>("", name),
            uid: node.uid().to_owned(),
            warning: true,
            reason: "NodePortTaken".to_owned(),
            message: format!("{reason}: services are unreachable on this port of the node"),
        };
        let mut events = EventQueue::default();
        events.push("kube-proxy", event, now);
        events.flush(&*self.objects).await;
    }
}
