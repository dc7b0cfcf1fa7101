//! Converts a service's volume, bind, image and tmpfs mounts.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Result};
use orc_host::container::{Mount, Submounts, VolumesFrom};

use crate::load::support::looks_like_file;
use crate::model::Project;
use crate::model::service::{Service, ServiceVolume};
use crate::spec::notation;

/// Returns all mounts except secrets and configs.
pub(crate) fn mounts(project: &Project, service: &Service) -> Result<Vec<Mount>> {
    let tmpfs = service.tmpfs.iter().map(|line| notation::tmpfs(line));
    service
        .volumes
        .iter()
        .map(|volume| mount(project, volume))
        .chain(tmpfs)
        .collect()
}

/// The mounts that Docker Compose sends as `SOURCE:TARGET:OPTIONS`, because they need no long form.
pub(crate) fn short_syntax_mounts(project: &Project, service: &Service) -> Vec<String> {
    let short_form = |volume: &ServiceVolume| {
        let source = volume.source.clone().filter(|source| !source.is_empty())?;
        let bind = volume.bind.clone().unwrap_or_default();
        let options = volume.volume.clone().unwrap_or_default();
        let is_long = bind.create_host_path == Some(false)
            || bind.propagation.is_some()
            || bind.recursive.is_some()
            || options.nocopy
            || options.subpath.is_some()
            || !options.labels.is_empty();
        let source = match volume.kind.as_str() {
            "bind" if !is_long => source,
            "volume" if !is_long => volume_name(project, &source),
            _ => return None,
        };
        let access = if volume.read_only { "ro" } else { "rw" };
        Some(format!("{source}:{}:{access}", volume.target))
    };
    service.volumes.iter().filter_map(short_form).collect()
}

/// The targets of the bind mounts with `z` or `Z`, and whether it is `Z`.
pub(crate) fn selinux_relabels(service: &Service) -> std::collections::BTreeMap<String, bool> {
    let entry = |volume: &ServiceVolume| {
        Some((
            volume.target.clone(),
            volume.bind.as_ref()?.selinux.as_deref()? == "Z",
        ))
    };
    service.volumes.iter().filter_map(entry).collect()
}

/// Whether a missing bind source is created, as a directory.
pub fn creates_source(volume: &ServiceVolume) -> bool {
    let may_create = volume.bind.as_ref().and_then(|bind| bind.create_host_path);
    let source = Path::new(volume.source.as_deref().unwrap_or_default());
    may_create.unwrap_or(true) && !looks_like_file(source)
}

/// As `docker compose`, a host also creates a directory for a missing source that looks like a file.
pub(crate) fn create_missing_files(project: &Project, service: &Service, mounts: &mut [Mount]) {
    let may_create = |volume: &&ServiceVolume| {
        project.as_docker
            && volume.bind.as_ref().and_then(|bind| bind.create_host_path) != Some(false)
    };
    for volume in service.volumes.iter().filter(may_create) {
        for mount in &mut *mounts {
            if let Mount::Bind {
                target,
                create_source,
                ..
            } = mount
                && *target == volume.target
            {
                *create_source = true;
            }
        }
    }
}

fn mount(project: &Project, volume: &ServiceVolume) -> Result<Mount> {
    let source = volume.source.as_deref().filter(|source| !source.is_empty());
    match volume.kind.as_str() {
        "bind" => {
            let options = volume.bind.clone().unwrap_or_default();
            let source = orc_base::os::daemon_path(source.unwrap_or_default());
            Ok(Mount::Bind {
                create_source: creates_source(volume),
                source,
                target: volume.target.clone(),
                read_only: volume.read_only,
                propagation: options.propagation,
                submounts: match options.recursive.as_deref() {
                    Some("disabled") => Submounts::Leave,
                    Some("writable") => Submounts::Writable,
                    Some("readonly") => Submounts::ReadOnly,
                    _ => Submounts::Follow,
                },
            })
        }
        "volume" => {
            let options = volume.volume.clone().unwrap_or_default();
            Ok(Mount::Volume {
                name: source.map_or_else(String::new, |key| volume_name(project, key)),
                target: volume.target.clone(),
                read_only: volume.read_only,
                no_copy: options.nocopy,
                subpath: options.subpath,
                labels: options.labels,
                driver: String::new(),
                options: BTreeMap::new(),
            })
        }
        "image" => Ok(Mount::Image {
            image: source.unwrap_or_default().to_owned(),
            target: volume.target.clone(),
            subpath: volume
                .image
                .clone()
                .and_then(|options| options.subpath)
                .filter(|subpath| !subpath.is_empty()),
        }),
        "tmpfs" => {
            let options = volume.tmpfs.clone().unwrap_or_default();
            Ok(Mount::Tmpfs {
                target: volume.target.clone(),
                size_bytes: options
                    .size
                    .and_then(|size| u64::try_from(size).ok())
                    .filter(|size| *size > 0),
                mode: options.mode,
                options: if volume.read_only {
                    vec!["ro".into()]
                } else {
                    Vec::new()
                },
            })
        }
        other => Err(Error::unsupported(format!(
            "unsupported mount type `{other}`"
        ))),
    }
}

/// Resolves `volumes_from` entries, `service[:mode]` or `container:name[:mode]`. `first_container` maps each
/// service to its first container.
pub(crate) fn volumes_from(
    service: &Service,
    first_container: &BTreeMap<String, String>,
) -> Result<Vec<VolumesFrom>> {
    let parse = |text: &String| {
        let (service_marker, rest) = match text.strip_prefix("container:") {
            Some(rest) => (None, rest),
            None => (Some(()), text.as_str()),
        };
        let (name, mode) = rest.split_once(':').unwrap_or((rest, "rw"));
        let container = match service_marker {
            None => name.to_owned(),
            Some(()) => first_container.get(name).cloned().ok_or_else(|| {
                Error::not_found(format!("volumes_from: service {name} has no container"))
            })?,
        };
        match mode {
            "ro" | "rw" => Ok(VolumesFrom {
                container,
                read_only: mode == "ro",
            }),
            _ => Err(Error::invalid(format!(
                "volumes_from `{text}`: mode must be ro or rw"
            ))),
        }
    };
    service.volumes_from.iter().map(parse).collect()
}

pub(crate) fn volume_name(project: &Project, key: &str) -> String {
    match project.volumes.get(key) {
        Some(volume) => volume.name.clone(),
        None => format!("{}_{key}", project.name),
    }
}
