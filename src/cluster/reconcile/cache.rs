//! The informer cache: the last seen state of the cluster's objects, with the indexes that controllers need.
//!
//! It is only a copy; the API is authoritative. [`Cache::set`] and [`Cache::remove`] apply one object at a
//! time and return a [`Change`], so that only the affected controllers run. For kinds that no controller
//! reads, only the metadata is stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::Resource as _;
use k8s_openapi::api::apps::v1::{
    ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet,
};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ReplicationController, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment,
};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use orc_base::{Context, Error, Result, Time};
use orc_kube::custom;
use orc_kube::selector::Labels;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::label_index::LabelIndex;
use crate::object::ResourceExt;
use crate::reference::{Kind, Ref};
use crate::scales::CustomScales;

/// Objects of one type by namespace and name.
#[derive(Debug, Clone)]
pub struct Table<T>(BTreeMap<(String, String), Arc<T>>);

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Table<T> {
    /// `namespace` is empty for cluster-scoped kinds.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<T>> {
        self.0.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// All objects of a namespace, by name.
    pub fn in_namespace<'t>(&'t self, namespace: &'t str) -> impl Iterator<Item = &'t Arc<T>> {
        let from = (namespace.to_owned(), String::new());
        let all = self.0.range(from..);
        all.take_while(move |((other, _), _)| other == namespace)
            .map(|(_, object)| object)
    }

    /// All objects, by namespace and name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<T>> {
        self.0.values()
    }
}

/// Metadata of an object of any kind.
#[derive(Debug, Clone, PartialEq)]
pub struct Metadata {
    /// Without `managedFields`.
    pub meta: ObjectMeta,
    /// For pods: `spec.nodeName`.
    pub node: Option<String>,
}

/// A change to one object.
#[derive(Debug, Clone)]
pub struct Change {
    pub target: Ref,
    /// `None` if the object is new.
    pub before: Option<Arc<Metadata>>,
    /// `None` if the object was deleted.
    pub after: Option<Arc<Metadata>>,
}

impl Change {
    /// The old and the new state, whichever exist.
    pub fn states(&self) -> impl Iterator<Item = &Metadata> {
        self.before.iter().chain(&self.after).map(|entry| &**entry)
    }
}

/// The cached objects and their indexes.
#[derive(Debug, Default)]
pub struct Cache {
    pub namespaces: Table<Namespace>,
    pub nodes: Table<Node>,
    pub pods: Table<Pod>,
    pub replica_sets: Table<ReplicaSet>,
    /// `ReplicationController`s, converted to equivalent ReplicaSets.
    pub replication_controllers: Table<ReplicaSet>,
    pub deployments: Table<Deployment>,
    pub daemon_sets: Table<DaemonSet>,
    pub revisions: Table<ControllerRevision>,
    pub jobs: Table<Job>,
    pub services: Table<Service>,
    pub endpoints: Table<Endpoints>,
    pub endpoint_slices: Table<EndpointSlice>,
    /// `ConfigMap`s, their data included.
    pub config_maps: Table<ConfigMap>,
    pub leases: Table<Lease>,
    pub volumes: Table<PersistentVolume>,
    pub claims: Table<PersistentVolumeClaim>,
    pub stateful_sets: Table<StatefulSet>,
    pub storage_classes: Table<StorageClass>,
    pub csi_drivers: Table<CSIDriver>,
    pub csi_nodes: Table<CSINode>,
    pub storage_capacities: Table<CSIStorageCapacity>,
    pub attachments: Table<VolumeAttachment>,
    pub cluster_roles: Table<ClusterRole>,
    pub cron_jobs: Table<CronJob>,
    pub disruption_budgets: Table<PodDisruptionBudget>,
    pub network_policies: Table<NetworkPolicy>,
    /// The kind of each established `CustomResourceDefinition`, in its storage version.
    pub crd_kinds: BTreeMap<String, Kind>,
    pub custom_scales: CustomScales,
    /// When each node's grace period starts, by the leader's clock: normally at its last heartbeat.
    pub heartbeats: HashMap<String, Time>,
    /// Why the API rejected a controller's last create or delete request, by controller name and reconciled object.
    pub create_errors: BTreeMap<(&'static str, Ref), String>,
    kinds: BTreeMap<(String, String), (Kind, bool)>,
    metas: BTreeMap<Ref, Arc<Metadata>>,
    by_uid: HashMap<String, Ref>,
    dependents: HashMap<String, BTreeSet<Ref>>,
    pods_on: HashMap<String, BTreeSet<(String, String)>>,
    orphans: BTreeSet<Ref>,
    pod_labels: LabelIndex,
}

impl Cache {
    /// An empty cache for these kinds. The flag is whether a kind is namespaced.
    pub fn new(kinds: impl IntoIterator<Item = (Kind, bool)>) -> Self {
        let entry = |(kind, namespaced): (Kind, bool)| {
            (
                (kind.api_version(), kind.name.to_owned()),
                (kind, namespaced),
            )
        };
        Self {
            kinds: kinds.into_iter().map(entry).collect(),
            ..Self::default()
        }
    }

