//! Translates a pod's volumes into engine volumes.
//!
//! The engine volumes are created for one pod and removed with it. Content from the API is kept on a tmpfs
//! and mounted read-only; `content` builds those files.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Volume, VolumeMount};
use orc_base::{Error, Result};
use orc_host::volume::{Access, STAYS, VolumeSpec, csi};
use orc_kube::Quantity;
use orc_kube::volume_keys::LOCAL_PROVISIONER;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::mounts::may_have_volumes;

use crate::desired::{DesiredPod, PodContainer};
use crate::naming;
use crate::translate::resources::pod_memory_limit;

/// Volume driver options.
type Options = BTreeMap<String, String>;

/// The storage behind a pod volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Backing {
    /// An `emptyDir`, on disk or in memory.
    Empty(Options),
    /// Files that the agent writes.
    Files(Options),
    /// A path on the host.
    HostPath {
        path: String,
        /// Whether to create it if it is missing.
        create: bool,
    },
    /// A network file system that the engine mounts.
    Remote(Options),
    /// The files of an image.
    Image(String),
    /// The named volume of a local PersistentVolume, which outlives the pod.
    Persistent(String),
    /// The engine volume of a published CSI volume.
    Csi { name: String, read_only: bool },
    /// A claim with the `volumeMode` `Block`.
    Device { path: String, read_only: bool },
}

impl Backing {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::Files(_)
                | Self::Csi {
                    read_only: true,
                    ..
                }
        )
    }
}

/// The storage that only the node can resolve, by pod volume name.
pub(crate) type Claims = BTreeMap<String, Backing>;

/// The volumes that the containers of a pod mount.
pub(crate) fn mounted_volumes(desired: &DesiredPod) -> impl Iterator<Item = &Volume> {
    let mounts = desired.containers.iter().flat_map(mounts_of);
    let names: BTreeSet<&str> = mounts
        .map(|mount| mount.name.as_str())
        .chain(device_names(desired))
        .collect();
    let volumes = desired.spec().volumes.iter().flatten();
    // A task mounts its claims through the extras.
    volumes.filter(move |volume| {
        names.contains(volume.name.as_str())
            || volume.persistent_volume_claim.is_some() && may_have_volumes(&desired.pod)
    })
}

pub(crate) fn device_names(desired: &DesiredPod) -> impl Iterator<Item = &str> {
    let devices = desired
        .containers
        .iter()
        .flat_map(|container| &container.spec.volume_devices);
    devices.flatten().map(|device| device.name.as_str())
}

/// Whether a volume is a claim, or belongs to a CSI driver.
pub(crate) fn is_external(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.ephemeral.is_some()
        || volume
            .csi
            .as_ref()
            .is_some_and(|source| source.driver != orc_identity::DRIVER)
}

pub(crate) fn is_read_only(volume: &Volume) -> bool {
    volume
        .persistent_volume_claim
        .as_ref()
        .is_some_and(|claim| claim.read_only == Some(true))
}

pub(crate) fn mounts_of(container: &PodContainer) -> impl Iterator<Item = &VolumeMount> {
    container.spec.volume_mounts.iter().flatten()
}

pub(crate) fn backing(desired: &DesiredPod, volume: &Volume) -> Result<Backing> {
    let files = [
        volume.config_map.is_some(),
        volume.secret.is_some(),
        volume.downward_api.is_some(),
        volume.projected.is_some(),
        orc_kube::pki::workload::volume_settings(volume).is_some(),
    ];
    if files.contains(&true) {
        return Ok(Backing::Files(tmpfs_options(None, 0o755, 0)));
    }
    if let Some(empty) = &volume.empty_dir {
        return empty_dir(desired, empty, None);
    }
    if let Some(host_path) = &volume.host_path {
        let create = match host_path.type_.as_deref().unwrap_or_default() {
            // As in Swarm, a task with a missing bind source is rejected.
            "" => !desired.pod.labels().contains_key(orc_swarm::keys::SERVICE),
            "DirectoryOrCreate" => true,
            _ => false,
        };
        return Ok(Backing::HostPath {
            path: host_path.path.clone(),
            create,
        });
    }
    if let Some(nfs) = &volume.nfs {
        let mode = if nfs.read_only == Some(true) {
            ",ro"
        } else {
            ""
        };
        let server = match nfs.server.parse::<std::net::Ipv6Addr>() {
            Ok(address) => format!("[{address}]"),
            Err(_) => nfs.server.clone(),
        };
        return Ok(Backing::Remote(options(&[
            ("type", "nfs"),
            // The notation of mount(8), with which version 4 comes first, as under a kubelet.
            ("device", &format!("{server}:{}", nfs.path)),
            // It has to be mounted before a container starts, so that a `subPath` can be created.
            ("o", &format!("{STAYS}{mode}")),
        ])));
    }
    if let Some(image) = &volume.image {
        let reference = image.reference.clone().unwrap_or_default();
        return Ok(Backing::Image(reference));
    }
    Err(Error::unsupported(format!(
        "volume {}: unsupported volume type: use emptyDir, hostPath, configMap, secret, projected, downwardAPI, persistentVolumeClaim, ephemeral, csi, nfs or image",
        volume.name
    )))
}

