//! Binds PersistentVolumeClaims to PersistentVolumes, provisions local volumes, and reclaims released ones.
//!
//! Both sides of a binding are written in one transaction. The data of a local volume is created and deleted
//! by its node, and the object is removed only after the node has reported the deletion. In between, the
//! `volume` controller tracks it like any other volume.

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use orc_base::Time;
use orc_kube::volume_keys::{
    DATA_DELETED, INITIALIZED, IS_DEFAULT_CLASS, LOCAL_PROVISIONER, NODE_LABEL, PV_PROTECTION,
    PVC_PROTECTION, SERVICE_VOLUMES,
};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::conditions::diff_patch;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec, Operation};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::claims::{self, SELECTED_NODE, is_bound, is_reserved_for};
use orc_reconcile::volume::csi;
use orc_reconcile::volume::record::affinity_by_name;
use serde_json::{Value, json};

use crate::control::Controller;

/// The annotations that external provisioners wait for.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const BETA_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";

/// Reconciles both claims and volumes.
#[derive(Debug, Default)]
pub struct PersistentVolumeController;

impl Controller for PersistentVolumeController {
    fn name(&self) -> &'static str {
        "persistentvolume-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        let claims_where = |predicate: &dyn Fn(&PersistentVolumeClaim) -> bool| -> Vec<Ref> {
            cache
                .claims
                .all()
                .filter(|claim| predicate(claim))
                .map(|claim| claim_ref(claim))
                .collect()
        };
        let volumes_where = |predicate: &dyn Fn(&PersistentVolume) -> bool| -> Vec<Ref> {
            cache
                .volumes
                .all()
                .filter(|volume| predicate(volume))
                .map(|volume| volume_ref(volume))
                .collect()
        };
        let changed = vec![change.target.clone()];
        if *kind == Kind::of::<Pod>() {
            let used = cache
                .pods
                .get(namespace, name)
                .into_iter()
                .flat_map(|pod| claims::claim_names(pod));
            let terminating = cache
                .claims
                .in_namespace(namespace)
                .filter(|claim| claim.is_terminating());
            let names = used.chain(terminating.map(|claim| claim.name().into()));
            names
                .map(|name| Ref::new::<PersistentVolumeClaim>(namespace, &name))
                .collect()
        } else if *kind == Kind::of::<PersistentVolumeClaim>() {
            [
                changed,
                volumes_where(&|volume| {
                    claimed_by(volume).is_some_and(|(claim, _)| claim == change.target)
                }),
            ]
            .concat()
        } else if *kind == Kind::of::<PersistentVolume>() {
            [
                changed,
                claims_where(&|claim| !is_bound(claim) || claims::volume_name(claim) == Some(name)),
            ]
            .concat()
        } else if *kind == Kind::of::<StorageClass>() {
            claims_where(&|claim| !is_bound(claim))
        } else if *kind == Kind::of::<Node>() && change.after.is_none() {
            volumes_where(&|volume| volume.labels().get(NODE_LABEL) == Some(name))
        } else {
            Vec::new()
        }
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        if object_ref.kind == Kind::of::<PersistentVolume>() {
            let volume = cache
                .volumes
                .get("", &object_ref.name)
                .filter(|volume| !is_service_volume(volume));
            if let Some((action, cause)) = volume.and_then(|volume| sync_volume(cache, volume)) {
                decision.push(action, cause);
            }
        } else if let Some(claim) = cache.claims.get(&object_ref.namespace, &object_ref.name)
            && claims::class_name(claim) != Some(SERVICE_VOLUMES)
        {
            decision.operations.extend(sync_claim(cache, claim));
        }
        decision
    }
}

fn claim_ref(claim: &PersistentVolumeClaim) -> Ref {
    Ref::new::<PersistentVolumeClaim>(claim.namespace(), claim.name())
}

fn volume_ref(volume: &PersistentVolume) -> Ref {
    Ref::new::<PersistentVolume>("", volume.name())
}

fn is_service_volume(volume: &PersistentVolume) -> bool {
    volume
        .spec
        .as_ref()
        .is_some_and(|spec| spec.storage_class_name.as_deref() == Some(SERVICE_VOLUMES))
}

