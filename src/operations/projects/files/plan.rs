//! Decides which image or volume replaces each project file. Changes nothing on the server.

mod directory;
mod writable;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_base::{Kind, Result};
use orc_compose::model::Project;
use orc_compose::model::paths::Tree;
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::data::{Inventory, overlaps};
use orc_compose::stack::sidecars::with_sidecars;
use orc_host::volume::project_files::{DIRECTORY_LABEL, PathKind, PathState};

use crate::files::mounts::{self, MountSource, Replacement, Replacements};
use crate::files::names::with_location;
use crate::files::server::{Options, ServerState};
use crate::files::transfer::Transfer;
use crate::files::{names, recorded, secrets};
use crate::world::World;

/// Rewrites the mounts of project files that the target does not have, and returns what to send for them.
pub(crate) async fn prepare(
    world: &World,
    project: &mut Project,
    up: &Up,
    data: &Inventory,
    location: Location,
) -> Result<Transfer> {
    let options = Options {
        cluster: location == Location::Cluster,
        allow_empty: up.allow_empty_volumes,
    };
    if project.relative_binds.is_empty() && !secrets::has_files(project) {
        return Ok(Transfer::default());
    }
    // Small read-only files become configs, and Pod Security admission checks the other bind mounts.
    if world.is_scoped() {
        secrets::replace_empty_secrets(project);
        return Ok(Transfer::default());
    }
    let mut server = ServerState::observe(world, project, options).await?;
    let mut pairs = server.nodes.windows(2);
    if pairs.any(|pair| pair[0].architecture != pair[1].architecture) {
        server.platforms =
            crate::stack::platforms::project_platforms(world, project, &server.services).await?;
    }
    let volumes = server.volume_names();
    let directories = recorded::take_directories(project);
    recorded::forget_missing(&*world.host, &server, project).await?;
    let is_in_place = server.is_local
        && !options.cluster
        && project
            .services
            .values()
            .all(|service| service.sent.is_empty());
    let has_moved = |root: &PathBuf| {
        data.path_of(project, root)
            .is_some_and(|path| path != *root)
    };
    if is_in_place
        && !project.remote.is_cached
        && !mounts::writable_roots(project, BTreeSet::new())
            .iter()
            .any(has_moved)
        && !volumes
            .iter()
            .any(|name| names::is_project_volume(project, name))
    {
        return Ok(Transfer::default());
    }
    let secret_roots = if is_in_place {
        BTreeSet::new()
    } else {
        secrets::bind_mount_large_files(project)?
    };
    let held = volumes
        .into_iter()
        .filter(|name| server.volume_node(name).is_some());
    let mut roots = mounts::writable_roots(
        project,
        held.filter_map(|name| names::volume_path(project, name))
            .collect(),
    );
    roots.extend(secret_roots.iter().cloned());
    for path in mounts::written_by_disabled(project)
        .filter(|path| server.is_local && !project.paths.is_file(path))
    {
        if !roots.iter().any(|root| path.starts_with(root)) {
            roots.insert(path.to_owned());
        }
    }
    roots.retain(|root| {
        !mounts::services_mounting(project, root).is_empty() && !is_recorded(project, root)
    });
    let info = world.host.info().await?;
    let mut planner = Planner {
        world,
        project,
        server: &server,
        up,
        data,
        selected: if options.cluster {
            with_sidecars(project, &up.services)?
        } else {
            project.services.keys().cloned().collect()
        },
        as_root: info.security.iter().any(|name| name == "rootless"),
        roots,
        secret_roots,
        recorded: directories,
        chosen: BTreeMap::new(),
        transfer: Transfer {
            cluster: options.cluster,
            ..Transfer::default()
        },
    };
    let replacements = planner.plan_all().await?;
    let Planner {
        mut transfer,
        as_root,
        ..
    } = planner;
    let services = project.services.iter().map(|(name, service)| {
        let replacements = recorded::restore(project, service, replacements.clone());
        transfer.sent.insert(
            name.clone(),
            recorded::capture(project, service, &replacements),
        );
        (
            name.clone(),
            replacements.apply(
                project,
                &secrets::restore_secrets(project, service, &replacements),
            ),
        )
    });
    let services = services.collect();
    transfer.findings =
        recorded::replaced_files(&server, project, &services, &up.scope(project)?, data).await;
    project.services = services;
    secrets::send_small_files(project, &server, as_root, &mut transfer.sent).await?;
    if options.cluster {
        secrets::replace_empty_secrets(project);
    }
    Ok(transfer)
}

