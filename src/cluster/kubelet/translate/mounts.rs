//! Translates a container's `volumeMounts` into engine mounts.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

use k8s_openapi::api::core::v1::VolumeMount;
use orc_base::{Error, Result};
use orc_host::container::{Mount, Submounts};
use orc_host::volume::VolumeSpec;

use crate::desired::{DesiredPod, PodContainer};
use crate::translate::env::Variables;
use crate::translate::expand::expand;
use crate::translate::volumes::{self, Backing, Claims, mounts_of};

/// A container's mounts, and the volume subdirectories that they need.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Mounts {
    pub(crate) mounts: Vec<Mount>,
    /// Directories to create in the volumes before mounting, unless a file is there.
    pub(crate) directories: Vec<(VolumeSpec, String)>,
    /// One sentence for each setting that is not applied.
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn mounts(
    desired: &DesiredPod,
    container: &PodContainer,
    variables: &Variables,
    claims: &Claims,
) -> Result<Mounts> {
    let mut result = Mounts::default();
    for mount in mounts_of(container) {
        let mut all = desired.spec().volumes.iter().flatten();
        let volume = all.find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| {
            Error::invalid(format!("volume {:?} not found in the pod", mount.name))
        })?;
        let backing = claims
            .get(&volume.name)
            .cloned()
            .map_or_else(|| volumes::backing(desired, volume), Ok)?;
        let (target, subpath) = (absolute(&mount.mount_path), subpath(mount, variables)?);
        let read_only = mount.read_only == Some(true)
            || volumes::is_read_only(volume)
            || backing.is_read_only();
        // The API compares paths as text, so `/a` and `/a/` may both be there. The later mount hides the other.
        result.mounts.retain(|earlier| earlier.target() != target);
        let mounted = match backing {
            Backing::Image(image) => Mount::Image {
                image,
                target,
                subpath,
            },
            Backing::HostPath { path, create } if subpath.is_none() => Mount::Bind {
                source: path.into(),
                target,
                read_only,
                propagation: propagation(mount).map(str::to_owned),
                create_source: create,
                submounts: match mount.recursive_read_only.as_deref() {
                    Some("Enabled") => Submounts::ReadOnly,
                    Some("Disabled") => Submounts::Writable,
                    _ => Submounts::Follow,
                },
            },
            other => {
                let directories = match &other {
                    // The configs and secrets of a task are single files, which always exist.
                    Backing::Files(_) if subpath.is_some() && desired.is_task() => Vec::new(),
                    Backing::Files(_) => {
                        directories_in_files(container, &target, subpath.as_deref())
                    }
                    _ => Vec::from_iter(subpath.clone().filter(|_| !other.is_read_only())),
                };
                let spec = volumes::engine_volume(desired, &mount.name, other)?;
                result
                    .directories
                    .extend(directories.into_iter().map(|path| (spec.clone(), path)));
                if propagation(mount).is_some() {
                    result.warnings.push(format!(
                        "container {}: mounts do not propagate at {target}: that needs a hostPath without a subPath",
                        container.name()
                    ));
                }
                Mount::Volume {
                    name: spec.name,
                    target,
                    read_only,
                    no_copy: true,
                    subpath,
                    labels: spec.labels,
                    driver: spec.driver,
                    options: spec.options,
                }
            }
        };
        result.mounts.push(mounted);
    }
    Ok(result)
}

/// Resolves a path against the root, without `.`, `..` or repeated slashes.
pub(super) fn absolute(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    format!("/{}", parts.join("/"))
}

/// What a volume of projected files needs before it is mounted read-only at `target`: the `subpath`, and the
/// mount points of the volumes inside it.
fn directories_in_files(
    container: &PodContainer,
    target: &str,
    subpath: Option<&str>,
) -> Vec<String> {
    let nested = mounts_of(container).filter_map(|inner| {
        let inner = absolute(&inner.mount_path);
        let below = Path::new(&inner)
            .strip_prefix(target)
            .ok()
            .filter(|_| inner != target)?;
        Some(
            Path::new(subpath.unwrap_or_default())
                .join(below)
                .display()
                .to_string(),
        )
    });
    subpath
        .map(str::to_owned)
        .into_iter()
        .chain(nested)
        .collect()
}

fn propagation(mount: &VolumeMount) -> Option<&'static str> {
    match mount.mount_propagation.as_deref()? {
        "HostToContainer" => Some("rslave"),
        "Bidirectional" => Some("rshared"),
        _ => None,
    }
}

/// The `subPath` or the expanded `subPathExpr`. `None` mounts the whole volume.
fn subpath(mount: &VolumeMount, variables: &Variables) -> Result<Option<String>> {
    let missing = RefCell::new(BTreeSet::new());
    let path = match mount.sub_path_expr.as_deref() {
        None | Some("") => mount.sub_path.clone().unwrap_or_default(),
        // An empty value would silently mount the directory of all pods instead of one's own.
        Some(expression) => expand(expression, |name| {
            let value = variables.get(name).filter(|value| !value.is_empty());
            if value.is_none() {
                missing.borrow_mut().insert(name.to_owned());
            }
            value.map(String::as_str)
        }),
    };
    let missing = Vec::from_iter(missing.into_inner());
    if !missing.is_empty() {
        return Err(Error::invalid(format!(
            "missing value for {}",
            missing.join(", ")
        )));
    }
    if path.starts_with('/') || path.split('/').any(|part| part == "..") {
        return Err(Error::invalid(format!(
            "subPath {path:?} of volume {:?} must be relative, and must not contain '..'",
            mount.name
        )));
    }
    Ok(Some(absolute(&path).split_off(1)).filter(|path| !path.is_empty()))
}
