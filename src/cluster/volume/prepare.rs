//! What happens to volumes before services are deployed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Node, PodSpec};
use orc_base::{Error, Result};
use orc_host::swarm::ServiceSpec;
use orc_host::swarm::volumes::{Prepare, Prepared, VolumeState};
use orc_kube::node_keys::MANAGER;

use crate::cache::Cache;
use crate::object::Facts;
use crate::operation::Action;
use crate::sched::place::meets_affinity;
use crate::volume::inventory::is_outdated;
use crate::volume::mounts::{self, Sharing, Use};
use crate::volume::placement::{obstacle, sources, unreachable};
use crate::volume::record::{self, NodeStatus, PROJECT, Record};
use orc_swarm::id;
use orc_swarm::lower::placement::affinity;

const START_EMPTY: &str = "use `--allow-empty-volumes` to start the service without that data";

/// Where a service may run, and its volumes.
struct Service<'s> {
    name: &'s str,
    placement: PodSpec,
    uses: Vec<Use>,
}

/// The writes and the answer. New volumes go to `own`, the node on which the user deploys, if possible.
pub(crate) fn plan(cache: &Cache, request: &Prepare, own: &str) -> Result<(Vec<Action>, Prepared)> {
    let services = request.services.iter().map(|spec| service(cache, spec));
    let services: Vec<Service<'_>> = services.collect::<Result<_>>()?;
    let mut managers = cache
        .nodes
        .all()
        .filter(|node| node.labels().contains_key(MANAGER));
    let mut prepared = Prepared {
        warnings: Vec::new(),
        needs_constraints: managers.any(|node| is_outdated(node)),
    };
    let (mut released, mut errors) = (BTreeMap::new(), Vec::new());
    for Service {
        name,
        placement,
        uses,
    } in &services
    {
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
        for group in groups(&services) {
            actions.extend(reserve(cache, &group, own));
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
        name: &spec.name,
        placement: PodSpec {
            affinity: affinity.map(serde_json::from_value).transpose()?,
            ..PodSpec::default()
        },
        uses: mounts::of_service(spec),
    })
}

fn shared<'s>(service: &'s Service<'_>) -> impl Iterator<Item = &'s Use> {
    service
        .uses
        .iter()
        .filter(|used| used.sharing == Sharing::Service)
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

/// Assigns a group's new volumes to one node: that of its other volumes, else the project's, else `own`.
fn reserve(cache: &Cache, group: &[&Service<'_>], own: &str) -> Vec<Action> {
    let uses = group.iter().flat_map(|service| shared(service));
    let projects: BTreeMap<&str, &str> = uses.map(|used| (&*used.volume, &*used.project)).collect();
    let existing =
        Vec::from_iter(Record::all(cache).filter(|copy| copy.state() <= VolumeState::PerNode));
    let fits = |node: &&Node| {
        NodeStatus::of(node) == NodeStatus::Ready
            && group
                .iter()
                .all(|service| meets_affinity(&service.placement, node))
    };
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
        (of_group, has(node, &of_project), node.name() == own)
    };
    let Some(node) = cache
        .nodes
        .all()
        .map(|node| &**node)
        .filter(fits)
        .max_by_key(|node| rank(node))
    else {
        return Vec::new();
    };
    let has_data = existing
        .iter()
        .any(|copy| projects.contains_key(copy.volume));
    // Without a reason for this node, the scheduler chooses better: it knows what is free.
    let has_reason = if has_data {
        rank(node).0
    } else {
        group.len() > 1 || rank(node) > (false, false, false)
    };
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
