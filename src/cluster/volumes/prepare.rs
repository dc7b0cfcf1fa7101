//! Plans the volume assignments and checks that precede a deployment. Performs no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, PodSpec};
use orc_base::{Error, Result};
use orc_host::container::{Mount, Resources};
use orc_host::swarm::volumes::{PrepareRequest, PrepareResponse, VolumeState};
use orc_host::swarm::{ServiceMode, ServiceSpec};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::predicates::matches_node_affinity;
use orc_reconcile::volume::mounts::{self, Sharing, VolumeUse};
use orc_reconcile::volume::record::{self, NodeStatus, PROJECT, VolumeRecord};
use orc_reconcile::volume::service_claims;
use orc_scheduler::volume::placement::{
    blocked_reason, sources, unconfirmed_node, unusable_reason,
};
use orc_swarm::id;
use orc_swarm::lower::placement::affinity;

const ALLOW_EMPTY_HINT: &str = "use `--allow-empty-volumes` to start the service without that data";

/// A service's placement constraints and volumes.
struct Service<'s> {
    spec: &'s ServiceSpec,
    placement: PodSpec,
    uses: Vec<VolumeUse>,
}

/// Returns the writes and the response. `local_node` is the node from which the user deploys.
pub(crate) fn plan(
    cache: &Cache,
    request: &PrepareRequest,
    local_node: &str,
) -> Result<(Vec<Action>, PrepareResponse)> {
    let services = request.services.iter().map(|spec| service(cache, spec));
    let services: Vec<Service<'_>> = services.collect::<Result<_>>()?;
    let mut prepared = PrepareResponse {
        adopted: true,
        ..PrepareResponse::default()
    };
    let (mut released, mut errors) = (BTreeMap::new(), Vec::new());
    for Service {
        spec,
        placement,
        uses,
    } in &services
    {
        let name = &spec.name;
        prepared
            .warnings
            .extend(service_claims::check_service(cache, spec)?);
        for used in uses.iter().filter(|used| used.sharing != Sharing::PerNode) {
            let conflict =
                |reason: String| Error::conflict(reason).within(format!("service {name}"));
            let sources = sources(cache, used, placement).map_err(conflict)?;
            let blocked = blocked_reason(cache, &sources, placement);
            if request.allow_empty
                && (blocked.is_some() || matches!(used.sharing, Sharing::Nodes(_)))
            {
                for copy in VolumeRecord::copies_of(cache, &used.volume) {
                    let in_use =
                        matches!(copy.state(), VolumeState::Bound | VolumeState::Available);
                    if let Some(reason) = unusable_reason(cache, copy, placement).filter(|_| in_use)
                    {
                        released.insert((copy.volume, copy.node), (copy, reason));
                    }
                }
            } else if let Some(reason) = blocked {
                if sources.iter().all(|copy| copy.is_lost(cache)) {
                    errors.push(conflict(format!(
                        "{reason}: bring that node and its data back, or restore a backup with `orc volume import`; {ALLOW_EMPTY_HINT}"
                    )));
                }
                prepared.warnings.push(format!(
                    "service {name} will wait: {reason}; {ALLOW_EMPTY_HINT}"
                ));
            }
        }
    }
    Error::all(errors)?;
    let mut actions = Vec::new();
    for ((volume, node), (copy, reason)) in released {
        actions.push(copy.patch(VolumeState::Released, &[]));
        let text = format!("the data of volume {volume} remains on node {node}, which {reason}");
        prepared.warnings.push(text);
    }
    let mut groups = groups(&services);
    // Groups that already have a node come first, so that the others can avoid that node.
    groups.sort_by_cached_key(|group| volume_nodes(cache, group).is_empty());
    let mut load = BTreeMap::new();
    for group in groups {
        let moves = required_moves(cache, &group);
        if !request.allow_empty && moves.is_empty() {
            check_colocated(cache, &group)?;
        }
        prepared.moves.extend(moves);
        actions.extend(reserve(cache, &group, local_node, &mut load));
    }
    Ok((actions, prepared))
}

