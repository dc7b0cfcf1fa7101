//! The node side of persistent volumes: resolves the claims of pods, and creates and deletes the data of
//! local volumes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Volume};
use orc_base::duty::Duty;
use orc_base::{Error, Kind, Result};
use orc_host::volume::VolumeContent;
use orc_kube::kinds::{PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM};
use orc_kube::volume_keys::{DATA_DELETED, INITIALIZED, LOCAL_PROVISIONER, NODE_LABEL};
use orc_kube::{
    LabelSelector, Object, Patch, Scope, Subresource, Target, WatchEvent, WatchOptions,
    WriteOptions,
};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::claims;
use orc_reconcile::volume::record::RESTORED;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::config::AgentDeps;
use crate::desired::DesiredPod;
use crate::shared::Shared;
use crate::translate::volumes::{self, Backing};

/// How long to wait after a failed watch or deletion.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// A new local claim is bound just after its first pod is scheduled, which is not worth a warning.
const BINDING_TIMEOUT: Duration = Duration::from_secs(5);
const BINDING_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the claim of a pod's volume, and the PersistentVolume that is bound to it.
pub(super) async fn read(
    deps: &AgentDeps,
    desired: &DesiredPod,
    source: &Volume,
) -> Result<(PersistentVolumeClaim, Object)> {
    let name = claims::claim_name(&desired.pod, source).unwrap_or_default();
    let target = Target::new(&PERSISTENT_VOLUME_CLAIM, desired.pod.namespace(), &name);
    let deadline = Instant::now() + BINDING_TIMEOUT;
    let claim = loop {
        let claim: PersistentVolumeClaim = deps.objects.get(&target, "").await?.to()?;
        if claims::volume_name(&claim).is_some() || Instant::now() >= deadline {
            break claim;
        }
        tokio::time::sleep(BINDING_POLL_INTERVAL).await;
    };
    if !claims::may_use(&desired.pod, source, &claim) {
        return Err(Error::conflict(format!(
            "persistentvolumeclaim {name:?} was not created for this pod"
        )));
    }
    let unbound = || Error::conflict(format!("persistentvolumeclaim {name:?} is not bound"));
    let bound = claims::volume_name(&claim);
    let volume = deps
        .objects
        .get(
            &Target::new(&PERSISTENT_VOLUME, "", bound.ok_or_else(unbound)?),
            "",
        )
        .await?;
    // Any user can name a volume in a claim. Only the volume's `claimRef` grants access.
    if volume.text(&["spec", "claimRef", "uid"]) != claim.uid() {
        return Err(unbound());
    }
    Ok((claim, volume))
}

/// The storage behind a volume without a CSI driver. A local volume is created on first use, and never recreated.
pub(super) async fn prepare(
    deps: &AgentDeps,
    desired: &DesiredPod,
    volume: &Object,
) -> Result<Backing> {
    if let Some(handle) = local_handle(volume) {
        create(deps, desired, volume, handle).await?;
        return Ok(Backing::Persistent(handle.to_owned()));
    }
    let path = volume.text(&["spec", "local", "path"]).to_owned();
    if !path.is_empty() {
        return Ok(Backing::HostPath {
            path,
            create: false,
        });
    }
    let source = |kind| volume.at(&["spec", kind]);
    if source("hostPath").or(source("nfs")).is_none() {
        return Err(Error::unsupported(format!(
            "persistentvolume {:?} has an unsupported type: use csi, hostPath, local, nfs or a local storage class",
            volume.name()
        )));
    }
    let inline: Volume = serde_json::from_value(
        json!({ "name": volume.name(), "hostPath": source("hostPath"), "nfs": source("nfs") }),
    )?;
    let mut backing = volumes::backing(desired, &inline)?;
    if let Backing::Remote(options) = &mut backing {
        let flags = options.entry("o".to_owned()).or_default();
        for flag in volume.list(&["spec", "mountOptions"]) {
            flags.extend([",", flag.as_str().unwrap_or_default()]);
        }
    }
    Ok(backing)
}

