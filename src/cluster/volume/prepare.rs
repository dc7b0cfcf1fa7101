//! What happens to volumes before services are deployed. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, PodSpec};
use orc_base::{Error, Result};
use orc_host::container::{Mount, Resources};
use orc_host::swarm::volumes::{Prepare, Prepared, VolumeState};
use orc_host::swarm::{ServiceMode, ServiceSpec};
use orc_kube::node_keys::MANAGER;

use crate::cache::Cache;
use crate::object::Facts;
use crate::operation::Action;
use crate::sched::place::meets_affinity;
use crate::volume::inventory::{is_outdated, predates_0_3};
use crate::volume::mounts::{self, Sharing, Use};
use crate::volume::placement::{awaited_node, obstacle, sources, unreachable};
use crate::volume::record::{self, NodeStatus, PROJECT, Record};
use orc_swarm::id;
use orc_swarm::lower::placement::affinity;

const START_EMPTY: &str = "use `--allow-empty-volumes` to start the service without that data";

/// Where a service may run, and its volumes.
struct Service<'s> {
    spec: &'s ServiceSpec,
    placement: PodSpec,
    uses: Vec<Use>,
}

/// The writes and the answer. `own` is the node on which the user deploys.
pub(crate) fn plan(cache: &Cache, request: &Prepare, own: &str) -> Result<(Vec<Action>, Prepared)> {
    let services = request.services.iter().map(|spec| service(cache, spec));
    let services: Vec<Service<'_>> = services.collect::<Result<_>>()?;
    let managers: Vec<_> = cache
        .nodes
        .all()
        .filter(|node| node.labels().contains_key(MANAGER))
        .collect();
    let mut prepared = Prepared {
        warnings: Vec::new(),
        // An older leader would start a task beside the one whose volumes it adopts.
        adopted: !managers.iter().any(|node| predates_0_3(node)),
        moves: BTreeMap::new(),
        needs_constraints: managers.iter().any(|node| is_outdated(node)),
    };
    let (mut released, mut errors) = (BTreeMap::new(), Vec::new());
    for Service {
        spec,
        placement,
        uses,
    } in &services
    {
        let name = &spec.name;
        for used in uses.iter().filter(|used| used.sharing != Sharing::PerNode) {
            let conflict = |why: String| Error::conflict(why).within(format!("service {name}"));
            let sources = sources(cache, used, placement).map_err(conflict)?;
            let blocked = unreachable(cache, &sources, placement);
            if request.allow_empty
                && (blocked.is_some() || matches!(used.sharing, Sharing::Nodes(_)))
            {
                for copy in Record::named(cache, &used.volume) {
                    let in_use =
                        matches!(copy.state(), VolumeState::Bound | VolumeState::Available);
                    if let Some(why) = obstacle(cache, copy, placement).filter(|_| in_use) {
                        released.insert((copy.volume, copy.node), (copy, why));
                    }
                }
            } else if let Some(why) = blocked {
                if sources.iter().all(|copy| copy.is_lost(cache)) {
                    errors.push(conflict(format!(
                        "{why}: bring that node and its data back, or restore a backup with `orc volume import`; {START_EMPTY}"
                    )));
                }
                prepared
                    .warnings
                    .push(format!("service {name} will wait: {why}; {START_EMPTY}"));
            }
        }
    }
    Error::all(errors)?;
    let mut actions = Vec::new();
    for ((volume, node), (copy, why)) in released {
        actions.push(copy.patch(VolumeState::Released, &[]));
        let text = format!("the data of volume {volume} remains on node {node}, which {why}");
        prepared.warnings.push(text);
    }
    if !prepared.needs_constraints {
        let mut groups = groups(&services);
        // Those that have a node already come first, so that the others can avoid it.
        groups.sort_by_cached_key(|group| homes(cache, group).is_empty());
        let mut load = BTreeMap::new();
        for group in groups {
            let moves = moves(cache, &group);
            if !request.allow_empty && moves.is_empty() {
                check_together(cache, &group)?;
            }
            prepared.moves.extend(moves);
            actions.extend(reserve(cache, &group, own, &mut load));
        }
    }
    Ok((actions, prepared))
}

fn service<'s>(cache: &Cache, spec: &'s ServiceSpec) -> Result<Service<'s>> {
    let nodes = cache
        .nodes
        .all()
        .map(|node| (id::of(node.name()), node.name().to_owned()));
    let affinity = affinity(&spec.task, &nodes.collect())?;
    Ok(Service {
        spec,
        placement: PodSpec {
            affinity,
            ..PodSpec::default()
        },
        uses: mounts::of_service(spec),
    })
}

/// The volumes of a service that must be on one node.
fn shared<'s>(service: &'s Service<'_>) -> impl Iterator<Item = &'s Use> {
    let is_shared = |used: &Use| used.sharing == Sharing::Service;
    let on_one_node =
        service.spec.mode == ServiceMode::Replicated(1) || service.uses.iter().any(is_shared);
    service
        .uses
        .iter()
        .filter(move |used| is_shared(used) || on_one_node && used.is_anonymous)
}