/// The claim and its UID, if the volume is or was bound. A `claimRef` without a UID only reserves it.
fn claimed_by(volume: &PersistentVolume) -> Option<(Ref, String)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let uid = claim.uid.clone().filter(|uid| !uid.is_empty())?;
    Some((
        Ref::new::<PersistentVolumeClaim>(claim.namespace.as_deref()?, claim.name.as_deref()?),
        uid,
    ))
}

fn without_finalizer(target: Ref, object: &impl ResourceExt, finalizer: &str) -> Action {
    let others: Vec<_> = object
        .meta()
        .finalizers
        .iter()
        .flatten()
        .filter(|name| *name != finalizer)
        .collect();
    Action::patch(
        target,
        object,
        json!({ "metadata": { "finalizers": others } }),
    )
}

fn operation(actions: Vec<Action>, cause: &str) -> Operation {
    Operation {
        actions,
        cause: cause.to_owned(),
        event: None,
    }
}

/// The next write for a claim.
fn sync_claim(cache: &Cache, claim: &PersistentVolumeClaim) -> Option<Operation> {
    let object_ref = claim_ref(claim);
    if claim.is_terminating() {
        // A pod that is deleted in the foreground waits for the claims that it owns.
        let is_shut_down = |pod: &Pod| {
            pod.meta().deletion_grace_period_seconds == Some(0)
                && claim
                    .controller()
                    .is_some_and(|owner| owner.uid == pod.uid())
        };
        let is_free =
            claim.has_finalizer(PVC_PROTECTION) && claims::users(cache, claim).all(is_shut_down);
        return is_free.then(|| {
            operation(
                vec![without_finalizer(object_ref, claim, PVC_PROTECTION)],
                "no pod uses the claim",
            )
        });
    }
    let volume = claims::volume_name(claim).and_then(|name| cache.volumes.get("", name));
    let Some(volume) =
        volume.filter(|volume| claimed_by(volume).is_some_and(|(_, uid)| uid == claim.uid()))
    else {
        if !is_bound(claim) {
            return bind(cache, claim);
        }
        let event = EventSpec::warning(
            &object_ref,
            claim,
            "ClaimLost",
            "the claim has lost its PersistentVolume".to_owned(),
        );
        let lost = operation(
            vec![Action::status(
                object_ref,
                claim,
                json!({ "phase": "Lost" }),
            )],
            "volume is gone",
        );
        return Some(Operation {
            event: Some(event),
            ..lost
        });
    };
    let spec = volume.spec.as_ref()?;
    let mut status = json!({ "phase": "Bound", "accessModes": spec.access_modes });
    // After that, the resizer and the node report when a change has taken effect.
    if !is_bound(claim) || csi::source(volume).is_none() {
        status["capacity"] = json!(spec.capacity);
        status["currentVolumeAttributesClassName"] = json!(spec.volume_attributes_class_name);
    }
    if let Some(status) = diff_patch(&claim.status, status) {
        return Some(operation(
            vec![Action::status(object_ref, claim, status)],
            "claim is bound",
        ));
    }
    let has_run = |pod: &Pod| matches!(pods::phase(pod), "Running" | "Succeeded");
    let is_new =
        volume.labels().contains_key(NODE_LABEL) && !volume.annotations().contains_key(INITIALIZED);
    (is_new && claims::users(cache, claim).any(has_run)).then(|| {
        let patch = json!({ "metadata": { "annotations": { INITIALIZED: "true" } } });
        operation(
            vec![Action::patch(volume_ref(volume), &**volume, patch)],
            "a pod has used the volume",
        )
    })
}

