//! A container's mounts: planned at creation, and resolved to host paths at each start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::container::{ContainerSpec, Mount, MountKind, MountPoint, Submounts};
use orc_host::volume::{VolumeSpec, plugin_name};
use orc_notation::digest::Digest;
use orc_runtime::spec::{self, Propagation};
use rustix::fs::{Mode, OFlags};

use crate::config::api_socket;
use crate::config::effective::{EffectiveConfig, mount_target};
use crate::config::option_strings::{parse_propagation, tmpfs};
use crate::config::secret_files::to_mounts;
use crate::core::Core;
use crate::image::layers;
use crate::state::records::ContainerRecord;
use crate::volume::volumes::Volumes;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MountPlan {
    /// Sorted with parents first. Every volume has a name, images are referenced by ID, and targets are
    /// normalized.
    pub mounts: Vec<Mount>,
    /// The names of the anonymous volumes to create.
    pub anonymous: Vec<String>,
}

/// Plans a container's mounts: those of its spec, those inherited from other containers, and an anonymous
/// volume for each remaining `VOLUME` path.
pub(crate) fn plan(
    spec: &ContainerSpec,
    effective: &EffectiveConfig,
    inherited: Vec<Mount>,
    image_id: &dyn Fn(&str) -> Result<String>,
) -> Result<MountPlan> {
    let mut anonymous = Vec::new();
    let mut new_name = || {
        let name = Id::random().to_string();
        anonymous.push(name.clone());
        name
    };
    let mut mounts = Vec::with_capacity(spec.mounts.len() + effective.volumes.len());
    for mount in &spec.mounts {
        let mut mount = mount.clone();
        match &mut mount {
            Mount::Bind { target, .. } | Mount::Tmpfs { target, .. } => {
                *target = mount_target(target)?;
            }
            Mount::Volume { name, target, .. } => {
                *target = mount_target(target)?;
                if name.is_empty() {
                    *name = new_name();
                }
            }
            Mount::Image { image, target, .. } => {
                *target = mount_target(target)?;
                *image = image_id(image)?;
            }
        }
        mounts.push(mount);
    }
    for mount in inherited {
        if !mounts.iter().any(|own| own.target() == mount.target()) {
            mounts.push(mount);
        }
    }
    for target in &effective.volumes {
        if !mounts.iter().any(|mount| mount.target() == target) {
            mounts.push(Mount::Volume {
                name: new_name(),
                target: target.clone(),
                read_only: false,
                no_copy: false,
                subpath: None,
                labels: BTreeMap::new(),
                driver: plugin_name(spec.volume_driver.as_deref().unwrap_or_default()).to_owned(),
                options: BTreeMap::new(),
            });
        }
    }
    mounts.sort_by_key(|mount| mount.target().split('/').count());
    Ok(MountPlan { mounts, anonymous })
}

/// Collects the volume, bind and image mounts for `--volumes-from`. As in Docker, the last mount on a target
/// wins.
pub(crate) fn inherited(core: &Core, spec: &ContainerSpec) -> Result<Vec<Mount>> {
    let mut all: Vec<Mount> = Vec::new();
    for from in &spec.volumes_from {
        let other = core
            .find(&from.container)
            .context(|| format!("mount the volumes of container {}", from.container))?;
        let other_mounts = other.record().mounts.clone();
        for mut mount in other_mounts {
            match &mut mount {
                Mount::Bind { read_only, .. } | Mount::Volume { read_only, .. } => {
                    *read_only |= from.read_only;
                }
                Mount::Image { .. } => {}
                Mount::Tmpfs { .. } => continue,
            }
            all.retain(|earlier| earlier.target() != mount.target());
            all.push(mount);
        }
    }
    Ok(all)
}

/// Rejects a bind mount whose source is missing, unless the source is to be created.
pub(crate) fn check_sources(mounts: &[Mount], socket: &Path) -> Result<()> {
    for mount in mounts {
        if let Mount::Bind {
            source,
            create_source: false,
            ..
        } = mount
        {
            check_source_exists(api_socket::resolve(source, socket))?;
        }
    }
    Ok(())
}

fn check_source_exists(source: &Path) -> Result<()> {
    match std::fs::metadata(source) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(Error::invalid(format!(
            "invalid mount config for type \"bind\": bind source path does not exist: {}",
            source.display()
        ))),
        Err(error) => Err(error).context(|| format!("stat bind source {}", source.display())),
    }
}

