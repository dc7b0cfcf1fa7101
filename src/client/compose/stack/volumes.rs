//! Backs each anonymous volume of a cluster service with one named volume per slot. Does no I/O.
//!
//! They have the same lifetime as on a single host: an update keeps them, and a service that was removed
//! starts with new ones. Their names are therefore random, and carried over from the deployed service.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Id, Result};
use orc_host::container::{Container, Mount};
use orc_host::swarm::slot_volumes::{
    FROM_FILE, FROM_IMAGE, SlotVolumes, attach, normalize, origin, position,
};
use orc_host::swarm::volumes::ClusterVolume;
use orc_host::swarm::{STACK, ServiceMode, ServiceSpec, TaskSpec};
use orc_host::volume::is_data_path;
use orc_host::volume::project_files::is_project_volume;

use crate::model::Project;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::resources::uses_volume;
use crate::plan::rolling::start_first_conflict;
use crate::plan::{Action, Down, Plan};
use crate::stack::model::Stack;
use crate::state::deployed::Deployed;
use crate::state::labels;
use crate::state::observe::{Observed, is_one_off, label, number};
use crate::state::replicas::Replica;

/// Returns the anonymous volumes of a project's containers on a single host, which is `node` in the cluster.
pub fn host_replicas(project: &str, observed: &Observed, node: &str) -> Vec<(String, Replica)> {
    let replica = |container: &Container| {
        let anonymous = container.mounts.iter().filter_map(|mount_point| {
            let volume = observed.volumes.get(mount_point.name.as_ref()?)?;
            volume
                .anonymous
                .then(|| (mount_point.target.clone(), volume.name.clone()))
        });
        let replica = Replica {
            number: number(container),
            node: node.to_owned(),
            volumes: anonymous.collect(),
        };
        Some((
            format!("{project}_{}", label(container, labels::SERVICE)?),
            replica,
        ))
    };
    observed
        .containers
        .iter()
        .filter(|container| !is_one_off(container))
        .filter_map(replica)
        .collect()
}

/// Returns the anonymous volumes of a project on the cluster. For a global service, only those on `node`.
pub fn cluster_replicas(
    deployed: &Deployed,
    cluster_volumes: &[ClusterVolume],
    node: &str,
) -> Vec<(String, Replica)> {
    let mut found: BTreeMap<(&String, u64), BTreeMap<String, String>> = BTreeMap::new();
    for spec in deployed.services.iter().map(|service| &service.spec) {
        for mount in &spec.task.container.mounts {
            let Some(volumes) = SlotVolumes::from_mount(mount) else {
                continue;
            };
            for copy in cluster_volumes {
                let number = volumes.key_for(&copy.name).and_then(|key| {
                    if key == node {
                        Some(1)
                    } else {
                        key.parse().ok()
                    }
                });
                if let Some(number) = number {
                    found
                        .entry((&spec.name, number))
                        .or_default()
                        .insert(normalize(mount.target()), copy.name.clone());
                }
            }
        }
    }
    let replicas = found.into_iter().map(|((service, number), volumes)| {
        let node = node.to_owned();
        (
            service.clone(),
            Replica {
                number,
                node,
                volumes,
            },
        )
    });
    replicas.collect()
}

