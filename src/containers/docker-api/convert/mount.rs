//! Converts mounts to and from the Docker API, which has three ways to request them.
//!
//! `Binds` holds the strings of `docker run -v`, `Tmpfs` those of `--tmpfs`, and `Mounts` the objects of
//! `--mount`. `Mounts` can express every option and is what orc's own client sends.

use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result};
use orc_host::container::{Mount, MountKind, MountPoint, Submounts, VolumesFrom};
use orc_host::volume::{LOCAL, plugin_name};
use orc_notation::mount::VolumeSpec;

use crate::convert::mapping::{signed, unsigned};
use crate::convert::resources;
use crate::convert::unsupported::{self, Section};
use crate::wire::container as wire_container;
use crate::wire::host_config as wire;

/// Converts to an entry of `HostConfig.Mounts`.
pub(crate) fn to_wire(mount: &Mount) -> Result<wire::Mount> {
    Ok(match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            propagation,
            create_source,
            submounts,
        } => wire::Mount {
            r#type: "bind".into(),
            source: path_to_string(source)?,
            target: target.clone(),
            read_only: *read_only,
            bind_options: Some(wire::BindOptions {
                propagation: propagation.clone().unwrap_or_default(),
                create_mountpoint: *create_source,
                non_recursive: *submounts == Submounts::Leave,
                read_only_non_recursive: *submounts == Submounts::Writable,
                read_only_force_recursive: *submounts == Submounts::ReadOnly,
                ..Default::default()
            }),
            ..Default::default()
        },
        Mount::Volume {
            name,
            target,
            read_only,
            no_copy,
            subpath,
            labels,
            driver,
            options,
        } => wire::Mount {
            r#type: "volume".into(),
            source: name.clone(),
            target: target.clone(),
            read_only: *read_only,
            volume_options: Some(wire::VolumeOptions {
                no_copy: *no_copy,
                subpath: subpath.clone().unwrap_or_default(),
                labels: labels.clone(),
                driver_config: (!driver.is_empty() || !options.is_empty()).then(|| {
                    wire::DriverConfig {
                        name: driver_name(driver).into(),
                        options: options.clone(),
                    }
                }),
                ..Default::default()
            }),
            ..Default::default()
        },
        Mount::Image {
            image,
            target,
            subpath,
        } => wire::Mount {
            r#type: "image".into(),
            source: image.clone(),
            target: target.clone(),
            read_only: true,
            image_options: subpath.as_ref().map(|subpath| wire::ImageOptions {
                subpath: subpath.clone(),
                ..Default::default()
            }),
            ..Default::default()
        },
        Mount::Tmpfs {
            target,
            size_bytes,
            mode,
            options,
        } => wire::Mount {
            r#type: "tmpfs".into(),
            read_only: options.last().is_some_and(|option| option == "ro"),
            target: target.clone(),
            tmpfs_options: Some(wire::TmpfsOptions {
                size_bytes: signed(*size_bytes),
                mode: *mode,
                options: options
                    .strip_suffix(&["ro".to_owned()])
                    .unwrap_or(options)
                    .iter()
                    .map(|option| split_option(option))
                    .collect(),
                ..Default::default()
            }),
            ..Default::default()
        },
    })
}

fn driver_name(plugin: &str) -> &str {
    if plugin.is_empty() { LOCAL } else { plugin }
}

pub(crate) fn path_to_string(path: &Path) -> Result<String> {
    let text = path.to_str().ok_or_else(|| {
        Error::unsupported(format!(
            "cannot send path {} over the API: not valid UTF-8",
            path.display()
        ))
    })?;
    Ok(text.into())
}

/// Splits a tmpfs option into `["noexec"]` or `["uid", "1000"]`.
fn split_option(option: &str) -> Vec<String> {
    option.splitn(2, '=').map(String::from).collect()
}

