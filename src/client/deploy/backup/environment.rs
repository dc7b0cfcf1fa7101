//! Fits the snapshot of a project to another environment, which keeps its own definition, code and secrets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use orc_archive::project::kind;
use orc_base::{Error, Result, os};
use orc_compose::load::files::{join, relative};
use orc_compose::model::Project;
use orc_compose::record::data::{DataSource, overlaps};
use orc_compose::record::paths::{is_database, written_volumes};
use orc_compose::state::labels;
use orc_compose::state::replicas::Replicas;
use orc_host::backup::{Item, ItemKind, ProjectDefinition, Scope};
use orc_host::swarm::STACK;
use orc_host::volume::VolumeSpec;
use orc_terminal::out;
use serde_json::Value;

use crate::backup::directory::ProjectDirectory;
use crate::backup::session::Session;
use crate::context::ProjectContext;
use crate::protection::settings;
use crate::submit::tracked::is_placeholder;
use crate::worktree::settings::is_shared;

/// Lists the bind sources that clones have filled, which are therefore data.
const CLONED_PATHS: &str = "./.orc/cloned";

/// Fails if the two are one project, or write to the same place.
pub async fn check_separate(
    original: &ProjectContext<'_>,
    copy: &ProjectContext<'_>,
) -> Result<()> {
    let id = original.record_or_empty().await?.id;
    // Two managers of a cluster have the same record.
    let seen = copy
        .connection
        .projects()
        .await?
        .record(&original.project.name, copy.location)
        .await;
    let is_same_server = original.host.info().await?.id == copy.host.info().await?.id
        || !id.is_empty() && seen.is_ok_and(|record| record.id == id);
    let own = copy.project;
    if is_same_server && own.name == original.project.name {
        return Err(Error::invalid(format!(
            "both are project {} on the same daemon: give the environment another `project_name` or `context`",
            own.name
        )));
    }
    let identity = os::file_id(&own.working_dir.metadata()?);
    let mut is_same_disk = identity.is_some();
    for context in [original, copy] {
        let storage = context.connection.storage().await?;
        is_same_disk &= storage.directory_identity(&own.working_dir).await? == identity;
    }
    let mounts = own.services.values().flat_map(|service| &service.volumes);
    let binds = mounts.filter(|mount| mount.kind == "bind" && !mount.read_only);
    let devices = own
        .volumes
        .values()
        .filter_map(|volume| volume.driver_opts.get("device"));
    let paths = binds
        .filter_map(|mount| mount.source.as_ref())
        .chain(devices)
        .map(Path::new);
    let real = |path: &Path| os::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let is_code = |path: &Path| {
        own.working_dir.starts_with(path)
            || !is_data(own, path) && git_lists(path, &[]) == Some(true)
    };
    let paths = Vec::from_iter(paths.filter(|path| !is_code(path)).map(real));
    let mounted = original.data().await?;
    let shared = mounted
        .iter()
        .map(|mount| mount.place())
        .find(|place| match place {
            DataSource::Path(path) => {
                (is_same_server || is_same_disk)
                    && path.parent().is_some()
                    && paths.iter().any(|own| overlaps(own, &real(path)))
            }
            DataSource::Volume(name) | DataSource::SharedVolume(name) => {
                is_same_server && written_volumes(own).any(|volume| volume.name == *name)
            }
        });
    Error::all(shared.map(|place| {
        Error::conflict(format!(
            "the clone would write to {place}, which is data of the original: give the environment its own"
        ))
    }))
}

fn cloned_paths(own: &Project) -> BTreeSet<String> {
    let text = std::fs::read_to_string(own.working_dir.join(CLONED_PATHS));
    text.unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Whether `path` is a directory that has only what Git needs to check it out. False in case of doubt.
pub(super) fn has_only_placeholders(path: &Path) -> bool {
    let is_empty = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.is_ok_and(|entry| match entry.file_type() {
            Ok(kind) if kind.is_dir() => has_only_placeholders(&entry.path()),
            _ => entry.file_name().to_str().is_some_and(is_placeholder),
        })
    };
    std::fs::read_dir(path).is_ok_and(|mut entries| entries.all(is_empty))
}

