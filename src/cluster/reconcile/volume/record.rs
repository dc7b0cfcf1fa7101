//! The record of a volume's copy on one node, stored as a PersistentVolume with node affinity.
//!
//! A PersistentVolume that was provisioned for a claim is itself the record of the copy that its pods use. It
//! is always bound, and its lifetime follows its reclaim policy. Every other copy has an object named after
//! its volume and node.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec,
    PersistentVolumeSpec, VolumeNodeAffinity, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use orc_base::{Result, Time};
use orc_host::swarm::volumes::VolumeState;
use orc_kube::annotation::Key;
use orc_kube::volume_keys::{INITIALIZED, LOCAL_PROVISIONER, NODE_LABEL};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cache::Cache;
use crate::conditions::is_node_ready;
use crate::object::ResourceExt;
use crate::operation::Action;
use crate::reference::Ref;
use crate::volume::inventory::Inventory;
use orc_swarm::keys::DRAINED;
pub use orc_swarm::keys::PROJECT;

/// The name of the CSI driver and of the storage class. The volume handle is the volume's name.
const DRIVER: &str = orc_kube::volume_keys::SERVICE_VOLUMES;
/// Volume names are global, and a stack's namespace is deleted with its last service.
pub const CLAIM_NAMESPACE: &str = "default";

const STATE: &str = "orc.dev/state";
/// Distinguishes a removed node from a new one that joins under the same name.
pub const NODE_UID: &str = "orc.dev/node-uid";
/// Set once the node has reported the volume.
pub const REPORTED: &str = "orc.dev/reported";
/// Set after a restore until the current copy is known. Lists the nodes that had a copy in the backup.
pub const RESTORED: &str = "orc.dev/restored";
/// On a record: it existed at the time of a restore and no task has used it since, so a service missing from
/// the backup may need it. On a Node: its records have not been marked yet.
pub const RETAINED: &str = "orc.dev/kept";
const MOVE: Key<MoveLease> = Key::json("orc.dev/move");

/// A move in progress. It is a lease: the controller removes it when it expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveLease {
    pub id: String,
    pub to: String,
    pub expires: Time,
    pub phase: MovePhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MovePhase {
    /// Tasks keep running.
    Copying,
    /// Tasks are stopped, and no new one is scheduled.
    Stopping,
    /// The controller has confirmed that no task is left.
    Stopped,
}

/// The status of the node that holds a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeStatus {
    Ready,
    Paused,
    Drained,
    Down,
    Removed,
}

impl NodeStatus {
    pub fn from_node(node: &Node) -> Self {
        let spec = node.spec.as_ref();
        let mut taints = spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        if !is_node_ready(node) {
            Self::Down
        } else if taints.any(|taint| taint.key == DRAINED) {
            Self::Drained
        } else if spec.is_some_and(|spec| spec.unschedulable == Some(true)) {
            Self::Paused
        } else {
            Self::Ready
        }
    }

    pub fn is_reachable(self) -> bool {
        !matches!(self, Self::Down | Self::Removed)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Paused => "paused",
            Self::Drained => "drained",
            Self::Down => "down",
            Self::Removed => "removed",
        }
    }
}

/// A PersistentVolume that orc manages.
#[derive(Debug, Clone, Copy)]
pub struct VolumeRecord<'w> {
    pub object: &'w PersistentVolume,
    pub volume: &'w str,
    pub node: &'w str,
    /// Whether it was provisioned for a claim.
    pub is_provisioned: bool,
}