/// The inverse of [`to_wire`].
pub(crate) fn from_wire(mount: &wire::Mount, warnings: &mut Vec<String>) -> Result<Mount> {
    let context = || format!("`HostConfig.Mounts` at `{}`", mount.target);
    unsupported::check(Section::Mount, &mount.other, warnings)?;
    match mount.r#type.as_str() {
        "bind" => bind_from_wire(mount, warnings),
        "volume" => volume_from_wire(mount, warnings),
        "tmpfs" => tmpfs_from_wire(mount, warnings),
        "image" => image_from_wire(mount, warnings),
        "cluster" | "npipe" => Err(Error::unsupported(format!(
            "mounts of type {} are not supported",
            mount.r#type
        ))),
        other => Err(Error::invalid(format!(
            "invalid mount type `{other}`: use bind, volume, image or tmpfs"
        ))),
    }
    .context(context)
}

fn bind_from_wire(mount: &wire::Mount, warnings: &mut Vec<String>) -> Result<Mount> {
    let options = mount.bind_options.clone().unwrap_or_default();
    unsupported::check(Section::Bind, &options.other, warnings)?;
    if !mount.source.starts_with('/') {
        return Err(Error::invalid(format!(
            "`Source`: `{}` is not an absolute path",
            mount.source
        )));
    }
    Ok(Mount::Bind {
        source: PathBuf::from(&mount.source),
        target: mount.target.clone(),
        read_only: mount.read_only,
        propagation: resources::non_empty(&options.propagation),
        create_source: options.create_mountpoint,
        submounts: submounts(&options)?,
    })
}

fn submounts(options: &wire::BindOptions) -> Result<Submounts> {
    let requested = [
        (options.non_recursive, Submounts::Leave),
        (options.read_only_non_recursive, Submounts::Writable),
        (options.read_only_force_recursive, Submounts::ReadOnly),
    ];
    let mut requested = requested.into_iter().filter(|(requested, _)| *requested);
    match (requested.next(), requested.next()) {
        (None, _) => Ok(Submounts::Follow),
        (Some((_, submounts)), None) => Ok(submounts),
        (Some(_), Some(_)) => Err(Error::invalid(
            "`BindOptions`: NonRecursive, ReadOnlyNonRecursive and ReadOnlyForceRecursive are mutually exclusive",
        )),
    }
}

fn image_from_wire(mount: &wire::Mount, warnings: &mut Vec<String>) -> Result<Mount> {
    let options = mount.image_options.clone().unwrap_or_default();
    unsupported::check(Section::Other("ImageOptions"), &options.other, warnings)?;
    if mount.source.is_empty() {
        return Err(Error::invalid("`Source` is required for image mounts"));
    }
    Ok(Mount::Image {
        image: mount.source.clone(),
        target: mount.target.clone(),
        subpath: resources::non_empty(&options.subpath),
    })
}

fn volume_from_wire(mount: &wire::Mount, warnings: &mut Vec<String>) -> Result<Mount> {
    let options = mount.volume_options.clone().unwrap_or_default();
    unsupported::check(Section::Other("VolumeOptions"), &options.other, warnings)?;
    let driver = options.driver_config.unwrap_or_default();
    Ok(Mount::Volume {
        name: mount.source.clone(),
        target: mount.target.clone(),
        read_only: mount.read_only,
        no_copy: options.no_copy,
        subpath: resources::non_empty(&options.subpath),
        labels: options.labels,
        driver: plugin_name(&driver.name).to_owned(),
        options: driver.options,
    })
}

fn tmpfs_from_wire(mount: &wire::Mount, warnings: &mut Vec<String>) -> Result<Mount> {
    let options = mount.tmpfs_options.clone().unwrap_or_default();
    unsupported::check(Section::Other("TmpfsOptions"), &options.other, warnings)?;
    if !mount.source.is_empty() {
        return Err(Error::invalid("`Source` must be empty for tmpfs mounts"));
    }
    let mut flags: Vec<String> = options
        .options
        .iter()
        .map(|parts| parts.join("="))
        .collect();
    if mount.read_only {
        flags.push("ro".into());
    }
    Ok(Mount::Tmpfs {
        target: mount.target.clone(),
        size_bytes: unsigned(
            "HostConfig.Mounts.TmpfsOptions.SizeBytes",
            options.size_bytes,
        )?,
        mode: options.mode,
        options: flags,
    })
}