/// The node of each volume of a group that has exactly one.
fn homes<'w>(cache: &'w Cache, group: &[&Service<'_>]) -> BTreeMap<&'w str, &'w str> {
    let mut homes = BTreeMap::new();
    for service in group {
        for used in shared(service) {
            if let Ok([copy]) = sources(cache, used, &service.placement).as_deref() {
                homes.insert(copy.volume, copy.node);
            }
        }
    }
    homes
}

/// Refuses a Compose service that could never start, because its volumes are on different nodes.
fn check_together(cache: &Cache, group: &[&Service<'_>]) -> Result<()> {
    let mut homes = homes(cache, group).into_iter();
    if let Some((first, node)) = homes.next()
        && let Some((second, other)) = homes.find(|(_, other)| *other != node)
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
    NodeStatus::of(node) == NodeStatus::Ready
        && taints.all(|taint| taint.effect == "PreferNoSchedule")
        && group
            .iter()
            .all(|service| meets_affinity(&service.placement, node))
}

/// The volumes of a group that are on a node where it cannot run, each with a node where it can.
fn moves(cache: &Cache, group: &[&Service<'_>]) -> Vec<(String, String)> {
    let homes = homes(cache, group);
    let candidates = cache.nodes.all().filter(|node| fits(group, node));
    let Some(target) =
        candidates.min_by_key(|node| !homes.values().any(|home| *home == node.name()))
    else {
        return Vec::new();
    };
    let is_misplaced = |used: &&Use| match Record::named(cache, &used.volume)[..] {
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
        let own: BTreeSet<&str> = shared(service).map(|used| used.volume.as_str()).collect();
        let touches = |group: &mut Vec<&Service<'_>>| {
            group
                .iter()
                .any(|other| shared(other).any(|used| own.contains(used.volume.as_str())))
        };
        let mut merged: Vec<_> = groups.extract_if(.., touches).flatten().collect();
        merged.push(service);
        groups.push(merged);
    }
    groups
}

/// Assigns a group's new volumes to the node of its other volumes. Without any, Compose services take
/// the node with the fewest groups in `load`, and stacks that of the stack's volumes, or else `own`.
fn reserve<'w>(
    cache: &'w Cache,
    group: &[&Service<'_>],
    own: &str,
    load: &mut BTreeMap<&'w str, usize>,
) -> Vec<Action> {
    let uses = group.iter().flat_map(|service| shared(service));
    let projects: BTreeMap<&str, &str> = uses.map(|used| (&*used.volume, &*used.project)).collect();
    let existing =
        Vec::from_iter(Record::all(cache).filter(|copy| copy.state() <= VolumeState::PerNode));
    if projects.is_empty() || awaited_node(cache).is_some() {
        return Vec::new();
    }
    let specs = || group.iter().map(|service| service.spec);
    let is_compose = specs().all(ServiceSpec::is_compose);
    // An absolute path most likely exists where the user deploys.
    let spreads = is_compose
        && !specs()
            .flat_map(ServiceSpec::mounts)
            .any(|mount| match mount {
                Mount::Volume { options, .. } => options.contains_key("device"),
                mount => matches!(mount, Mount::Bind { .. }),
            });
    let has = |node: &Node, such: &dyn Fn(&Record<'_>) -> bool| {
        existing
            .iter()
            .any(|copy| copy.node == node.name() && such(copy))
    };
    let of_project = |copy: &Record<'_>| {
        copy.state() == VolumeState::Bound
            && projects
                .values()
                .any(|project| !project.is_empty() && *project == copy.annotation(PROJECT))
    };
    let rank = |node: &Node| {
        let of_group = has(node, &|copy| projects.contains_key(copy.volume));
        let has_project = has(node, &of_project);
        let is_preferred = if spreads {
            !has_project
        } else {
            has_project && !is_compose
        };
        let groups = load.get(node.name()).copied().filter(|_| spreads);
        (of_group, Reverse(groups), is_preferred, node.name() == own)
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
    // Without a reason for this node, the scheduler chooses better: it knows what is free.
    let (of_group, _, is_preferred, is_own) = rank(node);
    let has_reason = if has_data {
        of_group
    } else if spreads {
        group.len() > 1 || specs().all(|spec| spec.task.reservation == Resources::default())
    } else {
        group.len() > 1 || is_preferred || is_own
    };
    *load.entry(node.name()).or_default() += 1;
    let is_new = |volume: &str| {
        Record::named(cache, volume)
            .iter()
            .all(|copy| copy.state() == VolumeState::Obsolete)
    };
    let new = projects
        .iter()
        .filter(|(volume, _)| has_reason && is_new(volume));
    new.map(|(volume, project)| record::put(cache, volume, project, node, VolumeState::Bound))
        .collect()
}
