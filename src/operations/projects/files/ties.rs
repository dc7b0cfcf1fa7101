//! Ties services to a node for what is not a volume: absolute paths, and after a handover the host's network and devices.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::{Recreate, Up};
use orc_compose::record::Spec;
use orc_compose::record::data::{DataSource, Inventory, OVERRIDE_HINT, is_shared, overlaps};
use orc_compose::stack::job::Job;
use orc_compose::stack::model::Stack;
use orc_compose::stack::position::locate;
use orc_compose::stack::sidecars;
use orc_compose::stack::steps::started_spec;
use orc_compose::stack::volumes::containers;
use orc_compose::stack::writers::is_same_but_for_order;
use orc_compose::state::deployed::Deployed;
use orc_host::container::Mount;
use orc_host::swarm::volumes::VolumeState;
use orc_host::swarm::{Availability, Node, NodeState, ServiceSpec};
use orc_host::volume::is_data_path;
use orc_swarm::keys::SHARED_PATHS;
use orc_swarm::lower::placement::node_matches;

use crate::context::ProjectContext;
use crate::data::outdated;
use crate::files::server::{Options, ServerState};
use crate::files::{mounts, placement};
use crate::world::World;

/// The constraints that were added to a project.
#[derive(Default)]
pub(crate) struct Ties {
    /// The constraint of each service, and the message that explains it.
    added: BTreeMap<String, (String, String)>,
    /// The services whose paths are all in `x-orc-shared`.
    shared: Vec<String>,
    warnings: Vec<String>,
}

/// A service's absolute bind sources that may hold data, and whether it writes to them.
fn absolute_paths<'p>(
    project: &'p Project,
    service: &'p Service,
) -> impl Iterator<Item = (&'p Path, bool)> {
    let binds = service.volumes.iter().filter(|mount| mount.kind == "bind");
    let paths =
        binds.filter_map(|mount| Some((Path::new(mount.source.as_ref()?), !mount.read_only)));
    paths.filter(|(path, _)| {
        !project.relative_binds.contains(*path) && is_data_path(path) && !is_shared(service, path)
    })
}

/// Those of [`absolute_paths`] that some service of the project writes or wrote.
fn data_paths(project: &Project, data: &Inventory, service: &Service) -> Vec<PathBuf> {
    let all = || {
        project
            .services
            .values()
            .chain(project.disabled.values())
            .flat_map(|other| absolute_paths(project, other))
    };
    let own = absolute_paths(project, service).filter(|(path, writes)| {
        *writes
            || data
                .mounts
                .iter()
                .any(|mount| mount.place() == DataSource::Path(path.into()))
                && !placement::needs_several_nodes(service)
            || all().any(|(other, writes)| writes && path.starts_with(other))
    });
    own.map(|(path, _)| path.to_owned()).collect()
}

/// The key through which a service depends on the address or the hardware of its host.
fn host_dependency(service: &Service) -> Option<&'static str> {
    let keys = [
        (
            "network_mode",
            service.network_mode.as_deref() == Some("host"),
        ),
        (
            "ports",
            service
                .ports
                .iter()
                .any(|port| port.mode.as_deref() == Some("host")),
        ),
        ("devices", !service.devices.is_empty()),
        ("gpus", !service.gpus.is_empty()),
        (
            "extra_hosts",
            service
                .extra_hosts
                .iter()
                .any(|entry| entry.ends_with("host-gateway")),
        ),
    ];
    keys.into_iter()
        .find_map(|(key, applies)| applies.then_some(key))
}

fn constraints(service: &Service) -> impl Iterator<Item = &String> {
    let own = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.placement.as_ref());
    match &service.adopted {
        Some(Spec::Service(spec)) => Some(&spec.task.constraints),
        _ => own.map(|placement| &placement.constraints),
    }
    .into_iter()
    .flatten()
}

fn is_ready(node: &Node) -> bool {
    node.state == NodeState::Ready && node.spec.availability != Availability::Drain
}

struct Planner<'a> {
    project: &'a Project,
    server: &'a ServerState,
    data: &'a Inventory,
    up: &'a Up,
    /// A kubeconfig shows neither the files nor the labels of nodes.
    is_scoped: bool,
    /// The node of each path that has been placed.
    chosen: Vec<(PathBuf, String)>,
}

