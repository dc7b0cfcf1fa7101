//! Turns object changes into updates of a node's network. Performs no I/O.
//!
//! A changed EndpointSlice recomputes only its service. Any other change recomputes everything, but most new
//! Services wait for [`Tracker::include_new_services`], so that many of them share one computation.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use orc_host::network::cluster::ClusterNetwork;
use orc_host::network::endpoints::{EndpointChanges, ServiceChanges};
use orc_reconcile::cache::{Cache, Change, Metadata};
use orc_reconcile::informer::{self, CacheUpdate};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::reference::Kind;
use orc_swarm::keys::NETWORKS;

use crate::network::overlays::Overlays;
use crate::network::proxied::ProtectedCalls;
use crate::network::table::{self, FamilyRecords, NodeAddressing, ServiceRecords};

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// The namespace and name of a service.
type ServiceKey = (String, String);

/// A change to a node's network.
#[derive(Debug)]
pub enum Update {
    /// The complete new state.
    Full(Box<ClusterNetwork>),
    /// Only endpoints changed.
    Endpoints(EndpointChanges),
}

pub(crate) struct Tracker {
    pub(crate) cache: Cache,
    pub(crate) addressing: NodeAddressing,
    protected: ProtectedCalls,
    /// The names of each service's slices.
    slices: BTreeMap<ServiceKey, BTreeSet<String>>,
    /// The services whose slices have changed since the last update.
    changed: BTreeSet<ServiceKey>,
    /// The current state, with all updates applied.
    network: Option<ClusterNetwork>,
    /// The per-service breakdown of `network`, or `None` if it must be recomputed.
    layout: Option<Layout>,
    /// Whether some Services are still missing from `layout`.
    pub(crate) has_new_services: bool,
}

struct Layout {
    services: BTreeMap<ServiceKey, (ServiceRecords, [Offsets; 2])>,
    overlays: Overlays,
}

/// The start of a service's records in the lists of one IP family.
#[derive(Clone, Copy)]
struct Offsets {
    ports: usize,
    names: usize,
}

impl Tracker {
    pub(crate) fn new(addressing: NodeAddressing) -> Self {
        Self {
            cache: Cache::new(informer::kinds()),
            addressing,
            protected: ProtectedCalls::default(),
            slices: BTreeMap::new(),
            changed: BTreeSet::new(),
            network: None,
            layout: None,
            has_new_services: false,
        }
    }

    pub(crate) fn apply(&mut self, update: CacheUpdate) {
        let change = match update {
            CacheUpdate::Deleted { target, .. } => self.cache.remove(&target),
            CacheUpdate::Upsert(kind, object) => {
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                let node = self.cache.nodes.get("", name).cloned();
                let change = match self.cache.set(kind, &object) {
                    Ok(change) => change,
                    Err(error) => {
                        return tracing::warn!(%error, "ignoring an object that cannot be decoded");
                    }
                };
                // A node's status changes often and is irrelevant here.
                if kind == Kind::of::<Node>()
                    && let Some((old, new)) = node.zip(self.cache.nodes.get("", name))
                    && (old.annotations(), table::member(&old), table::zone(&old))
                        == (new.annotations(), table::member(new), table::zone(new))
                {
                    return;
                }
                change
            }
        };
        let protects =
            change.target.kind == Kind::of::<Service>() && self.protected.update(&change);
        if change.target.kind == Kind::of::<EndpointSlice>() {
            self.index_slice(&change);
        } else if !protects && self.can_wait(&change) {
            self.has_new_services = true;
        } else {
            self.layout = None;
        }
    }

    /// Whether the network depends on this node's pods.
    pub(super) fn needs_pods(&self) -> bool {
        !self.protected.is_empty() || self.cache.network_policies.all().next().is_some()
    }

    /// Whether the change concerns a Service that is not served yet. A Service on an overlay network cannot
    /// wait, because it also isolates its pods.
    fn can_wait(&self, change: &Change) -> bool {
        let key = (change.target.namespace.clone(), change.target.name.clone());
        let is_new = |layout: &Layout| !layout.services.contains_key(&key);
        change.target.kind == Kind::of::<Service>()
            && self.layout.as_ref().is_some_and(is_new)
            && change
                .states()
                .all(|metadata| !metadata.annotations().contains_key(NETWORKS.name))
    }

    /// Makes the next update include the deferred Services.
    pub(crate) fn include_new_services(&mut self) {
        if self.has_new_services {
            self.layout = None;
        }
    }

