//! Compares a project's networks, volumes and ports with those of a cluster. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::container::{Container, Mount};
use orc_host::network::{MTU, Network, NetworkSpec};
use orc_host::swarm::claims::CLAIM_DRIVER;
use orc_host::swarm::{Service, ServicePort, ServiceSpec};
use orc_host::volume::plugin_name;

use crate::model::Project;
use crate::plan::observation::Resource;
use crate::plan::resources::{missing_external, uses_network, uses_volume};
use crate::stack::model::Stack;
use crate::stack::objects::stack_of;
use crate::stack::position::locate;
use crate::state::deployed::Deployed;

/// The stack's own networks whose settings have changed, by ID.
pub(super) fn changed_networks(
    stack: &Stack,
    existing: &[Network],
) -> BTreeMap<String, NetworkSpec> {
    let settings = |spec: &NetworkSpec| {
        (
            spec.internal,
            spec.attachable,
            spec.labels.clone(),
            spec.options.get(MTU).cloned(),
        )
    };
    let own = existing
        .iter()
        .filter(|network| stack_of(&network.spec.labels) == Some(&stack.name));
    let changed = own.filter_map(|network| {
        let desired = stack
            .networks
            .iter()
            .find(|spec| spec.name == network.spec.name)?;
        (settings(desired) != settings(&network.spec))
            .then(|| (network.id.clone(), desired.clone()))
    });
    changed.collect()
}

fn mounts_volume(mount: &Mount, volume: &str) -> bool {
    matches!(mount, Mount::Volume { name, .. } if name == volume)
}

fn deployed_mount<'d>(deployed: &'d Deployed, volume: &str) -> Option<&'d Mount> {
    let mut mounts = deployed
        .workloads()
        .flat_map(|service| service.spec.mounts());
    mounts.find(|mount| mounts_volume(mount, volume))
}

/// The names of the volumes of `scope` that were deployed with another driver or other options.
pub fn changed_volumes(
    project: &Project,
    deployed: &Deployed,
    scope: &BTreeSet<String>,
) -> BTreeSet<String> {
    let changed = project.volumes.iter().filter(|(key, volume)| {
        let Some(Mount::Volume {
            driver, options, ..
        }) = deployed_mount(deployed, &volume.name)
        else {
            return false;
        };
        let wanted = plugin_name(
            volume
                .driver
                .as_deref()
                .filter(|name| *name != "default")
                .unwrap_or_default(),
        );
        // A claim can grow, and the manager checks its other changes.
        let is_claim = volume.storage.is_some() || driver == CLAIM_DRIVER;
        !volume.external
            && !is_claim
            && uses_volume(project, scope, key)
            && (driver != wanted || *options != volume.driver_opts)
    });
    changed.map(|(_, volume)| volume.name.clone()).collect()
}

/// A volume that is not recreated keeps its options, so the service's spec must keep them too.
pub(super) fn keep_volume_options(spec: &mut ServiceSpec, deployed: &Deployed, volume: &str) {
    let sidecars = spec
        .task
        .sidecars
        .iter_mut()
        .flat_map(|sidecar| &mut sidecar.task.container.mounts);
    for mount in spec.task.container.mounts.iter_mut().chain(sidecars) {
        if let Mount::Volume {
            name,
            driver,
            options,
            ..
        } = mount
            && name == volume
            && let Some(Mount::Volume {
                driver: old_driver,
                options: old_options,
                ..
            }) = deployed_mount(deployed, volume)
        {
            (*driver, *options) = (old_driver.clone(), old_options.clone());
        }
    }
}

/// What a cluster and the manager have besides the services that are being deployed.
#[derive(Default)]
pub struct Surroundings {
    /// The overlay networks.
    pub networks: Vec<Network>,
    /// The manager's own networks.
    pub local_networks: Vec<Network>,
    pub volumes: BTreeSet<String>,
    /// The manager's running containers that are neither tasks nor of this project.
    pub containers: Vec<Container>,
    /// The services that the command neither updates nor removes.
    pub services: Vec<Service>,
}

