//! Creates a VolumeAttachment for each node on which a pod uses a CSI volume. The driver's attacher acts on it.
//!
//! A node lists a volume in `status.volumesInUse` before it mounts it, and until it has unmounted it. Such a
//! volume stays attached, and a single-node volume is attached elsewhere only after it has been detached.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    AttachedVolume, CSIPersistentVolumeSource, Node, PersistentVolume, PersistentVolumeClaim, Pod,
};
use k8s_openapi::api::storage::v1::{
    CSIDriver, VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::Time;
use orc_host::volume::csi::unique_name;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::pods;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::{claims, csi};
use serde_json::json;

use crate::control::Controller;
use crate::control::pod_gc::is_out_of_service;

/// How long a node must be down before a volume that no pod needs there is detached without an unmount.
const FORCE_DETACH_AFTER: Duration = Duration::from_secs(360);

/// Reconciles volumes, which it attaches, and nodes, from which it detaches.
#[derive(Debug, Default)]
pub struct AttachmentController;

impl Controller for AttachmentController {
    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let Ref {
            kind,
            namespace,
            name,
        } = &change.target;
        let (mut volumes, mut nodes) = (Vec::<&PersistentVolume>::new(), Vec::<&str>::new());
        if *kind == Kind::of::<Pod>() {
            volumes.extend(
                cache
                    .pods
                    .get(namespace, name)
                    .into_iter()
                    .flat_map(|pod| pod_volumes(cache, pod)),
            );
            nodes.extend(change.states().filter_map(|state| state.node.as_deref()));
        } else if *kind == Kind::of::<Node>() {
            nodes.push(name);
        } else if *kind == Kind::of::<PersistentVolume>() {
            volumes.extend(cache.volumes.get("", name).map(|volume| &**volume));
        } else if *kind == Kind::of::<PersistentVolumeClaim>() {
            volumes.extend(
                cache
                    .claims
                    .get(namespace, name)
                    .and_then(|claim| claims::bound_volume(cache, claim)),
            );
        } else if *kind == Kind::of::<VolumeAttachment>() && change.after.is_some() {
            nodes.extend(
                cache
                    .attachments
                    .get("", name)
                    .map(|attachment| attachment.spec.node_name.as_str()),
            );
        } else if *kind == Kind::of::<VolumeAttachment>() || *kind == Kind::of::<CSIDriver>() {
            volumes.extend(cache.volumes.all().map(|volume| &**volume));
            nodes.extend(cache.nodes.all().map(|node| node.name()));
        }
        volumes.retain(|volume| csi::source(volume).is_some());
        nodes.retain(|node| {
            attachments_on(cache, node).next().is_some() || !reported(cache, node).is_empty()
        });
        let volumes = volumes
            .iter()
            .map(|volume| Ref::new::<PersistentVolume>("", volume.name()));
        volumes
            .chain(nodes.iter().map(|node| Ref::new::<Node>("", node)))
            .collect()
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, now: Time) -> Decision {
        let mut decision = Decision::default();
        if object_ref.kind == Kind::of::<Node>() {
            detach(cache, &object_ref.name, now, &mut decision);
            report(cache, object_ref, &mut decision);
        } else {
            for action in attach(cache, &object_ref.name).unwrap_or_default() {
                decision.push(action, "a pod on the node uses the volume");
            }
        }
        decision
    }
}

/// The volumes that a pod needs attached.
fn pod_volumes<'c>(cache: &'c Cache, pod: &'c Pod) -> impl Iterator<Item = &'c PersistentVolume> {
    claims::pod_claims(cache, pod)
        .filter(|_| !pods::is_terminated(pod))
        .filter_map(|claim| {
            claims::bound_volume(cache, claim)
                .filter(|volume| claims::is_reserved_for(volume, claim))
        })
}

/// Leaves out attachments that were not named by this controller.
fn attachments_on<'c>(
    cache: &'c Cache,
    node: &'c str,
) -> impl Iterator<Item = &'c VolumeAttachment> {
    let all = cache.attachments.all().map(|attachment| &**attachment);
    all.filter(move |attachment| {
        attachment.spec.node_name == node
            && attachment
                .name()
                .strip_prefix("csi-")
                .is_some_and(|hash| hash.len() == 64)
    })
}

