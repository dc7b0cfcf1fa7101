//! Converts between the replacements of project files and what a revision records about them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Kind, Result};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::record::SentFile;
use orc_compose::record::data::{DataSource, Inventory};
use orc_compose::stack::position::locate;
use orc_compose::state::target::optional;
use orc_host::Host;
use orc_host::swarm::volumes::PER_NODE;
use orc_host::volume::project_files::{FILE_VOLUME, SEED_LABEL, required_images};

use crate::data::policy::{Finding, Hazard};
use crate::files::mounts::{self, MountSource, Replacement, Replacements};
use crate::files::secrets;
use crate::files::server::ServerState;

/// The copies of configuration and code among a service's replacements. Data is never rolled back.
pub(super) fn capture(
    project: &Project,
    service: &Service,
    replacements: &Replacements,
) -> BTreeMap<String, SentFile> {
    let sent = mounts::binds(project, service).filter_map(|(path, mount)| {
        let Replacement {
            backing,
            file,
            version,
            copy,
        } = replacements.find(path)?.0.clone();
        let sent = match backing {
            _ if let Some((name, version)) = copy => SentFile::Volume {
                name,
                file,
                version,
                seed: None,
                is_directory: true,
            },
            MountSource::Image(name) => SentFile::Image {
                name,
                file,
                secrets: secrets::secrets_of_mount(project, service, path, &mount.target),
            },
            MountSource::Volume { name, mut labels } if name.contains(FILE_VOLUME) => {
                SentFile::Volume {
                    name,
                    file,
                    version,
                    seed: labels.remove(SEED_LABEL),
                    is_directory: false,
                }
            }
            _ => return None,
        };
        Some((mount.target.clone(), sent))
    });
    sent.collect()
}

/// Removes the versions of writable directories from a revision's project, and returns them by the path that is mounted.
pub(super) fn take_directories(project: &mut Project) -> BTreeMap<PathBuf, String> {
    let mut versions = BTreeMap::new();
    for service in project.services.values_mut() {
        for mount in &service.volumes {
            if let Some(SentFile::Volume {
                version,
                is_directory: true,
                ..
            }) = service.sent.get(&mount.target)
            {
                versions.extend(
                    mount
                        .source
                        .as_ref()
                        .map(|path| (path.into(), version.clone())),
                );
                service.sent.remove(&mount.target);
            }
        }
    }
    versions
}

/// `replacements` with the copies that the service's revision ran.
pub(super) fn restore(
    project: &Project,
    service: &Service,
    mut replacements: Replacements,
) -> Replacements {
    for (path, mount) in mounts::binds(project, service) {
        let (backing, file, version) = match service.sent.get(&mount.target).cloned() {
            Some(SentFile::Image { name, file, .. }) => {
                (MountSource::Image(name), file, String::new())
            }
            Some(SentFile::Volume {
                name,
                file,
                version,
                seed,
                is_directory: _,
            }) => {
                let labels = seed
                    .into_iter()
                    .flat_map(|seed| [(SEED_LABEL.into(), seed), (PER_NODE.into(), "true".into())]);
                (
                    MountSource::Volume {
                        name,
                        labels: labels.collect(),
                    },
                    file,
                    version,
                )
            }
            _ => continue,
        };
        replacements.read_only.insert(
            path.to_owned(),
            Replacement {
                backing,
                file,
                version,
                copy: None,
            },
        );
    }
    replacements
}

/// Drops the copies that the server no longer has, so that the checkout takes their place.
pub(super) async fn forget_missing(
    host: &dyn Host,
    server: &ServerState,
    project: &mut Project,
) -> Result<()> {
    let specs = server
        .services
        .iter()
        .flat_map(orc_host::swarm::Service::current_and_previous_specs);
    let on_nodes = BTreeSet::from_iter(specs.flat_map(|task| required_images(&task.container)));
    let has_image = async |name: &str| match host.inspect_image(name).await {
        Err(error) if error.kind() == Kind::NotFound => Ok(on_nodes.contains(name)),
        found => found.map(|_| true),
    };
    for service in project.services.values_mut() {
        for (target, sent) in service.sent.clone() {
            let exists = match &sent {
                SentFile::Image { name, .. } => has_image(name).await?,
                SentFile::Volume {
                    seed: Some(seed), ..
                } => server.options.cluster && has_image(seed).await?,
                SentFile::Volume { name, .. } => server.volume_node(name).is_some(),
                SentFile::Config { .. } => true,
            };
            if !exists {
                service.sent.remove(&target);
            }
        }
    }
    Ok(())
}

/// The writable files whose deployed copies the rewritten `services` no longer mount.
pub(super) async fn replaced_files(
    server: &ServerState,
    project: &Project,
    services: &BTreeMap<String, Service>,
    scope: &BTreeSet<String>,
    data: &Inventory,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for mount in data
        .mounts
        .iter()
        .filter(|mount| scope.contains(&mount.service))
    {
        let (service, target) = (&mount.service, &mount.target);
        let mut new = services
            .get(service)
            .into_iter()
            .flat_map(|service| &service.volumes);
        let new = new
            .find(|new| new.target == *target && !new.read_only)
            .and_then(|new| new.source.as_ref());
        if let (DataSource::Volume(name), Some(new), Some(node)) =
            (&mount.source, new, mount.nodes.first())
            && name.contains(FILE_VOLUME)
            && !name.ends_with(new)
        {
            let is_intact = optional(is_unwritten(server, node, name, mount.subpath.as_deref()))
                .await
                .unwrap_or(false);
            let text = format!(
                "services.{service}.volumes: {target} is replaced, and anything that the service wrote to it is left behind in {mount}"
            );
            findings.push(Finding::new(
                if is_intact {
                    Hazard::Replaced
                } else {
                    Hazard::LeftBehind
                },
                locate(project, &text),
            ));
        }
    }
    findings
}

/// The name of a file's volume ends with the fingerprint of what was sent.
async fn is_unwritten(
    server: &ServerState,
    node: &str,
    volume: &str,
    file: Option<&str>,
) -> Result<bool> {
    let directory = server
        .membership
        .node_daemon(node)
        .await?
        .inspect_volume(volume)
        .await?
        .mountpoint;
    let state = server
        .inspect(
            node,
            &Path::new(&directory).join(file.unwrap_or_default()),
            true,
        )
        .await?;
    Ok(state
        .fingerprint
        .is_some_and(|current| volume.ends_with(&current)))
}