/// One in memory is no larger than its `sizeLimit`, the pod's memory limit, or the node's `allocatable` memory.
pub(crate) fn empty_dir(
    desired: &DesiredPod,
    empty: &EmptyDirVolumeSource,
    allocatable: Option<i64>,
) -> Result<Backing> {
    match empty.medium.as_deref().unwrap_or_default() {
        "" => Ok(Backing::Empty(Options::new())),
        "Memory" => {
            let size = empty.size_limit.as_ref();
            let size: Option<Quantity> = size.map(|size| size.0.parse()).transpose()?;
            let mut limits = vec![size.map(Quantity::value)];
            if !desired.is_task() {
                limits.extend([pod_memory_limit(desired), allocatable]);
            }
            let size = limits
                .into_iter()
                .flatten()
                .filter(|bytes| *bytes > 0)
                .min();
            let access = access(desired);
            // The kubelet leaves a tmpfs its sticky bit.
            let mode = access.mode | 0o1000;
            Ok(Backing::Empty(tmpfs_options(size, mode, access.gid)))
        }
        medium => Err(Error::unsupported(format!(
            "emptyDir medium {medium} is not supported: use Memory, or omit the medium"
        ))),
    }
}

/// Options for a tmpfs that the pod's containers share, and that stays mounted for the pod's lifetime.
fn tmpfs_options(size: Option<i64>, mode: u32, gid: u32) -> Options {
    let mut flags = vec![
        format!("mode={mode:o}"),
        format!("gid={gid}"),
        STAYS.to_owned(),
    ];
    flags.extend(size.map(|bytes| format!("size={bytes}")));
    options(&[
        ("type", "tmpfs"),
        ("device", "tmpfs"),
        ("o", &flags.join(",")),
    ])
}

fn options(pairs: &[(&str, &str)]) -> Options {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

/// The owner and mode of an empty volume: world-writable, and setgid if the pod has an `fsGroup`.
pub(crate) fn access(desired: &DesiredPod) -> Access {
    let group = fs_group(desired);
    Access {
        uid: 0,
        gid: group.unwrap_or(0),
        mode: if group.is_some() { 0o2777 } else { 0o777 },
    }
}

/// The pod's `fsGroup`.
pub(crate) fn fs_group(desired: &DesiredPod) -> Option<u32> {
    let security = desired.spec().security_context.as_ref()?;
    u32::try_from(security.fs_group?).ok()
}

/// The engine volume for a pod volume.
pub(crate) fn spec(desired: &DesiredPod, volume: &str, options: Options) -> VolumeSpec {
    VolumeSpec {
        name: naming::volume_name(desired.pod.uid(), volume),
        labels: naming::pod_labels(&desired.pod),
        options,
        ..VolumeSpec::default()
    }
}

/// The engine volume for a local PersistentVolume.
pub(crate) fn persistent_spec(name: String) -> VolumeSpec {
    let labels = [(LOCAL_PROVISIONER.to_owned(), String::new())].into();
    VolumeSpec {
        name,
        labels,
        ..VolumeSpec::default()
    }
}

pub(super) fn engine_volume(
    desired: &DesiredPod,
    volume: &str,
    backing: Backing,
) -> Result<VolumeSpec> {
    Ok(match backing {
        // Through a volume, a symlink in a `subPath` cannot escape the host path (CVE-2017-1002101).
        Backing::HostPath { path, .. } => spec(
            desired,
            volume,
            options(&[("type", "none"), ("o", "bind"), ("device", &path)]),
        ),
        Backing::Empty(options) | Backing::Files(options) | Backing::Remote(options) => {
            spec(desired, volume, options)
        }
        Backing::Persistent(name) => persistent_spec(name),
        Backing::Csi { name, .. } => VolumeSpec {
            name,
            driver: csi::DRIVER.to_owned(),
            ..VolumeSpec::default()
        },
        Backing::Device { .. } | Backing::Image(_) => {
            return Err(Error::invalid(format!(
                "volume {volume:?} has the volumeMode Block: use it in volumeDevices"
            )));
        }
    })
}
