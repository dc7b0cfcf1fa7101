//! Relates pods, claims, classes and volumes, and finds the volumes that can satisfy a claim. Performs no I/O.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use orc_kube::selector;
use orc_kube::volume_keys::LOCAL_PROVISIONER;

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::pods;
use crate::predicates::term_matches;
use crate::reference::Kind;
use crate::volume::csi::bytes;

/// The annotation that tells an external provisioner for which node a claim is. It removes it if that fails.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Whether a change to an object of this kind can make a pod schedulable.
pub fn is_storage(kind: Kind) -> bool {
    [
        Kind::of::<PersistentVolume>(),
        Kind::of::<PersistentVolumeClaim>(),
        Kind::of::<StorageClass>(),
        Kind::of::<CSIDriver>(),
        Kind::of::<CSINode>(),
        Kind::of::<CSIStorageCapacity>(),
    ]
    .contains(&kind)
}

pub fn volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| &spec.volumes).flatten()
}

pub fn claim_name<'p>(pod: &Pod, volume: &'p Volume) -> Option<Cow<'p, str>> {
    if volume.ephemeral.is_some() {
        return Some(format!("{}-{}", pod.name(), volume.name).into());
    }
    Some(Cow::from(
        &volume.persistent_volume_claim.as_ref()?.claim_name,
    ))
}

pub fn claim_names(pod: &Pod) -> impl Iterator<Item = Cow<'_, str>> {
    volumes(pod).filter_map(|volume| claim_name(pod, volume))
}

/// An ephemeral volume must not use another claim that happens to have its name.
pub fn may_use(pod: &Pod, volume: &Volume, claim: &PersistentVolumeClaim) -> bool {
    volume.ephemeral.is_none()
        || claim
            .controller()
            .is_some_and(|owner| owner.uid == pod.uid())
}

/// Those of a pod's claims that exist.
pub fn pod_claims<'c>(
    cache: &'c Cache,
    pod: &'c Pod,
) -> impl Iterator<Item = &'c PersistentVolumeClaim> {
    volumes(pod).filter_map(|volume| {
        let claim = &**cache
            .claims
            .get(pod.namespace(), &claim_name(pod, volume)?)?;
        may_use(pod, volume, claim).then_some(claim)
    })
}

/// The scheduled pods that use a claim.
pub fn users<'w>(
    cache: &'w Cache,
    claim: &'w PersistentVolumeClaim,
) -> impl Iterator<Item = &'w Pod> {
    let pods = cache.pods.in_namespace(claim.namespace()).map(|pod| &**pod);
    pods.filter(|pod| {
        pods::node(pod).is_some()
            && volumes(pod).any(|volume| {
                claim_name(pod, volume).is_some_and(|name| name == claim.name())
                    && may_use(pod, volume, claim)
            })
    })
}

pub fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

pub fn class<'w>(cache: &'w Cache, claim: &PersistentVolumeClaim) -> Option<&'w StorageClass> {
    cache
        .storage_classes
        .get("", class_name(claim)?)
        .map(|class| &**class)
}

pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim
        .spec
        .as_ref()?
        .volume_name
        .as_deref()
        .filter(|name| !name.is_empty())
}

pub fn bound_volume<'c>(
    cache: &'c Cache,
    claim: &PersistentVolumeClaim,
) -> Option<&'c PersistentVolume> {
    Some(cache.volumes.get("", volume_name(claim)?)?)
}

/// `None` for a local class, whose volume is created once the pod is bound.
pub fn selected_node<'c>(cache: &'c Cache, claim: &PersistentVolumeClaim) -> Option<&'c Node> {
    let node = cache
        .nodes
        .get("", claim.annotations().get(SELECTED_NODE)?)?;
    (class(cache, claim)?.provisioner != LOCAL_PROVISIONER).then_some(node)
}

pub fn requested_bytes(claim: &PersistentVolumeClaim) -> i64 {
    bytes(
        claim
            .spec
            .as_ref()
            .and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage")),
    )
}

pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim
        .status
        .as_ref()
        .is_some_and(|status| status.phase.as_deref() == Some("Bound"))
}

