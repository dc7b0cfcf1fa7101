//! Gives the anonymous volumes of a service one named volume per slot. Pure.
//!
//! They live as long as on one host: an update keeps them, and a service that was removed starts with
//! new ones. So their names are random, and taken over from the deployed service.

use std::collections::{BTreeMap, BTreeSet};

use orc_host::container::{Container, Mount};
use orc_host::swarm::slot_volumes::{
    FROM_FILE, FROM_IMAGE, SlotVolumes, attach, normalize, origin, position,
};
use orc_host::swarm::{STACK, ServiceMode, ServiceSpec, TaskSpec};
use serde::{Deserialize, Serialize};

use crate::model::Project;
use crate::plan::rolling::obstacle;
use crate::stack::model::Stack;
use crate::state::labels;
use crate::state::observe::{Observed, number};

/// The existing anonymous volumes of one container or task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its container number or slot.
    pub number: u64,
    /// The ID of its node.
    pub node: String,
    /// The volumes' names by mount point.
    pub volumes: BTreeMap<String, String>,
}

/// Replicas by the name that their service has on the cluster.
pub type Replicas = BTreeMap<String, Vec<Replica>>;

impl Replica {
    /// Of a container of a project on one host.
    pub fn of(container: &Container, observed: &Observed, node: &str) -> Self {
        let anonymous = container.mounts.iter().filter_map(|point| {
            let volume = observed.volumes.get(point.name.as_ref()?)?;
            volume
                .anonymous
                .then(|| (point.target.clone(), volume.name.clone()))
        });
        Self {
            number: number(container),
            node: node.to_owned(),
            volumes: anonymous.collect(),
        }
    }
}

/// The containers of a service's tasks, each with the name of its own service.
pub fn containers(spec: &ServiceSpec) -> impl Iterator<Item = (&String, &TaskSpec)> {
    let sidecars = spec
        .task
        .beside
        .iter()
        .map(|sidecar| (&sidecar.name, &sidecar.task));
    std::iter::once((&spec.name, &spec.task)).chain(sidecars)
}

/// What is known about one container of a service.
#[derive(Debug, Default)]
pub struct Known<'a> {
    /// The `VOLUME` paths of its image.
    pub image: Vec<String>,
    /// Its mounts in the deployed service.
    pub deployed: &'a [Mount],
    /// The volumes to adopt at mount points for which `deployed` has none.
    pub existing: Vec<Replica>,
}

impl Known<'_> {
    /// The mount points that get an anonymous volume, each with the deployed volumes. As on one host,
    /// the volume of an earlier image stays, and one that the file has dropped does not.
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
            .map(|target| (target.clone(), deployed(&target).and_then(SlotVolumes::of)))
            .collect()
    }
}

/// Names the anonymous volumes of the container `name` of a service. `token` returns a random string.
pub fn assign(spec: &mut ServiceSpec, name: &str, known: &Known<'_>, token: impl Fn() -> String) {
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
        .beside
        .iter_mut()
        .find(|sidecar| sidecar.name == name)
    {
        Some(sidecar) => &mut sidecar.task.container.mounts,
        None => &mut spec.task.container.mounts,
    };
    let existing = by_key(&known.existing, spec.mode);
    for (target, deployed) in known.targets(mounts) {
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

/// Which task gets which replica's volumes. Of two replicas with one number, the first counts.
pub fn by_key(replicas: &[Replica], mode: ServiceMode) -> BTreeMap<String, &Replica> {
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

/// One host updates a service `stop-first` if two of its containers cannot run there together. Its
/// volumes must not get a second writer just because a cluster could run both.
pub fn keep_single_writers(project: &Project, stack: &mut Stack) {
    let mut changed = BTreeSet::new();
    for spec in &mut stack.services {
        let service = spec
            .name
            .strip_prefix(&format!("{}_", project.name))
            .and_then(|name| project.service(name));
        let writes = spec.mounts().any(|mount| {
            matches!(
                mount,
                Mount::Volume {
                    read_only: false,
                    ..
                }
            )
        });
        if let Some(service) = service
            && writes
            && spec.is_compose()
            && spec.mode == ServiceMode::Replicated(1)
            && let Some(why) = obstacle(project, service, 1, 1)
        {
            for policy in spec.update.iter_mut().chain(&mut spec.rollback) {
                if std::mem::take(&mut policy.start_first) {
                    changed.insert((&service.name, why.clone()));
                }
            }
        }
    }
    for (service, why) in changed {
        let text = format!(
            "using stop-first so that its volumes have one writer, as on one host, where {why}"
        );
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
        let slots = by_key(&replicas, ServiceMode::Replicated(2));
        assert_eq!((slots.len(), slots["1"].number), (2, 5));
        assert!(std::ptr::eq(slots["2"], &raw const replicas[0]));
    }
}