impl<'w> VolumeRecord<'w> {
    /// Returns `None` for a user-created PersistentVolume.
    pub fn read(object: &'w PersistentVolume) -> Option<Self> {
        let spec = object.spec.as_ref()?;
        let source = spec.csi.as_ref()?;
        if source.driver == LOCAL_PROVISIONER && source.volume_handle == object.name() {
            return Some(Self {
                object,
                volume: &source.volume_handle,
                node: object.labels().get(NODE_LABEL)?,
                is_provisioned: true,
            });
        }
        if source.driver != DRIVER {
            return None;
        }
        let term = spec
            .node_affinity
            .as_ref()?
            .required
            .as_ref()?
            .node_selector_terms
            .first()?;
        Some(Self {
            object,
            volume: &source.volume_handle,
            is_provisioned: false,
            node: term
                .match_expressions
                .as_ref()?
                .first()?
                .values
                .as_ref()?
                .first()?,
        })
    }

    pub fn all(cache: &'w Cache) -> impl Iterator<Item = Self> {
        cache.volumes.all().filter_map(|object| Self::read(object))
    }

    /// The copies of a volume.
    pub fn copies_of(cache: &'w Cache, volume: &str) -> Vec<Self> {
        Self::all(cache)
            .filter(|record| record.volume == volume)
            .collect()
    }

    pub fn find(cache: &'w Cache, volume: &str, node: &str) -> Option<Self> {
        let provisioned = Self::provisioned(cache, volume).filter(|record| record.node == node);
        provisioned.or_else(|| Self::read(cache.volumes.get("", &object_name(volume, node))?))
    }

    /// The bound copy of a volume that was provisioned for a claim.
    pub fn provisioned(cache: &'w Cache, volume: &str) -> Option<Self> {
        Self::read(cache.volumes.get("", volume)?).filter(|record| record.is_provisioned)
    }

