//! Plans the networks and volumes of services: creates missing ones and recreates changed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orc_base::{Error, Result};
use orc_host::container::{Container, MountKind};
use orc_host::network::Endpoint;

use crate::lower;
use crate::model::Project;
use crate::model::resources::{Network, Volume};
use crate::model::service::Service;
use crate::plan::anonymous_volumes::placeholder;
use crate::plan::compare::temporary_name;
use crate::plan::observation::{NETWORK_CHANGED, Resource, VOLUME_CHANGED};
use crate::plan::removal::{RemovalOptions, remove_container, remove_stopped, stop};
use crate::plan::{Action, Plan};
use crate::state::labels;
use crate::state::observe::{Observed, label};

/// The steps after which each network and volume is ready, by key.
#[derive(Debug, Default)]
pub(super) struct ResourceSteps {
    networks: BTreeMap<String, usize>,
    volumes: BTreeMap<String, usize>,
    /// The steps that stop containers before their own service is planned, by container name.
    pub(super) stopped: BTreeMap<String, usize>,
    /// Containers removed because a volume they mount is recreated, by name.
    pub(super) removed: BTreeMap<String, RemovedContainer>,

    /// Containers whose dynamic address is now the static address of another service.
    pub(super) displaced: BTreeSet<String>,
    /// The steps that free each service's static addresses.
    freed: BTreeMap<String, Vec<usize>>,
}

/// A container removed because a volume it mounts is recreated.
#[derive(Debug, Clone)]
pub(super) struct RemovedContainer {
    /// The step that removes it.
    pub(super) step: usize,
    /// The placeholder container that holds its anonymous volumes until it is recreated.
    placeholder: Option<String>,
}

impl RemovedContainer {
    pub(super) fn remove_placeholder(self, plan: &mut Plan, after: usize) {
        if let Some(name) = self.placeholder {
            let volumes = false;
            let action = Action::RemoveContainer { name, volumes };
            plan.add(None, action, VOLUME_CHANGED, vec![after]);
        }
    }
}

pub(super) const ADDRESS_TAKEN: &str = "has the static address of another service";

impl ResourceSteps {
    /// Returns the steps that a container of `service` must wait for.
    pub(super) fn steps_for(&self, service: &Service) -> Vec<usize> {
        let networks = service
            .networks
            .keys()
            .filter_map(|key| self.networks.get(key));
        let volumes = service
            .volumes
            .iter()
            .filter_map(|volume| self.volumes.get(volume.source.as_deref()?));
        let addresses = self.freed.get(&service.name).into_iter().flatten();
        networks.chain(volumes).chain(addresses).copied().collect()
    }

    /// Stops the containers of `services` that hold an address which is now statically assigned to another of
    /// them.
    pub(super) fn free_addresses(
        &mut self,
        plan: &mut Plan,
        project: &Project,
        observed: &Observed,
        services: &[&Service],
        pulls: &[usize],
    ) {
        for owner in services {
            for wanted @ (key, address) in owner.static_addresses() {
                let network = lower::network_name(project, key);
                let has_address = |endpoint: &Endpoint| {
                    let addresses = [
                        endpoint.address.map(IpAddr::V4),
                        endpoint.ipv6.map(|other| other.address.into()),
                    ];
                    endpoint.network_name == network && addresses.contains(&Some(address))
                };
                let holder = services
                    .iter()
                    .filter(|other| {
                        other
                            .static_addresses()
                            .all(|addresses| addresses != wanted)
                    })
                    .flat_map(|other| observed.service_containers(&other.name))
                    .find(|container| container.endpoints.iter().any(has_address));
                let Some(holder) = holder else { continue };
                if !self.interrupts(holder) {
                    let step = stop(plan, project, holder, ADDRESS_TAKEN, None, pulls);
                    self.stopped
                        .extend(step.map(|step| (holder.name.clone(), step)));
                }
                self.displaced.insert(holder.name.clone());
                self.freed
                    .entry(owner.name.clone())
                    .or_default()
                    .extend(self.stopped.get(&holder.name));
            }
        }
    }

