//! Sets up the pod volumes whose data is not the agent's: claims, inline CSI volumes and host paths.

use k8s_openapi::api::core::v1::{PersistentVolume, Volume};
use orc_base::Result;
use orc_host::container::sandbox::PathType;
use orc_host::volume::csi::GroupChange;
use orc_reconcile::object::ResourceExt;
use serde_json::json;

use crate::claims;
use crate::desired::DesiredPod;
use crate::execute::csi::CsiVolume;
use crate::projected::Projected;
use crate::shared::Shared;
use crate::translate::volumes::{self, Backing};

/// The annotation of a PersistentVolume that names a supplemental group for its pods.
const VOLUME_GROUP: &str = "pv.beta.kubernetes.io/gid";

/// Sets up a claim or an inline CSI volume. A later call republishes and expands it, and reports failures only as
/// Events, so that the pod's tokens are still renewed.
pub(super) async fn sync(
    shared: &Shared,
    desired: &DesiredPod,
    volume: &Volume,
    projected: &mut Projected,
) -> Result<()> {
    let name = &volume.name;
    if projected.volumes.contains(name) && !projected.csi_sizes.contains_key(name) {
        return Ok(());
    }
    match set_up(shared, desired, volume, projected).await {
        Err(error) if projected.claims.contains_key(name) => {
            shared.record_event(
                &desired.pod,
                true,
                "FailedMount",
                format!("cannot update volume {name:?}: {error}"),
            );
            Ok(())
        }
        other => other,
    }
}

async fn set_up(
    shared: &Shared,
    desired: &DesiredPod,
    volume: &Volume,
    projected: &mut Projected,
) -> Result<()> {
    let (deps, name) = (&shared.deps, &volume.name);
    if let Some(source) = volume.csi.clone() {
        return publish(
            &CsiVolume::inline(deps, desired, name, source),
            name,
            projected,
        )
        .await;
    }
    let (claim, object) = claims::read(deps, desired, volume).await?;
    let persistent: PersistentVolume = object.to()?;
    projected.groups.extend(
        object
            .annotation(VOLUME_GROUP)
            .and_then(|gid| gid.parse::<u32>().ok()),
    );
    let Some(csi) = CsiVolume::persistent(deps, desired, claim.name(), &persistent) else {
        let is_device = object.text(&["spec", "volumeMode"]) == "Block"
            && volumes::device_names(desired).any(|used| used == name);
        let backing = match claims::prepare(deps, desired, &object).await? {
            Backing::HostPath { path, .. } if is_device => Backing::Device {
                path,
                read_only: volumes::is_read_only(volume),
            },
            other => other,
        };
        if let Some(source) = persistent
            .spec
            .as_ref()
            .and_then(|spec| spec.host_path.as_ref())
        {
            check_type(shared, &source.path, source.type_.as_deref()).await?;
        }
        // As in Kubernetes, not for a `hostPath`. A pod that has started may have restricted its files since.
        if object.at(&["spec", "hostPath"]).is_none()
            && !volumes::is_read_only(volume)
            && desired.phase() == "Pending"
        {
            apply_fs_group(shared, desired, &backing).await?;
        }
        projected.claims.insert(name.clone(), backing);
        return Ok(());
    };
    publish(&csi, name, projected).await?;
    let size = projected.csi_sizes.entry(name.clone()).or_default();
    *size = Some(csi.expand(&claim, &persistent, *size).await?);
    Ok(())
}

async fn apply_fs_group(shared: &Shared, desired: &DesiredPod, backing: &Backing) -> Result<()> {
    let host = &shared.deps.host;
    let Some((gid, node)) = volumes::fs_group(desired).zip(host.csi()) else {
        return Ok(());
    };
    let directory = match backing {
        Backing::Persistent(name) => host.inspect_volume(name).await?.mountpoint,
        Backing::HostPath { path, .. } => path.clone(),
        _ => return Ok(()),
    };
    let is_lazy =
        desired.object["spec"]["securityContext"]["fsGroupChangePolicy"] == "OnRootMismatch";
    node.apply_fs_group(
        directory,
        gid,
        if is_lazy {
            GroupChange::OnRootMismatch
        } else {
            GroupChange::Always
        },
    )
    .await
}

async fn publish(csi: &CsiVolume<'_>, name: &str, projected: &mut Projected) -> Result<()> {
    let driver = csi.driver().await?;
    if driver.requires_republish == Some(true) || !projected.claims.contains_key(name) {
        projected
            .claims
            .insert(name.to_owned(), csi.publish(&driver).await?);
        projected.csi_sizes.entry(name.to_owned()).or_default();
    }
    Ok(())
}

/// Checks the type of a `hostPath`, and returns where it is. A task's bind mount means exactly its path.
pub(super) async fn prepare_host_path(
    shared: &Shared,
    desired: &DesiredPod,
    volume: &Volume,
    mut path: String,
) -> Result<String> {
    let host = &shared.deps.host;
    if !desired.is_task()
        && let Some(services) = &shared.deps.services
        && let Some(mapped) = services.prepare_host_path(&path).await?
    {
        path = mapped;
    }
    if !desired.is_task()
        && let Some(csi) = host.csi()
        && let Some(mapped) = csi.kubelet_path(&path).await?
    {
        path = mapped;
        shared.kubelet_dir_used.notify_one();
    }
    let kind = volume
        .host_path
        .as_ref()
        .and_then(|source| source.type_.as_deref());
    // The engine creates the source of a task's bind mount, which may also be a file.
    let kind = kind.filter(|kind| !desired.is_task() || *kind != "DirectoryOrCreate");
    check_type(shared, &path, kind).await?;
    Ok(path)
}

/// Checks the `type` of a `hostPath`, after creating what it asks for.
async fn check_type(shared: &Shared, path: &str, kind: Option<&str>) -> Result<()> {
    let kind = match (kind, &shared.deps.services) {
        (Some("DirectoryOrCreate"), Some(services)) => {
            services.create_host_directory(path).await?;
            Some(PathType::Directory)
        }
        _ => serde_json::from_value(json!(kind)).unwrap_or(None),
    };
    match kind {
        Some(kind) => shared.deps.host.prepare_host_path(path, kind).await,
        None => Ok(()),
    }
}