    /// The claim that the volume was provisioned for. The claim may have been deleted.
    pub fn provisioned_for(self) -> Option<&'w ObjectReference> {
        self.object
            .spec
            .as_ref()?
            .claim_ref
            .as_ref()
            .filter(|_| self.is_provisioned)
    }

    pub fn is_restored(self) -> bool {
        !self.annotation(RESTORED).is_empty()
    }

    pub fn annotation(self, key: &str) -> &'w str {
        self.object
            .annotations()
            .get(key)
            .map_or("", String::as_str)
    }

    /// An unknown state, written by a newer release, counts as bound to be safe.
    pub fn state(self) -> VolumeState {
        let mut states = VolumeState::ALL.into_iter();
        let state = states.find(|state| state.as_str() == self.annotation(STATE));
        state.unwrap_or(VolumeState::Bound)
    }

    pub fn is_reported(self) -> bool {
        !self.annotation(REPORTED).is_empty()
    }

    pub fn move_lease(self) -> Result<Option<MoveLease>> {
        MOVE.get(self.object)
    }

    /// Also true if the lease is unreadable.
    pub fn is_moving(self) -> bool {
        MOVE.is_set(self.object)
    }

    pub fn is_leased_by(self, id: &str) -> bool {
        matches!(self.move_lease(), Ok(Some(lease)) if lease.id == id)
    }

    pub fn node_status(self, cache: &Cache) -> NodeStatus {
        let node = cache.nodes.get("", self.node);
        // A provisioned volume gets the UID when its node first reports it, which release 0.2.0 never does.
        let uid = self.annotation(NODE_UID);
        let node = node.filter(|node| node.uid() == uid || self.is_provisioned && uid.is_empty());
        node.map_or(NodeStatus::Removed, |node| NodeStatus::from_node(node))
    }

    /// Whether its node reports that the data has disappeared.
    pub fn is_missing(self, cache: &Cache) -> bool {
        let inventory = cache
            .nodes
            .get("", self.node)
            .and_then(|node| Inventory::current(node));
        inventory.is_some_and(|inventory| self.is_missing_from(&inventory))
    }

    /// Any other volume that a running node stops reporting was removed deliberately, and its record is
    /// dropped.
    pub fn is_missing_from(self, inventory: &Inventory) -> bool {
        let is_expected = (self.is_provisioned || self.is_restored()) && self.is_reported();
        inventory.missing.contains(self.volume) || is_expected && inventory.lacks(self.volume)
    }

    /// Whether the data is permanently unavailable.
    pub fn is_lost(self, cache: &Cache) -> bool {
        self.node_status(cache) == NodeStatus::Removed || self.is_missing(cache)
    }

    pub fn target(self) -> Ref {
        Ref::new::<PersistentVolume>("", self.object.name())
    }

    /// Patches the object if it is unchanged. An empty value removes an annotation.
    pub fn patch(self, state: VolumeState, annotations: &[(&str, &str)]) -> Action {
        let mut patch = if self.is_provisioned {
            json!({})
        } else {
            json!({
                "metadata": { "annotations": { STATE: state.as_str() } },
                "spec": { "claimRef": claim_ref(self.object.name(), state) },
            })
        };
        for (key, value) in annotations {
            patch["metadata"]["annotations"][key] = json!((!value.is_empty()).then_some(value));
        }
        Action::patch(self.target(), self.object, patch)
    }

    /// Sets the state, and starts, renews or ends a move.
    pub fn with_move(self, state: VolumeState, lease: Option<&MoveLease>) -> Action {
        let text = lease.map(|lease| MOVE.encode(lease));
        self.patch(state, &[(MOVE.name, &text.unwrap_or_default())])
    }

    /// Binds the copy on `node` instead of this one, which gets `source_state`. The actions must run in one
    /// transaction.
    pub fn switch_to(
        self,
        cache: &'w Cache,
        node: &Node,
        source_state: VolumeState,
        lease: Option<&MoveLease>,
    ) -> Vec<Action> {
        let target = Self::find(cache, self.volume, node.name());
        if !self.is_provisioned {
            let bind = match target {
                Some(target) => target.with_move(VolumeState::Bound, lease),
                None => put(
                    cache,
                    self.volume,
                    self.annotation(PROJECT),
                    node,
                    VolumeState::Bound,
                ),
            };
            return vec![self.with_move(source_state, None), bind];
        }
        // A claim cannot change its PersistentVolume, so the two records swap their nodes.
        let patch = json!({
            "metadata": {
                "labels": { NODE_LABEL: node.name() },
                "annotations": {
                    NODE_UID: node.uid(),
                    INITIALIZED: "true",
                    REPORTED: null,
                    RESTORED: null,
                    MOVE: lease.map(|lease| MOVE.encode(lease)),
                },
            },
            "spec": { "nodeAffinity": affinity_by_name(node.name()) },
        });
        let mut actions = vec![Action::patch(self.target(), self.object, patch)];
        actions.extend(target.map(Self::delete));
        let source = cache
            .nodes
            .get("", self.node)
            .filter(|_| !self.is_lost(cache));
        actions.extend(source.map(|source| create(self.volume, "", source, source_state)));
        actions
    }

    /// Deletes the object if it is unchanged. The data is not touched.
    pub fn delete(self) -> Action {
        Action::delete_unchanged(self.target(), self.object)
    }

    /// The claim for a volume that is in use. The garbage collector deletes it together with the volume.
    pub fn claim(self) -> PersistentVolumeClaim {
        let name = self.object.name().to_owned();
        let owner = OwnerReference {
            api_version: "v1".into(),
            kind: "PersistentVolume".into(),
            name: name.clone(),
            uid: self.object.uid().into(),
            ..OwnerReference::default()
        };
        PersistentVolumeClaim {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                namespace: Some(CLAIM_NAMESPACE.into()),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            },
            spec: Some(PersistentVolumeClaimSpec {
                access_modes: Some(access_modes()),
                resources: Some(VolumeResourceRequirements {
                    requests: Some(capacity()),
                    limits: None,
                }),
                storage_class_name: Some(DRIVER.into()),
                volume_name: Some(name),
                ..PersistentVolumeClaimSpec::default()
            }),
            status: None,
        }
    }
}

