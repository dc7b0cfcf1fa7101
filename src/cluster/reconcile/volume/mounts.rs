//! Lists the node-local volumes that a pod mounts, resolving claims and name templates.

use k8s_openapi::api::core::v1::Pod;
use orc_host::container::Mount;
use orc_host::swarm::slot_volumes::{ANONYMOUS, SlotVolumes, attach, normalize};
use orc_host::swarm::volumes::{PER_NODE, local_volume};
use orc_host::swarm::{ServiceMode, ServiceSpec};

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::pods;
use crate::volume::inventory::project;
use crate::volume::record::VolumeRecord;
use crate::volume::{claims, paths};
use orc_swarm::extras::variables::{self, Variables as Answers};
use orc_swarm::extras::{Extras, expand, is_template};
use orc_swarm::keys::EXTRAS;

pub const SLOT_VARIABLE: &str = ".Task.Slot";
/// The maximum number of a service's slots whose volumes are checked before deployment.
const MAX_SLOTS: u64 = 1000;

/// A task's use of one volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeUse {
    pub volume: String,
    pub project: String,
    pub sharing: Sharing,
    pub is_anonymous: bool,
}

/// Which tasks of a service see the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sharing {
    /// All tasks share it, so they run on one node.
    Service,
    /// Only the tasks of one slot share it.
    Slot,
    /// The replicas cannot all run on one node, and need a volume on this many nodes.
    Nodes(u64),
    /// Every node has its own volume, and the task may run on any node.
    PerNode,
    /// All pods that use a PersistentVolumeClaim share it.
    Claim,
}

impl Sharing {
    /// Whether only one node has the current data.
    pub fn has_one_copy(self) -> bool {
        !matches!(self, Self::Nodes(_) | Self::PerNode)
    }

    fn for_replicas(replicas: u64, per_node: Option<u64>) -> Self {
        match per_node.map(|limit| replicas.div_ceil(limit.max(1))) {
            Some(nodes @ 2..) => Self::Nodes(nodes),
            _ => Self::Service,
        }
    }
}

/// The name of a pod's service, for use in messages.
pub fn service_name(pod: &Pod) -> &str {
    orc_swarm::names::service_of(&pod.metadata).unwrap_or(pod.name())
}

/// A cheap check that avoids parsing the extras annotation of most pods.
pub fn may_have_volumes(pod: &impl ResourceExt) -> bool {
    pod.annotations()
        .get(EXTRAS)
        .is_some_and(|extras| extras.contains("\"mounts\""))
}

pub fn pod_volumes(cache: &Cache, pod: &Pod) -> Vec<VolumeUse> {
    let mut uses = extras_volumes(cache, pod);
    uses.extend(claims::pod_claims(cache, pod).filter_map(|claim| {
        let record = VolumeRecord::provisioned(cache, claims::volume_name(claim)?)?;
        claims::is_reserved_for(record.object, claim).then(|| VolumeUse {
            volume: record.volume.to_owned(),
            project: String::new(),
            sharing: Sharing::Claim,
            is_anonymous: false,
        })
    }));
    uses
}

fn extras(pod: &Pod) -> Option<(Answers, Vec<Mount>)> {
    let extras = may_have_volumes(pod)
        .then(|| Extras::from_annotations(pod.annotations()))?
        .ok()??;
    let containers = std::iter::once(&extras).chain(&extras.sidecars);
    let mounts = containers
        .flat_map(|extras| extras.container.mounts.clone())
        .collect();
    Some((extras.variables, mounts))
}

/// The mounts of a task that are not in its pod spec.
pub fn extras_mounts(pod: &Pod) -> Vec<Mount> {
    extras(pod).unwrap_or_default().1
}

fn extras_volumes(cache: &Cache, pod: &Pod) -> Vec<VolumeUse> {
    let Some((service_variables, mounts)) = extras(pod) else {
        return Vec::new();
    };
    let node = pods::node(pod);
    let mut values = variables::for_task(pod, node.unwrap_or_default());
    // Ignore task-specific variables: a volume named after its task is never reused.
    values.retain(|key, _| key == SLOT_VARIABLE || node.is_some() && key.starts_with(".Node."));
    values.extend(service_variables);
    resolve(mounts.iter(), &values, sharing(cache, pod))
}

pub fn has_data(cache: &Cache, pod: &Pod) -> bool {
    claims::claim_names(pod).next().is_some()
        || !pod_volumes(cache, pod).is_empty()
        || paths::tie(cache, pod).is_some()
}

/// Whether a pod mounts per-slot anonymous volumes.
pub fn has_slot_volumes(pod: &Pod) -> bool {
    pod.annotations()
        .get(EXTRAS)
        .is_some_and(|extras| extras.contains(ANONYMOUS))
}

/// Whether a pod that has not terminated mounts `volume`.
pub fn uses_volume(cache: &Cache, pod: &Pod, volume: &str) -> bool {
    !pods::is_terminated(pod)
        && pod_volumes(cache, pod)
            .iter()
            .any(|used| used.volume == volume)
}