    /// Looks up a kind, and whether it is namespaced.
    pub fn kind(&self, api_version: &str, name: &str) -> Option<(Kind, bool)> {
        let key = (api_version.to_owned(), name.to_owned());
        self.kinds.get(&key).copied()
    }

    /// All objects in a namespace, by kind and name.
    pub fn in_namespace<'w>(
        &'w self,
        namespace: &'w str,
    ) -> impl Iterator<Item = (&'w Ref, &'w Arc<Metadata>)> {
        let kinds: BTreeSet<Kind> = self.kinds.values().map(|(kind, _)| *kind).collect();
        kinds.into_iter().flat_map(move |kind| {
            let first = Ref {
                kind,
                namespace: namespace.to_owned(),
                name: String::new(),
            };
            let all = self.metas.range(first..);
            all.take_while(move |(t, _)| t.kind == kind && t.namespace == namespace)
        })
    }

    /// Inserts or replaces an object. `Invalid` if it cannot be decoded.
    pub fn set(&mut self, kind: Kind, object: &Value) -> Result<Change> {
        let mut meta: ObjectMeta = decode(&object["metadata"]).context(|| kind.name.to_owned())?;
        meta.managed_fields = None;
        let target = Ref {
            kind,
            namespace: meta.namespace.clone().unwrap_or_default(),
            name: meta.name.clone().unwrap_or_default(),
        };
        self.store_typed(&target, Some(object))
            .context(|| target.to_string())?;
        let node = object["spec"]["nodeName"].as_str();
        let node = node.filter(|node| !node.is_empty() && kind == Kind::of::<Pod>());
        let node = node.map(str::to_owned);
        Ok(self.update_indexes(target, Some(Arc::new(Metadata { meta, node }))))
    }

    pub fn remove(&mut self, target: &Ref) -> Change {
        // Nothing is decoded, so this cannot fail.
        let _ = self.store_typed(target, None);
        self.update_indexes(target.clone(), None)
    }

    /// The ReplicaSets or the ReplicationControllers, depending on `kind`.
    pub fn replica_sets_of_kind(&self, kind: Kind) -> &Table<ReplicaSet> {
        match kind == Kind::of::<ReplicationController>() {
            true => &self.replication_controllers,
            false => &self.replica_sets,
        }
    }

    /// The metadata of an object.
    pub fn metadata(&self, target: &Ref) -> Option<&Arc<Metadata>> {
        self.metas.get(target)
    }

    /// Every object's metadata, by kind, namespace and name.
    pub fn all(&self) -> impl Iterator<Item = (&Ref, &Arc<Metadata>)> {
        self.metas.iter()
    }

    /// The object with this UID.
    pub fn find_by_uid(&self, uid: &str) -> Option<&Ref> {
        self.by_uid.get(uid)
    }

    /// The objects that have an owner reference to this UID.
    pub fn dependents(&self, uid: &str) -> impl Iterator<Item = &Ref> {
        self.dependents.get(uid).into_iter().flatten()
    }