/// Whether a rollback restores every mount of `path` from the server's copies.
fn is_recorded(project: &Project, path: &Path) -> bool {
    let mounts = project.services.values().flat_map(|service| {
        let own = mounts::binds(project, service).filter(|(source, _)| *source == path);
        own.map(|(_, mount)| service.sent.contains_key(&mount.target))
    });
    mounts.reduce(|all, one| all && one) == Some(true)
}

/// What the server has at the path of a read-only source, if that is not the client's directory.
#[derive(PartialEq)]
enum OwnCopy {
    None,
    Same,
    /// It differs, and services get the client's.
    Outdated,
    /// It may differ, and services get it. With the reason, if the user would not expect that.
    Used(Option<String>),
}

struct Planner<'a> {
    world: &'a World,
    project: &'a Project,
    server: &'a ServerState,
    up: &'a Up,
    data: &'a Inventory,
    /// Only the read-only files of these services are needed.
    selected: BTreeSet<String>,
    as_root: bool,
    /// The paths that get a volume.
    roots: BTreeSet<PathBuf>,
    /// The roots that are secrets.
    secret_roots: BTreeSet<PathBuf>,
    /// The versions of writable directories that a revision returns to.
    recorded: BTreeMap<PathBuf, String>,
    /// The node chosen for each root so far, keyed by [`names::volume`].
    chosen: BTreeMap<String, String>,
    transfer: Transfer,
}