/// Creates the record of a volume on a node, or sets the state of the existing one.
pub fn put(cache: &Cache, volume: &str, project: &str, node: &Node, state: VolumeState) -> Action {
    match VolumeRecord::find(cache, volume, node.name()) {
        Some(record) if record.annotation(NODE_UID) == node.uid() => record.patch(state, &[]),
        Some(record) => record.patch(state, &[(NODE_UID, node.uid()), (REPORTED, "")]),
        None => create(volume, project, node, state),
    }
}

fn create(volume: &str, project: &str, node: &Node, state: VolumeState) -> Action {
    let object = object(volume, project, node, state);
    Action::Create {
        target: Ref::new::<PersistentVolume>("", object.name()),
        object: json!(object),
    }
}

/// The node affinity of a provisioned volume.
pub fn affinity_by_name(node: &str) -> VolumeNodeAffinity {
    affinity(NodeSelectorTerm {
        match_expressions: None,
        match_fields: Some(vec![equals("metadata.name", node)]),
    })
}

fn affinity(term: NodeSelectorTerm) -> VolumeNodeAffinity {
    VolumeNodeAffinity {
        required: Some(NodeSelector {
            node_selector_terms: vec![term],
        }),
    }
}

fn equals(key: &str, value: &str) -> NodeSelectorRequirement {
    NodeSelectorRequirement {
        key: key.into(),
        operator: "In".into(),
        values: Some(vec![value.into()]),
    }
}

fn object(volume: &str, project: &str, node: &Node, state: VolumeState) -> PersistentVolume {
    let name = object_name(volume, node.name());
    let annotations = [
        (STATE, state.as_str()),
        (PROJECT, project),
        (NODE_UID, node.uid()),
    ];
    let on_node = NodeSelectorTerm {
        match_expressions: Some(vec![equals("kubernetes.io/hostname", node.name())]),
        match_fields: None,
    };
    PersistentVolume {
        spec: Some(PersistentVolumeSpec {
            access_modes: Some(access_modes()),
            capacity: Some(capacity()),
            claim_ref: claim_ref(&name, state),
            csi: Some(CSIPersistentVolumeSource {
                driver: DRIVER.into(),
                volume_handle: volume.into(),
                ..CSIPersistentVolumeSource::default()
            }),
            node_affinity: Some(affinity(on_node)),
            storage_class_name: Some(DRIVER.into()),
            ..PersistentVolumeSpec::default()
        }),
        metadata: ObjectMeta {
            name: Some(name),
            annotations: Some(
                annotations
                    .map(|(key, value)| (key.into(), value.into()))
                    .into(),
            ),
            ..ObjectMeta::default()
        },
        status: None,
    }
}

/// For example, `shop-data.n1.0k3f9a1c2b`. The hash is needed because volume names allow more characters than
/// object names.
fn object_name(volume: &str, node: &str) -> String {
    let words = volume.split(|c: char| !c.is_ascii_alphanumeric());
    let mut stem = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    stem.truncate(63);
    let stem = stem.trim_end_matches('-').to_ascii_lowercase();
    let hash = orc_swarm::id::from_uid(volume);
    let name = format!("{stem}.{node}.{}", &hash[hash.len() - 10..]);
    name.trim_start_matches('.').to_owned()
}

pub fn is_claimed(state: VolumeState) -> bool {
    matches!(state, VolumeState::Bound | VolumeState::PerNode)
}

fn claim_ref(name: &str, state: VolumeState) -> Option<ObjectReference> {
    is_claimed(state).then(|| ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("PersistentVolumeClaim".into()),
        namespace: Some(CLAIM_NAMESPACE.into()),
        name: Some(name.into()),
        ..ObjectReference::default()
    })
}

/// The status of a bound claim.
pub fn bound_status() -> Value {
    json!({ "phase": "Bound", "accessModes": access_modes(), "capacity": capacity() })
}

fn access_modes() -> Vec<String> {
    vec!["ReadWriteOnce".into()]
}

/// Volumes have no size limit, and Kubernetes requires a positive capacity.
fn capacity() -> BTreeMap<String, Quantity> {
    [("storage".into(), Quantity("1".into()))].into()
}