/// Whether `git ls-files` finds more than placeholders at `path`. `None` outside a repository.
fn git_lists(path: &Path, flags: &[&str]) -> Option<bool> {
    // It may be a repository of its own, or a directory that only a container's user can enter.
    let output = path.ancestors().take(2).find_map(|directory| {
        let mut git = Command::new("git");
        git.current_dir(directory).args([
            "-c",
            "core.fsmonitor=",
            "--literal-pathspecs",
            "ls-files",
        ]);
        git.args(flags).arg(path).output().ok()
    })?;
    output.status.success().then(|| {
        !String::from_utf8_lossy(&output.stdout)
            .lines()
            .all(is_placeholder)
    })
}

/// A writable bind mount may also be the user's code.
pub(crate) fn is_data(own: &Project, path: &Path) -> bool {
    !own.working_dir.starts_with(path)
        && (kind(path).is_ok_and(|kind| !kind.has_content())
            || cloned_paths(own).contains(&relative(&own.working_dir, path))
            || git_lists(path, &["--cached", "--others", "--exclude-standard"]) == Some(false))
}

/// Points each item of the snapshot at its place in `own`, and drops those that have none.
pub fn rewrite(snapshot: &mut Session, own: &Project) -> Result<()> {
    let Scope::Project(original) = snapshot.manifest.scope.clone() else {
        return Err(Error::invalid("not a project"));
    };
    let mapping = Mapping {
        original: &original,
        replicas: serde_json::from_value(snapshot.manifest.replicas.take())?,
        own,
    };
    let (mut paths, mut volumes) = (cloned_paths(own), BTreeSet::new());
    let (mut places, mut copies) = (Vec::new(), Vec::new());
    snapshot.retain_items(|item| {
        let is_code = original
            .paths
            .get(&item.title())
            .is_some_and(|path| !path.writable);
        if is_code || item.source().is_none() {
            return false;
        }
        let (title, source) = (item.title(), mapping.source(item));
        match mapping.place(item, &mut paths) {
            Ok(kind) => item.kind = kind,
            Err(reason) => {
                if let Some(title) = mapping.missed(item) {
                    out::warning(&format!("{title} is not copied: {reason}"));
                }
                return false;
            }
        }
        let place = if let ItemKind::Volume { spec, .. } = &item.kind {
            volumes.insert(spec.name.clone());
            DataSource::Volume(spec.name.clone())
        } else {
            DataSource::Path(join(&own.working_dir, &item.title()))
        };
        copies.extend(source.map(|source| (source, place.clone())));
        places.push((title, place));
        true
    });
    check_distinct(&places)?;
    out::warnings(&mapping.missed_mounts(&copies));
    if snapshot.manifest.items.is_empty() {
        return Err(Error::not_found(format!(
            "project {} has no data for this environment",
            original.name
        )));
    }
    if !paths.is_empty() {
        let directory = ProjectDirectory(&own.working_dir);
        let file = directory.path(CLONED_PATHS);
        directory.create_parent(&file)?;
        std::fs::write(file, Vec::from_iter(paths).join("\n"))?;
    }
    let mut replicas = Replicas::new();
    for (service, mut all) in mapping.replicas.clone() {
        all.retain_mut(|replica| {
            replica.volumes.retain(|_, name| {
                *name = mapping.rename(name);
                volumes.contains(name)
            });
            !replica.volumes.is_empty()
        });
        replicas.extend((!all.is_empty()).then(|| (mapping.rename(&service), all)));
    }
    let mut definition = settings::describe(own, original.cluster)?;
    definition.files.clear();
    let manifest = &mut snapshot.manifest;
    manifest.scope = Scope::Project(definition.into());
    manifest.replicas = serde_json::to_value(replicas)?;
    manifest.digests.clear();
    Ok(())
}