impl Planner<'_> {
    async fn plan_all(&mut self) -> Result<Replacements> {
        let mut replacements = Replacements::default();
        for root in self.roots.clone() {
            if let Some(replacement) = self.plan_writable(&root).await? {
                replacements.shared.insert(root, replacement);
            }
        }
        for path in self.sources() {
            let users = mounts::services_mounting(self.project, &path);
            if users.iter().any(|user| self.selected.contains(&user.name))
                && !self.roots.iter().any(|root| path.starts_with(root))
                && !is_recorded(self.project, &path)
                && let Some(replacement) = self.plan_read_only(&path).await?
            {
                replacements.read_only.insert(path, replacement);
            }
        }
        Ok(replacements)
    }

    fn sources(&self) -> BTreeSet<PathBuf> {
        let binds = self
            .project
            .services
            .values()
            .flat_map(|service| mounts::binds(self.project, service));
        binds.map(|(path, _)| path.to_owned()).collect()
    }

    /// The client's copy of `path`, excluding subpaths that have their own volume.
    fn source(&self, path: &Path) -> Tree {
        let nested = self.roots.iter().filter(|root| *root != path);
        Tree {
            path: path.to_owned(),
            hidden: nested
                .filter_map(|root| Some(root.strip_prefix(path).ok()?.to_owned()))
                .collect(),
            as_root: self.as_root,
            is_layer: false,
        }
    }

    fn replacement(&self, path: &Path, backing: MountSource, is_file: bool) -> Replacement {
        let real_path = self.project.paths.real_path(path);
        Replacement {
            backing,
            file: real_path
                .file_name()
                .filter(|_| is_file)
                .unwrap_or_default()
                .into(),
            version: String::new(),
            copy: None,
        }
    }

    /// The name and fingerprint of the image of `path`; `None` for a secret.
    fn image(&mut self, path: &Path) -> Result<Option<(String, String)>> {
        let mut source = self.source(path);
        source.is_layer = true;
        for secret in secrets::secrets_in(self.project, path).into_keys() {
            if secret == Path::new("") {
                return Ok(None);
            }
            source.hidden.insert(secret);
        }
        let fingerprint = self.project.paths.fingerprint(&source)?;
        let name = names::image_prefix(self.project) + &fingerprint;
        self.transfer.images.insert(name.clone(), source);
        Ok(Some((name, fingerprint)))
    }

    /// Whether a container, another project or a service of an inactive profile writes to a read-only source.
    fn has_other_writer(&self, path: &Path, remote: &PathState) -> bool {
        let mut volumes = self.server.local_volumes.iter();
        let is_bound = volumes.any(|volume| {
            !names::is_project_volume(self.project, &volume.name)
                && volume
                    .labels
                    .get(DIRECTORY_LABEL)
                    .is_some_and(|bound| overlaps(path, Path::new(bound)))
        });
        is_bound
            || remote.writer.is_some() && !self.roots.iter().any(|root| root.starts_with(path))
            || mounts::written_by_disabled(self.project).any(|written| {
                written.starts_with(path)
                    && !self.roots.iter().any(|root| written.starts_with(root))
            })
    }

    /// What a service only reads is what the client has, unless the server is where it comes from.
    async fn compare_with_server(&self, path: &Path, remote: &PathState) -> Result<OwnCopy> {
        let (server, paths) = (self.server, &self.project.paths);
        if server.is_local || !remote.kind.has_content() {
            return Ok(OwnCopy::None);
        }
        let stat = paths.stat(path);
        let is_servers = !paths.kind(path)?.has_content()
            || stat.is_on_windows
            || self.up.rollback
            || self.up.is_restore;
        if is_servers && !server.options.cluster {
            return Ok(OwnCopy::Used(None));
        }
        let local = paths.fingerprint(&Tree {
            hidden: BTreeSet::new(),
            ..self.source(path)
        });
        let mut own = remote.fingerprint.clone();
        if !server.options.cluster && local.is_ok() && paths.missing().is_empty() {
            own = server.inspect("", path, true).await?.fingerprint;
        }
        Ok(match local {
            Ok(local) if own.as_ref() == Some(&local) => OwnCopy::Same,
            _ if is_servers => OwnCopy::Used(None),
            Err(error) => OwnCopy::Used(Some(error.to_string())),
            Ok(_) if self.has_other_writer(path, remote) => {
                OwnCopy::Used(Some("something on the server writes to it".into()))
            }
            // Such as `.gitkeep`, in place of certificates that only the server has.
            Ok(_) if !stat.has_visible_files => {
                OwnCopy::Used(Some("it has only hidden files here".into()))
            }
            Ok(_) => OwnCopy::Outdated,
        })
    }

    async fn plan_read_only(&mut self, path: &Path) -> Result<Option<Replacement>> {
        let (server, client_kind) = (self.server, self.project.paths.kind(path)?);
        let cluster = server.options.cluster;
        let remote = server
            .inspect("", path, cluster && !server.is_local)
            .await?;

        let is_empty = !client_kind.has_content()
            && self.source(path).hidden.is_empty()
            && !remote.kind.has_content();
        let is_on_host = !cluster && !self.project.remote.is_cached;
        let in_place = self.replacement(path, MountSource::Path, false);
        if [client_kind, remote.kind].contains(&PathKind::Special)
            || is_on_host && server.is_local
            || is_empty && client_kind == PathKind::Missing
        {
            return Ok(Some(in_place));
        }
        let own_copy = self.compare_with_server(path, &remote).await?;
        if is_on_host && matches!(own_copy, OwnCopy::Same | OwnCopy::Used(_)) {
            if let OwnCopy::Used(Some(reason)) = own_copy {
                self.world.warn_once(format!(
                    "{} is not sent, so its services read the server's own: {reason}",
                    with_location(self.project, path)
                ));
            }
            return Ok(Some(in_place));
        }
        if own_copy == OwnCopy::Outdated {
            self.world.warn_once(format!(
                "{} differs from the server's {}, which is not used: to mount that one, write its absolute path",
                with_location(self.project, path),
                path.display()
            ));
        }
        let reason = if let OwnCopy::Used(reason) = own_copy {
            reason.unwrap_or("the server has its own, which differs".into())
        } else {
            match self.image(path) {
                Ok(image) => {
                    if self.has_other_writer(path, &remote) {
                        self.world.warn_once(format!(
                            "{} is sent as a copy, so its services do not see what others write to it: share a named volume, or remove `:ro`",
                            with_location(self.project, path)
                        ));
                    }
                    return Ok(image.map(|(name, _)| {
                        self.replacement(
                            path,
                            MountSource::Image(name),
                            client_kind == PathKind::File,
                        )
                    }));
                }
                Err(error)
                    if server.is_local
                        && matches!(error.kind(), Kind::Denied | Kind::Exhausted) =>
                {
                    error.to_string()
                }
                Err(error) => return Err(error),
            }
        };
        self.world.warn_once(format!(
            "{} is not sent, so its services run only on the node that has it: {reason}",
            with_location(self.project, path)
        ));
        let name = names::volume(self.project, path);
        if server.volume_node(&name).is_none() {
            self.transfer
                .volumes
                .push(self.bind_placement(&name, "", path));
        }
        let mut replacement = self.replacement(path, volume(name), remote.kind == PathKind::File);
        replacement.version = remote.fingerprint.unwrap_or_default();
        Ok(Some(replacement))
    }
}

fn volume(name: String) -> MountSource {
    MountSource::Volume {
        name,
        labels: BTreeMap::new(),
    }
}
