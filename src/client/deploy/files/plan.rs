//! Decides which image or volume replaces each project file. Changes nothing on the server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orc_archive::project::{Source, kind};
use orc_base::{Error, Kind, Result, os};
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::stack::position;
use orc_compose::stack::sidecars::with_sidecars;
use orc_host::container::Mount;
use orc_host::swarm::NodeState;
use orc_host::swarm::volumes::{PER_NODE, local_volume};
use orc_host::volume::project_files::{
    PathKind, SEED_LABEL, is_cluster_image, is_project_volume, mounted_image,
};
use orc_terminal::out;

use crate::connection::Connection;
use crate::files::mounts::{self, MountSource, Replacement, Replacements};
use crate::files::server::{Options, ServerState};
use crate::files::transfer::{Placement, Transfer, fingerprint};
use crate::files::{names, placement, secrets};
use crate::target::location::Location;

/// Writable files with these extensions are data, which a local change never replaces.
const DATABASE_EXTENSIONS: [&str; 7] = ["db", "db3", "duckdb", "sqlite", "sqlite3", "rdb", "aof"];

pub(crate) fn is_database(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        DATABASE_EXTENSIONS
            .iter()
            .any(|known| extension.eq_ignore_ascii_case(known))
    })
}

/// Rewrites the mounts of project files that the target does not have, and returns what to send for them.
pub async fn prepare(
    connection: &dyn Connection,
    project: &mut Project,
    up: &Up,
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
    if connection.is_scoped() {
        secrets::replace_empty_secrets(project);
        return Ok(Transfer::default());
    }
    let mut server = ServerState::observe(connection, project, options).await?;
    let mut pairs = server.nodes.windows(2);
    if pairs.any(|pair| pair[0].architecture != pair[1].architecture) {
        server.platforms =
            crate::stack::platforms::project_platforms(connection, project, &server.services)
                .await?;
    }
    let volumes = server.volume_names();
    let is_in_place = server.is_local && !options.cluster;
    if is_in_place
        && !volumes
            .iter()
            .any(|name| names::is_project_volume(project, name))
    {
        return Ok(Transfer::default());
    }
    if !is_supported(&server).await? {
        placement::pin_writers(&server, project);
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
    roots.retain(|root| !mounts::services_mounting(project, root).is_empty());
    let info = connection.host().await?.info().await?;
    let mut planner = Planner {
        project,
        server: &server,
        scale: &up.scale,
        selected: if options.cluster {
            with_sidecars(project, &up.services)?
        } else {
            project.services.keys().cloned().collect()
        },
        as_root: info.security.iter().any(|name| name == "rootless"),
        roots,
        secret_roots,
        chosen: BTreeMap::new(),
        transfer: Transfer {
            cluster: options.cluster,
            ..Transfer::default()
        },
    };
    let replacements = planner.plan_all().await?;
    let Planner {
        transfer, as_root, ..
    } = planner;
    let services = project.services.iter().map(|(name, service)| {
        (
            name.clone(),
            replacements.apply(
                project,
                &secrets::restore_secrets(project, service, &replacements),
            ),
        )
    });
    project.services = services.collect();
    secrets::send_small_files(project, &server, as_root).await?;
    if options.cluster {
        secrets::replace_empty_secrets(project);
    }
    Ok(transfer)
}

/// With a daemon older than 0.3.0, bind sources remain paths on the node. That is an error if deployed
/// services already use sent files.
async fn is_supported(server: &ServerState) -> Result<bool> {
    let error = match placement::nodes_with_path(server, Path::new("/")).await {
        Err(error) if error.kind() == Kind::Unsupported => error,
        // Only a search for existing data needs a response from every node.
        _ => return Ok(true),
    };
    let is_sent = |mount: &Mount| {
        local_volume(mount).is_some_and(is_project_volume)
            || mounted_image(mount).is_some_and(is_cluster_image)
    };
    if server.deployed_mounts().any(is_sent) {
        return Err(error.within("project files need orc 0.3.0 on every node"));
    }
    out::warning(
        "project files are not sent, because the server or a node runs a release before 0.3.0: bind sources are paths on that host until you upgrade it",
    );
    Ok(false)
}

/// The path for a warning, after the file and line of its first mount.
fn with_location(project: &Project, path: &Path) -> String {
    let relative = names::relative_path(project, path);
    let mount = project.services.values().find_map(|service| {
        let index = service
            .volumes
            .iter()
            .position(|mount| mount.source.as_deref().map(Path::new) == Some(path))?;
        Some(format!("services.{}.volumes.{index}: ", service.name))
    });
    position::locate(project, &format!("{}{relative}", mount.unwrap_or_default()))
}

struct Planner<'a> {
    project: &'a Project,
    server: &'a ServerState,
    scale: &'a BTreeMap<String, u64>,
    /// Only the read-only files of these services are needed.
    selected: BTreeSet<String>,
    as_root: bool,
    /// The paths that get a volume.
    roots: BTreeSet<PathBuf>,
    /// The roots that are secrets.
    secret_roots: BTreeSet<PathBuf>,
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
    fn source(&self, path: &Path) -> Source {
        let nested = self.roots.iter().filter(|root| *root != path);
        Source {
            path: os::canonicalize(path).unwrap_or_else(|_| path.to_owned()),
            hidden: nested
                .filter_map(|root| Some(root.strip_prefix(path).ok()?.to_owned()))
                .collect(),
            as_root: self.as_root,
            is_layer: false,
        }
    }

    fn replacement(&self, path: &Path, backing: MountSource, is_file: bool) -> Replacement {
        let source = self.source(path);
        Replacement {
            backing,
            file: source
                .path
                .file_name()
                .filter(|_| is_file)
                .unwrap_or_default()
                .into(),
            version: String::new(),
        }
    }

    /// The name and fingerprint of the image of `path`; `None` for a secret.
    async fn image(&mut self, path: &Path) -> Result<Option<(String, String)>> {
        let mut source = self.source(path);
        source.is_layer = true;
        for secret in secrets::secrets_in(self.project, path).into_keys() {
            if secret == Path::new("") {
                return Ok(None);
            }
            source.hidden.insert(secret);
        }
        let fingerprint = fingerprint(&source).await?;
        let name = names::image_prefix(self.project) + &fingerprint;
        self.transfer.images.insert(name.clone(), source);
        Ok(Some((name, fingerprint)))
    }

    /// A rollback from another machine must not take missing files for empty directories.
    fn check_checkout(&self, path: &Path) -> Result<()> {
        if self.project.working_dir.is_dir() {
            return Ok(());
        }
        Err(Error::not_found(format!(
            "{} is neither here nor on the server: run this command where the project's files are",
            path.display()
        )))
    }

    async fn plan_read_only(&mut self, path: &Path) -> Result<Option<Replacement>> {
        let (server, client_kind) = (self.server, kind(path)?);
        let cluster = server.options.cluster;
        let remote = server
            .inspect("", path, cluster && !server.is_local)
            .await?;
        if client_kind == PathKind::Missing && !remote.kind.has_content() {
            self.check_checkout(path)?;
        }
        let is_empty = !client_kind.has_content()
            && self.source(path).hidden.is_empty()
            && !remote.kind.has_content();
        if [client_kind, remote.kind].contains(&PathKind::Special)
            || !cluster && (server.is_local || remote.kind.has_content())
            || is_empty && client_kind == PathKind::Missing
        {
            return Ok(Some(self.replacement(path, MountSource::Path, false)));
        }
        let whole = Source {
            hidden: BTreeSet::new(),
            ..self.source(path)
        };
        let differs = !server.is_local
            && remote.kind.has_content()
            && fingerprint(&whole).await.ok() != remote.fingerprint;
        let reason = if differs {
            "the server has its own, which differs".to_owned()
        } else {
            match self.image(path).await {
                Ok(image) => {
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
        self.transfer.warnings.push(format!(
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

    async fn plan_writable(&mut self, root: &Path) -> Result<Option<Replacement>> {
        let (server, project) = (self.server, self.project);
        let (client_kind, remote) = (kind(root)?, server.inspect("", root, false).await?.kind);
        let mut name = names::volume(project, root);
        let is_file =
            client_kind == PathKind::File || !client_kind.has_content() && remote == PathKind::File;
        let is_absent = client_kind == PathKind::Missing && remote == PathKind::Missing;
        let in_place = self.replacement(root, MountSource::Path, false);
        if is_absent && server.volume_node(&name).is_none() {
            self.check_checkout(root)?;
        }
        if [client_kind, remote].contains(&PathKind::Special) || is_absent && !self.may_create(root)
        {
            return Ok(Some(in_place));
        }
        if self.is_per_node(root) {
            return self.plan_per_node(root).await;
        }
        let mut version = String::new();
        if self.is_versioned(root) {
            version = match fingerprint(&self.source(root)).await {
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
        if server.volume_node(&copy).is_some() {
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
            && is_on_server
            && (is_bind || server.volume_node(&name).is_none())
        {
            return Ok(Some(in_place));
        }
        let planned = self.place_volume(root, name, copy, is_on_server).await?;
        let store = volume(planned.name.clone());
        let node = planned
            .move_to
            .as_deref()
            .map_or(planned.node.clone(), |node| server.node_key(node));
        let is_shared = server.is_local && node.is_empty() && self.is_bound(&planned, root);
        if version.is_empty() && client_kind.has_content() && !is_shared {
            self.transfer.warnings.push(format!(
                "{} is writable, so its data stays in volume {} and local changes are not sent: mount it with `:ro` to send them",
                with_location(project, root),
                planned.name
            ));
        } else if server.nodes.len() > 1 && planned.attach.path.is_some() {
            self.transfer.warnings.push(format!(
                "{} is writable, so its services stay on node {}",
                with_location(project, root),
                server.node_name(&node)
            ));
        }
        let is_down = server
            .nodes
            .iter()
            .all(|candidate| candidate.name != planned.node || candidate.state != NodeState::Ready);
        if planned.node.is_empty() || !is_down || server.volume_node(&planned.name).is_none() {
            self.transfer.volumes.push(planned);
        }
        self.chosen.insert(names::volume(project, root), node);
        Ok(Some(Replacement {
            version,
            ..self.replacement(root, store, is_file)
        }))
    }

    /// Whether the local volume is a bind of the path itself.
    fn is_bound(&self, planned: &Placement, root: &Path) -> bool {
        let mut local = self.server.local_volumes.iter();
        planned.attach.path.is_some()
            || local.any(|local| local.name == planned.name && root.starts_with(&local.mountpoint))
    }

    /// Picks the existing volume `name`, else a node's own copy of the path, else a new volume `copy` seeded
    /// with the client's files.
    async fn place_volume(
        &self,
        root: &Path,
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
        let allowed =
            placement::allowed_nodes(server, self.project, root, &pinning_roots, &self.chosen)?;
        // A bind-mounted file cannot be moved, but the client has the same file.
        let can_copy = |node: &String| {
            server.is_local
                && node.is_empty()
                && root.is_file()
                && !allowed.is_empty()
                && !allowed.contains(node)
        };
        if let Some(node) = server
            .volume_node(&name)
            .filter(|node| name == copy || !can_copy(node))
        {
            return Ok(self.existing_placement(&name, &node, root));
        }
        let owner = placement::data_node(server, root, &allowed)
            .await?
            .or_else(|| is_on_server.then(String::new));
        if let Some(node) = owner.filter(|node| !can_copy(node)) {
            let stays =
                allowed.contains(&node) || root.is_file() || !server.binding_nodes(root).is_empty();
            let move_to = allowed
                .first()
                .filter(|_| !stays)
                .map(|node| server.node_name(node).to_owned());
            return Ok(Placement {
                move_to,
                ..self.bind_placement(&name, &node, root)
            });
        }
        let node = allowed.first().ok_or_else(|| {
            Error::conflict(format!(
                "no ready node meets the placement constraints of all services that mount {}",
                names::relative_path(self.project, root)
            ))
        })?;
        // Unreadable or oversized files are reported before anything changes.
        let source = self.source(root);
        fingerprint(&source).await?;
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
                && kind(path).is_ok_and(|kind| !kind.has_content())
            {
                planned.attach.directories.push(os::to_slash(rest));
            }
        }
        planned
    }

    fn bind_placement(&self, name: &str, node: &str, root: &Path) -> Placement {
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
        self.secret_roots.contains(root) || root.is_file() && !is_database(root)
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
            self.scale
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
            let Some((seed, fingerprint)) = self.image(root).await? else {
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
            self.transfer.warnings.push(format!(
                "{} is writable and its tasks may run on several nodes, so each node writes to its own copy",
                with_location(self.project, root)
            ));
            seed
        };
        let labels = [(SEED_LABEL.into(), seed), (PER_NODE.into(), "true".into())].into();
        Ok(Some(self.replacement(
            root,
            MountSource::Volume { name, labels },
            root.is_file(),
        )))
    }
}

fn volume(name: String) -> MountSource {
    MountSource::Volume {
        name,
        labels: BTreeMap::new(),
    }
}
