//! Carries the anonymous volumes of a replaced container over to its replacement.

use std::collections::BTreeMap;

use orc_host::container::{Container, ContainerSpec, Mount, MountKind, NetworkMode};
use orc_host::swarm::slot_volumes::attach;
use orc_host::swarm::volumes::local_volume;

use crate::plan::{Action, Plan};
use crate::state::labels;
use crate::state::observe::Observed;
use crate::state::replicas::Replica;

/// Mounts the anonymous volumes of `old` by name in `spec`, unless something else is mounted at the target.
/// This covers unnamed volumes of the service and the image's `VOLUME`s. Returns the targets and volumes that are dropped.
pub(crate) fn carry_over<'c>(
    old: &'c Container,
    spec: &mut ContainerSpec,
    observed: &Observed,
) -> Vec<(&'c String, &'c String)> {
    let image = observed
        .image(&spec.image)
        .or(observed.image(&old.image_id));
    let mut dropped = Vec::new();
    for mount_point in &old.mounts {
        let Some(name) = mount_point
            .name
            .as_ref()
            .filter(|_| mount_point.kind == MountKind::Volume)
        else {
            continue;
        };
        let anonymous = observed
            .volumes
            .get(name)
            .is_some_and(|volume| volume.anonymous);
        if !anonymous {
            continue;
        }
        let existing = spec
            .mounts
            .iter_mut()
            .find(|mount| mount.target() == mount_point.target);
        match existing {
            Some(Mount::Volume { name: existing, .. }) if existing.is_empty() => {
                existing.clone_from(name);
            }
            Some(_) => {}
            None if was_declared_in_file(old, &mount_point.target)
                && image
                    .is_none_or(|image| !image.config.volumes.contains(&mount_point.target)) =>
            {
                dropped.push((&mount_point.target, name));
            }
            None => spec.mounts.push(Mount::Volume {
                name: name.clone(),
                target: mount_point.target.clone(),
                read_only: mount_point.read_only,
                no_copy: false,
                subpath: None,
                labels: BTreeMap::new(),
                driver: String::new(),
                options: BTreeMap::new(),
            }),
        }
    }
    dropped
}

/// Attaches the first set of handover volumes that no container but `old` uses or will use. `service` has the
/// form `PROJECT_SERVICE`.
pub(crate) fn attach_inherited(
    service: &str,
    old: Option<&Container>,
    spec: &mut ContainerSpec,
    observed: &Observed,
    plan: &Plan,
) {
    let is_taken = |replica: &Replica| {
        let mount_points = observed
            .containers
            .iter()
            .filter(|container| old.is_none_or(|old| old.id != container.id))
            .flat_map(|container| &container.mounts);
        let planned = plan
            .operations()
            .iter()
            .flat_map(|step| match &step.action {
                Action::CreateContainer { spec, .. } => spec.mounts.as_slice(),
                _ => &[],
            });
        let existing = mount_points.filter_map(|mount_point| mount_point.name.as_deref());
        existing
            .chain(planned.filter_map(local_volume))
            .any(|name| replica.has_volume(name))
    };
    let mut replicas = observed
        .inherited_volumes
        .get(service)
        .into_iter()
        .flatten();
    if let Some(replica) = replicas.find(|replica| !is_taken(replica)) {
        for (target, volume) in &replica.volumes {
            attach(&mut spec.mounts, target, volume);
        }
    }
}

/// Returns a container spec that only references the anonymous volumes of `old`, if it has any. It has no
/// config hash, so if it is left behind, the next `up` replaces it and carries them over.
pub(crate) fn placeholder(old: &Container, observed: &Observed) -> Option<ContainerSpec> {
    let mut spec = ContainerSpec {
        image: old.image_id.clone(),
        entrypoint: Some(vec!["false".into()]),
        labels: old.spec.labels.clone(),
        network_mode: NetworkMode::None,
        mounts: old.spec.mounts.clone(),
        ..ContainerSpec::default()
    };
    spec.labels.remove(labels::CONFIG_HASH);
    spec.mounts
        .retain(|mount| matches!(mount, Mount::Volume { name, .. } if name.is_empty()));
    carry_over(old, &mut spec, observed);
    (!spec.mounts.is_empty()).then_some(spec)
}

/// Returns the anonymous volumes that a container took over from its predecessor and that no other container
/// mounts. They are mounted by name, so the engine does not remove them with the container.
pub(crate) fn unused_carried_volumes<'o>(
    container: &'o Container,
    observed: &'o Observed,
) -> Vec<&'o str> {
    let used = |name: &str| {
        let mut others = observed
            .containers
            .iter()
            .filter(|other| other.id != container.id);
        others.any(|other| {
            other
                .mounts
                .iter()
                .any(|mount_point| mount_point.name.as_deref() == Some(name))
        })
    };
    let named = container
        .spec
        .mounts
        .iter()
        .filter_map(|mount| match mount {
            Mount::Volume { name, .. } => observed.volumes.get(name),
            _ => None,
        });
    named
        .filter(|volume| volume.anonymous && !used(&volume.name))
        .map(|volume| volume.name.as_str())
        .collect()
}

/// Whether the old Compose file declared the volume at `target`. An anonymous volume mounted by name instead
/// came from the image and was carried over earlier.
fn was_declared_in_file(old: &Container, target: &str) -> bool {
    old.spec.mounts.iter().any(|mount| {
        mount.target() == target && matches!(mount, Mount::Volume { name, .. } if name.is_empty())
    })
}