    /// Creates the missing networks and volumes that no new container needs: those of the `selected`
    /// services, or all.
    pub(super) fn create_remaining(
        &self,
        plan: &mut Plan,
        project: &Project,
        observed: &Observed,
        selected: Option<&BTreeSet<String>>,
        pulls: &[usize],
    ) -> Result<()> {
        for (key, network) in &project.networks {
            let exists =
                self.networks.contains_key(key) || observed.networks.contains_key(&network.name);
            let wanted = selected.is_none_or(|names| uses_network(project, names, key));
            if wanted && !exists && !network.external {
                let action = Action::CreateNetwork(lower::network(project, key, network)?);
                plan.add(None, action, "network is missing", pulls.to_vec());
            }
        }
        for (key, volume) in &project.volumes {
            let exists =
                self.volumes.contains_key(key) || observed.volumes.contains_key(&volume.name);
            let wanted = selected.is_none_or(|names| uses_volume(project, names, key));
            if wanted && !exists && !volume.external {
                let action = Action::CreateVolume(lower::volume(project, key, volume));
                plan.add(None, action, "volume is missing", pulls.to_vec());
            }
        }
        Ok(())
    }

    /// Whether a container is stopped or removed because its network or volume is recreated.
    pub(super) fn interrupts(&self, container: &Container) -> bool {
        self.stopped.contains_key(&container.name) || self.removed.contains_key(&container.name)
    }

    /// Removes a container without stopping it a second time. Returns the last step.
    pub(super) fn remove(
        &self,
        plan: &mut Plan,
        project: &Project,
        container: &Container,
        removal: &RemovalOptions<'_>,
        after: &[usize],
    ) -> usize {
        match self.stopped.get(&container.name) {
            Some(stop) => remove_stopped(plan, container, removal, [after, &[*stop]].concat()),
            None => remove_container(plan, project, container, removal, after),
        }
    }
}

/// Whether one of the services joins the network with this key.
pub(crate) fn uses_network(project: &Project, services: &BTreeSet<String>, key: &str) -> bool {
    let mut services = services.iter().filter_map(|name| project.service(name));
    services.any(|service| service.network_mode.is_none() && service.networks.contains_key(key))
}

/// Whether one of the services mounts the volume with this key.
pub(crate) fn uses_volume(project: &Project, services: &BTreeSet<String>, key: &str) -> bool {
    let mut services = services.iter().filter_map(|name| project.service(name));
    services.any(|service| crate::plan::preflight::mounts_volume(service, key))
}

/// The networks and volumes that these services use and that differ from the file.
pub(super) fn changed(
    project: &Project,
    observed: &Observed,
    scope: &BTreeSet<String>,
) -> BTreeSet<Resource> {
    let networks = project.networks.iter().filter(|(key, network)| {
        !network.external
            && network_has_changed(project, network, observed)
            && uses_network(project, scope, key)
    });
    let volumes = changed_volumes(project, observed, scope)
        .into_iter()
        .map(Resource::Volume);
    networks
        .map(|(_, network)| Resource::Network(network.name.clone()))
        .chain(volumes)
        .collect()
}

/// Returns the names of the project's existing volumes that these services use and that differ from the file.
pub(super) fn changed_volumes(
    project: &Project,
    observed: &Observed,
    scope: &BTreeSet<String>,
) -> BTreeSet<String> {
    project
        .volumes
        .iter()
        .filter(|(key, volume)| !volume.external && uses_volume(project, scope, key))
        .filter(|(_, volume)| volume_has_changed(project, volume, observed))
        .map(|(_, volume)| volume.name.clone())
        .collect()
}