fn service<'s>(cache: &Cache, spec: &'s ServiceSpec) -> Result<Service<'s>> {
    let nodes = cache
        .nodes
        .all()
        .map(|node| (id::from_uid(node.name()), node.name().to_owned()));
    let affinity = affinity(&spec.task, &nodes.collect())?;
    Ok(Service {
        spec,
        placement: PodSpec {
            affinity,
            ..PodSpec::default()
        },
        uses: mounts::service_volumes(spec),
    })
}

/// The volumes of a service that must be on one node.
fn colocated_volumes<'s>(service: &'s Service<'_>) -> impl Iterator<Item = &'s VolumeUse> {
    let is_shared = |used: &VolumeUse| used.sharing == Sharing::Service;
    let on_one_node =
        service.spec.mode == ServiceMode::Replicated(1) || service.uses.iter().any(is_shared);
    service
        .uses
        .iter()
        .filter(move |used| is_shared(used) || on_one_node && used.is_anonymous)
}

/// The node of each volume in a group that has exactly one usable copy.
fn volume_nodes<'w>(cache: &'w Cache, group: &[&Service<'_>]) -> BTreeMap<&'w str, &'w str> {
    let mut volume_nodes = BTreeMap::new();
    for service in group {
        for used in colocated_volumes(service) {
            if let Ok([copy]) = sources(cache, used, &service.placement).as_deref() {
                volume_nodes.insert(copy.volume, copy.node);
            }
        }
    }
    volume_nodes
}