    fn index_slice(
        &mut self,
        Change {
            target,
            before,
            after,
        }: &Change,
    ) {
        let service = |metadata: &Metadata| {
            Some((
                target.namespace.clone(),
                metadata.labels().get(SERVICE_NAME_LABEL)?.clone(),
            ))
        };
        if let Some(key) = before.as_deref().and_then(service) {
            let slices = self.slices.entry(key.clone()).or_default();
            slices.remove(&target.name);
            if slices.is_empty() {
                self.slices.remove(&key);
            }
            self.changed.insert(key);
        }
        if let Some(key) = after.as_deref().and_then(service) {
            self.slices
                .entry(key.clone())
                .or_default()
                .insert(target.name.clone());
            self.changed.insert(key);
        }
    }

    /// Returns the changes since the last call. Returns `None` until the node has its addresses.
    pub(crate) fn update(&mut self) -> Option<Update> {
        if let Some(changes) = self.endpoint_changes() {
            changes.apply(self.network.as_mut()?);
            return (changes != EndpointChanges::default()).then_some(Update::Endpoints(changes));
        }
        let network = self
            .recompute()
            .filter(|new| self.network.as_ref() != Some(new))?;
        self.addressing.encrypted = network.encrypted;
        self.network = Some(network.clone());
        Some(Update::Full(Box::new(network)))
    }

    /// Returns `None` if more than endpoints changed.
    fn endpoint_changes(&mut self) -> Option<EndpointChanges> {
        let changed = std::mem::take(&mut self.changed);
        let (mut layout, mut changes) = (self.layout.take()?, EndpointChanges::default());
        for key in changed {
            let Some((old, offsets)) = layout.services.get_mut(&key) else {
                continue;
            };
            let new = self.service_records(
                &key,
                self.cache.services.get(&key.0, &key.1)?,
                self.network.as_ref()?,
            );
            for (family, changes) in changes.families.iter_mut().enumerate() {
                diff_endpoints(
                    &mut old.families[family],
                    &new.families[family],
                    offsets[family],
                    changes,
                )?;
            }
            changes
                .segments
                .extend(layout.overlays.replace(&old.overlays, &new.overlays));
            *old = new;
        }
        self.layout = Some(layout);
        Some(changes)
    }

    fn recompute(&mut self) -> Option<ClusterNetwork> {
        self.has_new_services = false;
        let (mut network, mut overlays) = table::base_network(&self.cache, &self.addressing)?;
        self.protected.add_to(&mut network.policies, &self.cache);
        let (mut services, mut lists) = (BTreeMap::new(), <[FamilyRecords; 2]>::default());
        for service in self.cache.services.all() {
            let key = (service.namespace().to_owned(), service.name().to_owned());
            let records = self.service_records(&key, service, &network);
            let offsets = lists.each_ref().map(|list| Offsets {
                ports: list.ports.len(),
                names: list.names.len(),
            });
            for (list, family) in lists.iter_mut().zip(&records.families) {
                list.ports.extend_from_slice(&family.ports);
                list.names.extend_from_slice(&family.names);
            }
            overlays.merge(&records.overlays);
            services.insert(key, (records, offsets));
        }
        let [ipv4, ipv6] = lists;
        (network.services, network.names) = (ipv4.ports, ipv4.names);
        if let Some(stack) = &mut network.ipv6 {
            (stack.services, stack.names) = (ipv6.ports, ipv6.names);
        }
        network.segments = overlays.segments();
        self.layout = Some(Layout { services, overlays });
        Some(network)
    }

    fn service_records(
        &self,
        key: &ServiceKey,
        service: &Service,
        network: &ClusterNetwork,
    ) -> ServiceRecords {
        let names = self.slices.get(key).into_iter().flatten();
        let slices: Vec<_> = names
            .filter_map(|name| Some(&**self.cache.endpoint_slices.get(&key.0, name)?))
            .collect();
        let name = &self.addressing.node;
        let node = table::Viewer {
            name,
            zone: self
                .cache
                .nodes
                .get("", name)
                .and_then(|node| table::zone(node)),
            member: &network.local_node,
            nodes: &self.cache.nodes,
        };
        table::service_records(service, &slices, &self.addressing, node)
    }
}

/// Copies the endpoints of `new` into `old` and records the differences in `changes`. Returns `None` if
/// anything else differs.
fn diff_endpoints(
    old: &mut FamilyRecords,
    new: &FamilyRecords,
    offsets: Offsets,
    changes: &mut ServiceChanges,
) -> Option<()> {
    for ((old, new), index) in old.ports.iter_mut().zip(&new.ports).zip(offsets.ports..) {
        if old.endpoints != new.endpoints {
            old.endpoints.clone_from(&new.endpoints);
            changes.ports.insert(index, new.endpoints.clone());
        }
    }
    for ((old, new), index) in old.names.iter_mut().zip(&new.names).zip(offsets.names..) {
        if old.hosts != new.hosts {
            old.hosts.clone_from(&new.hosts);
            changes.names.insert(index, new.hosts.clone());
        }
    }
    (old == new).then_some(())
}