fn attach(cache: &Cache, name: &str) -> Option<Vec<Action>> {
    let volume = cache.volumes.get("", name)?;
    let source = csi::source(volume).filter(|source| csi::needs_attach(cache, &source.driver))?;
    let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let claim = cache
        .claims
        .get(reference.namespace.as_ref()?, reference.name.as_ref()?)?;
    let is_attached = |node: &str| {
        cache
            .attachments
            .get("", &csi::attachment_name(source, node))
            .is_some()
    };
    let nodes: BTreeSet<&str> = claims::users(cache, claim)
        .filter(|pod| {
            !pod.is_terminating() && pod_volumes(cache, pod).any(|used| used.name() == name)
        })
        .filter_map(pods::node)
        .filter(|node| !is_attached(node))
        .collect();
    let mut actions = nodes.into_iter().map(|node| create(name, source, node));
    if !csi::is_single_node(volume) {
        return Some(actions.collect());
    }
    let first = actions.next()?;
    // By handle, because two PersistentVolumes can name one disk.
    let is_taken = cache
        .attachments
        .all()
        .any(|other| is_attached(&other.spec.node_name));
    (!is_taken).then(|| vec![first])
}

fn create(name: &str, source: &CSIPersistentVolumeSource, node: &str) -> Action {
    let target = Ref::new::<VolumeAttachment>("", &csi::attachment_name(source, node));
    let attachment = VolumeAttachment {
        metadata: ObjectMeta {
            name: Some(target.name.clone()),
            ..ObjectMeta::default()
        },
        spec: VolumeAttachmentSpec {
            attacher: source.driver.clone(),
            node_name: node.to_owned(),
            source: VolumeAttachmentSource {
                persistent_volume_name: Some(name.to_owned()),
                inline_volume_spec: None,
            },
        },
        status: None,
    };
    Action::Create {
        target,
        object: json!(attachment),
    }
}

fn detach(cache: &Cache, name: &str, now: Time, decision: &mut Decision) {
    let sources = cache
        .pods_on(name)
        .flat_map(|pod| pod_volumes(cache, pod))
        .filter_map(csi::source);
    let needed = BTreeSet::from_iter(sources.map(|source| csi::attachment_name(source, name)));
    let node = cache
        .nodes
        .get("", name)
        .filter(|node| !is_out_of_service(node));
    let status = node.and_then(|node| node.status.as_ref());
    let mut conditions = status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten();
    let force_at = conditions
        .find(|condition| condition.type_ == "Ready" && condition.status != "True")
        .and_then(|condition| condition.last_transition_time.as_ref())
        .map(|since| from_kube(since).plus(FORCE_DETACH_AFTER));
    for attachment in attachments_on(cache, name)
        .filter(|attachment| !attachment.is_terminating() && !needed.contains(attachment.name()))
    {
        // The PersistentVolume may be gone, so the handle comes from the node's list.
        let (driver, in_use) = (
            &attachment.spec.attacher,
            status
                .iter()
                .flat_map(|status| &status.volumes_in_use)
                .flatten(),
        );
        let mut handles = in_use.filter_map(|volume| volume.strip_prefix(&unique_name(driver, "")));
        let is_mounted =
            handles.any(|handle| csi::hashed_name(&[handle, driver, name]) == attachment.name());
        if !is_mounted || force_at.is_some_and(|due| due <= now) {
            decision.push(
                Action::delete(
                    Ref::new::<VolumeAttachment>("", attachment.name()),
                    attachment,
                ),
                "no pod on the node uses the volume",
            );
        } else if let Some(due) = force_at {
            decision.schedule_requeue(due);
        }
    }
}

fn reported<'c>(cache: &'c Cache, node: &str) -> &'c [AttachedVolume] {
    let node = cache.nodes.get("", node);
    node.and_then(|node| node.status.as_ref()?.volumes_attached.as_deref())
        .unwrap_or_default()
}

/// Maintains `status.volumesAttached`, for which tools wait before they delete a machine.
fn report(cache: &Cache, node_ref: &Ref, decision: &mut Decision) {
    let attached = Vec::from_iter(
        attachments_on(cache, &node_ref.name).filter_map(|attachment| {
            let volume = cache
                .volumes
                .get("", attachment.spec.source.persistent_volume_name.as_ref()?)?;
            let CSIPersistentVolumeSource {
                driver,
                volume_handle,
                ..
            } = csi::source(volume)?;
            attachment
                .status
                .as_ref()?
                .attached
                .then(|| AttachedVolume {
                    name: unique_name(driver, volume_handle),
                    device_path: String::new(),
                })
        }),
    );
    if let Some(node) = cache
        .nodes
        .get("", &node_ref.name)
        .filter(|node| reported(cache, node.name()) != attached)
    {
        let status = json!({ "volumesAttached": Some(attached).filter(|list| !list.is_empty()) });
        decision.push(
            Action::status(node_ref.clone(), &**node, status),
            "attachments changed",
        );
    }
}