impl Surroundings {
    /// Reports all that would make the deployment fail halfway, or succeed without effect.
    pub fn check(&self, project: &Project, stack: &Stack, deployed: &Deployed) -> Result<()> {
        let scope = project.select(&[])?;
        let mut errors = Vec::new();
        for (key, volume) in &project.volumes {
            let exists = self.volumes.contains(&volume.name)
                || volume.name.contains("{{")
                || deployed_mount(deployed, &volume.name).is_some();
            if volume.external && !exists && uses_volume(project, &scope, key) {
                errors.push(missing_external("volume", &volume.name, ""));
            }
        }
        for key in project
            .networks
            .keys()
            .filter(|key| uses_network(project, &scope, key))
        {
            errors.extend(self.check_network(project, key));
        }
        for (id, network) in &stack.changed_networks {
            let is_attached = |service: &&Service| {
                service
                    .spec
                    .task
                    .container
                    .networks
                    .iter()
                    .any(|endpoint| endpoint.network == *id)
            };
            let service = self
                .services
                .iter()
                .find(is_attached)
                .map(|service| &service.spec.name);
            let user = service.or(self.attached_container(&network.name));
            errors.extend(user.map(|user| Resource::Network(network.name.clone()).in_use(user)));
        }
        for spec in &stack.services {
            let old = deployed
                .service(&spec.name)
                .map(|service| &service.spec.ports);
            for port in spec
                .ports
                .iter()
                .filter(|port| old.is_none_or(|old| !old.contains(port)))
            {
                if let (Some(number), Some(holder)) = (port.published, self.port_holder(port)) {
                    let key = deployed.key(&spec.name);
                    let text = format!(
                        "services.{key}.ports: port {number} is already allocated to {holder}"
                    );
                    errors.push(Error::conflict(locate(project, &text)));
                }
            }
        }
        Error::all(errors)
    }

    fn attached_container(&self, network: &str) -> Option<&String> {
        let is_attached = |container: &&Container| {
            container
                .endpoints
                .iter()
                .any(|endpoint| endpoint.network_name == network)
        };
        self.containers
            .iter()
            .find(is_attached)
            .map(|container| &container.name)
    }

    fn check_network(&self, project: &Project, key: &str) -> Option<Error> {
        let network = &project.networks[key];
        let name = &network.name;
        let is_in = |all: &[Network]| {
            all.iter()
                .any(|other| other.spec.name == *name || other.id == *name)
        };
        if is_in(&self.networks) || matches!(name.as_str(), "host" | "bridge") {
            return None;
        }
        let problem = match (network.external, is_in(&self.local_networks)) {
            (true, false) => {
                return Some(missing_external(
                    "network",
                    name,
                    "-d overlay --attachable ",
                ));
            }
            (true, true) => "tasks cannot join it".to_owned(),
            (false, _) => format!(
                "container {} would lose the project's services",
                self.attached_container(name)?
            ),
        };
        Some(Error::conflict(locate(
            project,
            &format!(
                "networks.{key}: {name} exists only on this host, and {problem}: create a network with `orc network create -d overlay --attachable NAME`, and make it an external network of all its users"
            ),
        )))
    }

    fn port_holder(&self, port: &ServicePort) -> Option<String> {
        // A host port is bound only on the node of its task.
        let number = port.published.filter(|_| !port.on_host)?;
        let service = self.services.iter().find(|service| {
            service.ports.iter().any(|other| {
                !other.on_host && (other.published, other.protocol) == (Some(number), port.protocol)
            })
        });
        let container = self.containers.iter().find(|container| {
            container
                .published
                .iter()
                .any(|other| (other.host_port, other.port.protocol) == (number, port.protocol))
        });
        let container = container.map(|container| format!("container {}", container.name));
        service
            .map(|service| format!("service {}", service.spec.name))
            .or(container)
    }
}