fn local_handle(volume: &Object) -> Option<&str> {
    let is_local = volume.text(&["spec", "csi", "driver"]) == LOCAL_PROVISIONER;
    is_local.then(|| volume.text(&["spec", "csi", "volumeHandle"]))
}

async fn create(
    deps: &AgentDeps,
    desired: &DesiredPod,
    volume: &Object,
    handle: &str,
) -> Result<()> {
    if let Some(node) = volume.label(NODE_LABEL).filter(|node| *node != deps.node) {
        return Err(Error::conflict(format!(
            "the data of persistentvolume {:?} is on node {node}",
            volume.name()
        )));
    }
    match deps.host.inspect_volume(handle).await {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => return other.map(drop),
    }
    if [INITIALIZED, RESTORED]
        .iter()
        .any(|key| volume.annotation(key).is_some())
    {
        return Err(Error::not_found(format!(
            "the data of persistentvolume {:?} is missing on node {}: restore it with `orc volume import {handle}`, or delete the claim to start empty",
            volume.name(),
            deps.node
        )));
    }
    deps.host
        .create_volume(&volumes::persistent_spec(handle.to_owned()))
        .await?;
    let content = VolumeContent {
        access: Some(volumes::access(desired)),
        ..VolumeContent::default()
    };
    deps.host.write_volume(handle, &content).await
}

/// Deletes the data of this node's released volumes whose reclaim policy is `Delete`. Never returns.
pub(super) async fn reclaim(shared: Arc<Shared>) {
    Duty::new("released-volumes", RETRY_DELAY)
        .repeat(|| watch_released(&shared.deps))
        .await;
}

async fn watch_released(deps: &AgentDeps) -> Result<()> {
    let labels = LabelSelector::from_labels(&[(NODE_LABEL, deps.node.as_str())].into());
    let options = WatchOptions {
        labels,
        ..WatchOptions::default()
    };
    let mut watch = deps
        .objects
        .watch(&Scope::all(&PERSISTENT_VOLUME), &options)
        .await?;
    // After a failure, the other volumes are processed first. Then a new watch lists the failed one again.
    let mut restart_at = None;
    loop {
        let next = watch.try_next();
        let event = match restart_at {
            Some(at) => timeout_at(at, next).await.unwrap_or(Ok(None))?,
            None => next.await?,
        };
        match event {
            None => return Ok(()),
            Some(WatchEvent::Added(observed) | WatchEvent::Modified(observed))
                if needs_deletion(&observed) =>
            {
                if let Err(error) = delete_data(deps, &observed).await {
                    tracing::warn!(%error, volume = observed.name(), "cannot delete a released volume, will retry");
                    restart_at.get_or_insert(Instant::now() + RETRY_DELAY);
                }
            }
            Some(_) => {}
        }
    }
}

fn needs_deletion(volume: &Object) -> bool {
    volume.text(&["status", "phase"]) == "Released"
        && volume.text(&["status", "reason"]) != DATA_DELETED
        && volume.text(&["spec", "persistentVolumeReclaimPolicy"]) == "Delete"
        && !volume.text(&["spec", "claimRef", "uid"]).is_empty()
}

async fn delete_data(deps: &AgentDeps, observed: &Object) -> Result<()> {
    // The event may predate a change of the reclaim policy, or a move to another node.
    let target = Target::for_object(&PERSISTENT_VOLUME, observed);
    let volume = deps.objects.get(&target, "").await?;
    let is_here = volume.label(NODE_LABEL) == Some(deps.node.as_str());
    let Some(handle) = local_handle(&volume).filter(|_| is_here && needs_deletion(&volume)) else {
        return Ok(());
    };
    match deps.host.remove_volume(handle, false).await {
        Err(error) if error.kind() != Kind::NotFound => return Err(error),
        _ => {}
    }
    let patch = Patch::Merge(json!({ "status": { "reason": DATA_DELETED } }));
    let status = target.with_subresource(Subresource::Status);
    let options = WriteOptions::by("kubelet");
    deps.objects.patch(&status, &patch, &options).await?;
    Ok(())
}