/// A parsed entry of `HostConfig.Binds`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Bind {
    /// A bind mount or a named volume.
    Mount(Mount),
    /// An anonymous volume at a path.
    Anonymous(String),
}

/// Parses `SOURCE:TARGET[:OPTIONS]` or a bare `TARGET`.
pub(crate) fn parse_bind(text: &str) -> Result<Bind> {
    let spec = text.parse::<VolumeSpec>();
    let spec = spec.context(|| format!("`HostConfig.Binds`: invalid bind `{text}`"))?;
    Ok(match spec.source.as_deref() {
        None => Bind::Anonymous(spec.target),
        Some(path) if path.starts_with('/') => Bind::Mount(spec.bind(path.into())),
        Some(name) => Bind::Mount(spec.volume(name)),
    })
}

/// Formats an entry of `HostConfig.VolumesFrom`, such as `db` or `db:ro`.
pub(crate) fn volumes_from_to_wire(from: &VolumesFrom) -> String {
    match from.read_only {
        true => format!("{}:ro", from.container),
        false => from.container.clone(),
    }
}

/// The inverse of [`volumes_from_to_wire`]. Docker's other modes have no effect on Linux without SELinux.
pub(crate) fn parse_volumes_from(text: &str) -> Result<VolumesFrom> {
    orc_notation::mount::volumes_from(text)
        .context(|| format!("`HostConfig.VolumesFrom`: invalid value `{text}`"))
}

/// Splits mounts into `Binds` and `Mounts` for inspect. As in Docker, a mount that `docker run -v PATH:PATH`
/// would create is shown as a string, and the rest as objects.
pub(crate) fn binds_and_mounts(mounts: &[Mount]) -> Result<(Vec<String>, Vec<wire::Mount>)> {
    let mut binds = Vec::new();
    let mut objects = Vec::new();
    for mount in mounts {
        match as_bind_string(mount) {
            Some(text) => binds.push(text),
            None => objects.push(to_wire(mount)?),
        }
    }
    Ok((binds, objects))
}

fn as_bind_string(mount: &Mount) -> Option<String> {
    let Mount::Bind {
        source,
        target,
        read_only,
        propagation,
        create_source: true,
        submounts: Submounts::Follow,
    } = mount
    else {
        return None;
    };
    let source = source.to_str()?;
    if source.contains(':') || target.contains(':') {
        return None;
    }
    let access = if *read_only { "ro" } else { "rw" };
    let options = match propagation {
        None => access.to_owned(),
        Some(propagation) => format!("{access},{propagation}"),
    };
    Some(format!("{source}:{target}:{options}"))
}

/// Converts to an entry of an inspected container's `Mounts`.
pub(crate) fn point_to_wire(point: &MountPoint) -> wire_container::MountPoint {
    let (kind, driver, mode) = match point.kind {
        MountKind::Bind => ("bind", "", if point.read_only { "ro" } else { "rw" }),
        MountKind::Volume => (
            "volume",
            driver_name(&point.plugin),
            if point.read_only { "ro" } else { "rw" },
        ),
        MountKind::Image => ("image", "", "ro"),
        MountKind::Tmpfs => ("tmpfs", "", ""),
    };
    wire_container::MountPoint {
        r#type: kind.into(),
        name: point.name.clone().unwrap_or_default(),
        source: point.source.clone(),
        destination: point.target.clone(),
        driver: driver.into(),
        mode: mode.into(),
        rw: !point.read_only,
        propagation: point.propagation.clone(),
    }
}