/// Rejects a Compose service that could never start because its volumes are on different nodes.
fn check_colocated(cache: &Cache, group: &[&Service<'_>]) -> Result<()> {
    let mut volume_nodes = volume_nodes(cache, group).into_iter();
    if let Some((first, node)) = volume_nodes.next()
        && let Some((second, other)) = volume_nodes.find(|(_, other)| *other != node)
        && group.iter().any(|service| service.spec.is_compose())
    {
        let names = Vec::from_iter(group.iter().map(|service| service.spec.name.as_str()));
        return Err(Error::conflict(format!(
            "the volumes of {} must be on one node, but {first} is on {node} and {second} is on {other}: run `orc volume move {second} {node}`",
            names.join(", ")
        )));
    }
    Ok(())
}

fn fits(group: &[&Service<'_>], node: &Node) -> bool {
    let mut taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    NodeStatus::from_node(node) == NodeStatus::Ready
        && taints.all(|taint| taint.effect == "PreferNoSchedule")
        && group
            .iter()
            .all(|service| matches_node_affinity(&service.placement, node))
}

/// The group's volumes that are on a node where it cannot run, each with a node where it can.
fn required_moves(cache: &Cache, group: &[&Service<'_>]) -> Vec<(String, String)> {
    let volume_nodes = volume_nodes(cache, group);
    let candidates = cache.nodes.all().filter(|node| fits(group, node));
    let Some(target) = candidates.min_by_key(|node| {
        !volume_nodes
            .values()
            .any(|volume_node| *volume_node == node.name())
    }) else {
        return Vec::new();
    };
    let is_misplaced = |used: &&VolumeUse| match VolumeRecord::copies_of(cache, &used.volume)[..] {
        [copy] => cache
            .nodes
            .get("", copy.node)
            .is_some_and(|node| !fits(group, node)),
        _ => false,
    };
    let uses = group.iter().flat_map(|service| &service.uses);
    uses.filter(|used| used.sharing != Sharing::PerNode)
        .filter(is_misplaced)
        .map(|used| (used.volume.clone(), target.name().to_owned()))
        .collect()
}

/// The services that must run on one node, because they share volumes directly or through others.
fn groups<'a, 's>(services: &'a [Service<'s>]) -> Vec<Vec<&'a Service<'s>>> {
    let mut groups: Vec<Vec<&Service<'_>>> = Vec::new();
    for service in services {
        let volumes: BTreeSet<&str> = colocated_volumes(service)
            .map(|used| used.volume.as_str())
            .collect();
        let shares_volume = |group: &mut Vec<&Service<'_>>| {
            group.iter().any(|other| {
                colocated_volumes(other).any(|used| volumes.contains(used.volume.as_str()))
            })
        };
        let mut merged: Vec<_> = groups.extract_if(.., shares_volume).flatten().collect();
        merged.push(service);
        groups.push(merged);
    }
    groups
}

/// Assigns a group's new volumes to the node that has its other volumes. If it has none, Compose services get
/// the node with the fewest groups in `load`, and stacks get the node with the stack's other volumes, or else
/// `local_node`.
fn reserve<'w>(
    cache: &'w Cache,
    group: &[&Service<'_>],
    local_node: &str,
    load: &mut BTreeMap<&'w str, usize>,
) -> Vec<Action> {
    let uses = group.iter().flat_map(|service| colocated_volumes(service));
    let projects: BTreeMap<&str, &str> = uses.map(|used| (&*used.volume, &*used.project)).collect();
    let existing = Vec::from_iter(
        VolumeRecord::all(cache).filter(|copy| copy.state() <= VolumeState::PerNode),
    );
    if projects.is_empty() || unconfirmed_node(cache).is_some() {
        return Vec::new();
    }
    let specs = || group.iter().map(|service| service.spec);
    let is_compose = specs().all(ServiceSpec::is_compose);
    // A host path most likely exists on the node from which the user deploys.
    let should_spread = is_compose
        && !specs()
            .flat_map(ServiceSpec::mounts)
            .any(|mount| match mount {
                Mount::Volume { options, .. } => options.contains_key("device"),
                mount => matches!(mount, Mount::Bind { .. }),
            });
    let has_copy = |node: &Node, predicate: &dyn Fn(&VolumeRecord<'_>) -> bool| {
        existing
            .iter()
            .any(|copy| copy.node == node.name() && predicate(copy))
    };
    let is_project_copy = |copy: &VolumeRecord<'_>| {
        copy.state() == VolumeState::Bound
            && projects
                .values()
                .any(|project| !project.is_empty() && *project == copy.annotation(PROJECT))
    };
    let rank = |node: &Node| {
        let has_group_volume = has_copy(node, &|copy| projects.contains_key(copy.volume));
        let has_project = has_copy(node, &is_project_copy);
        let is_preferred = if should_spread {
            !has_project
        } else {
            has_project && !is_compose
        };
        let groups = load.get(node.name()).copied().filter(|_| should_spread);
        (
            has_group_volume,
            Reverse(groups),
            is_preferred,
            node.name() == local_node,
        )
    };
    let Some(node) = cache
        .nodes
        .all()
        .map(|node| &**node)
        .filter(|node| fits(group, node))
        .max_by_key(|node| rank(node))
    else {
        return Vec::new();
    };
    let has_data = existing
        .iter()
        .any(|copy| projects.contains_key(copy.volume));
    // Without a reason to prefer this node, leave the choice to the scheduler, which knows the free capacity.
    let (has_group_volume, _, is_preferred, is_local) = rank(node);
    let has_reason = if has_data {
        has_group_volume
    } else if should_spread {
        group.len() > 1 || specs().all(|spec| spec.task.reservation == Resources::default())
    } else {
        group.len() > 1 || is_preferred || is_local
    };
    *load.entry(node.name()).or_default() += 1;
    let is_new = |volume: &str| {
        VolumeRecord::copies_of(cache, volume)
            .iter()
            .all(|copy| copy.state() == VolumeState::Obsolete)
    };
    let new = projects
        .iter()
        .filter(|(volume, _)| has_reason && is_new(volume));
    new.map(|(volume, project)| record::put(cache, volume, project, node, VolumeState::Bound))
        .collect()
}