impl Planner<'_> {
    fn can_run_on(&self, service: &Service, key: &str) -> bool {
        let main = |service| &sidecars::main(self.project, service).name;
        let others = self
            .project
            .services
            .values()
            .filter(|other| other.name != service.name && main(*other) == main(service));
        let task = others.chain([service]);
        self.server.nodes.iter().any(|node| {
            node.name == self.server.node_name(key)
                && (!self.up.allow_empty_volumes || is_ready(node))
                && task
                    .clone()
                    .flat_map(constraints)
                    .filter(|text| !(self.is_scoped && text.contains(".labels.")))
                    .all(|text| node_matches(text, node).unwrap_or(true))
        })
    }

    /// One of the service's volumes that only another node has, and that node.
    fn volume_elsewhere(&self, service: &Service, key: &str) -> Option<(&str, &str)> {
        service.volumes.iter().find_map(|mount| {
            let name = &self.project.volumes.get(mount.source.as_ref()?)?.name;
            let mut copies = self.server.cluster_volumes.iter().filter(|copy| {
                copy.name == *name
                    && copy.state == VolumeState::Bound
                    && !copy.has_storage_class()
                    && (!self.up.allow_empty_volumes || copy.node_status == "ready")
            });
            let first = copies.clone().next()?;
            copies
                .all(|copy| copy.node != self.server.node_name(key))
                .then_some((&**name, &*first.node))
        })
    }

    /// Fails if a service without a task or a recorded node may be waiting for the node that has its path.
    async fn check_waiting(&self, service: &Service, path: &Path) -> Result<()> {
        let source = DataSource::Path(path.to_owned());
        let mut mounts = self.data.mounts.iter();
        let had_path = mounts.any(|mount| mount.service == service.name && mount.source == source);
        if self.up.allow_empty_volumes || self.is_scoped && !had_path {
            return Ok(());
        }
        for node in self.server.nodes.iter().filter(|node| !is_ready(node)) {
            let key = self.server.node_key(&node.name);
            let is_candidate = had_path
                || constraints(service).all(|text| node_matches(text, node).unwrap_or(true));
            let may_have_data = if node.state == NodeState::Ready {
                is_candidate && self.may_have_content(&key, path).await
            } else {
                had_path
            };
            if may_have_data {
                return Err(Error::conflict(locate(
                    self.project,
                    &format!(
                        "services.{}.volumes: the data of {} may be on node {}, which is drained or down: bring it back, declare the path in `x-orc-shared`, {OVERRIDE_HINT}",
                        service.name,
                        path.display(),
                        node.name
                    ),
                )));
            }
        }
        Ok(())
    }

    async fn may_have_content(&self, key: &str, path: &Path) -> bool {
        let state = self.server.inspect(key, path, false).await;
        state.ok().is_none_or(|state| state.kind.has_content())
    }

    /// `None` if the service is spread over several nodes, or if none can run it.
    async fn node_of_paths(
        &self,
        service: &Service,
        paths: &[PathBuf],
        warnings: &mut Vec<String>,
    ) -> Result<Option<String>> {
        let (project, server) = (self.project, self.server);
        let (mut is_spread, mut found): (_, Option<&String>) =
            (placement::needs_several_nodes(service), None);
        for path in paths {
            let used = self.data.last_use(project, &service.name, path);
            // A service that is no longer spread returns to the node that it came from.
            let home = used.and_then(|mount| mount.home.as_ref()).filter(|node| {
                !is_spread && service.replicas() == 1 && self.can_run_on(service, node)
            });
            is_spread |= home.is_none() && used.is_some_and(|mount| mount.nodes.len() > 1);
            let chosen = self
                .chosen
                .iter()
                .find(|(other, _)| overlaps(path, other))
                .map(|(_, node)| node);
            let chosen = chosen.filter(|_| used.is_none_or(|mount| mount.service != service.name));
            let Some(node) = chosen.or(home).or(used
                .filter(|mount| mount.nodes.len() == 1)
                .and_then(|mount| mount.nodes.first()))
            else {
                continue;
            };
            let volume = self
                .volume_elsewhere(service, node)
                .filter(|_| !is_spread && self.can_run_on(service, node));
            let obstacle = match (found, volume) {
                _ if !self.can_run_on(service, node) => "where the service cannot run".to_owned(),
                (_, Some((volume, other))) => {
                    format!("and volume {volume} on node {other} (see `orc volume move`)")
                }
                (Some(other), _) if other != node => format!(
                    "and the service's other data on node {}",
                    server.node_name(other)
                ),
                _ => {
                    found = Some(node);
                    continue;
                }
            };
            if volume.is_none() && !self.may_have_content(node, path).await {
                continue;
            }
            let text = locate(
                project,
                &format!(
                    "services.{}.volumes: the data of {} is on node {}, {obstacle}",
                    service.name,
                    path.display(),
                    server.node_name(node)
                ),
            );
            if !self.up.allow_empty_volumes {
                return Err(Error::conflict(format!(
                    "{text}: change its constraints or mounts, declare the path in `x-orc-shared`, {OVERRIDE_HINT}"
                )));
            }
            warnings.push(text);
        }
        if is_spread || found.is_some() {
            return Ok(found.filter(|_| !is_spread).cloned());
        }
        for path in paths {
            self.check_waiting(service, path).await?;
        }
        if self.is_scoped {
            return Ok(None);
        }
        let key = format!("service {}_{}", project.name, service.name);
        let allowed = placement::allowed_nodes(
            server,
            project,
            &key,
            &mounts::writable_roots(project, [].into()),
            &BTreeMap::new(),
        )?;
        for node in &allowed {
            for path in paths {
                if server
                    .inspect(node, path, false)
                    .await
                    .is_ok_and(|state| state.kind.has_content())
                {
                    return Ok(Some(node.clone()));
                }
            }
        }
        Ok(allowed.into_iter().next())
    }

    /// The paths of `run -v` are on the daemon's host, so the job's other data must be there too.
    fn check_job(&self, service: &Service) -> Result<()> {
        let mut volumes = service
            .volumes
            .iter()
            .filter_map(|mount| self.project.volumes.get(mount.source.as_ref()?));
        let volume = volumes.find_map(|volume| {
            let node = self
                .server
                .volume_node(&volume.name)
                .filter(|node| !node.is_empty())?;
            Some(format!("volume {} on node {node}", volume.name))
        });
        let mut own = self
            .data
            .mounts
            .iter()
            .filter(|mount| mount.service == service.name && !mount.is_anonymous);
        let other = own
            .find(|mount| !mount.nodes.is_empty() && !mount.nodes.contains(""))
            .map(ToString::to_string);
        let reason = match volume.or(other) {
            Some(data) => format!("also mounts {data}"),
            None if self.can_run_on(service, "") => return Ok(()),
            None => "has constraints that exclude it".to_owned(),
        };
        Err(Error::conflict(format!(
            "the path of `--volume` is on node {}, but service {} {reason}: pipe the data through standard input and output, or use `orc compose cp`",
            self.server.local_node, service.name
        )))
    }
}