/// Rejects a missing source whose target is a file of the image, before a directory is created in its place.
pub(crate) fn check_missing_files(
    mounts: &[Mount],
    lowers: &[PathBuf],
    socket: &Path,
) -> Result<()> {
    for mount in mounts {
        let is_parent =
            |other: &Mount| other != mount && Path::new(mount.target()).starts_with(other.target());
        if let Mount::Bind {
            source,
            target,
            create_source: true,
            ..
        } = mount
            && api_socket::resolve(source, socket)
                .try_exists()
                .is_ok_and(|exists| !exists)
            && !mounts.iter().any(is_parent)
            && let Ok(file) = layers::open(lowers)?.open_at(target, OFlags::PATH, Mode::empty())
            && !std::fs::File::from(file).metadata()?.is_dir()
        {
            return Err(Error::invalid(format!(
                "bind source {} does not exist, and a new directory cannot be mounted onto the file {target}: create the source, or correct its path",
                source.display()
            )));
        }
    }
    Ok(())
}

/// Resolves the mounts for the runtime. Volumes stay mounted until `owner` releases them.
pub(crate) fn resolve(
    core: &Core,
    record: &ContainerRecord,
    owner: &Id,
) -> Result<Vec<spec::Mount>> {
    let mut mounts = record
        .mounts
        .iter()
        .map(|mount| resolve_mount(mount, core, owner))
        .collect::<Result<Vec<_>>>()?;
    mounts.extend(to_mounts(&core.store, record));
    Ok(mounts)
}

fn resolve_mount(mount: &Mount, core: &Core, owner: &Id) -> Result<spec::Mount> {
    match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            propagation,
            create_source,
            submounts,
        } => {
            let source = api_socket::resolve(source, &core.socket);
            if *create_source && source != core.socket {
                orc_base::fs::create_dir_all(source, 0o755)
                    .or_else(|error| match error.kind() {
                        // The source exists as a file.
                        Kind::Conflict => Ok(()),
                        _ => Err(error),
                    })
                    .context(|| format!("create bind source {}", source.display()))?;
            }
            check_source_exists(source)?;
            Ok(spec::Mount::Bind {
                source: source.to_owned(),
                target: target.clone(),
                readonly: *read_only,
                submounts: *submounts,
                propagation: parse_propagation(propagation.as_deref())?,
            })
        }
        Mount::Volume {
            name,
            target,
            read_only,
            subpath,
            labels,
            driver,
            options,
            ..
        } => {
            let spec = VolumeSpec {
                name: name.clone(),
                labels: labels.clone(),
                driver: driver.clone(),
                options: options.clone(),
            };
            // Creates the volume only if it was removed before the container's record was saved.
            core.volumes.get_or_create(&spec, false, core.now())?;
            let source = core.volumes.mount(name, owner)?;
            let readonly = *read_only || core.volumes.local.is_read_only(name)?;
            if let Some(subpath) = subpath.as_ref().filter(|path| !path.is_empty()) {
                return Ok(spec::Mount::Subpath {
                    directory: source,
                    subpath: subpath.clone(),
                    target: target.clone(),
                    readonly,
                });
            }
            Ok(spec::Mount::Bind {
                source,
                target: target.clone(),
                readonly,
                submounts: Submounts::Follow,
                // As in Docker, what a volume's driver mounts later appears in the container.
                propagation: Propagation::Slave,
            })
        }
        Mount::Image {
            image,
            target,
            subpath,
        } => Ok(spec::Mount::Layers {
            lowers: core.images.layers(&Digest::parse(image)?)?,
            subpath: subpath.clone(),
            target: target.clone(),
        }),
        Mount::Tmpfs {
            target,
            size_bytes,
            mode,
            options,
        } => tmpfs(target, *size_bytes, *mode, options),
    }
}

/// Merges the container's own mounts over the generated ones, sorted with parents first.
pub(crate) fn merge(generated: Vec<spec::Mount>, own: Vec<spec::Mount>) -> Vec<spec::Mount> {
    let mut mounts: Vec<spec::Mount> = generated
        .into_iter()
        .filter(|mount| !own.iter().any(|other| other.target() == mount.target()))
        .collect();
    mounts.extend(own);
    mounts.sort_by_key(|mount| mount.target().split('/').count());
    mounts
}