/// Whether binding waits until a pod is scheduled. Local volumes always wait, regardless of
/// `volumeBindingMode`.
pub fn waits_for_pod(class: &StorageClass) -> bool {
    class.provisioner == LOCAL_PROVISIONER
        || class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// The reason why no local volume can be provisioned for a claim of a local class, if there is one.
pub fn unprovisionable_reason(claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    if spec
        .access_modes
        .iter()
        .flatten()
        .any(|mode| mode.ends_with("Many"))
    {
        Some("a local volume is on one node: use ReadWriteOnce, or create an nfs volume")
    } else if spec.volume_mode.as_deref() == Some("Block") {
        Some("a local volume cannot have the volumeMode Block")
    } else if spec.selector.is_some()
        || spec.data_source.is_some()
        || spec.data_source_ref.is_some()
    {
        Some("a local volume cannot be provisioned with a selector or a data source")
    } else {
        None
    }
}

/// Whether a volume's `claimRef` names this claim.
pub fn is_reserved_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let reference = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.claim_ref.as_ref());
    reference.is_some_and(|item| {
        (item.namespace.as_deref(), item.name.as_deref())
            == (Some(claim.namespace()), Some(claim.name()))
            && item
                .uid
                .as_deref()
                .is_none_or(|uid| uid.is_empty() || uid == claim.uid())
    })
}

pub fn is_reachable(volume: &PersistentVolume, node: &Node) -> bool {
    let required = volume
        .spec
        .as_ref()
        .and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|required| {
        required
            .node_selector_terms
            .iter()
            .any(|term| term_matches(node.name(), node.labels(), term))
    })
}

fn capacity(volume: &PersistentVolume) -> i64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref());
    bytes(capacity.and_then(|capacity| capacity.get("storage")))
}

/// Why a volume cannot satisfy a claim, if that is so. One that is reserved for the claim may have any class.
pub fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let (Some(offered), Some(wanted)) = (&volume.spec, &claim.spec) else {
        return Some("the volume has no spec");
    };
    let differs = |one: &Option<String>, other: &Option<String>| {
        one.as_deref().unwrap_or_default() != other.as_deref().unwrap_or_default()
    };
    let is_offered = |mode| offered.access_modes.iter().flatten().any(|one| one == mode);
    if volume.is_terminating() {
        Some("the volume is marked for deletion")
    } else if capacity(volume) < requested_bytes(claim) {
        Some("requested PV is too small")
    } else if differs(&offered.storage_class_name, &wanted.storage_class_name)
        && !is_reserved_for(volume, claim)
    {
        Some("storageClassName does not match")
    } else if differs(
        &offered.volume_attributes_class_name,
        &wanted.volume_attributes_class_name,
    ) {
        Some("volumeAttributesClassName does not match")
    } else if offered.volume_mode != wanted.volume_mode {
        Some("incompatible volumeMode")
    } else if !wanted.access_modes.iter().flatten().all(is_offered) {
        Some("incompatible accessMode")
    } else {
        None
    }
}

/// The volumes that an unbound claim can bind to: one reserved for it first, then those with the fewest access
/// modes, then by increasing size.
pub fn candidates<'w>(
    cache: &'w Cache,
    claim: &PersistentVolumeClaim,
) -> Vec<&'w PersistentVolume> {
    let wanted_labels = claim.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let rank = |volume: &'w PersistentVolume| {
        let spec = volume.spec.as_ref()?;
        let (is_reserved, is_free) = (is_reserved_for(volume, claim), spec.claim_ref.is_none());
        let matches = || mismatch(volume, claim).is_none();
        let fits = match volume_name(claim) {
            // If both name each other, the user has decided.
            Some(name) => name == volume.name() && (is_reserved || is_free && matches()),
            None => {
                let is_selected = is_free
                    && wanted_labels.is_none_or(|all| selector::matches(all, volume.labels()));
                (is_reserved || is_selected) && matches()
            }
        };
        let modes = spec.access_modes.as_ref().map_or(0, Vec::len);
        fits.then(|| ((!is_reserved, modes, capacity(volume)), volume))
    };
    let mut ranked: Vec<_> = cache
        .volumes
        .all()
        .filter_map(|volume| rank(volume))
        .collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, volume)| volume).collect()
}