/// Adds the constraints to `project`, which is a copy of that of `context`.
pub(crate) async fn add(
    context: &ProjectContext<'_>,
    project: &mut Project,
    up: &Up,
    data: &Inventory,
    job: Option<&Job>,
) -> Result<Ties> {
    let (written, mut ties) = (context.project, Ties::default());
    for mount in job.iter().flat_map(|job| &job.options.mounts) {
        if let Mount::Bind { source, .. } = mount
            && let Some(volume) = outdated::successor(context, data, source)
        {
            ties.warnings.push(format!(
                "`--volume` mounts an outdated copy of {}, whose data is in {volume}",
                volume.project_path.as_deref().unwrap_or_default()
            ));
        }
    }
    let binds_data =
        |mount: &Mount| matches!(mount, Mount::Bind { source, .. } if is_data_path(source));
    let job = job
        .filter(|job| job.options.mounts.iter().any(binds_data))
        .map(|job| &job.service);
    let selected = sidecars::with_sidecars(written, &up.services)?;
    let services = project
        .services
        .values_mut()
        .filter(|service| selected.contains(&service.name));
    let mut services =
        Vec::from_iter(services.map(|service| (data_paths(written, data, service), service)));
    let shared = services
        .iter()
        .filter(|(paths, service)| paths.is_empty() && service.shared_paths.is_some());
    ties.shared = shared.map(|(_, service)| service.name.clone()).collect();
    services.retain(|(paths, service)| {
        !paths.is_empty()
            || job == Some(&service.name)
            || data.origin.is_some() && host_dependency(service).is_some()
    });
    if services.is_empty() {
        return Ok(ties);
    }
    if !context.options.dry_run {
        context.world.ensure_cluster().await?;
    }
    let server = &ServerState::observe(context.world, written, Options::CLUSTER).await?;
    let mut planner = Planner {
        project: written,
        server,
        data,
        up,
        is_scoped: context.world.is_scoped(),
        chosen: Vec::new(),
    };
    // Those with the least choice come first.
    services.sort_by_key(|(_, service)| constraints(service).next().is_none());
    for (paths, service) in services.into_iter().filter(|_| !server.nodes.is_empty()) {
        let name = service.name.clone();
        if let Some(count) = up.scale.get(&name) {
            (
                service.scale,
                service.deploy.get_or_insert_default().replicas,
            ) = (None, Some(*count));
        }
        let (node, subject) = if let Some(path) = paths.first() {
            (
                planner
                    .node_of_paths(service, &paths, &mut ties.warnings)
                    .await?,
                format!("volumes: bind source {}", path.display()),
            )
        } else {
            let origin = data.origin.clone().filter(|node| {
                planner.can_run_on(service, node) && !placement::needs_several_nodes(service)
            });
            let key = host_dependency(service);
            (
                key.and(origin),
                format!("{}: this", key.unwrap_or_default()),
            )
        };
        let explain = |text: &str| locate(written, &format!("services.{name}.{subject} {text}"));
        let added = node
            .as_ref()
            .and_then(|node| placement::pin(service, server.node_name(node)));
        if job == Some(&name) {
            planner.check_job(service)?;
            placement::pin(service, &server.local_node);
        } else if let Some(node) = node {
            let message = explain(&format!(
                "pins the service to node {}",
                server.node_name(&node)
            ));
            ties.added
                .extend(added.map(|constraint| (name.clone(), (constraint, message))));
            planner
                .chosen
                .extend(paths.into_iter().map(|path| (path, node.clone())));
        } else if server.nodes.len() > 1 {
            context
                .world
                .warn_once(explain("refers to whichever node runs the task"));
        }
    }
    Ok(ties)
}

