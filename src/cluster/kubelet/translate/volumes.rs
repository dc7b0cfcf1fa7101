//! Translates a pod's volumes into engine volumes, and its volume mounts into engine mounts.
//!
//! The engine volumes are created for one pod and removed with it. Content from the API is kept on a tmpfs
//! and mounted read-only; `content` builds those files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, Volume, VolumeMount};
use orc_base::{Error, Result};
use orc_host::container::{Mount, Submounts};
use orc_host::volume::{Access, STAYS, VolumeSpec, csi};
use orc_kube::Quantity;
use orc_kube::volume_keys::LOCAL_PROVISIONER;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::mounts::may_have_volumes;

use crate::desired::{DesiredPod, PodContainer};
use crate::naming;
use crate::translate::env::Variables;
use crate::translate::expand::expand;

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
        return empty_dir(desired, empty).map(Backing::Empty);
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
        return Ok(Backing::Remote(options(&[
            ("type", "nfs"),
            ("device", &format!(":{}", nfs.path)),
            ("o", &format!("addr={}{mode}", nfs.server)),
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

fn empty_dir(desired: &DesiredPod, empty: &EmptyDirVolumeSource) -> Result<Options> {
    match empty.medium.as_deref().unwrap_or_default() {
        "" => Ok(Options::new()),
        "Memory" => {
            let size = empty.size_limit.as_ref();
            let size: Option<Quantity> = size.map(|size| size.0.parse()).transpose()?;
            let size = size.map(Quantity::value).filter(|bytes| *bytes > 0);
            let access = access(desired);
            Ok(tmpfs_options(size, access.mode, access.gid))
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

/// A container's mounts, and the volume subdirectories that they need.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Mounts {
    pub(crate) mounts: Vec<Mount>,
    /// Directories to create in the volumes before mounting.
    pub(crate) directories: Vec<(VolumeSpec, String)>,
}

pub(crate) fn mounts(
    desired: &DesiredPod,
    container: &PodContainer,
    variables: &Variables,
    claims: &Claims,
) -> Result<Mounts> {
    let mut result = Mounts::default();
    for mount in mounts_of(container) {
        let mut volumes = desired.spec().volumes.iter().flatten();
        let volume = volumes.find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| {
            Error::invalid(format!("volume {:?} not found in the pod", mount.name))
        })?;
        let backing = claims
            .get(&volume.name)
            .cloned()
            .map_or_else(|| backing(desired, volume), Ok)?;
        let subpath = subpath(mount, variables)?;
        let read_only = mount.read_only == Some(true) || is_read_only(volume);
        if let (Backing::Files(options), None) = (&backing, &subpath) {
            let volume = spec(desired, &mount.name, options.clone());
            result
                .directories
                .extend(nested_mount_points(container, mount).map(|path| (volume.clone(), path)));
        }
        let mounted = translate_mount(
            desired,
            mount,
            read_only,
            backing,
            subpath,
            &mut result.directories,
        )?;
        result.mounts.push(mounted);
    }
    Ok(result)
}

/// The mount points of whole volumes inside `outer`, which cannot be created once that is mounted read-only.
fn nested_mount_points<'u>(
    container: &'u PodContainer,
    outer: &'u VolumeMount,
) -> impl Iterator<Item = String> + 'u {
    let whole = mounts_of(container).filter(|inner| {
        [&inner.sub_path, &inner.sub_path_expr]
            .iter()
            .all(|part| part.as_deref().is_none_or(str::is_empty))
    });
    whole
        .filter_map(|inner| {
            Path::new(&inner.mount_path)
                .strip_prefix(&outer.mount_path)
                .ok()?
                .to_str()
        })
        .filter(|path| !path.is_empty())
        .map(str::to_owned)
}

fn translate_mount(
    desired: &DesiredPod,
    mount: &VolumeMount,
    read_only: bool,
    backing: Backing,
    subpath: Option<String>,
    directories: &mut Vec<(VolumeSpec, String)>,
) -> Result<Mount> {
    let target = mount.mount_path.clone();
    let (read_only, creates_subpath) =
        (read_only || backing.is_read_only(), !backing.is_read_only());
    let spec = match backing {
        Backing::Image(image) => {
            return Ok(Mount::Image {
                image,
                target,
                subpath,
            });
        }
        Backing::HostPath { path, create } if subpath.is_none() => {
            return Ok(Mount::Bind {
                source: path.into(),
                target,
                read_only,
                propagation: propagation(mount),
                create_source: create,
                submounts: Submounts::Follow,
            });
        }
        other => engine_volume(desired, &mount.name, other)?,
    };
    if let Some(subpath) = subpath.as_ref().filter(|_| creates_subpath) {
        directories.push((spec.clone(), subpath.clone()));
    }
    Ok(Mount::Volume {
        name: spec.name,
        target,
        read_only,
        no_copy: true,
        subpath,
        labels: spec.labels,
        driver: spec.driver,
        options: spec.options,
    })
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

fn propagation(mount: &VolumeMount) -> Option<String> {
    let mode = match mount.mount_propagation.as_deref()? {
        "HostToContainer" => "rslave",
        "Bidirectional" => "rshared",
        _ => return None,
    };
    Some(mode.to_owned())
}

/// The `subPath` or the expanded `subPathExpr`. `None` mounts the whole volume.
fn subpath(mount: &VolumeMount, variables: &Variables) -> Result<Option<String>> {
    let non_empty = |path: &Option<String>| path.clone().filter(|path| !path.is_empty());
    let Some(expression) = non_empty(&mount.sub_path_expr) else {
        return Ok(non_empty(&mount.sub_path));
    };
    let path = expand(&expression, |name| variables.get(name).map(String::as_str));
    let inside = !path.starts_with('/') && path.split('/').all(|part| part != "..");
    match inside && !path.is_empty() && !path.contains("$(") {
        true => Ok(Some(path)),
        false => Err(Error::invalid(format!(
            "subPathExpr {expression:?} does not expand to a path inside volume {:?}",
            mount.name
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(volume: Value, mount: Value) -> DesiredPod {
        let mut volume = volume;
        volume["name"] = "v".into();
        let mut mount = mount;
        mount["name"] = "v".into();
        mount["mountPath"] = "/v".into();
        DesiredPod::from_object(json!({
            "metadata": { "name": "p", "namespace": "n", "uid": "u" },
            "spec": {
                "securityContext": { "fsGroup": 7 },
                "volumes": [volume], "containers": [{ "name": "c", "volumeMounts": [mount] }],
            },
        }))
        .unwrap()
    }

    /// Summarises the translated mount as one line.
    fn describe_mount(volume: Value, mount: Value) -> String {
        let desired = pod(volume, mount);
        let variables = Variables::from([("POD".to_owned(), "p-1".to_owned())]);
        let result = match mounts(&desired, &desired.containers[0], &variables, &Claims::new()) {
            Ok(result) => result,
            Err(error) => return error.to_string(),
        };
        let directories: Vec<&String> = result.directories.iter().map(|(_, path)| path).collect();
        match &result.mounts[0] {
            Mount::Bind {
                source,
                create_source,
                propagation,
                ..
            } => format!("bind {} {create_source} {propagation:?}", source.display()),
            Mount::Volume {
                name,
                read_only,
                subpath,
                options,
                ..
            } => {
                let o = options.get("o").map_or("disk", String::as_str);
                format!("{name} ro={read_only} {subpath:?} {o} {directories:?}")
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn translates_each_volume_type() {
        for (volume, mount, expected) in [
            (
                json!({ "emptyDir": {} }),
                json!({}),
                "k8s_u_v ro=false None disk []",
            ),
            (
                json!({ "emptyDir": { "medium": "Memory", "sizeLimit": "1Mi" } }),
                json!({ "subPathExpr": "x/$(POD)" }),
                "k8s_u_v ro=false Some(\"x/p-1\") mode=2777,gid=7,x-orc.stays,size=1048576 [\"x/p-1\"]",
            ),
            (
                json!({ "secret": { "secretName": "s" } }),
                json!({ "subPath": "key" }),
                "k8s_u_v ro=true Some(\"key\") mode=755,gid=0,x-orc.stays []",
            ),
            (
                json!({ "hostPath": { "path": "/srv", "type": "Directory" } }),
                json!({ "mountPropagation": "HostToContainer" }),
                "bind /srv false Some(\"rslave\")",
            ),
            (
                json!({ "hostPath": { "path": "/srv" } }),
                json!({ "subPath": "a" }),
                "k8s_u_v ro=false Some(\"a\") bind [\"a\"]",
            ),
            (
                json!({ "emptyDir": {} }),
                json!({ "subPathExpr": "$(NO)" }),
                "subPathExpr \"$(NO)\" does not expand to a path inside volume \"v\"",
            ),
        ] {
            assert_eq!(describe_mount(volume.clone(), mount), expected, "{volume}");
        }
    }
}