/// Whether a volume has a name that the engine or [`assign`] generates.
pub fn has_generated_name(volume: &str) -> bool {
    let is_hex = |text: &str, length| {
        text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    is_hex(volume, 64)
        || volume
            .rsplit('-')
            .nth(1)
            .is_some_and(|token| is_hex(token, Id::SHORT))
}

/// Appends steps that remove the anonymous volumes which the plan's services no longer use.
pub fn remove_replaced(plan: &mut Plan, deployed: &Deployed, cluster_volumes: &[ClusterVolume]) {
    let slots =
        |spec: &ServiceSpec| Vec::from_iter(spec.mounts().filter_map(SlotVolumes::from_mount));
    let (mut old, mut kept) = (Vec::new(), Vec::new());
    for action in plan.cluster_actions() {
        let name = match &*action {
            ClusterAction::Remove(name) => name,
            ClusterAction::Create(spec) | ClusterAction::Update(spec) => {
                kept.extend(slots(spec));
                &spec.name
            }
            ClusterAction::Stop { spec, .. } => {
                old.extend(slots(spec));
                continue;
            }
            _ => continue,
        };
        old.extend(
            deployed
                .service(name)
                .into_iter()
                .flat_map(|service| slots(&service.spec)),
        );
    }
    let contains =
        |all: &[SlotVolumes], name: &str| all.iter().any(|volumes| volumes.key_for(name).is_some());
    let after = Vec::from_iter(0..plan.operations().len());
    for name in BTreeSet::from_iter(cluster_volumes.iter().map(|copy| &copy.name)) {
        if contains(&old, name) && !contains(&kept, name) {
            let action = Action::Cluster(Box::new(ClusterAction::RemoveVolume(name.clone())));
            plan.add(None, action, "anonymous volume", after.clone());
        }
    }
}

/// Warnings about the data that `stack deploy` takes from the deployed services. A stack has no inventory.
pub fn unmounted(stack: &Stack, deployed: &Deployed) -> Vec<String> {
    let source = |mount: &Mount| match mount {
        Mount::Bind {
            source,
            read_only: false,
            ..
        } if is_data_path(source) => Some(source.display().to_string()),
        _ if SlotVolumes::from_mount(mount).is_some() => Some("its anonymous volumes".to_owned()),
        Mount::Volume {
            name,
            read_only: false,
            ..
        } if !name.is_empty() && !is_project_volume(name) => Some(format!("volume {name}")),
        _ => None,
    };
    let mut warnings = Vec::new();
    for spec in &stack.services {
        for old in deployed
            .service(&spec.name)
            .iter()
            .flat_map(|old| old.spec.mounts())
        {
            if let Some(data) = source(old)
                && spec.mounts().all(|new| source(new).as_ref() != Some(&data))
            {
                warnings.push(format!(
                    "services.{}.volumes: the data of {} is left behind in {data}",
                    deployed.key(&spec.name),
                    old.target()
                ));
            }
        }
    }
    warnings
}

/// Whether `down -v` removes a cluster volume. As on a single host, a named volume is kept unless one of the
/// selected services uses it.
pub fn is_removed_by_down(project: &Project, options: &Down, copy: &ClusterVolume) -> Result<bool> {
    let is_named = |name: &str| match name.split_once("{{") {
        Some((prefix, _)) => copy.project == project.name && copy.name.starts_with(prefix),
        None => name == copy.name,
    };
    let declared = project
        .volumes
        .iter()
        .filter(|(_, volume)| is_named(&volume.name));
    Ok(
        match declared.max_by_key(|(_, volume)| volume.name == copy.name) {
            Some((key, volume)) => {
                !volume.external
                    && (options.all_resources
                        || uses_volume(project, &project.select(&options.services)?, key))
            }
            None => {
                copy.project == project.name
                    && options.services.is_empty()
                    && (project.files.is_empty() || has_generated_name(&copy.name))
            }
        },
    )
}

/// Returns the containers of a service's tasks, each with the name of its Compose service.
pub fn containers(spec: &ServiceSpec) -> impl Iterator<Item = (&String, &TaskSpec)> {
    let sidecars = spec
        .task
        .sidecars
        .iter()
        .map(|sidecar| (&sidecar.name, &sidecar.task));
    std::iter::once((&spec.name, &spec.task)).chain(sidecars)
}

/// The inputs for assigning the anonymous volumes of one container.
#[derive(Debug, Default)]
pub struct VolumeContext<'a> {
    /// The `VOLUME` paths of its image.
    pub image: Vec<String>,
    /// Its mounts in the deployed service.
    pub deployed: &'a [Mount],
    /// The volumes to adopt at mount points for which `deployed` has none.
    pub existing: Vec<Replica>,
}

impl VolumeContext<'_> {
    /// Returns the mount points that get an anonymous volume, each with its deployed volumes. As on a single
    /// host, a volume declared by an earlier image is kept, and one that the file has dropped is not.
    pub fn targets(&self, mounts: &[Mount]) -> BTreeMap<String, Option<SlotVolumes>> {
        let deployed = |target: &str| Some(&self.deployed[position(self.deployed, target)?]);
        let from_file = mounts.iter().filter(|mount| origin(mount).is_some());
        let inherited = self
            .deployed
            .iter()
            .filter(|mount| origin(mount) == Some(FROM_IMAGE));
        let existing = self
            .existing
            .iter()
            .flat_map(|replica| replica.volumes.keys());
        let existing =
            existing.filter(|target| deployed(target).and_then(origin) != Some(FROM_FILE));
        let is_free = |target: &String| {
            position(mounts, target).is_none_or(
                |index| matches!(&mounts[index], Mount::Volume { name, .. } if name.is_empty()),
            )
        };
        from_file
            .chain(inherited)
            .map(Mount::target)
            .chain(self.image.iter().chain(existing).map(String::as_str))
            .map(normalize)
            .filter(is_free)
            .map(|target| {
                (
                    target.clone(),
                    deployed(&target).and_then(SlotVolumes::from_mount),
                )
            })
            .collect()
    }
}

