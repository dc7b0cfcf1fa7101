//! Creates the claims that a pod describes itself: those of generic ephemeral volumes, which the pod owns, and
//! those of service volumes with a storage class, which it also expands.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::Time;
use orc_host::container::Mount;
use orc_host::swarm::STACK;
use orc_host::swarm::claims::{StorageRequest, claim_name, storage_request};
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::{claims, inventory, mounts, service_claims};
use orc_swarm::keys::NAME;
use serde_json::json;

use crate::control::Controller;
use crate::control::notice::notice;
use crate::control::ownership::controller_reference;

/// How often a task that waits for a storage class, or for the removal of conflicting data, is checked.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct PodClaimsController;

impl Controller for PodClaimsController {
    fn name(&self) -> &'static str {
        "pod-claims-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        let mut pods = Vec::new();
        if *kind == Kind::of::<Pod>() {
            pods.extend(
                cache
                    .pods
                    .get(namespace, name)
                    .filter(|pod| claims::claim_names(pod).next().is_some()),
            );
        } else if *kind == Kind::of::<PersistentVolumeClaim>() {
            pods.extend(
                cache
                    .pods
                    .in_namespace(namespace)
                    .filter(|pod| claims::claim_names(pod).any(|used| used == *name)),
            );
        }
        pods.iter()
            .map(|pod| Ref::new::<Pod>(namespace, pod.name()))
            .collect()
    }

    fn decide(&self, cache: &Cache, pod_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(pod) = cache
            .pods
            .get(&pod_ref.namespace, &pod_ref.name)
            .filter(|pod| pods::is_active(pod))
        else {
            return decision;
        };
        for volume in claims::volumes(pod) {
            if let Some(template) = volume
                .ephemeral
                .as_ref()
                .and_then(|source| source.volume_claim_template.clone())
                && let Some(name) = claims::claim_name(pod, volume)
            {
                let existing = cache.claims.get(pod.namespace(), &name);
                let problem = match existing {
                    Some(claim) if claims::may_use(pod, volume, claim) => None,
                    Some(_) => Some(format!("PVC {name} was not created for this pod")),
                    None => cache
                        .create_errors
                        .get(&(self.name(), pod_ref.clone()))
                        .cloned(),
                };
                decision.operations.extend(problem.map(|problem| {
                    let message = format!("ephemeral volume {}: {problem}", volume.name);
                    notice(EventSpec::warning(
                        pod_ref,
                        &**pod,
                        "FailedBinding",
                        message,
                    ))
                }));
                if existing.is_some() {
                    continue;
                }
                let ObjectMeta {
                    labels,
                    annotations,
                    ..
                } = template.metadata.unwrap_or_default();
                let owner_references =
                    serde_json::from_value(json!([controller_reference(pod_ref, &**pod)])).ok();
                let metadata = ObjectMeta {
                    labels,
                    annotations,
                    owner_references,
                    ..ObjectMeta::default()
                };
                decision.push(
                    create(pod, &name, metadata, template.spec),
                    "the pod has an ephemeral volume",
                );
            }
        }
        // By claim, because a volume can be mounted several times.
        let mut actions = BTreeMap::new();
        for mount in mounts::extras_mounts(pod) {
            if service_claims::check(cache, pod.namespace(), &mount).is_err() {
                decision.schedule_requeue(now.plus(RETRY_INTERVAL));
            } else if let Ok(Some((volume, request))) = storage_request(&mount)
                && let Mount::Volume { labels, .. } = &mount
            {
                actions.insert(
                    claim_name(volume),
                    sync_service_claim(cache, pod, volume, inventory::project(labels), request),
                );
            }
        }
        for action in actions.into_values().flatten() {
            decision.push(action, "the task's volume has a storage class");
        }
        decision
    }
}

fn create(pod: &Pod, name: &str, metadata: ObjectMeta, spec: PersistentVolumeClaimSpec) -> Action {
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(pod.namespace().to_owned()),
        ..metadata
    };
    let claim = PersistentVolumeClaim {
        metadata,
        spec: Some(spec),
        status: None,
    };
    Action::Create {
        target: Ref::new::<PersistentVolumeClaim>(pod.namespace(), name),
        object: json!(claim),
    }
}

fn sync_service_claim(
    cache: &Cache,
    pod: &Pod,
    volume: &str,
    project: String,
    request: StorageRequest,
) -> Option<Action> {
    let name = claim_name(volume);
    let mut annotations = BTreeMap::from([(NAME.to_owned(), volume.to_owned())]);
    annotations.extend((!project.is_empty()).then(|| (STACK.to_owned(), project)));
    let resources = VolumeResourceRequirements {
        requests: Some([("storage".to_owned(), Quantity(request.quantity()))].into()),
        limits: None,
    };
    let Some(claim) = cache.claims.get(pod.namespace(), &name) else {
        let spec = PersistentVolumeClaimSpec {
            access_modes: Some(vec![request.access_mode.to_owned()]),
            resources: Some(resources),
            storage_class_name: Some(request.class),
            ..PersistentVolumeClaimSpec::default()
        };
        return Some(create(
            pod,
            &name,
            ObjectMeta {
                annotations: Some(annotations),
                ..ObjectMeta::default()
            },
            spec,
        ));
    };
    let patch = if !claim.annotations().contains_key(NAME) {
        // The user has created it, for example from a snapshot.
        json!({ "metadata": { "annotations": annotations } })
    } else if request.bytes > claims::requested_bytes(claim)
        && claims::is_bound(claim)
        && service_claims::can_expand(cache, claim)
    {
        json!({ "spec": { "resources": resources } })
    } else {
        return None;
    };
    Some(Action::patch(
        Ref::new::<PersistentVolumeClaim>(pod.namespace(), &name),
        &**claim,
        patch,
    ))
}