/// One copy would replace the other. The same item may come from several nodes.
fn check_distinct(places: &[(String, DataSource)]) -> Result<()> {
    for (index, (first, place)) in places.iter().enumerate() {
        let clash = places[..index].iter().find(|(second, other)| {
            first != second
                && match (place, other) {
                    (DataSource::Path(one), DataSource::Path(other)) => overlaps(one, other),
                    _ => place == other,
                }
        });
        if let Some((second, other)) = clash {
            return Err(Error::conflict(format!(
                "{first} would be copied to {place}, and {second} to {other}: give each a place of its own"
            )));
        }
    }
    Ok(())
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

struct Mapping<'a> {
    original: &'a ProjectDefinition,
    replicas: Replicas,
    own: &'a Project,
}

impl Mapping<'_> {
    fn rename(&self, name: &str) -> String {
        super::clone::rename(name, &self.original.name, &self.own.name)
    }

    /// The item's `source` in the original's Compose file. An anonymous volume has none.
    fn source(&self, item: &Item) -> Option<String> {
        let ItemKind::Volume { spec, .. } = &item.kind else {
            return Some(item.title());
        };
        let (key, _) = members(&self.original.compose["volumes"])
            .find(|(_, volume)| volume["name"] == spec.name)?;
        Some(key.clone())
    }

    /// Where a service of the original mounts the item.
    fn targets(&self, item: &Item, service: &str) -> Vec<&str> {
        match (self.source(item), &item.kind) {
            (None, ItemKind::Volume { spec, .. }) => {
                let replicas = self
                    .replicas
                    .get(&format!("{}_{service}", self.original.name));
                let volumes = replicas
                    .into_iter()
                    .flatten()
                    .flat_map(|replica| &replica.volumes);
                volumes
                    .filter(|(_, name)| **name == spec.name)
                    .map(|(target, _)| &**target)
                    .collect()
            }
            (source, _) => {
                let mounts = self.original.compose["services"][service]["volumes"].as_array();
                let mounts = mounts
                    .into_iter()
                    .flatten()
                    .filter(|mount| mount["source"].as_str() == source.as_deref());
                mounts
                    .filter_map(|mount| mount["target"].as_str())
                    .collect()
            }
        }
    }

    /// What to call an item that is not copied. `None` for an anonymous volume of a service that the copy does not have.
    fn missed(&self, item: &Item) -> Option<String> {
        let mut services = members(&self.original.compose["services"]).map(|(name, _)| name);
        let user = services.find_map(|name| Some((name, *self.targets(item, name).first()?)));
        match user.filter(|_| self.source(item).is_none()) {
            None => Some(item.title()),
            Some((service, target)) => (self.own.services.contains_key(service)
                || self.own.disabled.contains_key(service))
            .then(|| format!("the anonymous volume of service {service} at {target}")),
        }
    }

    /// Warnings about the mounts that will not show what they show in the original, although that is part of one of `copies`.
    fn missed_mounts(&self, copies: &[(String, DataSource)]) -> Vec<String> {
        let full = |place: &DataSource, rest: &Path| match place {
            DataSource::Path(path) => path.join(rest),
            DataSource::Volume(name) | DataSource::SharedVolume(name) => Path::new(name).join(rest),
        };
        let mut warnings = Vec::new();
        for service in self.own.services.values() {
            let old = self.original.compose["services"][&service.name]["volumes"].as_array();
            for old in old.into_iter().flatten() {
                let text = |value: &Value| PathBuf::from(value.as_str().unwrap_or_default());
                let shown = text(&old["source"]).join(text(&old["volume"]["subpath"]));
                let found = copies.iter().filter_map(|(source, place)| {
                    Some((source, place, shown.strip_prefix(source).ok()?))
                });
                let (Some((source, place, rest)), Some(new)) = (
                    found.min_by_key(|(.., rest)| rest.components().count()),
                    service
                        .volumes
                        .iter()
                        .find(|new| old["target"] == new.target),
                ) else {
                    continue;
                };
                let key = new.source.as_deref().unwrap_or_default();
                let base = self.own.volumes.get(key).map_or(key, |volume| &volume.name);
                let part = new
                    .volume
                    .as_ref()
                    .and_then(|options| options.subpath.as_deref());
                if old["read_only"] != true
                    && Path::new(base).join(part.unwrap_or_default()) != full(place, rest)
                {
                    warnings.push(format!(
                        "what service {} has at {} is not copied there: all of {source} goes to {place}",
                        service.name, new.target
                    ));
                }
            }
        }
        warnings
    }

    /// What the same service mounts at the same path, or else the volume with the same key. Adds a bind source to `paths`.
    fn place(&self, item: &Item, paths: &mut BTreeSet<String>) -> Result<ItemKind, String> {
        let (own, source) = (self.own, self.source(item));
        let copy = own.worktree.as_ref();
        let mount = own.services.values().find_map(|service| {
            let targets = self.targets(item, &service.name);
            service.volumes.iter().find(|mount| {
                !mount.read_only && mount.source.is_some() && targets.contains(&&*mount.target)
            })
        });
        let is_file = matches!(
            item.kind,
            ItemKind::ProjectPath { is_file: true, .. } | ItemKind::HostPath { is_file: true, .. }
        );
        let key = mount
            .and_then(|mount| mount.source.as_ref())
            .or(source.as_ref());
        if let (Some(path), Some(source)) = (key.map(Path::new), item.source())
            && mount.is_some_and(|mount| mount.kind == "bind")
        {
            let relative = relative(&own.working_dir, path);
            if copy.is_some_and(|copy| !copy.checkout.contains(path)) {
                return Err(format!("{} is outside the worktree", path.display()));
            }
            let is_blank = path.metadata().is_ok_and(|file| file.len() == 0);
            if is_file && !is_database(path) && !is_blank && !paths.contains(&relative) {
                return Err(format!(
                    "{relative} may be a setting or a secret; if it is data, make it an empty file"
                ));
            } else if !(is_data(own, path) || is_file && is_blank) {
                return Err(format!(
                    "{relative} may be code; if it is data, remove it or let Git ignore it"
                ));
            }
            paths.insert(relative.clone());
            return Ok(if own.relative_binds.contains(path) {
                ItemKind::ProjectPath {
                    relative,
                    source,
                    is_file,
                    sent: None,
                }
            } else {
                ItemKind::HostPath {
                    path: os::daemon_path(path),
                    is_file,
                }
            });
        }
        let mut spec = VolumeSpec::default();
        match (
            key.and_then(|key| own.volumes.get_key_value(key)),
            &item.kind,
        ) {
            (Some((_, volume)), _)
                if volume.external
                    || copy.is_some_and(|copy| is_shared(volume, copy))
                    || volume
                        .driver_opts
                        .get("type")
                        .is_some_and(|kind| kind != "none") =>
            {
                return Err(format!(
                    "volume {} is external or a mounted file system, so others may use it",
                    volume.name
                ));
            }
            (Some((key, volume)), _) if !is_file => {
                (spec.name, spec.labels) = (volume.name.clone(), volume.labels.clone());
                (spec.driver, spec.options) = (
                    volume.driver.clone().unwrap_or_default(),
                    volume.driver_opts.clone(),
                );
                spec.labels.insert(labels::VOLUME.into(), key.clone());
            }
            (None, ItemKind::Volume { spec: old, .. })
                if key.is_none()
                    && own
                        .services
                        .keys()
                        .any(|name| !self.targets(item, name).is_empty()) =>
            {
                (spec.name, spec.labels) = (self.rename(&old.name), old.labels.clone());
            }
            _ => return Err("the environment does not write to it".to_owned()),
        }
        spec.labels.insert(labels::PROJECT.into(), own.name.clone());
        if self.original.cluster {
            spec.labels.insert(STACK.into(), own.name.clone());
        }
        Ok(ItemKind::Volume {
            spec,
            anonymous: key.is_none(),
            per_node: matches!(item.kind, ItemKind::Volume { per_node: true, .. }),
            mounted_at: None,
        })
    }
}
