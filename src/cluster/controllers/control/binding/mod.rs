//! Binds PersistentVolumeClaims to PersistentVolumes, provisions local volumes, and reclaims released ones.
//!
//! Both sides of a binding are written in one transaction. The data of a local volume is created and deleted
//! by its node, and the object is removed only after the node has reported the deletion. In between, the
//! `volume` controller tracks it like any other volume.
//!
//! A claim that stays unbound gets an Event with the reason.

mod volume;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use orc_base::Time;
use orc_kube::volume_keys::{
    INITIALIZED, IS_DEFAULT_CLASS, LOCAL_PROVISIONER, NODE_LABEL, PVC_PROTECTION, SERVICE_VOLUMES,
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
use crate::control::notice::notice;

/// The annotations that external provisioners wait for.
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const BETA_PROVISIONER: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// The annotation by which external schedulers and provisioners recognize a bound claim.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation of a claim or volume whose reference to the other one is not the user's.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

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
            let operation = volume.and_then(|found| volume::sync(cache, found));
            decision.operations.extend(operation);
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

/// The finalizers of an object that lacks this one, with it.
fn with_finalizer(object: &impl ResourceExt, finalizer: &str) -> Option<Vec<String>> {
    let others = object.meta().finalizers.iter().flatten().cloned();
    (!object.has_finalizer(finalizer)).then(|| others.chain([finalizer.to_owned()]).collect())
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
    let named = claims::bound_volume(cache, claim);
    let Some(volume) =
        named.filter(|volume| claimed_by(volume).is_some_and(|(_, uid)| uid == claim.uid()))
    else {
        return match named {
            _ if !is_bound(claim) => bind(cache, claim),
            Some(volume) if is_unclaimed(volume) || is_reserved_for(volume, claim) => {
                Some(bind_to(volume, claim))
            }
            Some(_) => Some(lose(
                claim,
                "ClaimMisbound",
                "its PersistentVolume is bound to another claim",
            )),
            None => Some(lose(
                claim,
                "ClaimLost",
                "the claim has lost its PersistentVolume",
            )),
        };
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
    let finalizers = with_finalizer(claim, PVC_PROTECTION);
    if finalizers.is_some() || !claim.annotations().contains_key(BIND_COMPLETED) {
        let mut metadata = json!({ "annotations": { BIND_COMPLETED: "yes" } });
        if let Some(finalizers) = finalizers {
            metadata["finalizers"] = finalizers.into();
        }
        let patch = Action::patch(object_ref, claim, json!({ "metadata": metadata }));
        return Some(operation(vec![patch], "claim is bound"));
    }
    let has_run = |pod: &Pod| matches!(pods::phase(pod), "Running" | "Succeeded");
    let is_new =
        volume.labels().contains_key(NODE_LABEL) && !volume.annotations().contains_key(INITIALIZED);
    if is_new && claims::users(cache, claim).any(has_run) {
        let patch = json!({ "metadata": { "annotations": { INITIALIZED: "true" } } });
        return Some(operation(
            vec![Action::patch(volume_ref(volume), volume, patch)],
            "a pod has used the volume",
        ));
    }
    expand(volume, claim)
}

/// Handles a request that exceeds the capacity of the claim's volume.
fn expand(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Operation> {
    let spec = volume.spec.as_ref()?;
    if claims::requested_bytes(claim) <= csi::bytes(spec.capacity.as_ref()?.get("storage")) {
        return None;
    }
    if spec
        .csi
        .as_ref()
        .is_none_or(|csi| csi.driver != LOCAL_PROVISIONER)
    {
        let message = "waiting for an external controller to expand this PVC".to_owned();
        let event = EventSpec::normal(&claim_ref(claim), claim, "ExternalExpanding", message);
        return Some(notice(event));
    }
    let requests = &claim.spec.as_ref()?.resources.as_ref()?.requests;
    let patch = json!({ "spec": { "capacity": requests } });
    Some(operation(
        vec![Action::patch(volume_ref(volume), volume, patch)],
        "a local volume has any size",
    ))
}

fn lose(claim: &PersistentVolumeClaim, reason: &str, message: &str) -> Operation {
    let status = json!({
        "phase": "Lost", "accessModes": null, "capacity": null, "currentVolumeAttributesClassName": null,
    });
    Operation {
        event: Some(EventSpec::warning(
            &claim_ref(claim),
            claim,
            reason,
            message.to_owned(),
        )),
        ..operation(
            vec![Action::status(claim_ref(claim), claim, status)],
            "volume is gone",
        )
    }
}

fn is_unclaimed(volume: &PersistentVolume) -> bool {
    volume
        .spec
        .as_ref()
        .is_none_or(|spec| spec.claim_ref.is_none())
}

/// The `claimRef` of the claim's volume.
fn reference(claim: &PersistentVolumeClaim) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "namespace": claim.namespace(), "name": claim.name(), "uid": claim.uid(),
    })
}

fn set_volume_name(claim: &PersistentVolumeClaim, name: &str) -> Action {
    let mut annotations = json!({ BIND_COMPLETED: "yes" });
    if claims::volume_name(claim).is_none() {
        annotations[BOUND_BY_CONTROLLER] = "yes".into();
    }
    let patch =
        json!({ "metadata": { "annotations": annotations }, "spec": { "volumeName": name } });
    Action::patch(claim_ref(claim), claim, patch)
}

