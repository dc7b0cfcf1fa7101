//! What the network of a node has to be: pure in `table` and `tracker`, and followed here.
//!
//! Every node makes its own from the same objects, so nothing has to be told to anybody: an endpoint is gone
//! everywhere as soon as its slice says so.

mod health;
pub(crate) mod overlays;
pub(crate) mod policy;
mod slices;
mod table;
pub(crate) mod tracker;

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use orc_base::{Result, Time};
use orc_kube::kinds::{ENDPOINT_SLICE, NETWORK_POLICY, NODE, POD, SERVICE};
use orc_kube::{FieldSelector, Objects};
use tokio::time::{Instant, sleep_until};

use crate::events::EventQueue;
use crate::informer::{CacheUpdate, Followed, Informers};
pub use crate::network::health::HealthChecks;
pub use crate::network::table::NodeAddressing;
use crate::network::tracker::Tracker;
pub use crate::network::tracker::Update;
use crate::object::Facts;
use crate::operation::EventSpec;
use crate::reference::Ref;

/// A full update costs time in proportion to the number of service ports. New Services wait that much longer
/// for the next one, up to a limit.
const PAUSE_PER_PORT: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_secs(3);

/// A node's network as it changes.
pub struct Networks {
    objects: Arc<dyn Objects>,
    informers: Informers,
    tracker: Tracker,
    new_services_due: Instant,
}

impl Networks {
    /// Reads the objects and begins to follow them. Errors as reading does.
    pub async fn open(objects: Arc<dyn Objects>, place: NodeAddressing) -> Result<Self> {
        let followed = [&NODE, &SERVICE, &ENDPOINT_SLICE];
        let followed = followed.into_iter().map(Followed::all).collect();
        let mut tracker = Tracker::new(place);
        let informers = Informers::open(&*objects, followed, |kind, object| {
            tracker.learn(CacheUpdate::Is(kind, object));
        });
        Ok(Self {
            informers: informers.await?,
            objects,
            tracker,
            new_services_due: Instant::now(),
        })
    }

    /// Waits for a change; the first is a full one. Errors as watching does.
    pub async fn next(&mut self) -> Result<Update> {
        loop {
            for news in self.informers.ready(&*self.objects).await? {
                self.tracker.learn(news);
            }
            self.follow_policies().await?;
            if self.new_services_due <= Instant::now() {
                self.tracker.include_new_services();
            }
            if let Some(update) = self.tracker.update() {
                if let Update::Full(network) = &update {
                    let pause = PAUSE_PER_PORT * network.services.len() as u32;
                    self.new_services_due = Instant::now() + pause.min(MAX_PAUSE);
                }
                return Ok(update);
            }
            let event = tokio::select! {
                event = self.informers.wait() => event,
                () = sleep_until(self.new_services_due), if self.tracker.has_new_services => continue,
            };
            for news in self.informers.read(&*self.objects, event).await? {
                self.tracker.learn(news);
            }
        }
    }

    /// Follows the policies, and while there are any, this node's pods.
    async fn follow_policies(&mut self) -> Result<()> {
        let (objects, tracker) = (&*self.objects, &mut self.tracker);
        let follows = |informers: &Informers, kind| informers.rows().any(|row| row == kind);
        if !follows(&self.informers, &NETWORK_POLICY) {
            let found = |kind, object| tracker.learn(CacheUpdate::Is(kind, object));
            match self
                .informers
                .add(objects, Followed::all(&NETWORK_POLICY), found)
                .await
            {
                // A manager of an earlier release does not serve them.
                Err(error)
                    if matches!(
                        error.kind(),
                        orc_base::Kind::NotFound | orc_base::Kind::Denied
                    ) => {}
                added => added?,
            }
        }
        if tracker.cache.policies.all().next().is_none() {
            self.informers
                .remove(&POD)
                .into_iter()
                .for_each(|update| tracker.learn(update));
        } else if !follows(&self.informers, &POD) {
            let own = Followed {
                row: &POD,
                fields: FieldSelector::equal("spec.nodeName", &tracker.place.node),
            };
            self.informers
                .add(objects, own, |kind, object| {
                    tracker.learn(CacheUpdate::Is(kind, object));
                })
                .await?;
        }
        Ok(())
    }

    /// Brings the health check node ports up to date with the last update.
    pub fn update_health(&self, checks: &mut HealthChecks) {
        checks.update(&self.tracker.cache, &self.tracker.place.node);
    }

    /// Tells with the node that a port of it is not a service's, and why.
    pub async fn warn(&mut self, refusal: &str, now: Time) {
        let name = &self.tracker.place.node;
        let Some(node) = self.tracker.cache.nodes.get("", name) else {
            return;
        };
        let note = EventSpec {
            about: Ref::to::<Node>("", name),
            uid: node.uid().to_owned(),
            warning: true,
            reason: "NodePortTaken".to_owned(),
            message: format!("{refusal}: services are unreachable on this port of the node"),
        };
        let mut notes = EventQueue::default();
        notes.push("kube-proxy", note, now);
        notes.flush(&*self.objects).await;
    }
}