/// Whether a volume exists, belongs to the project and differs from the file.
fn volume_has_changed(project: &Project, volume: &Volume, observed: &Observed) -> bool {
    observed.volumes.get(&volume.name).is_some_and(|existing| {
        let hash = existing.labels.get(labels::CONFIG_HASH);
        existing.labels.get(labels::PROJECT) == Some(&project.name)
            && hash.is_some_and(|hash| *hash != volume.hash && *hash != volume.legacy_hash)
    })
}

fn mounts_volume(container: &Container, volume: &str) -> bool {
    let mut mount_points = container.mounts.iter();
    mount_points.any(|mount_point| {
        mount_point.kind == MountKind::Volume && mount_point.name.as_deref() == Some(volume)
    })
}

/// Whether a network exists, belongs to the project and differs from the file.
fn network_has_changed(project: &Project, network: &Network, observed: &Observed) -> bool {
    let is_ours = |name: &String| *name == project.name;
    let existing = observed.networks.get(&network.name);
    let existing =
        existing.filter(|other| other.spec.labels.get(labels::PROJECT).is_some_and(is_ours));
    let hash = existing.and_then(|existing| existing.spec.labels.get(labels::CONFIG_HASH));
    hash.is_some_and(|hash| *hash != network.hash && *hash != network.legacy_hash)
}

/// Adds the steps for all networks and volumes that `services` use. They run after the pulls, so that a bad
/// image leaves nothing behind.
pub(super) fn ensure_all(
    plan: &mut Plan,
    project: &Project,
    observed: &Observed,
    services: &[&Service],
    pulls: &[usize],
    recreated: &BTreeSet<Resource>,
) -> Result<ResourceSteps> {
    let mut resources = ResourceSteps::default();
    for (key, network) in &project.networks {
        let used = services
            .iter()
            .any(|service| service.network_mode.is_none() && service.networks.contains_key(key));
        if !used {
            continue;
        }
        let observed_network = observed.networks.get(&network.name);
        if network.external {
            match observed_network {
                Some(_) => continue,
                None => {
                    return Err(missing_external("network", &network.name, ""));
                }
            }
        }
        let spec = lower::network(project, key, network)?;
        let (cause, after) = match observed_network {
            None => ("network is missing", pulls.to_vec()),
            Some(existing) => {
                let owner = existing.spec.labels.get(labels::PROJECT);
                if owner != Some(&project.name) {
                    plan.warn(format!(
                        "a network with name {} exists but was not created for project {}: set `external: true` to use it, or choose a different `name`",
                        network.name, project.name
                    ));
                }
                if !recreated.contains(&Resource::Network(network.name.clone())) {
                    continue;
                }
                let removed = remove_network(
                    plan,
                    project,
                    observed,
                    &network.name,
                    &mut resources,
                    pulls,
                )?;
                plan.replaced_networks.push(existing.spec.clone());
                (NETWORK_CHANGED, vec![removed])
            }
        };
        let step = plan.add(None, Action::CreateNetwork(spec), cause, after);
        resources.networks.insert(key.clone(), step);
    }
    for (key, volume) in &project.volumes {
        let used = services
            .iter()
            .any(|service| crate::plan::preflight::mounts_volume(service, key));
        if !used {
            continue;
        }
        match observed.volumes.get(&volume.name) {
            None if volume.external => {
                return Err(missing_external("volume", &volume.name, ""));
            }
            None => {
                let action = Action::CreateVolume(lower::volume(project, key, volume));
                let step = plan.add(None, action, "volume is missing", pulls.to_vec());
                resources.volumes.insert(key.clone(), step);
            }
            Some(_) if volume.external => {}
            Some(existing) => {
                if existing.labels.get(labels::PROJECT) != Some(&project.name) {
                    plan.warn(format!(
                        "volume {} already exists but was not created for project {}: set `external: true` to use an existing volume",
                        volume.name, project.name
                    ));
                    continue;
                }
                if recreated.contains(&Resource::Volume(volume.name.clone())) {
                    let after =
                        remove_volume(plan, project, observed, volume, &mut resources, pulls);
                    let action = Action::CreateVolume(lower::volume(project, key, volume));
                    let step = plan.add(None, action, VOLUME_CHANGED, vec![after]);
                    resources.volumes.insert(key.clone(), step);
                }
            }
        }
    }
    Ok(resources)
}

