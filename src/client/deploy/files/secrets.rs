//! Sends secrets and configs with `file:` to a daemon or node that does not have the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os};
use orc_compose::model::Project;
use orc_compose::model::resources::FileSource;
use orc_compose::model::service::{FileReference, Service, ServiceVolume};
use orc_host::container::{Content, MAX_GIVEN_FILE};

use crate::files::mounts::{self, MountSource, Replacements};
use crate::files::server::ServerState;

fn is_small_file(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.len() <= MAX_GIVEN_FILE as u64)
}

/// Whether a local daemon would bind-mount the file, which preserves its owner and mode.
fn is_bind_mountable(reference: &FileReference) -> bool {
    reference.uid.is_none() && reference.gid.is_none() && reference.mode.is_none()
}

fn file_references(service: &mut Service, is_secret: bool) -> &mut Vec<FileReference> {
    if is_secret {
        &mut service.secrets
    } else {
        &mut service.configs
    }
}

/// The secrets and configs whose files exist, as `(is_secret, key, path)`.
fn source_files(project: &Project) -> Vec<(bool, String, PathBuf)> {
    let secrets = project.secrets.iter().map(|entry| (true, entry));
    let all = secrets.chain(project.configs.iter().map(|entry| (false, entry)));
    all.filter_map(|(is_secret, (key, source))| {
        let path = source
            .file
            .clone()
            .filter(|path| !source.external && path.exists())?;
        Some((is_secret, key.clone(), path))
    })
    .collect()
}

/// Whether the project has any secret or config with an existing file.
pub(super) fn has_files(project: &Project) -> bool {
    !source_files(project).is_empty()
}

/// The keys of the secrets at or below `path`, by relative path. They are excluded from images.
pub(super) fn secrets_in(project: &Project, path: &Path) -> BTreeMap<PathBuf, String> {
    let inside = |(is_secret, key, file): (bool, String, PathBuf)| {
        let (file, path) = (file.canonicalize().ok()?, path.canonicalize().ok()?);
        let rest = file.strip_prefix(path).ok()?.to_owned();
        (is_secret && is_small_file(&file)).then_some((rest, key))
    };
    source_files(project)
        .into_iter()
        .filter_map(inside)
        .collect()
}

/// Turns directories and large files into bind mounts. Returns the paths of the secrets among them.
pub(super) fn bind_mount_large_files(project: &mut Project) -> Result<BTreeSet<PathBuf>> {
    let mut secrets = BTreeSet::new();
    for (is_secret, key, path) in source_files(project) {
        if is_small_file(&path) {
            continue;
        }
        for service in project.services.values_mut() {
            let taken = file_references(service, is_secret)
                .extract_if(.., |reference| reference.source == key);
            for reference in Vec::from_iter(taken) {
                if !is_bind_mountable(&reference) {
                    return Err(Error::invalid(format!(
                        "service {}: {} is not a file of at most 1 MiB: remove `uid`, `gid` and `mode`",
                        service.name,
                        path.display()
                    )));
                }
                let base = if is_secret { "/run/secrets" } else { "/" };
                service.volumes.push(ServiceVolume {
                    kind: "bind".into(),
                    source: Some(path.display().to_string()),
                    target: mounts::join(
                        base,
                        Path::new(reference.target.as_ref().unwrap_or(&key)),
                    ),
                    read_only: true,
                    ..ServiceVolume::default()
                });
            }
        }
        project.relative_binds.insert(path.clone());
        if is_secret {
            project.secrets.remove(&key);
            secrets.insert(path);
        } else {
            project.configs.remove(&key);
        }
    }
    Ok(secrets)
}

/// Secrets are excluded from images, so mount each one that a bind mount would have exposed as a Compose
/// secret instead.
pub(super) fn restore_secrets(
    project: &Project,
    service: &Service,
    replacements: &Replacements,
) -> Service {
    let mut new = service.clone();
    for (path, bind) in mounts::binds(project, service) {
        for (rest, source) in secrets_in(project, path) {
            let file = path.join(&rest);
            let is_left_out = match replacements
                .find(&file)
                .or(replacements.find(path))
                .map(|(replacements, _)| &replacements.backing)
            {
                None | Some(MountSource::Image(_)) => true,
                Some(MountSource::Volume { labels, .. }) => !labels.is_empty(),
                Some(MountSource::Path) => false,
            };
            let target = mounts::join(&bind.target, &rest);
            let hides = |other: &ServiceVolume| {
                Path::new(&target).starts_with(&other.target)
                    && other.target.len() > bind.target.len()
            };
            if is_left_out && !service.volumes.iter().any(hides) {
                new.volumes.retain(|mount| mount.target != target);
                new.secrets.push(FileReference {
                    source,
                    target: Some(target),
                    ..FileReference::default()
                });
            }
        }
    }
    new
}

/// Gives small secrets and configs the owner and mode of their files. For a single host, also embeds their
/// content.
pub(super) async fn send_small_files(
    project: &mut Project,
    server: &ServerState,
    as_root: bool,
) -> Result<()> {
    for (is_secret, key, path) in source_files(project) {
        let is_granted = |service: &mut Service| {
            file_references(service, is_secret)
                .iter()
                .any(|reference| reference.source == key)
        };
        let on_host = !server.options.cluster;
        if !project.services.values_mut().any(is_granted)
            || on_host && server.inspect("", &path, false).await?.kind.has_content()
        {
            continue;
        }
        let describe = || format!("read {}", path.display());
        let (metadata, content) = (
            path.metadata().context(describe)?,
            std::fs::read(&path).context(describe)?,
        );
        let id = |id: u32| Some(if as_root { 0 } else { id }.to_string());
        let attributes = (
            id(os::owner(&metadata).0),
            id(os::owner(&metadata).1),
            Some(format!("{:o}", os::mode(&metadata) & 0o777)),
        );
        for service in project.services.values_mut() {
            for reference in file_references(service, is_secret)
                .iter_mut()
                .filter(|reference| reference.source == key && is_bind_mountable(reference))
            {
                (reference.uid, reference.gid, reference.mode) = attributes.clone();
            }
            if on_host && is_granted(service) {
                mounts::add_version(service, &content);
                mounts::add_version(service, &serde_json::to_vec(&attributes)?);
            }
        }
        let sources = if is_secret {
            &mut project.secrets
        } else {
            &mut project.configs
        };
        if let Some(source) = sources.get_mut(&key).filter(|_| on_host) {
            source.file_content = Some(Content(content));
        }
    }
    Ok(())
}

/// A cluster has no empty secrets, so they become configs.
pub(super) fn replace_empty_secrets(project: &mut Project) {
    for (is_secret, key, path) in source_files(project) {
        if !is_secret || !path.metadata().is_ok_and(|metadata| metadata.len() == 0) {
            continue;
        }
        let config = format!("empty-secret-{key}");
        let source = project.secrets.remove(&key).unwrap_or_default();
        project.configs.insert(
            config.clone(),
            FileSource {
                name: None,
                ..source
            },
        );
        for service in project.services.values_mut() {
            let taken = service
                .secrets
                .extract_if(.., |reference| reference.source == key);
            service.configs.extend(taken.map(|reference| FileReference {
                source: config.clone(),
                target: Some(mounts::join(
                    "/run/secrets",
                    Path::new(reference.target.as_ref().unwrap_or(&key)),
                )),
                ..reference
            }));
        }
    }
}
