//! What the network of a node has to be: pure in `table`, and followed here.
//!
//! Every node makes its own from the same objects, so nothing has to be told to anybody: an endpoint is gone
//! everywhere as soon as its slice says so.

pub(crate) mod table;

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use orc_base::{Result, Time};
use orc_host::cluster::{ClusterNetwork, Subnet};
use orc_kube::Objects;
use orc_kube::kinds::{ENDPOINT_SLICE, NODE, SERVICE};

use crate::feed::{self, Feeds, Followed, News};
use crate::notes::Notes;
use crate::object::Facts;
use crate::operation::Note;
use crate::reference::Ref;
use crate::world::World;

/// For whom a network is made.
#[derive(Debug, Clone)]
pub struct Place {
    /// The name of the node.
    pub node: String,
    /// The addresses of the pods of all nodes.
    pub pods: Subnet,
    /// What all names of the cluster end in.
    pub domain: String,
}

/// A node's network as it changes.
pub struct Networks {
    objects: Arc<dyn Objects>,
    place: Place,
    feeds: Feeds,
    world: World,
    told: Option<ClusterNetwork>,
}

impl Networks {
    /// Reads the objects and begins to follow them. Errors as reading does.
    pub async fn open(objects: Arc<dyn Objects>, place: Place) -> Result<Self> {
        let followed = [&NODE, &SERVICE, &ENDPOINT_SLICE];
        let followed = followed.into_iter().map(Followed::all).collect();
        let mut world = World::new(feed::kinds());
        let feeds = Feeds::open(&*objects, followed, |kind, object| {
            learn(&mut world, News::Is(kind, object));
        });
        Ok(Self {
            feeds: feeds.await?,
            objects,
            place,
            world,
            told: None,
        })
    }

    /// The next one that is not like the last. What changes while nobody asks is told at once. Errors as
    /// watching does.
    pub async fn next(&mut self) -> Result<ClusterNetwork> {
        loop {
            for news in self.feeds.ready(&*self.objects).await? {
                learn(&mut self.world, news);
            }
            let network = table::network(&self.world, &self.place);
            if let Some(network) = network.filter(|network| self.told.as_ref() != Some(network)) {
                self.told = Some(network.clone());
                return Ok(network);
            }
            let event = self.feeds.wait().await;
            for news in self.feeds.read(&*self.objects, event).await? {
                learn(&mut self.world, news);
            }
        }
    }

    /// Tells with the node that a port of it is not a service's, and why.
    pub async fn warn(&mut self, refusal: &str, now: Time) {
        let name = &self.place.node;
        let Some(node) = self.world.nodes.get("", name) else {
            return;
        };
        let note = Note {
            about: Ref::to::<Node>("", name),
            uid: node.uid().to_owned(),
            warning: true,
            reason: "NodePortTaken".to_owned(),
            message: format!("{refusal}: services are unreachable on this port of the node"),
        };
        let mut notes = Notes::default();
        notes.push("kube-proxy", note, now);
        notes.flush(&*self.objects).await;
    }
}

fn learn(world: &mut World, news: News) {
    match news {
        News::Is(kind, object) => {
            if let Err(error) = world.set(kind, &object) {
                tracing::warn!(%error, "ignoring an object that cannot be decoded");
            }
        }
        News::Gone { target, .. } => drop(world.remove(&target)),
    }
}