/// The inverse of [`point_to_wire`].
pub(crate) fn point_from_wire(point: &wire_container::MountPoint) -> Result<MountPoint> {
    let kind = match point.r#type.as_str() {
        "bind" => MountKind::Bind,
        "volume" => MountKind::Volume,
        "image" => MountKind::Image,
        "tmpfs" => MountKind::Tmpfs,
        other => {
            return Err(Error::internal(format!("unknown mount type `{other}`")));
        }
    };
    Ok(MountPoint {
        kind,
        name: resources::non_empty(&point.name),
        plugin: plugin_name(&point.driver).to_owned(),
        source: point.source.clone(),
        target: point.destination.clone(),
        read_only: !point.rw,
        propagation: point.propagation.clone(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{parse_bind as bind, *};

    #[test]
    fn binds_parse_as_in_docker() {
        assert_eq!(
            bind("/srv:/data:ro,rslave").unwrap(),
            Bind::Mount(Mount::Bind {
                source: "/srv".into(),
                target: "/data".into(),
                read_only: true,
                propagation: Some("rslave".into()),
                create_source: true,
                submounts: Submounts::Follow,
            })
        );
        assert_eq!(
            bind("data:/data:nocopy").unwrap(),
            Bind::Mount(Mount::Volume {
                name: "data".into(),
                target: "/data".into(),
                read_only: false,
                no_copy: true,
                subpath: None,
                labels: BTreeMap::new(),
                driver: String::new(),
                options: BTreeMap::new(),
            })
        );
        assert_eq!(bind("/data").unwrap(), Bind::Anonymous("/data".into()));
        for bad in ["", "data", "/a:b", ":/a", "/a:/b:ro:x", "/a:/b:fast"] {
            assert!(
                bind(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("HostConfig.Binds"),
                "{bad}"
            );
        }
    }

    #[test]
    fn mounts_round_trip() {
        for mount in [
            Mount::Bind {
                source: "/a:b".into(),
                target: "/x".into(),
                read_only: true,
                propagation: Some("shared".into()),
                create_source: true,
                submounts: Submounts::Writable,
            },
            Mount::Image {
                image: "tools:1".into(),
                target: "/tools".into(),
                subpath: Some("usr/share".into()),
            },
            Mount::Volume {
                name: String::new(),
                target: "/v".into(),
                read_only: false,
                no_copy: true,
                subpath: Some("sub/dir".into()),
                labels: BTreeMap::from([("a".into(), "b".into())]),
                driver: String::new(),
                options: BTreeMap::from([("type".into(), "tmpfs".into())]),
            },
            Mount::Tmpfs {
                target: "/t".into(),
                size_bytes: Some(1),
                mode: Some(0o700),
                options: vec!["noexec".into(), "uid=1000".into()],
            },
        ] {
            let mut warnings = Vec::new();
            let encoded = to_wire(&mount).unwrap();
            assert_eq!(from_wire(&encoded, &mut warnings).unwrap(), mount);
            assert_eq!(warnings, [""; 0]);
        }
    }

    #[test]
    fn invalid_mount_errors_name_the_target() {
        let error_for = |change: fn(&mut wire::Mount)| {
            let mut error_for = wire::Mount {
                target: "/here".into(),
                ..Default::default()
            };
            change(&mut error_for);
            from_wire(&error_for, &mut Vec::new())
                .unwrap_err()
                .to_string()
        };
        for text in [
            error_for(|error_for| error_for.r#type = "bind".into()),
            error_for(|error_for| error_for.r#type = "image".into()),
            error_for(|error_for| error_for.r#type = "cluster".into()),
            error_for(|error_for| {
                error_for.r#type = "bind".into();
                error_for.source = "/x".into();
                error_for.bind_options = Some(wire::BindOptions {
                    non_recursive: true,
                    read_only_non_recursive: true,
                    ..Default::default()
                });
            }),
            error_for(|error_for| error_for.r#type = "floppy".into()),
            error_for(|error_for| {
                error_for.r#type = "tmpfs".into();
                error_for.source = "x".into();
            }),
        ] {
            assert!(text.contains("/here"), "{text}");
        }
    }
}