/// Stops the project's containers on a network and removes it. They join the new network by name when they
/// start again. Returns the last step.
fn remove_network(
    plan: &mut Plan,
    project: &Project,
    observed: &Observed,
    name: &str,
    resources: &mut ResourceSteps,
    pulls: &[usize],
) -> Result<usize> {
    let is_in_project = |id: &str| {
        observed
            .containers
            .iter()
            .any(|container| container.id == id)
    };
    let endpoints = observed
        .networks
        .get(name)
        .map(|network| &network.endpoints);
    if let Some(endpoint) = endpoints
        .into_iter()
        .flatten()
        .find(|endpoint| !is_in_project(&endpoint.container))
    {
        return Err(Resource::Network(name.to_owned()).in_use(&endpoint.name));
    }
    let attached = observed.containers.iter().filter(|container| {
        container
            .endpoints
            .iter()
            .any(|endpoint| endpoint.network_name == name)
    });
    for container in attached {
        if !resources.stopped.contains_key(&container.name)
            && let Some(step) = stop(plan, project, container, NETWORK_CHANGED, None, pulls)
        {
            resources.stopped.insert(container.name.clone(), step);
        }
    }
    let action = Action::RemoveNetwork {
        name: name.to_owned(),
    };
    let after = resources.stopped.values().chain(pulls).copied().collect();
    Ok(plan.add(None, action, NETWORK_CHANGED, after))
}

/// Removes the project's containers that mount a volume, then the volume and its data. Returns the last step.
fn remove_volume(
    plan: &mut Plan,
    project: &Project,
    observed: &Observed,
    volume: &Volume,
    resources: &mut ResourceSteps,
    pulls: &[usize],
) -> usize {
    let name = &volume.name;
    let mut after = pulls.to_vec();
    for container in observed
        .containers
        .iter()
        .filter(|other| mounts_volume(other, name))
    {
        if !resources.removed.contains_key(&container.name) {
            remove_with_volume(plan, project, observed, container, resources, pulls);
        }
        after.extend(
            resources
                .removed
                .get(&container.name)
                .map(|removed| removed.step),
        );
    }
    let action = Action::RemoveVolume { name: name.clone() };
    plan.add(None, action, VOLUME_CHANGED, after)
}

/// Removes a container before its replacement exists, because the replacement would keep the volume in use.
fn remove_with_volume(
    plan: &mut Plan,
    project: &Project,
    observed: &Observed,
    container: &Container,
    resources: &mut ResourceSteps,
    pulls: &[usize],
) {
    let mut after = pulls.to_vec();
    let name = temporary_name(&container.id, &container.name);
    let exists = observed.containers.iter().any(|other| other.name == name);
    let spec = placeholder(container, observed).filter(|_| !exists);
    let placeholder = spec.map(|spec| {
        let action = Action::CreateContainer {
            name: name.clone(),
            spec: Box::new(spec),
        };
        let service = label(container, labels::SERVICE);
        after = vec![plan.add(
            service,
            action,
            "preserves anonymous volumes",
            pulls.to_vec(),
        )];
        name
    });
    let removal = RemovalOptions {
        cause: VOLUME_CHANGED,
        timeout: None,
        volumes: false,
    };
    let step = resources.remove(plan, project, container, &removal, &after);
    let removed = RemovedContainer { step, placeholder };
    resources.removed.insert(container.name.clone(), removed);
}

/// `flags` are those that the command which creates it needs.
pub(crate) fn missing_external(kind: &str, name: &str, flags: &str) -> Error {
    Error::not_found(format!(
        "{kind} {name} declared as external, but could not be found: create it with `orc {kind} create {flags}{name}`"
    ))
}
