//! Reads all that the [`Planner`] decides by.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Kind, Result, os};
use orc_compose::record::Location;
use orc_compose::record::paths as project_paths;
use orc_compose::state::labels;
use orc_docker_api::sources::is_in_checkout;
use orc_host::backup::{Manifest, ProjectDefinition, Scope};
use orc_host::container::{Container, ContainerFilter, MountPoint};
use orc_host::volume::project_files::PathKind;
use orc_host::volume::snapshot::{Destination, Source};
use orc_terminal::{escape, out};

use crate::backup::directory::ProjectDirectory;
use crate::backup::environment::has_only_placeholders;
use crate::backup::placement::{Plan, Planner, Request};
use crate::context::ProjectContext;

/// Plans a restore, and prints the plan's messages.
pub(in crate::backup) async fn plan(
    request: Request<'_>,
    context: &ProjectContext<'_>,
    definition: &ProjectDefinition,
    manifest: &Manifest,
) -> Result<Plan> {
    let mut plan = Planner::observe(request, context, definition, manifest)
        .await?
        .plan()?;
    for claim in std::mem::take(&mut plan.claims) {
        plan.claims
            .push(claim.check(&*context.connection.objects().await?).await?);
    }
    plan.notes
        .iter()
        .for_each(|note| out::note(&escape::line(note)));
    out::warnings(&plan.warnings);
    Ok(plan)
}

async fn is_deployed(context: &ProjectContext<'_>) -> Result<bool> {
    Ok(match context.location {
        Location::Host => !context.containers(&[]).await?.is_empty(),
        Location::Cluster => !context.deployed().await?.services.is_empty(),
    })
}

impl<'a> Planner<'a> {
    async fn observe(
        request: Request<'a>,
        context: &'a ProjectContext<'a>,
        definition: &ProjectDefinition,
        manifest: &'a Manifest,
    ) -> Result<Self> {
        let (connection, mut definition) = (context.connection, definition.clone());
        definition.cluster = context.location == Location::Cluster;
        let (inventory, _) = context.survey().await?;
        for (relative, path) in &mut definition.paths {
            let absolute = ProjectDirectory(request.directory).path(relative);
            (path.path, path.volume) = (
                os::daemon_path(&absolute),
                project_paths::volume(context.project, &absolute),
            );
            if is_in_checkout(request.directory)
                && let Some(known) = inventory.path_of(context.project, &path.path)
                && context
                    .inspect_path("", known.parent().unwrap_or(&known))
                    .await
                    .is_some_and(|parent| parent.kind != PathKind::Missing)
            {
                path.path = known;
            }
        }
        let identity = os::file_id(&request.directory.metadata()?);
        let mut planner = Self {
            is_local: identity.is_some()
                && !request.needs_volumes
                && connection
                    .storage()
                    .await?
                    .directory_identity(request.directory)
                    .await?
                    == identity,
            located: connection
                .backups()
                .await?
                .locate(Scope::Project(definition.clone().into()))
                .await?,
            request,
            items: &manifest.items,
            replicas: serde_json::from_value(manifest.replicas.clone())?,
            data: context.data().await?,
            project: context.project,
            is_deployed: is_deployed(context).await?,
            differing_files: Vec::new(),
            occupied: BTreeMap::new(),
            definition,
            local_node: String::new(),
            nodes: Vec::new(),
            copies: Vec::new(),
        };
        if planner.definition.cluster {
            let membership = connection.membership().await?;
            (planner.local_node, planner.nodes) = (
                orc_compose::state::target::active_node(&*connection.membership().await?)
                    .await?
                    .name,
                membership.nodes().await?,
            );
            planner.copies = membership.volume_copies().await?;
        }
        let directory = ProjectDirectory(planner.request.directory);
        let files = planner
            .definition
            .files
            .iter()
            .filter(|(path, file)| directory.differs(path, file));
        planner.differing_files = files.map(|(path, _)| path.clone()).collect();
        for (index, item) in planner.selected() {
            // The plan reports what has no place.
            if let Some(destination) = planner.destination(item)
                && let Ok(node) = planner.node(item, &destination.source)
            {
                let has_data = planner.has_data(context, &node, &destination).await;
                planner.occupied.insert(index, has_data);
            }
        }
        Ok(planner)
    }

    /// Fails for data that not even `--force` replaces.
    async fn has_data(
        &self,
        context: &ProjectContext<'_>,
        node: &str,
        destination: &Destination,
    ) -> Result<bool> {
        let (host, project) = (&context.host, &self.definition.name);
        let is_foreign = |user: &&Container| {
            // A restore of single volumes stops only the services.
            let stays =
                !self.request.only.is_empty() && orc_compose::state::names::is_one_off(user);
            user.spec.sandbox.is_none()
                && (stays || user.labels.get(labels::PROJECT) != Some(project))
        };
        let path = match &destination.source {
            Source::Volume { name, .. } => {
                let running = host
                    .list_containers(&ContainerFilter {
                        volumes: vec![name.clone()],
                        ..ContainerFilter::default()
                    })
                    .await?;
                let containers = running.iter().filter(is_foreign);
                let mut copies = self.copies.iter().filter(|copy| copy.name == *name);
                let services = copies
                    .clone()
                    .flat_map(|copy| &copy.services)
                    .filter(|service| !service.starts_with(&format!("{project}_")));
                if let Some(user) = containers.map(|user| &user.name).chain(services).next() {
                    return Err(Error::conflict(format!(
                        "volume {name} is in use by {user}, which is not part of the project: stop it first"
                    )));
                }
                match host.inspect_volume(name).await {
                    _ if copies.next().is_some() => return Ok(true),
                    Ok(volume) if volume.owns_data() => volume.mountpoint.into(),
                    Ok(_) => return Ok(true),
                    Err(error) if error.kind() != Kind::NotFound => return Err(error),
                    Err(_) => match destination.spec.options.get("device") {
                        Some(device) => device.into(),
                        None => return Ok(false),
                    },
                }
            }
            Source::Path(path) => {
                let mounts = |mount: &MountPoint| {
                    !mount.read_only && Path::new(&mount.source).starts_with(path)
                };
                let running = host.list_containers(&ContainerFilter::default()).await?;
                if let Some(user) = running.iter().find(|user| {
                    (node.is_empty() || node == self.local_node)
                        && is_foreign(user)
                        && user.mounts.iter().any(mounts)
                }) {
                    return Err(Error::conflict(format!(
                        "{} is in use by {}, which is not part of the project: stop it first",
                        path.display(),
                        user.name
                    )));
                }
                if self.is_local
                    && path.starts_with(self.request.directory)
                    && has_only_placeholders(path)
                {
                    return Ok(false);
                }
                path.clone()
            }
            Source::Image { .. } => return Ok(false),
        };
        let files = context
            .connection
            .membership()
            .await?
            .project_files(if destination.source.volume_name().is_some() {
                ""
            } else {
                node
            })
            .await?;
        let has_data = files
            .inspect_path(path.clone(), false)
            .await?
            .kind
            .has_content();
        if has_data && !self.request.is_users_directory && self.request.directory.starts_with(&path)
        {
            return Err(Error::conflict(format!(
                "the project would replace all of {}: choose an empty place with --project-directory",
                path.display()
            )));
        }
        Ok(has_data)
    }
}
