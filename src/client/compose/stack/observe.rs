//! Describes a project's services on a cluster as an [`Observation`]. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Result, Time};
use orc_host::container::Mount;
use orc_host::swarm::{Service, ServiceSpec};

use crate::model::Project;
use crate::plan::observation::{Activity, Desired, Observation, Resource, Role, Workload};
use crate::plan::{Up, claims};
use crate::provider::variables::all_resolved;
use crate::stack::compare::{difference, keep_live_settings};
use crate::stack::model::Stack;
use crate::stack::resources::{changed_volumes, keep_volume_options};
use crate::stack::steps::{deployed_after, started_spec};
use crate::stack::writers;
use crate::state::deployed::{Deployed, is_stopped};

/// Observes the cluster for the deployment of `services`. Also returns their specs, with what the files do not decide.
pub(super) fn observe<'a>(
    project: &'a Project,
    stack: &'a Stack,
    services: &[&'a ServiceSpec],
    deployed: &'a Deployed,
    options: &Up,
) -> Result<(Observation<'a>, BTreeMap<&'a str, ServiceSpec>)> {
    let mut volumes = BTreeSet::new();
    if !options.swarm_semantics {
        volumes = changed_volumes(project, deployed, &project.select(&[])?);
    }
    let (mut desired, mut specs) = (BTreeMap::new(), BTreeMap::new());
    for service in services {
        let (key, mut spec) = (deployed.key(&service.name), (*service).clone());
        for volume in volumes.difference(&options.renew_volumes) {
            keep_volume_options(&mut spec, deployed, volume);
        }
        let mut writes = writers::writes(project, &stack.usages, &spec);
        // Unlike `docker compose`, `docker stack deploy` follows the order of the file.
        if project.as_docker && options.swarm_semantics {
            writes.exclusive.clear();
        }
        if !writes.exclusive.is_empty() {
            writers::stop_first(&mut spec);
            writers::forbid_failover(project, &writes, &mut spec);
        }
        if let Some(existing) = deployed
            .workloads()
            .find(|existing| existing.spec.name == spec.name)
        {
            keep_live_settings(&mut spec, &started_spec(&existing.spec));
            // Providers do not run for a dry run or with `--no-deps`, so keep their deployed variables.
            let (env, live) = (
                &mut spec.task.container.env,
                &existing.spec.task.container.env,
            );
            if !options.swarm_semantics
                && project
                    .service(key)
                    .is_some_and(|service| !all_resolved(project, service))
                && env.iter().all(|entry| live.contains(entry))
            {
                env.clone_from(live);
            }
        }
        desired.insert(
            key,
            Desired {
                claims: claims::of_service(&spec),
                writes,
                after: deployed_after(project, deployed, key)?,
            },
        );
        specs.insert(key, spec);
    }
    let workloads = deployed.workloads().map(|service| {
        let (spec, key) = (&service.spec, deployed.key(&service.spec.name));
        let versions = services
            .iter()
            .copied()
            .filter(|new| new.name == spec.name)
            .chain([spec]);
        Workload {
            name: &spec.name,
            service: key,
            sidecars: versions
                .flat_map(|version| &version.task.sidecars)
                .map(|sidecar| deployed.key(&sidecar.name))
                .collect(),
            role: deployed
                .one_off(service)
                .map_or(Role::Service, |_| Role::OneOff),
            activity: activity(deployed, service),
            created: service.created,
            claims: claims::of_service(spec),
            resources: resources(stack, spec),
            difference: specs
                .get(key)
                .and_then(|new| difference(&started_spec(spec), new)),
        }
    });
    let networks = stack
        .changed_networks
        .values()
        .map(|network| Resource::Network(network.name.clone()));
    let found = Observation {
        is_one_host: false,
        one_off: None,
        desired,
        workloads: workloads.collect(),
        usages: &stack.usages,
        changed: volumes
            .into_iter()
            .map(Resource::Volume)
            .chain(networks)
            .collect(),
    };
    Ok((found, specs))
}

fn activity(deployed: &Deployed, service: &Service) -> Activity {
    if deployed.active_tasks(service).next().is_some() {
        Activity::Up
    } else if is_stopped(service) {
        // It is compared with creation times, which are in whole seconds.
        Activity::Stopped(Some(Time::from_secs(service.updated.secs())))
    } else if service.spec.is_scheduled() {
        Activity::Up
    } else {
        Activity::Finished
    }
}

/// The volumes of a service, and those of its networks that have changed.
pub(super) fn resources(stack: &Stack, spec: &ServiceSpec) -> BTreeSet<Resource> {
    let networks = spec
        .task
        .container
        .networks
        .iter()
        .filter_map(|endpoint| stack.changed_networks.get(&endpoint.network));
    let volumes = spec.mounts().filter_map(|mount| match mount {
        Mount::Volume { name, .. } => Some(Resource::Volume(name.clone())),
        _ => None,
    });
    networks
        .map(|network| Resource::Network(network.name.clone()))
        .chain(volumes)
        .collect()
}