/// Finds or provisions a volume for an unbound claim.
fn bind(cache: &Cache, claim: &PersistentVolumeClaim) -> Option<Operation> {
    let (object_ref, class) = (claim_ref(claim), claims::class(cache, claim));
    let node = claims::users(cache, claim).find_map(|pod| cache.nodes.get("", pods::node(pod)?));
    let node = node
        .map(|node| &**node)
        .or_else(|| claims::selected_node(cache, claim));
    let is_named = claims::volume_name(claim).is_some();
    let awaits_consumer = class.is_some_and(claims::waits_for_pod) && node.is_none() && !is_named;
    let usable = |volume: &&PersistentVolume| {
        !is_service_volume(volume)
            && (is_reserved_for(volume, claim)
                || !awaits_consumer && node.is_none_or(|node| claims::is_reachable(volume, node)))
    };
    let reference = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "namespace": object_ref.namespace, "name": object_ref.name, "uid": claim.uid(),
    });
    let patch_claim = |patch: Value| Action::patch(object_ref.clone(), claim, patch);
    let set_volume_name = |name: &str| patch_claim(json!({ "spec": { "volumeName": name } }));
    if let Some(volume) = claims::candidates(cache, claim).into_iter().find(usable) {
        let reserve = Action::patch(
            volume_ref(volume),
            volume,
            json!({ "spec": { "claimRef": reference } }),
        );
        return Some(operation(
            vec![reserve, set_volume_name(volume.name())],
            "volume matches the claim",
        ));
    }
    if is_named || awaits_consumer {
        return None;
    }
    if claims::class_name(claim).is_none() {
        let defaults = cache.storage_classes.all().filter(|class| {
            class
                .annotations()
                .get(IS_DEFAULT_CLASS)
                .is_some_and(|value| value == "true")
        });
        let patch = json!({ "spec": { "storageClassName": defaults.max_by_key(|class| class.created())?.name() } });
        return Some(operation(
            vec![patch_claim(patch)],
            "a default class exists now",
        ));
    }
    let class = class?;
    if class.provisioner != LOCAL_PROVISIONER {
        let annotations = json!({ PROVISIONER: class.provisioner, BETA_PROVISIONER: class.provisioner, SELECTED_NODE: node.map(ResourceExt::name) });
        let patch =
            json!({ "metadata": { "annotations": diff_patch(claim.annotations(), annotations)? } });
        return Some(operation(
            vec![patch_claim(patch)],
            "waiting for an external provisioner",
        ));
    }
    let (node, spec) = (
        node.filter(|_| claims::unprovisionable_reason(claim).is_none())?
            .name(),
        claim.spec.as_ref()?,
    );
    let target = Ref::new::<PersistentVolume>("", &format!("pvc-{}", claim.uid()));
    let object = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": target.name,
            "labels": { NODE_LABEL: node },
            "annotations": { "pv.kubernetes.io/provisioned-by": LOCAL_PROVISIONER },
        },
        "spec": {
            "accessModes": spec.access_modes,
            "capacity": spec.resources.as_ref()?.requests,
            "claimRef": reference,
            "csi": { "driver": LOCAL_PROVISIONER, "volumeHandle": target.name },
            "nodeAffinity": affinity_by_name(node),
            "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "storageClassName": class.name(),
        },
    });
    let set_volume_name = set_volume_name(&target.name);
    Some(operation(
        vec![Action::Create { target, object }, set_volume_name],
        "first pod of the claim has a node",
    ))
}

/// The next write for a volume.
fn sync_volume(cache: &Cache, volume: &PersistentVolume) -> Option<(Action, &'static str)> {
    let object_ref = volume_ref(volume);
    let claim = claimed_by(volume);
    let phase = match &claim {
        None => "Available",
        Some((_, uid)) if cache.find_by_uid(uid).is_some() => "Bound",
        Some(_) => "Released",
    };
    if let Some(status) = diff_patch(&volume.status, json!({ "phase": phase })) {
        // Releasing can delete data, so the API must confirm that the claim is gone: the cache may be stale.
        let gone = Vec::from_iter(claim.filter(|_| phase == "Released"));
        let action = Box::new(Action::status(object_ref, volume, status));
        return Some((
            Action::IfOwnersAbsent {
                owners: gone,
                action,
            },
            "binding changed",
        ));
    }
    let deletes = phase == "Released"
        && volume
            .spec
            .as_ref()?
            .persistent_volume_reclaim_policy
            .as_deref()
            == Some("Delete");
    let node = volume.labels().get(NODE_LABEL).filter(|_| deletes);
    let is_deleted = volume.status.as_ref()?.reason.as_deref() == Some(DATA_DELETED);
    if node.is_some() && is_deleted && !volume.is_terminating() {
        return Some((
            Action::delete(object_ref, volume),
            "its node has deleted the data",
        ));
    }
    let awaits_node = !is_deleted && node.is_some_and(|node| cache.nodes.get("", node).is_some());
    let is_free = volume.is_terminating()
        && volume.has_finalizer(PV_PROTECTION)
        && phase != "Bound"
        && !awaits_node;
    is_free.then(|| {
        (
            without_finalizer(object_ref, volume, PV_PROTECTION),
            "volume is not in use",
        )
    })
}
