//! What the network of a node has to be: pure in `table`, and followed here.
//!
//! Every node makes its own from the same objects, so nothing has to be told to anybody: an endpoint is gone
//! everywhere as soon as its slice says so.

pub(crate) mod overlays;
pub(crate) mod policy;
mod slices;
pub(crate) mod table;

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use orc_base::subnet::Subnet;
use orc_base::{Result, Time};
use orc_host::cluster::{ClusterNetwork, Ipv6Prefix};
use orc_kube::kinds::{ENDPOINT_SLICE, NETWORK_POLICY, NODE, POD, SERVICE};
use orc_kube::{FieldSelector, Objects};

use crate::cache::Cache;
use crate::events::EventQueue;
use crate::informer::{self, CacheUpdate, Followed, Informers};
use crate::object::Facts;
use crate::operation::EventSpec;
use crate::reference::Ref;

/// For whom a network is made.
#[derive(Debug, Clone)]
pub struct NodeAddressing {
    /// The name of the node.
    pub node: String,
    /// The addresses of the pods of all nodes.
    pub pods: Subnet,
    /// The UDP port of the overlay, if it is not the default.
    pub data_port: Option<u16>,
    /// Whether the overlay is known to be encrypted. The Nodes can turn that on, but never off.
    pub encrypted: bool,
    /// The prefix of a dual-stack cluster.
    pub ipv6: Option<Ipv6Prefix>,
    /// What all names of the cluster end in.
    pub domain: String,
}

/// A node's network as it changes.
pub struct Networks {
    objects: Arc<dyn Objects>,
    place: NodeAddressing,
    informers: Informers,
    cache: Cache,
    told: Option<ClusterNetwork>,
}

impl Networks {
    /// Reads the objects and begins to follow them. Errors as reading does.
    pub async fn open(objects: Arc<dyn Objects>, place: NodeAddressing) -> Result<Self> {
        let followed = [&NODE, &SERVICE, &ENDPOINT_SLICE];
        let followed = followed.into_iter().map(Followed::all).collect();
        let mut cache = Cache::new(informer::kinds());
        let informers = Informers::open(&*objects, followed, |kind, object| {
            learn(&mut cache, CacheUpdate::Is(kind, object));
        });
        Ok(Self {
            informers: informers.await?,
            objects,
            place,
            cache,
            told: None,
        })
    }

    /// The next one that is not like the last. What changes while nobody asks is told at once. Errors as
    /// watching does.
    pub async fn next(&mut self) -> Result<ClusterNetwork> {
        loop {
            for news in self.informers.ready(&*self.objects).await? {
                learn(&mut self.cache, news);
            }
            self.follow_policies().await?;
            let network = table::network(&self.cache, &self.place);
            if let Some(network) = network.filter(|network| self.told.as_ref() != Some(network)) {
                self.place.encrypted = network.encrypted;
                self.told = Some(network.clone());
                return Ok(network);
            }
            let event = self.informers.wait().await;
            for news in self.informers.read(&*self.objects, event).await? {
                learn(&mut self.cache, news);
            }
        }
    }

    /// Follows the policies, and while there are any, this node's pods.
    async fn follow_policies(&mut self) -> Result<()> {
        let (objects, cache) = (&*self.objects, &mut self.cache);
        let follows = |informers: &Informers, kind| informers.rows().any(|row| row == kind);
        if !follows(&self.informers, &NETWORK_POLICY) {
            let found = |kind, object| learn(cache, CacheUpdate::Is(kind, object));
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
        if cache.policies.all().next().is_none() {
            self.informers
                .remove(&POD)
                .into_iter()
                .for_each(|update| learn(cache, update));
        } else if !follows(&self.informers, &POD) {
            let own = Followed {
                row: &POD,
                fields: FieldSelector::equal("spec.nodeName", &self.place.node),
            };
            self.informers
                .add(objects, own, |kind, object| {
                    learn(cache, CacheUpdate::Is(kind, object));
                })
                .await?;
        }
        Ok(())
    }

    /// Tells with the node that a port of it is not a service's, and why.
    pub async fn warn(&mut self, refusal: &str, now: Time) {
        let name = &self.place.node;
        let Some(node) = self.cache.nodes.get("", name) else {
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

fn learn(cache: &mut Cache, news: CacheUpdate) {
    match news {
        CacheUpdate::Is(kind, object) => {
            if let Err(error) = cache.set(kind, &object) {
                tracing::warn!(%error, "ignoring an object that cannot be decoded");
            }
        }
        CacheUpdate::Gone { target, .. } => drop(cache.remove(&target)),
    }
}
