//! Lists a Kubernetes namespace: the objects that no controller would recreate, and the volumes of its claims.

use orc_base::{Context, Error, Result};
use orc_host::backup::Manifest;
use orc_host::volume::VolumeSpec;
use orc_kube::kinds::{self, CRD, NAMESPACE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
use orc_kube::swarm_keys::EXTRAS;
use orc_kube::{ListOptions, Object, Reason, Scope, Target, custom};
use orc_reconcile::volume::mounted::is_restore_pod;
use orc_records::Daemon;

use crate::inventory::volumes;

/// The label that charts and operators already set for Velero.
const EXCLUDE_LABEL: &str = "velero.io/exclude-from-backup";
const TRANSIENT_KINDS: [&str; 3] = ["CSIStorageCapacity", "Event", "Lease"];

fn is_service(object: &Object) -> bool {
    let pods: [&[&str]; 3] = [
        &[],
        &["spec", "template"],
        &["spec", "jobTemplate", "spec", "template"],
    ];
    object.label(orc_host::swarm::STACK).is_some()
        || pods.iter().any(|pod| {
            object
                .at(&[pod, &["metadata", "annotations", EXTRAS][..]].concat())
                .is_some()
        })
}

fn is_derived(object: &Object, all: &[Object]) -> bool {
    let is_finished = matches!(object.text(&["status", "phase"]), "Succeeded" | "Failed")
        || ["Complete", "Failed"]
            .iter()
            .any(|name| custom::has_condition(object.get(&["status"]), name));
    match object.kind() {
        _ if object.is_being_deleted() => true,
        "PersistentVolumeClaim" => {
            object.text(&["spec", "storageClassName"]) == orc_kube::volume_keys::SERVICE_VOLUMES
                || object.controller().is_some_and(|owner| owner.kind == "Pod")
        }
        // An operator would generate another password than the restored data has.
        "Secret" => false,
        "ConfigMap" if object.name() == "kube-root-ca.crt" => true,
        "Service" | "Endpoints" | "EndpointSlice"
            if (object.namespace(), object.name()) == ("default", "kubernetes") =>
        {
            true
        }
        "Endpoints" => all.iter().any(|other| {
            other.kind() == "Service"
                && other.name() == object.name()
                && other.at(&["spec", "selector"]).is_some()
        }),
        "Pod" if is_restore_pod(object) => true,
        // It would run again.
        "Job" | "Pod" if is_finished => true,
        _ => object.controller().is_some(),
    }
}

pub(crate) async fn describe(
    daemon: &Daemon,
    namespace: &str,
    manifest: &mut Manifest,
) -> Result<()> {
    daemon.manager().await?;
    let (objects, options) = ((daemon.objects)().await?, ListOptions::default());
    let mut all = vec![
        objects
            .get(&Target::new(&NAMESPACE, "", namespace), "")
            .await?,
    ];
    let mut listed = Vec::from_iter(kinds::stored().map(|kind| (kind, None)));
    for definition in objects.list(&Scope::all(&CRD), &options).await?.items {
        let kind = custom::versions(definition.get(&["spec"]))
            .find(|version| version.spec["storage"] == true)
            .map(|version| version.kind);
        listed.extend(kind.map(|kind| (kind, Some(definition))));
    }
    for (kind, definition) in listed
        .into_iter()
        .filter(|(kind, _)| kind.namespaced && !TRANSIENT_KINDS.contains(&kind.kind))
    {
        let items = objects
            .list(&Scope::namespaced(kind, namespace), &options)
            .await
            .context(|| format!("list {}", kind.plural))?
            .items;
        all.extend(definition.filter(|_| !items.is_empty()));
        all.extend(items);
    }
    // Their named volumes are not claims, and a copy would share them with the original.
    if let Some(service) = all.iter().find(|object| is_service(object)) {
        return Err(Error::unsupported(format!(
            "{} {} belongs to a Compose project or Swarm service: use the project instead",
            service.kind(),
            service.name()
        )));
    }
    let (copies, mut claimed) = (volumes::current_copies(daemon).await?, Vec::new());
    for object in all.iter().filter(|object| !is_derived(object, &all)) {
        let volume = object.text(&["spec", "volumeName"]);
        if object.kind() == PERSISTENT_VOLUME_CLAIM.kind && !volume.is_empty() {
            if let Some(copy) = copies
                .iter()
                .find(|copy| copy.name == volume && !copy.claim.is_empty())
            {
                claimed.push(copy);
            } else if object.label(EXCLUDE_LABEL) != Some("true") {
                let (claim, spec) = (
                    object.name(),
                    VolumeSpec {
                        name: volume.to_owned(),
                        ..VolumeSpec::default()
                    },
                );
                match volumes::claim_item(daemon, namespace, claim, spec).await? {
                    Ok(item) => manifest.items.push(item),
                    Err(reason) => manifest.missing.push(format!(
                        "the data of claim {claim} is not copied, because {reason}"
                    )),
                }
            }
            match objects
                .get(&Target::new(&PERSISTENT_VOLUME, "", volume), "")
                .await
            {
                Err(status)
                    if status.reason() == Reason::NotFound
                        && object.text(&["status", "phase"]) != "Bound" => {}
                // A pending claim can name any volume.
                Ok(found) if found.text(&["spec", "claimRef", "namespace"]) != namespace => {}
                found => manifest.objects.push(found?.into_value()),
            }
        }
        let mut object = object.clone();
        object.remove(&["metadata", "managedFields"]);
        if object.text(&["type"]) == "kubernetes.io/service-account-token" {
            // The cluster issues a new token.
            object.remove(&["data"]);
            object.remove(&[
                "metadata",
                "annotations",
                "kubernetes.io/service-account.uid",
            ]);
        }
        manifest.objects.push(object.into_value());
    }
    manifest
        .items
        .extend(volumes::cluster_items(daemon, &claimed, &mut manifest.missing).await?);
    Ok(())
}