fn bind_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Operation {
    let mut patch = json!({ "spec": { "claimRef": reference(claim) } });
    if is_unclaimed(volume) {
        patch["metadata"] = json!({ "annotations": { BOUND_BY_CONTROLLER: "yes" } });
    }
    let reserve = Action::patch(volume_ref(volume), volume, patch);
    operation(
        vec![reserve, set_volume_name(claim, volume.name())],
        "volume matches the claim",
    )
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
    let candidates = claims::candidates(cache, claim);
    if let Some(volume) = candidates.iter().copied().find(usable) {
        return Some(bind_to(volume, claim));
    }
    let warn = |reason, message| {
        Some(notice(EventSpec::warning(
            &object_ref,
            claim,
            reason,
            message,
        )))
    };
    if is_named {
        let volume = claims::bound_volume(cache, claim)?;
        let name = volume.name();
        if !is_unclaimed(volume) && !is_reserved_for(volume, claim) {
            return warn(
                "FailedBinding",
                format!("volume {name:?} already bound to a different claim."),
            );
        }
        let mismatch = claims::mismatch(volume, claim)?;
        return warn(
            "VolumeMismatch",
            format!("Cannot bind to requested volume {name:?}: {mismatch}"),
        );
    }
    let Some(class) = class else {
        return match claims::class_name(claim) {
            None | Some("") => Some(without_class(cache, claim)),
            Some(name) => warn(
                "ProvisioningFailed",
                format!("storageclass.storage.k8s.io {name:?} not found"),
            ),
        };
    };
    let provisioner = &class.provisioner;
    // The scheduler places no pod of such a claim, so waiting for one would hide the reason.
    if let Some(reason) = claims::unprovisionable_reason(claim)
        && provisioner == LOCAL_PROVISIONER
        && (candidates.is_empty() || !awaits_consumer)
    {
        let message = format!(
            "Failed to provision volume with StorageClass {:?}: {reason}",
            class.name()
        );
        return warn("ProvisioningFailed", message);
    }
    if awaits_consumer {
        return Some(notice(waiting_event(cache, claim)));
    }
    if provisioner.starts_with("kubernetes.io/") {
        return warn(
            "ProvisioningFailed",
            format!("no volume plugin matched name: {provisioner}"),
        );
    }
    if provisioner == LOCAL_PROVISIONER {
        return provision_local(claim, class, node?.name());
    }
    let annotations = json!({ PROVISIONER: provisioner, BETA_PROVISIONER: provisioner, SELECTED_NODE: node.map(ResourceExt::name) });
    let patch =
        json!({ "metadata": { "annotations": diff_patch(claim.annotations(), annotations)? } });
    let message = format!(
        "Waiting for the external provisioner {provisioner:?} to create a volume. If this takes long, check that it is running."
    );
    Some(Operation {
        event: Some(EventSpec::normal(
            &object_ref,
            claim,
            "ExternalProvisioning",
            message,
        )),
        ..operation(
            vec![Action::patch(claim_ref(claim), claim, patch)],
            "waiting for an external provisioner",
        )
    })
}

/// Assigns the default class to a claim that has none, unless it asks for none.
fn without_class(cache: &Cache, claim: &PersistentVolumeClaim) -> Operation {
    let defaults = cache.storage_classes.all().filter(|class| {
        let is_default = class.annotations().get(IS_DEFAULT_CLASS);
        claims::class_name(claim).is_none() && is_default.is_some_and(|value| value == "true")
    });
    let Some(class) = defaults.min_by_key(|class| std::cmp::Reverse(class.created())) else {
        let message = "no persistent volumes available for this claim and no storage class is set";
        return notice(EventSpec::normal(
            &claim_ref(claim),
            claim,
            "FailedBinding",
            message.to_owned(),
        ));
    };
    let patch = json!({ "spec": { "storageClassName": class.name() } });
    operation(
        vec![Action::patch(claim_ref(claim), claim, patch)],
        "a default class exists now",
    )
}

/// The Event of a claim that is bound once one of its pods has a node.
fn waiting_event(cache: &Cache, claim: &PersistentVolumeClaim) -> EventSpec {
    let mut pods = cache.pods.in_namespace(claim.namespace());
    let pod = pods.find(|pod| {
        pods::is_active(pod) && claims::claim_names(pod).any(|name| name == claim.name())
    });
    let (reason, message) = match pod {
        Some(pod) => (
            "WaitForPodScheduled",
            format!("waiting for pod {} to be scheduled", pod.name()),
        ),
        None => (
            "WaitForFirstConsumer",
            "waiting for first consumer to be created before binding".to_owned(),
        ),
    };
    EventSpec::normal(&claim_ref(claim), claim, reason, message)
}

fn provision_local(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
) -> Option<Operation> {
    let spec = claim.spec.as_ref()?;
    let target = Ref::new::<PersistentVolume>("", &format!("pvc-{}", claim.uid()));
    let object = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": target.name,
            "labels": { NODE_LABEL: node },
            "annotations": { PROVISIONED_BY: LOCAL_PROVISIONER },
        },
        "spec": {
            "accessModes": spec.access_modes,
            "capacity": spec.resources.as_ref()?.requests,
            "claimRef": reference(claim),
            "csi": { "driver": LOCAL_PROVISIONER, "volumeHandle": target.name },
            "nodeAffinity": affinity_by_name(node),
            "persistentVolumeReclaimPolicy": class.reclaim_policy,
            "storageClassName": class.name(),
        },
    });
    let set_volume_name = set_volume_name(claim, &target.name);
    let message = format!(
        "Successfully provisioned volume {} on node {node}",
        target.name
    );
    Some(Operation {
        event: Some(EventSpec::normal(
            &claim_ref(claim),
            claim,
            "ProvisioningSucceeded",
            message,
        )),
        ..operation(
            vec![Action::Create { target, object }, set_volume_name],
            "first pod of the claim has a node",
        )
    })
}