impl Ties {
    /// Reports the ties that are new. One that alone would restart a service waits for that service's next update,
    /// and until then the scheduler keeps the service on its node.
    pub(crate) fn finish(self, world: &World, stack: &mut Stack, deployed: &Deployed, up: &Up) {
        stack.warnings.extend(self.warnings);
        for spec in stack.services.iter_mut().filter(|spec| spec.is_compose()) {
            if containers(spec)
                .any(|(name, _)| self.shared.iter().any(|key| deployed.key(name) == key))
            {
                spec.labels.insert(SHARED_PATHS.into(), "true".into());
            }
        }
        for (key, (constraint, message)) in self.added {
            let has_service = |spec: &&mut ServiceSpec| {
                containers(spec).any(|(name, _)| deployed.key(name) == key)
            };
            let Some(spec) = stack.services.iter_mut().find(has_service) else {
                continue;
            };
            if let Some(service) = deployed.service(&spec.name) {
                let current = started_spec(&service.spec);
                if current.task.constraints.contains(&constraint) {
                    continue;
                }
                let mut untied = spec.clone();
                untied.task.constraints.retain(|text| *text != constraint);
                untied.task.force_update = current.task.force_update;
                if up.recreate_of(&key) != Recreate::Force
                    && !up.allow_empty_volumes
                    && current == service.spec
                    && is_same_but_for_order(&current, &untied)
                {
                    *spec = untied;
                    let writes = |mount: &Mount| matches!(mount, Mount::Bind { source, read_only: false, .. } if is_data_path(source));
                    if spec.is_compose() && !spec.mode.is_job() && spec.mounts().any(writes) {
                        world.warn_once(message);
                        continue;
                    }
                    world.warn_once(format!("{message}, but only after its next update: run `orc up --force-recreate {key}`"));
                    continue;
                }
            }
            stack.warnings.push(message);
        }
    }
}