/// Names the anonymous volumes of the container `name` of a service. `token` returns a random string.
pub fn assign(
    spec: &mut ServiceSpec,
    name: &str,
    context: &VolumeContext<'_>,
    token: impl Fn() -> String,
) {
    // The tasks of a job have no slot, so several would write to one volume.
    if matches!(
        spec.mode,
        ServiceMode::ReplicatedJob {
            completions: 2..,
            ..
        }
    ) {
        return;
    }
    let mounts = match spec
        .task
        .sidecars
        .iter_mut()
        .find(|sidecar| sidecar.name == name)
    {
        Some(sidecar) => &mut sidecar.task.container.mounts,
        None => &mut spec.task.container.mounts,
    };
    let existing = replicas_by_task(&context.existing, spec.mode);
    for (target, deployed) in context.targets(mounts) {
        let adopted = existing.iter().filter_map(|(key, replica)| {
            Some((key.clone(), replica.volumes.get(&target)?.clone()))
        });
        let volumes = deployed.unwrap_or_else(|| SlotVolumes {
            prefix: format!("{name}-{}", token()),
            per_node: matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob),
            adopted: adopted.collect(),
        });
        attach(mounts, &target, &volumes.to_string());
    }
    for mount in mounts.iter_mut().filter(|mount| origin(mount).is_some()) {
        if let (Mount::Volume { labels, .. }, Some(project)) = (mount, spec.labels.get(STACK)) {
            labels.insert(labels::PROJECT.into(), project.clone());
        }
    }
}

/// Maps each task's slot or node to the replica whose volumes it gets. Of two replicas with the same number,
/// the first wins.
fn replicas_by_task(replicas: &[Replica], mode: ServiceMode) -> BTreeMap<String, &Replica> {
    let replicas = replicas.iter().rev();
    let numbered: BTreeMap<u64, &Replica> = replicas
        .clone()
        .map(|replica| (replica.number, replica))
        .collect();
    match mode {
        ServiceMode::Global | ServiceMode::GlobalJob => replicas
            .map(|replica| (replica.node.clone(), replica))
            .collect(),
        ServiceMode::ReplicatedJob { .. } => ["0".to_owned()]
            .into_iter()
            .zip(numbered.into_values())
            .collect(),
        ServiceMode::Replicated(_) => {
            // New tasks take the lowest slots, so gaps are filled from the top.
            let slots = 1..=numbered.len() as u64;
            let mut gaps = slots.clone().filter(|slot| !numbered.contains_key(slot));
            let mut slot = |number: u64| {
                if slots.contains(&number) {
                    Some(number)
                } else {
                    gaps.next()
                }
            };
            numbered
                .iter()
                .filter_map(|(number, replica)| Some((slot(*number)?.to_string(), *replica)))
                .collect()
        }
    }
}

/// Forces `stop-first` where a single host would, for a service that occupies ports of its node.
pub fn force_stop_first_on_conflict(project: &Project, stack: &mut Stack) {
    let mut changed = BTreeSet::new();
    for spec in &mut stack.services {
        let service = spec
            .name
            .strip_prefix(&format!("{}_", project.name))
            .and_then(|name| project.service(name));
        let has_node_ports = spec
            .ports
            .iter()
            .any(|port| port.on_host && port.published.is_some())
            || spec.task.container.network_mode == orc_host::container::NetworkMode::Host;
        if let Some(service) = service
            && has_node_ports
            && spec.is_compose()
            && let Some(reason) = start_first_conflict(project, service, 1, 1)
        {
            for policy in spec.update.iter_mut().chain(&mut spec.rollback) {
                if std::mem::take(&mut policy.start_first) {
                    changed.insert((&service.name, reason.clone()));
                }
            }
        }
    }
    for (service, reason) in changed {
        let text =
            format!("using stop-first so that its ports are free, as on one host, where {reason}");
        stack.warn(service, "deploy.update_config.order", &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_keep_their_slots_and_fill_gaps() {
        let replicas = [2, 5, 2].map(|number| Replica {
            number,
            node: String::new(),
            volumes: BTreeMap::new(),
        });
        let slots = replicas_by_task(&replicas, ServiceMode::Replicated(2));
        assert_eq!((slots.len(), slots["1"].number), (2, 5));
        assert!(std::ptr::eq(slots["2"], &raw const replicas[0]));
    }
}