    /// The pods that this UID owns, plus the namespace's pods without a controller, which it might adopt.
    pub fn owned_or_orphan_pods<'w>(
        &'w self,
        uid: &'w str,
        namespace: &'w str,
    ) -> impl Iterator<Item = &'w Arc<Pod>> {
        self.owned_or_orphans::<Pod>(uid, namespace)
            .filter_map(|target| self.pods.get(&target.namespace, &target.name))
    }

    /// The objects of type `T` that this UID owns, plus those of the namespace without a controller.
    pub fn owned_or_orphans<'w, T: k8s_openapi::Resource>(
        &'w self,
        uid: &'w str,
        namespace: &'w str,
    ) -> impl Iterator<Item = &'w Ref> {
        let kind = Kind::of::<T>();
        let first = Ref {
            kind,
            namespace: namespace.to_owned(),
            name: String::new(),
        };
        let orphans = self.orphans.range(first..);
        let orphans = orphans.take_while(move |t| t.kind == kind && t.namespace == namespace);
        self.dependents(uid)
            .filter(move |target| target.kind == kind)
            .chain(orphans.filter(move |target| !self.has_owner(target, uid)))
    }

    /// The pods of a namespace that have all these labels, by name. No pod matches an empty selector.
    pub fn pods_with_labels<'w>(
        &'w self,
        namespace: &'w str,
        selector: &Labels,
    ) -> impl Iterator<Item = &'w Arc<Pod>> {
        self.pod_labels
            .select(namespace, selector)
            .filter_map(|name| self.pods.get(namespace, name))
    }

    /// The pods that are bound to a node.
    pub fn pods_on(&self, node: &str) -> impl Iterator<Item = &Arc<Pod>> {
        let keys = self.pods_on.get(node).into_iter().flatten();
        keys.filter_map(|(namespace, name)| self.pods.get(namespace, name))
    }

    /// Resolves an owner reference. The UID, kind, name and namespace must all match.
    pub fn resolve_owner(&self, owner: &OwnerReference, namespace: &str) -> Option<&Ref> {
        let target = self.by_uid.get(&owner.uid)?;
        let is_in_scope = target.namespace.is_empty() || target.namespace == namespace;
        (is_in_scope && target.kind.name == owner.kind && target.name == owner.name)
            .then_some(target)
    }

    fn has_owner(&self, target: &Ref, uid: &str) -> bool {
        let owners = |entry: &Arc<Metadata>| {
            let mut owners = entry.meta.owner_references.iter().flatten();
            owners.any(|owner| owner.uid == uid)
        };
        self.metas.get(target).is_some_and(owners)
    }

    fn store_typed(&mut self, target: &Ref, object: Option<&Value>) -> Result<()> {
        let kind = target.kind;
        if kind == Kind::of::<Pod>() {
            put(&mut self.pods, target, object)
        } else if kind == Kind::of::<Node>() {
            put(&mut self.nodes, target, object)
        } else if kind == Kind::of::<Namespace>() {
            put(&mut self.namespaces, target, object)
        } else if kind == Kind::of::<ReplicaSet>() {
            put(&mut self.replica_sets, target, object)
        } else if kind == Kind::of::<ReplicationController>() {
            let set = object.map(as_replica_set);
            put(&mut self.replication_controllers, target, set.as_ref())
        } else if kind == Kind::of::<Deployment>() {
            put(&mut self.deployments, target, object)
        } else if kind == Kind::of::<DaemonSet>() {
            put(&mut self.daemon_sets, target, object)
        } else if kind == Kind::of::<ControllerRevision>() {
            put(&mut self.revisions, target, object)
        } else if kind == Kind::of::<Job>() {
            put(&mut self.jobs, target, object)
        } else if kind == Kind::of::<Service>() {
            put(&mut self.services, target, object)
        } else if kind == Kind::of::<Endpoints>() {
            put(&mut self.endpoints, target, object)
        } else if kind == Kind::of::<EndpointSlice>() {
            put(&mut self.endpoint_slices, target, object)
        } else if kind == Kind::of::<ConfigMap>() {
            put(&mut self.config_maps, target, object)
        } else if kind == Kind::of::<Lease>() {
            put(&mut self.leases, target, object)
        } else if kind == Kind::of::<PersistentVolume>() {
            put(&mut self.volumes, target, object)
        } else if kind == Kind::of::<PersistentVolumeClaim>() {
            put(&mut self.claims, target, object)
        } else if kind == Kind::of::<StatefulSet>() {
            put(&mut self.stateful_sets, target, object)
        } else if kind == Kind::of::<StorageClass>() {
            put(&mut self.storage_classes, target, object)
        } else if kind == Kind::of::<CSIDriver>() {
            put(&mut self.csi_drivers, target, object)
        } else if kind == Kind::of::<CSINode>() {
            put(&mut self.csi_nodes, target, object)
        } else if kind == Kind::of::<CSIStorageCapacity>() {
            put(&mut self.storage_capacities, target, object)
        } else if kind == Kind::of::<VolumeAttachment>() {
            put(&mut self.attachments, target, object)
        } else if kind == Kind::of::<ClusterRole>() {
            put(&mut self.cluster_roles, target, object)
        } else if kind == Kind::of::<CronJob>() {
            put(&mut self.cron_jobs, target, object)
        } else if kind == Kind::of::<PodDisruptionBudget>() {
            put(&mut self.disruption_budgets, target, object)
        } else if kind == Kind::of::<NetworkPolicy>() {
            put(&mut self.network_policies, target, object)
        } else {
            if kind == Kind::of::<CustomResourceDefinition>() {
                self.update_crd(&target.name, object.unwrap_or(&Value::Null));
            } else if kind.custom.is_some() {
                self.custom_scales.store(target, object);
            }
            Ok(())
        }
    }

    /// A kind stays known after its definition is deleted, so that the dependents of its objects are still
    /// garbage-collected.
    fn update_crd(&mut self, name: &str, crd: &Value) {
        self.crd_kinds.remove(name);
        let versions = || custom::versions(&crd["spec"]);
        let storage = versions()
            .find(|version| version.spec["storage"] == true)
            .map(|version| version.kind);
        if let Some(storage_kind) =
            storage.filter(|_| custom::has_condition(&crd["status"], "Established"))
        {
            let kind = Kind {
                group: storage_kind.group,
                version: storage_kind.version,
                name: storage_kind.kind,
                custom: Some(storage_kind),
            };
            self.crd_kinds.insert(name.to_owned(), kind);
            self.custom_scales.define(kind, &crd["spec"]);
            for version in versions() {
                self.kinds.insert(
                    (version.kind.api_version(), storage_kind.kind.to_owned()),
                    (kind, storage_kind.namespaced),
                );
            }
        }
    }

    /// The objects of a kind.
    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = (&Ref, &Arc<Metadata>)> {
        let first = Ref {
            kind,
            namespace: String::new(),
            name: String::new(),
        };
        self.metas
            .range(first..)
            .take_while(move |(target, _)| target.kind == kind)
    }

    fn update_indexes(&mut self, target: Ref, after: Option<Arc<Metadata>>) -> Change {
        let before = match &after {
            Some(entry) => self.metas.insert(target.clone(), entry.clone()),
            None => self.metas.remove(&target),
        };
        if target.kind == Kind::of::<Pod>() {
            let [old, new] = [&before, &after].map(|entry| Some(entry.as_ref()?.labels()));
            self.pod_labels
                .update(&target.namespace, &target.name, old, new);
        }
        if let Some(entry) = &before {
            self.unindex(&target, entry);
        }
        if let Some(entry) = &after {
            self.index(&target, entry);
        }
        Change {
            target,
            before,
            after,
        }
    }

    fn index(&mut self, target: &Ref, entry: &Metadata) {
        let uid = entry.meta.uid.clone().unwrap_or_default();
        self.by_uid.insert(uid, target.clone());
        for owner in entry.meta.owner_references.iter().flatten() {
            let dependents = self.dependents.entry(owner.uid.clone()).or_default();
            dependents.insert(target.clone());
        }
        if !has_controller(&entry.meta) {
            self.orphans.insert(target.clone());
        }
        if let Some(node) = &entry.node {
            let pods = self.pods_on.entry(node.clone()).or_default();
            pods.insert((target.namespace.clone(), target.name.clone()));
        }
    }

    fn unindex(&mut self, target: &Ref, entry: &Metadata) {
        let uid = entry.meta.uid.as_deref().unwrap_or_default();
        if self.by_uid.get(uid) == Some(target) {
            self.by_uid.remove(uid);
        }
        for owner in entry.meta.owner_references.iter().flatten() {
            if let Some(dependents) = self.dependents.get_mut(&owner.uid) {
                dependents.remove(target);
                if dependents.is_empty() {
                    self.dependents.remove(&owner.uid);
                }
            }
        }
        self.orphans.remove(target);
        if let Some(node) = &entry.node
            && let Some(pods) = self.pods_on.get_mut(node)
        {
            pods.remove(&(target.namespace.clone(), target.name.clone()));
            if pods.is_empty() {
                self.pods_on.remove(node);
            }
        }
    }
}

fn has_controller(meta: &ObjectMeta) -> bool {
    let mut owners = meta.owner_references.iter().flatten();
    owners.any(|owner| owner.controller == Some(true))
}

fn put<T: DeserializeOwned + ResourceExt>(
    table: &mut Table<T>,
    target: &Ref,
    object: Option<&Value>,
) -> Result<()> {
    let key = (target.namespace.clone(), target.name.clone());
    match object {
        Some(object) => {
            table.0.insert(key, Arc::new(decode(object)?));
        }
        None => {
            table.0.remove(&key);
        }
    }
    Ok(())
}

/// The two kinds differ only in the form of the selector.
fn as_replica_set(controller: &Value) -> Value {
    let mut set = controller.clone();
    set["apiVersion"] = ReplicaSet::API_VERSION.into();
    set["kind"] = ReplicaSet::KIND.into();
    set["spec"]["selector"] = json!({ "matchLabels": controller["spec"]["selector"] });
    set
}

fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| Error::invalid(error.to_string()))
}

impl ResourceExt for Metadata {
    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }
}
