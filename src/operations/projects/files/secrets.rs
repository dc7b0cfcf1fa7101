//! Sends secrets and configs with `file:` to a daemon or node that does not have the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::model::paths::Paths;
use orc_compose::model::resources::FileSource;
use orc_compose::model::service::{FileReference, Service, ServiceVolume};
use orc_compose::record::secrets::default_attributes;
use orc_compose::record::{SentFile, SentFiles};
use orc_host::container::{Content, MAX_GIVEN_FILE};

use crate::files::mounts::{self, MountSource, Replacements};
use crate::files::server::ServerState;

/// A revision holds the configs that are text, up to this size in total.
const MAX_RECORDED_BYTES: usize = 128 << 10;

fn is_small_file(project: &Project, path: &Path) -> bool {
    project.paths.small_file(path, MAX_GIVEN_FILE).is_some()
}

/// Whether a local daemon would bind-mount the file, which preserves its owner and mode.
fn is_bind_mountable(reference: &FileReference) -> bool {
    reference.uid.is_none() && reference.gid.is_none() && reference.mode.is_none()
}

/// In a rollback, the copy of a config or of a large secret that its services ran.
pub(crate) fn recorded<'p>(
    project: &'p Project,
    is_secret: bool,
    key: &str,
) -> Option<&'p SentFile> {
    project.services.values().find_map(|service| {
        let references = if is_secret {
            &service.secrets
        } else {
            &service.configs
        };
        service.sent.get(&target(
            is_secret,
            references
                .iter()
                .find(|reference| reference.source == key)?,
        ))
    })
}

fn target(is_secret: bool, reference: &FileReference) -> String {
    let base = if is_secret { "/run/secrets" } else { "/" };
    mounts::join(
        base,
        Path::new(reference.target.as_ref().unwrap_or(&reference.source)),
    )
}

fn file_references(service: &mut Service, is_secret: bool) -> &mut Vec<FileReference> {
    if is_secret {
        &mut service.secrets
    } else {
        &mut service.configs
    }
}

/// The secrets and configs whose files exist or are recorded, and are not encrypted, as `(is_secret, key, path)`.
fn source_files(project: &Project) -> Vec<(bool, String, PathBuf)> {
    let secrets = project.secrets.iter().map(|entry| (true, entry));
    let all = secrets.chain(project.configs.iter().map(|entry| (false, entry)));
    let all = all.filter(|(_, (_, source))| source.decrypted.is_none());
    all.filter_map(|(is_secret, (key, source))| {
        let path = source.file.clone().filter(|path| {
            !source.external && project.paths.exists(path)
                || recorded(project, is_secret, key).is_some()
        })?;
        Some((is_secret, key.clone(), path))
    })
    .collect()
}

/// Whether the project has any secret or config with an existing file.
pub(super) fn has_files(project: &Project) -> bool {
    !source_files(project).is_empty()
        || project
            .secrets
            .values()
            .any(|source| is_empty_file(&project.paths, source))
}

/// The keys of the secrets at or below `path`, by relative path. They are excluded from images.
pub(super) fn secrets_in(project: &Project, path: &Path) -> BTreeMap<PathBuf, String> {
    let inside = |(is_secret, key, file): (bool, String, PathBuf)| {
        let is_small = is_small_file(project, &file);
        let (file, path) = (
            project.paths.stat(&file).real_path?,
            project.paths.stat(path).real_path?,
        );
        let rest = file.strip_prefix(path).ok()?.to_owned();
        (is_secret && is_small).then_some((rest, key))
    };
    source_files(project)
        .into_iter()
        .filter_map(inside)
        .collect()
}

/// Like [`secrets_in`], but a recorded image knows what it lacks.
pub(super) fn secrets_of_mount(
    project: &Project,
    service: &Service,
    path: &Path,
    target: &str,
) -> BTreeMap<PathBuf, String> {
    match service.sent.get(target) {
        Some(SentFile::Image { secrets, .. }) => secrets.clone(),
        _ => secrets_in(project, path),
    }
}

