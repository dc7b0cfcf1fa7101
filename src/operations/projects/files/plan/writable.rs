//! Chooses the path or volume of each writable project path, and its node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Kind, Result, os};
use orc_compose::record::data::DataSource;
use orc_compose::record::paths::is_database;
use orc_host::swarm::NodeState;
use orc_host::swarm::volumes::{PER_NODE, local_volume};
use orc_host::volume::Volume;
use orc_host::volume::project_files::{
    DIRECTORY_LABEL, PathKind, REBOUND_LABEL, SEED_LABEL, code_version, mounted_image,
};

use crate::files::mounts::{self, MountSource, Replacement};
use crate::files::names::with_location;
use crate::files::plan::Planner;
use crate::files::transfer::Placement;
use crate::files::{checkouts, names, placement};

impl Planner<'_> {
    pub(super) async fn plan_writable(&mut self, root: &Path) -> Result<Option<Replacement>> {
        let (server, project) = (self.server, self.project);
        let mut name = names::volume(project, root);
        let bind = server
            .local_volumes
            .iter()
            .find(|local| local.name == name && !local.owns_data());
        let known = self
            .data
            .path_of(project, root)
            .filter(|_| bind.is_some() || server.volume_node(&name).is_none());
        let is_in_cache = project.remote.is_cached && known.is_none() && !self.is_versioned(root);
        // A failed release may have bound the volume to a path that no service then mounted.
        let unrecorded = bind
            .filter(|_| server.options.cluster && checkouts::is_chosen(server, project, self.up))
            .map(|bind| self.bound_path(bind, root));
        let is_known = known.is_some();
        let previous = known
            .or(unrecorded)
            .filter(|path| !self.is_same(root, path));
        let path = self.server_path(root, previous.clone(), bind).await?;
        let (client_kind, remote) = (
            project.paths.kind(root)?,
            server.inspect("", &path, false).await?.kind,
        );
        let is_file =
            client_kind == PathKind::File || !client_kind.has_content() && remote == PathKind::File;
        let is_absent = client_kind == PathKind::Missing && remote == PathKind::Missing;
        let backing = if path == root {
            MountSource::Path
        } else {
            MountSource::OtherPath(path.clone())
        };
        let in_place = self.replacement(root, backing, false);

        if [client_kind, remote].contains(&PathKind::Special) || is_absent && !self.may_create(root)
        {
            return Ok(Some(in_place));
        }
        if self.is_per_node(root) {
            return self.plan_per_node(root).await;
        }
        let mut version = String::new();
        if self.is_versioned(root) {
            version = match project.paths.fingerprint(&self.source(root)) {
                // Only the container's user can read it, so this user has not edited it.
                Err(error) if server.is_local && error.kind() == Kind::Denied => String::new(),
                version => version?,
            };
        }
        let copy = if version.is_empty() {
            name.clone()
        } else {
            names::versioned_volume(project, root, &version)
        };
        let is_edited = self.is_edited_since_move(&name, &version).await?;
        if is_edited || server.volume_node(&copy).is_some() {
            name.clone_from(&copy);
        }
        let is_bind = server
            .local_volumes
            .iter()
            .any(|local| local.name == name && !local.owns_data());
        let is_on_server = server.is_local
            || remote.has_content()
            || remote == PathKind::Empty && !client_kind.has_content();
        if !server.options.cluster
            && !is_in_cache
            && is_on_server
            && (is_bind || server.volume_node(&name).is_none())
        {
            self.warn_about_own_copy(root, &path, remote);
            return Ok(Some(in_place));
        }
        let mut planned = self
            .place_volume(
                root,
                (!is_in_cache && !is_edited).then_some(&*path),
                name,
                copy,
                is_on_server,
            )
            .await?;
        let is_config = !version.is_empty();
        if let Some(bind) = bind.filter(|bind| bind.name == planned.name && planned.node.is_empty())
        {
            let is_elsewhere = !self.is_same(&path, &self.bound_path(bind, &path));
            if is_on_server
                && (previous.is_some() && path == root
                    || is_elsewhere && (is_known || self.up.rollback && remote.has_content()))
            {
                (planned.attach.path, planned.attach.rebind) = (Some(path.clone()), true);
            }
            if planned.attach.rebind || bind.labels.contains_key(REBOUND_LABEL) {
                version += &path.to_string_lossy();
            }
        }
        let node = planned
            .move_to
            .as_deref()
            .map_or(planned.node.clone(), |node| server.node_key(node));
        let is_shared = server.is_local && node.is_empty() && self.is_bound(&planned, root);
        let is_down = !planned.node.is_empty()
            && server.nodes.iter().all(|candidate| {
                candidate.name != planned.node || candidate.state != NodeState::Ready
            });
        let (mut sent, mut labels) = (None, BTreeMap::new());
        if !is_config && !is_file && !is_bind && planned.attach.path.is_none() {
            if !is_down {
                sent = self.plan_directory(root, &mut planned).await?;
            }
            if server.options.cluster {
                labels = self.mount_labels(&planned.name, sent.as_ref());
            } else if let Some(sent) = sent.as_ref().filter(|sent| sent.version != sent.first) {
                version += &sent.version;
            }
        }
        let store = MountSource::Volume {
            name: planned.name.clone(),
            labels,
        };
        let stat = project.paths.stat(root);
        if !is_config
            && sent.as_ref().is_none_or(|sent| sent.is_data)
            && client_kind.has_content()
            && stat.has_visible_files
            && !is_shared
            && path == root
            && !self.up.is_restore
        {
            let reason = if is_file || stat.is_replaceable || self.up.rollback {
                ""
            } else {
                " and very large"
            };
            let (shown, volume) = (with_location(project, root), &planned.name);
            let text = if sent
                .as_ref()
                .is_some_and(|sent| code_version(&sent.version).is_some())
            {
                format!(
                    "{shown} has data in volume {volume}, so local changes are sent only for the files that Git tracks"
                )
            } else {
                format!(
                    "{shown} is writable{reason}, so its data stays in volume {volume} and later local changes are not sent: if services only read it, add `:ro` and deploy once with `--allow-empty-volumes`"
                )
            };
            self.world
                .job
                .warn_once(text, &stat.digest.unwrap_or_default());
        } else if server.nodes.len() > 1 && planned.attach.path.is_some() {
            self.world.warn_once(format!(
                "{} is writable, so its services stay on node {}",
                with_location(project, root),
                server.node_name(&node)
            ));
        }
        if !is_down || server.volume_node(&planned.name).is_none() {
            self.transfer.volumes.push(planned);
        }
        self.chosen.insert(names::volume(project, root), node);
        Ok(Some(Replacement {
            version,
            copy: sent.map(|sent| {
                (
                    names::versioned_volume(project, root, &sent.version),
                    sent.version,
                )
            }),
            ..self.replacement(root, store, is_file)
        }))
    }

    /// For a host that already has `root`. Nothing tells whether a service has written what is there.
    fn warn_about_own_copy(&self, root: &Path, path: &Path, remote: PathKind) {
        let stat = self.project.paths.stat(root);
        if !self.server.is_local
            && path == root
            && remote.has_content()
            && stat.kind.is_ok_and(PathKind::has_content)
            && stat.has_visible_files
            && !stat.is_on_windows
            && !self.up.is_restore
        {
            let text = format!(
                "{} is writable and exists on the server, so services use the server's and local changes are not sent: if they only read it, add `:ro` and deploy once with `--allow-empty-volumes`",
                with_location(self.project, root)
            );
            self.world
                .job
                .warn_once(text, &stat.digest.unwrap_or_default());
        }
    }

    /// Whether `volume` is a copy that `volume move` made of another version of the file.
    async fn is_edited_since_move(&self, volume: &str, version: &str) -> Result<bool> {
        let server = self.server;
        let node = server
            .volume_node(volume)
            .filter(|_| server.is_local && !version.is_empty());
        let is_ready = |name: &str| {
            server
                .nodes
                .iter()
                .any(|node| node.name == name && node.state == NodeState::Ready)
        };
        let Some(node) = node.filter(|node| node.is_empty() || is_ready(node)) else {
            return Ok(false);
        };
        let files = server.membership.project_files(&node).await?;
        match files.moved_version(volume).await {
            Err(error) if error.kind() == Kind::NotFound => Ok(false),
            moved => Ok(moved?.is_some_and(|moved| moved != version)),
        }
    }

    /// The server's copy of `root`, which may be that of the `previous` checkout.
    async fn server_path(
        &mut self,
        root: &Path,
        previous: Option<PathBuf>,
        bind: Option<&Volume>,
    ) -> Result<PathBuf> {
        let Some(previous) = previous else {
            return Ok(root.to_owned());
        };
        let is_mounted = self.data.mounts.iter().any(|mount| {
            mount.source == DataSource::Path(previous.clone()) && !mount.service.is_empty()
        });
        let is_config = self.is_versioned(root) && (self.server.is_local || bind.is_none());
        let deployed = self.data.directories.get(&previous).copied();
        let (chosen, warning) = checkouts::choose(
            self.server,
            self.project,
            self.up,
            (root, previous),
            deployed,
            is_config,
        )
        .await?;
        match warning.filter(|_| !is_config || is_mounted) {
            Some(text) if chosen != root => self.world.warn_once(text),
            warning => self.transfer.warnings.extend(warning),
        }
        Ok(chosen)
    }

    /// Whether the local volume is a bind of the path itself.
    fn is_bound(&self, planned: &Placement, root: &Path) -> bool {
        let mut local = self.server.local_volumes.iter();
        planned.attach.path.is_some()
            || local.any(|local| local.name == planned.name && root.starts_with(&local.mountpoint))
    }

    /// Picks the existing volume `name`, else a node's own copy of the path, else a new volume `copy` seeded
    /// with the client's files. `path` is where a node may have its copy.
    async fn place_volume(
        &self,
        root: &Path,
        path: Option<&Path>,
        name: String,
        copy: String,
        is_on_server: bool,
    ) -> Result<Placement> {
        let server = self.server;
        let pinning_roots = self
            .roots
            .iter()
            .filter(|root| !self.is_per_node(root))
            .cloned()
            .collect();
        let allowed = placement::allowed_nodes(
            server,
            self.project,
            &names::volume(self.project, root),
            &pinning_roots,
            &self.chosen,
        )?;
        // A bind-mounted file cannot be moved, but the client has the same file.
        let can_copy = |node: &String| {
            server.is_local
                && node.is_empty()
                && self.project.paths.is_file(root)
                && !allowed.is_empty()
                && !allowed.contains(node)
        };
        if let Some(node) = server
            .volume_node(&name)
            .filter(|node| name == copy || !can_copy(node))
        {
            return Ok(self.existing_placement(&name, &node, root));
        }
        let owner = match path {
            Some(path) => placement::data_node(server, path, &allowed)
                .await?
                .or_else(|| is_on_server.then(String::new)),
            None => None,
        };
        if let Some(node) = owner.filter(|node| !can_copy(node)) {
            let stays = allowed.contains(&node)
                || self.project.paths.is_file(root)
                || !server.binding_nodes(root).is_empty();
            let move_to = allowed
                .first()
                .filter(|_| !stays)
                .map(|node| server.node_name(node).to_owned());
            let mut planned = self.existing_placement(&name, &node, root);
            (planned.attach.path, planned.move_to) = (path.map(Path::to_owned), move_to);
            return Ok(planned);
        }
        let node = allowed.first().ok_or_else(|| {
            Error::conflict(format!(
                "no ready node meets the placement constraints of all services that mount {}",
                names::relative_path(self.project, root)
            ))
        })?;
        // Unreadable or oversized files are reported before anything changes.
        let source = self.source(root);
        self.project.paths.fingerprint(&source)?;
        Ok(Placement {
            seed: Some(source),
            ..self.existing_placement(&copy, node, root)
        })
    }

    fn existing_placement(&self, name: &str, node: &str, root: &Path) -> Placement {
        let mut planned = Placement {
            name: name.to_owned(),
            node: node.to_owned(),
            ..Placement::default()
        };
        for path in self
            .sources()
            .iter()
            .filter(|path| *path != root && self.may_create(path))
        {
            if let Ok(rest) = path.strip_prefix(root)
                && self
                    .project
                    .paths
                    .kind(path)
                    .is_ok_and(|kind| !kind.has_content())
            {
                planned.attach.directories.push(os::to_slash(rest));
            }
        }
        planned
    }

    pub(super) fn bind_placement(&self, name: &str, node: &str, root: &Path) -> Placement {
        let mut planned = self.existing_placement(name, node, root);
        planned.attach.path = Some(root.to_owned());
        planned
    }

    /// Whether a local daemon would create the missing bind source.
    fn may_create(&self, path: &Path) -> bool {
        let mut binds = self
            .project
            .services
            .values()
            .flat_map(|service| mounts::binds(self.project, service));
        binds.all(|(source, mount)| source != path || orc_compose::creates_source(mount))
    }

    /// Whether a local change replaces the server's copy.
    fn is_versioned(&self, root: &Path) -> bool {
        self.secret_roots.contains(root) || self.project.paths.is_file(root) && !is_database(root)
    }

    fn deployed_seed(&self, volume: &str) -> Option<String> {
        let mut mounts = self
            .server
            .deployed_mounts()
            .filter(|mount| local_volume(mount) == Some(volume));
        mounts.find_map(mounted_image).map(str::to_owned)
    }

    fn is_per_node(&self, root: &Path) -> bool {
        if !self.server.options.cluster || self.secret_roots.contains(root) {
            return false;
        }
        let users = mounts::services_mounting(self.project, root);
        let has_replicas = users.iter().any(|service| {
            self.up
                .scale
                .get(&service.name)
                .copied()
                .unwrap_or(service.replicas())
                > 1
        });
        let is_spread = self.server.binding_nodes(root).len() > 1
            || self
                .deployed_seed(&names::volume(self.project, root))
                .is_some();
        users.into_iter().any(placement::needs_several_nodes)
            || has_replicas && (is_spread || self.is_versioned(root))
    }

    /// Each node seeds its own volume from an image, unless it already has the directory.
    async fn plan_per_node(&mut self, root: &Path) -> Result<Option<Replacement>> {
        let mut name = names::volume(self.project, root);
        let seed = if let Some(seed) = self.deployed_seed(&name) {
            seed
        } else {
            let Some((seed, fingerprint)) = self.image(root)? else {
                return Ok(None);
            };
            if self.is_versioned(root) {
                name = names::versioned_volume(self.project, root, &format!("node.{fingerprint}"));
            } else {
                for (node, state) in placement::nodes_with_path(self.server, root).await? {
                    if state.kind.has_content() || self.server.is_local && node.is_empty() {
                        self.transfer
                            .volumes
                            .push(self.bind_placement(&name, &node, root));
                    }
                }
                self.transfer.seeds.insert(seed.clone());
            }
            if let Some(node) = self
                .server
                .volume_node(&name)
                .filter(|node| !node.is_empty())
            {
                self.world.warn_once(format!("{} has its data in volume {name} on node {node}, so tasks on other nodes start from an outdated copy", with_location(self.project, root)));
            }
            self.world.warn_once(format!(
"{} is writable and its tasks may run on several nodes, so each node writes to its own copy",
                with_location(self.project, root)
            ));
            seed
        };
        let labels = [(SEED_LABEL.into(), seed), (PER_NODE.into(), "true".into())].into();
        Ok(Some(self.replacement(
            root,
            MountSource::Volume { name, labels },
            self.project.paths.is_file(root),
        )))
    }

    /// Whether the daemon's `path` is the client's `own`.
    fn is_same(&self, own: &Path, path: &Path) -> bool {
        path == own || self.project.paths.real_path(own) == path
    }

    /// What `bind` shows in place of `path`. The volume of a file is bound to the directory that has it.
    fn bound_path(&self, bind: &Volume, path: &Path) -> PathBuf {
        let file = || {
            Path::new(&bind.mountpoint).join(
                self.project
                    .paths
                    .real_path(path)
                    .file_name()
                    .unwrap_or_default(),
            )
        };
        bind.labels
            .get(DIRECTORY_LABEL)
            .map_or_else(file, PathBuf::from)
    }
}