/// The volumes of all slots of a service that is not deployed yet.
pub fn service_volumes(spec: &ServiceSpec) -> Vec<VolumeUse> {
    let (replicas, slots) = match spec.mode {
        ServiceMode::Replicated(replicas) => (replicas, 1..replicas.min(MAX_SLOTS) + 1),
        ServiceMode::ReplicatedJob { concurrent, .. } => (concurrent, 0..1),
        ServiceMode::Global | ServiceMode::GlobalJob => return Vec::new(),
    };
    let has_host_port = spec
        .ports
        .iter()
        .any(|port| port.on_host && port.published.is_some());
    let limit = Some(spec.task.max_per_node).filter(|limit| *limit > 0);
    let sharing = Sharing::for_replicas(replicas, has_host_port.then_some(1).or(limit));
    let mut values = variables::for_service("", &spec.name, &spec.labels);
    values.remove(".Service.ID");
    let mut uses = Vec::new();
    for slot in slots {
        values.insert(SLOT_VARIABLE.into(), slot.to_string());
        uses.extend(resolve(spec.mounts(), &values, sharing));
    }
    uses.sort();
    uses.dedup();
    uses
}

/// Returns `before` plus the anonymous volumes that `after` adopts from its tasks, so that a rollback keeps
/// using them. `None` if there are none.
pub fn with_adopted(before: &ServiceSpec, after: &ServiceSpec) -> Option<ServiceSpec> {
    let adopt = |mounts: &mut Vec<Mount>, from: &[Mount]| {
        for mount in from {
            if let Some(volumes) =
                SlotVolumes::from_mount(mount).filter(|volumes| !volumes.adopted.is_empty())
            {
                attach(mounts, &normalize(mount.target()), &volumes.to_string());
            }
        }
    };
    let mut spec = before.clone();
    adopt(
        &mut spec.task.container.mounts,
        &after.task.container.mounts,
    );
    for sidecar in &mut spec.task.sidecars {
        if let Some(new) = after
            .task
            .sidecars
            .iter()
            .find(|new| new.name == sidecar.name)
        {
            adopt(
                &mut sidecar.task.container.mounts,
                &new.task.container.mounts,
            );
        }
    }
    (spec != *before).then_some(spec)
}

fn resolve<'m>(
    mounts: impl Iterator<Item = &'m Mount>,
    values: &Answers,
    sharing: Sharing,
) -> Vec<VolumeUse> {
    let mut uses: Vec<VolumeUse> = Vec::new();
    for mount in mounts {
        let (Some(name), Mount::Volume { labels, .. }) = (local_volume(mount), mount) else {
            continue;
        };
        let Some(volume) = expand(name, values).ok().filter(|name| !is_template(name)) else {
            continue;
        };
        let uses_variable = |variable: &str| is_template(name) && name.contains(variable);
        let is_per_node = labels.get(PER_NODE).is_some_and(|value| value == "true");
        let sharing = if sharing == Sharing::PerNode || is_per_node || uses_variable(".Node.") {
            Sharing::PerNode
        } else if uses_variable(SLOT_VARIABLE) {
            Sharing::Slot
        } else {
            sharing
        };
        if uses.iter().all(|used| used.volume != volume) {
            let project = project(labels);
            uses.push(VolumeUse {
                volume,
                project,
                sharing,
                is_anonymous: labels.contains_key(ANONYMOUS),
            });
        }
    }
    uses
}

pub(super) fn sharing(cache: &Cache, pod: &Pod) -> Sharing {
    let Some((owner, spec)) = pod.controller().zip(pod.spec.as_ref()) else {
        return Sharing::Service;
    };
    if owner.kind == "DaemonSet" {
        return Sharing::PerNode;
    }
    let mut ports = spec
        .containers
        .iter()
        .flat_map(|container| container.ports.iter().flatten());
    let has_host_port = ports.any(|port| port.host_port.is_some_and(|port| port > 0));
    // A service's `max_replicas_per_node` is expressed as such a spread constraint.
    let mut spreads = spec.topology_spread_constraints.iter().flatten();
    let limit = spreads.find(|spread| spread.min_domains == Some(i32::MAX));
    let limit = limit.map(|spread| spread.max_skew.unsigned_abs().into());
    let replicas = || {
        let namespace = pod.namespace();
        if owner.kind == "Job" {
            return cache
                .jobs
                .get(namespace, &owner.name)?
                .spec
                .as_ref()?
                .parallelism;
        }
        let deployment = &cache
            .replica_sets
            .get(namespace, &owner.name)?
            .controller()?
            .name;
        cache
            .deployments
            .get(namespace, deployment)?
            .spec
            .as_ref()?
            .replicas
    };
    let replicas = replicas().unwrap_or(1).unsigned_abs().into();
    Sharing::for_replicas(replicas, has_host_port.then_some(1).or(limit))
}