/// Turns directories and large files into bind mounts. Returns the paths of the secrets among them.
pub(super) fn bind_mount_large_files(project: &mut Project) -> Result<BTreeSet<PathBuf>> {
    let mut secrets = BTreeSet::new();
    for (is_secret, key, path) in source_files(project) {
        let recorded = recorded(project, is_secret, &key);
        if recorded.map_or_else(
            || is_small_file(project, &path),
            |sent| matches!(sent, SentFile::Config { .. }),
        ) {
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
                service.volumes.push(ServiceVolume {
                    kind: "bind".into(),
                    source: Some(path.display().to_string()),
                    target: target(is_secret, &reference),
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
        for (rest, source) in secrets_of_mount(project, service, path, &bind.target) {
            let file = path.join(&rest);
            let is_left_out = match replacements
                .find(&file)
                .or(replacements.find(path))
                .map(|(replacements, _)| &replacements.backing)
            {
                None | Some(MountSource::Image(_)) => true,
                Some(MountSource::Volume { labels, .. }) => !labels.is_empty(),
                Some(MountSource::Path | MountSource::OtherPath(_)) => false,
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
    sent: &mut SentFiles,
) -> Result<()> {
    let mut recorded_bytes = 0;
    for (is_secret, key, path) in source_files(project) {
        let is_granted = |service: &mut Service| {
            file_references(service, is_secret)
                .iter()
                .any(|reference| reference.source == key)
        };
        let on_host = !server.options.cluster;
        let recorded = recorded(project, is_secret, &key).cloned();
        if !project.services.values_mut().any(is_granted)
            || on_host
                && recorded.is_none()
                && server.inspect("", &path, false).await?.kind.has_content()
        {
            continue;
        }
        let (content, (uid, gid, mode)) = match recorded {
            Some(SentFile::Config {
                text,
                uid,
                gid,
                mode,
            }) => (text.into_bytes(), (uid, gid, mode)),
            _ => {
                let stat = project.paths.stat(&path);
                let (uid, gid) = if as_root { (0, 0) } else { stat.owner };
                (project.paths.read(&path)?, (uid, gid, stat.mode & 0o777))
            }
        };
        let attributes = (uid.to_string(), gid.to_string(), format!("{mode:o}"));
        let is_also_secret = project
            .secrets
            .values()
            .any(|secret| secret.file.as_ref() == Some(&path));
        for (name, service) in &mut project.services {
            for reference in file_references(service, is_secret)
                .iter_mut()
                .filter(|reference| reference.source == key)
            {
                default_attributes(reference, (uid, gid, mode));
                if !is_secret
                    && !is_also_secret
                    && recorded_bytes + content.len() <= MAX_RECORDED_BYTES
                    && let Ok(text) = String::from_utf8(content.clone())
                {
                    recorded_bytes += text.len();
                    sent.entry(name.clone()).or_default().insert(
                        reference.config_target(),
                        SentFile::Config {
                            text,
                            uid,
                            gid,
                            mode,
                        },
                    );
                }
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

/// The key of the config that stands in for an empty secret.
pub(crate) fn empty_secret_key(key: &str) -> String {
    format!("empty-secret-{key}")
}

fn is_empty_file(paths: &Paths, source: &FileSource) -> bool {
    !source.external
        && match (&source.decrypted, &source.file) {
            (Some(Ok(content)), _) => content.0.is_empty(),
            (None, Some(path)) => paths.exists(path) && paths.stat(path).bytes == 0,
            _ => false,
        }
}

/// A cluster has no empty secrets, so they become configs.
pub(super) fn replace_empty_secrets(project: &mut Project) {
    for (key, source) in project
        .secrets
        .extract_if(.., |_, source| is_empty_file(&project.paths, source))
    {
        let config = empty_secret_key(&key);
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
                target: Some(target(true, &reference)),
                ..reference
            }));
        }
    }
}
