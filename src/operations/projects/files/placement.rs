//! Determines which node holds the data of a writable bind mount, and which nodes it may be placed on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_host::image::platform::runs_on;
use orc_host::swarm::volumes::VolumeState;
use orc_host::swarm::{Availability, NodeState};
use orc_host::volume::project_files::{PathKind, PathState};
use orc_swarm::lower::placement::node_matches;

use crate::files::mounts::services_mounting;
use crate::files::names;
use crate::files::server::ServerState;

/// Whether the tasks of a service cannot all run on one node.
pub(super) fn needs_several_nodes(service: &Service) -> bool {
    let placement = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.placement.as_ref());
    let limit = placement
        .and_then(|placement| placement.max_replicas_per_node)
        .filter(|max| *max > 0);
    let mut ports = service.ports.iter();
    let has_host_port =
        ports.any(|port| port.mode.as_deref() == Some("host") && port.published.is_some());
    service.mode().starts_with("global")
        || has_host_port
            .then_some(1)
            .or(limit)
            .is_some_and(|max| service.replicas() > max)
}

/// The keys that tie a service to a node: the volumes that it mounts, and the tasks that it shares with
/// sidecars.
fn colocation_keys(
    project: &Project,
    service: &Service,
    roots: &BTreeSet<PathBuf>,
) -> BTreeSet<String> {
    let keys = service
        .volumes
        .iter()
        .filter_map(|mount| mount.source.as_ref());
    let named = keys.filter_map(|key| Some(project.volumes.get(key)?.name.clone()));
    let roots = roots.iter().filter(|root| {
        services_mounting(project, root)
            .iter()
            .any(|user| user.name == service.name)
    });
    let tasks = service.shared_services().chain([service.name.as_str()]);
    named
        .chain(roots.map(|root| names::volume(project, root)))
        .chain(tasks.map(|name| format!("service {}_{name}", project.name)))
        .collect()
}

/// The nodes on which all services with a [colocation key](colocation_keys) can run together with their other data, best first.
/// `roots` are the paths that tie services to a node, and `chosen` maps each planned volume to its node.
pub(super) fn allowed_nodes(
    server: &ServerState,
    project: &Project,
    key: &str,
    roots: &BTreeSet<PathBuf>,
    chosen: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    if server.nodes.len() <= 1 {
        return Ok(vec![String::new()]);
    }
    let mut group = BTreeSet::from([key.to_owned()]);
    let mut rest = Vec::from_iter(
        project
            .services
            .values()
            .map(|service| (service, colocation_keys(project, service, roots))),
    );
    let (mut constraints, mut images) = (Vec::new(), Vec::new());
    while let Some(index) = rest.iter().position(|(_, keys)| !keys.is_disjoint(&group)) {
        let (service, keys) = rest.swap_remove(index);
        group.extend(keys);
        images.extend(server.platforms.get(&service.name));
        let placement = service
            .deploy
            .iter()
            .filter_map(|deploy| deploy.placement.as_ref());
        constraints.extend(placement.flat_map(|placement| &placement.constraints));
    }
    let mut nodes = Vec::new();
    for node in &server.nodes {
        let met: Vec<bool> = constraints
            .iter()
            .map(|text| node_matches(text, node))
            .collect::<Result<_>>()?;
        if node.state == NodeState::Ready
            && node.spec.availability == Availability::Active
            && !met.contains(&false)
            && images
                .iter()
                .all(|platforms| runs_on(platforms, &node.architecture))
        {
            nodes.push(server.node_key(&node.name));
        }
    }
    let bound = server.cluster_volumes.iter().filter(|copy| {
        let is_mounted = copy
            .services
            .iter()
            .any(|name| group.contains(&format!("service {name}")));
        copy.state <= VolumeState::Available
            && copy.name != key
            && (is_mounted || group.contains(&copy.name))
    });
    let planned = group.iter().filter_map(|name| chosen.get(name).cloned());
    let with_data =
        BTreeSet::from_iter(bound.map(|copy| server.node_key(&copy.node)).chain(planned));
    if nodes.iter().any(|node| with_data.contains(node)) {
        nodes.retain(|node| with_data.contains(node));
    }
    nodes.sort_by_key(|node| {
        (
            chosen.values().filter(|taken| *taken == node).count(),
            node.clone(),
        )
    });
    Ok(nodes)
}

/// The ready nodes on which `path` exists.
pub(super) async fn nodes_with_path(
    server: &ServerState,
    path: &Path,
) -> Result<BTreeMap<String, PathState>> {
    let ready = server
        .nodes
        .iter()
        .filter(|node| node.state == NodeState::Ready);
    let nodes = BTreeSet::from_iter(
        ready
            .map(|node| server.node_key(&node.name))
            .chain([String::new()]),
    );
    let states = try_join_all(nodes.iter().map(|node| server.inspect(node, path, false))).await?;
    let all = nodes.into_iter().zip(states);
    Ok(all
        .filter(|(_, state)| state.kind != PathKind::Missing)
        .collect())
}

/// The node whose `path` holds the project's data. Fails if several nodes have different directories there.
pub(super) async fn data_node(
    server: &ServerState,
    path: &Path,
    allowed: &[String],
) -> Result<Option<String>> {
    let mut found = nodes_with_path(server, path).await?;
    found.retain(|_, state| state.kind.has_content());
    if let Some(node) = server.binding_nodes(path).pop_first() {
        let is_kept =
            server.is_local || server.inspect(&node, path, false).await?.kind.has_content();
        if is_kept {
            return Ok(Some(node));
        }
    }
    if let Some(local) = found.get("").filter(|local| local.kind == PathKind::File) {
        let identity = local.identity;
        found.retain(|_, state| state.identity == identity);
    }
    // A constraint must not select another node's data over data that the host's containers are writing.
    let is_live = found.get("").is_some_and(|local| local.writer.is_some());
    let is_shared = BTreeSet::from_iter(found.values().map(|state| state.identity)).len() == 1;
    if (!is_live || is_shared || allowed == [""]) && found.keys().any(|node| allowed.contains(node))
    {
        found.retain(|node, _| allowed.contains(node));
    }
    if BTreeSet::from_iter(found.values().map(|state| state.identity)).len() > 1 {
        return Err(Error::conflict(format!(
            "{} has data on nodes {}: rename the outdated ones, or choose one with a placement constraint",
            path.display(),
            Vec::from_iter(found.keys().map(|node| server.node_name(node))).join(", ")
        )));
    }
    Ok(found.into_keys().next())
}

/// Adds a constraint to one node and returns it, unless the service already has it.
pub(super) fn pin(service: &mut Service, node: &str) -> Option<String> {
    let constraints = match &mut service.adopted {
        Some(orc_compose::record::Spec::Service(spec)) => &mut spec.task.constraints,
        _ => {
            &mut service
                .deploy
                .get_or_insert_default()
                .placement
                .get_or_insert_default()
                .constraints
        }
    };
    let text = format!("node.hostname == {node}");
    let is_new = constraints
        .iter()
        .all(|other| other.replace(' ', "") != text.replace(' ', ""));
    is_new.then(|| constraints.push_mut(text).clone())
}