/// Describes a mount for `inspect`.
pub(crate) fn to_mount_point(mount: &Mount, volumes: &Volumes) -> MountPoint {
    match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            propagation,
            ..
        } => MountPoint {
            kind: MountKind::Bind,
            name: None,
            plugin: String::new(),
            source: source.display().to_string(),
            target: target.clone(),
            read_only: *read_only,
            propagation: match propagation.as_deref() {
                None | Some("") => "rprivate".into(),
                Some(mode) => mode.to_owned(),
            },
        },
        Mount::Volume {
            name,
            target,
            read_only,
            ..
        } => {
            let volume = volumes.get(name).unwrap_or_default();
            MountPoint {
                kind: MountKind::Volume,
                name: Some(name.clone()),
                plugin: plugin_name(&volume.driver).to_owned(),
                source: volume.mountpoint,
                target: target.clone(),
                read_only: *read_only,
                propagation: String::new(),
            }
        }
        Mount::Image { image, target, .. } => MountPoint {
            kind: MountKind::Image,
            name: None,
            plugin: String::new(),
            source: image.clone(),
            target: target.clone(),
            read_only: true,
            propagation: String::new(),
        },
        Mount::Tmpfs {
            target, options, ..
        } => MountPoint {
            kind: MountKind::Tmpfs,
            name: None,
            plugin: String::new(),
            source: String::new(),
            target: target.clone(),
            read_only: matches!(
                tmpfs(target, None, None, options),
                Ok(spec::Mount::Tmpfs { readonly: true, .. })
            ),
            propagation: String::new(),
        },
    }
}

#[cfg(test)]
mod tests {
    use orc_host::image::ImageConfig;

    use super::*;
    use crate::config::effective::effective;

    fn volume(name: &str, target: &str) -> Mount {
        Mount::Volume {
            name: name.into(),
            target: target.into(),
            read_only: false,
            no_copy: false,
            subpath: None,
            labels: BTreeMap::new(),
            driver: String::new(),
            options: BTreeMap::new(),
        }
    }

    fn planned(mounts: Vec<Mount>, volumes: &[&str]) -> MountPlan {
        let spec = ContainerSpec {
            command: Some(vec!["sh".into()]),
            mounts,
            ..ContainerSpec::default()
        };
        let image = ImageConfig {
            volumes: volumes.iter().map(|path| (*path).into()).collect(),
            ..ImageConfig::default()
        };
        let effective = effective(&Id::random(), &spec, &image).unwrap();
        let inherited = vec![volume("theirs", "/theirs"), volume("hidden", "/data")];
        plan(&spec, &effective, inherited, &|name| Ok(name.into())).unwrap()
    }

    #[test]
    fn sorts_parents_first_and_spec_mounts_override_image_volumes() {
        let plan = planned(
            vec![
                volume("deep", "/a/b/c"),
                volume("own", "/data/"),
                volume("", "/x"),
            ],
            &["/data", "/a"],
        );
        let targets: Vec<&str> = plan.mounts.iter().map(Mount::target).collect();
        assert_eq!(targets, ["/data", "/x", "/theirs", "/a", "/a/b/c"]);
        assert_eq!(plan.anonymous.len(), 2);
        for mount in &plan.mounts {
            let Mount::Volume { name, target, .. } = mount else {
                panic!("{mount:?}");
            };
            let anonymous = plan.anonymous.contains(name);
            assert_eq!(
                anonymous,
                matches!(target.as_str(), "/x" | "/a"),
                "{target}"
            );
        }
    }

    #[test]
    fn error_names_missing_bind_source() {
        let dir = tempfile::tempdir().unwrap();
        let bind = |name: &str, create_source| Mount::Bind {
            source: dir.path().join(name),
            target: "/x".into(),
            read_only: false,
            propagation: None,
            create_source,
            submounts: Submounts::Follow,
        };
        check_sources(&[bind("", false), bind("later", true)], Path::new("")).unwrap();
        let error = check_sources(&[bind("nope", false)], Path::new("")).unwrap_err();
        assert_eq!(error.kind(), Kind::Invalid);
        let text = error.to_string();
        assert!(text.contains("bind source path does not exist: ") && text.ends_with("/nope"));
    }
}
