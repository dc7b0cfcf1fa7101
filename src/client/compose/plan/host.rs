//! Describes the containers, networks and volumes of a host as an [`Observation`].

use std::collections::BTreeSet;
use std::path::Path;

use orc_host::container::{Container, MountKind};

use crate::load::files::relative;
use crate::lower;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::claims::{Claim, Claims};
use crate::plan::compare::{divergence, is_done, is_up};
use crate::plan::observation::{Activity, Desired, Observation, Resource, Role, Workload};
use crate::plan::writers::{Writes, mounts_on_host};
use crate::plan::{Plan, Up, claims, orphans, resources};
use crate::record::data::DataSource;
use crate::record::paths::is_in_checkout;
use crate::state::labels;
use crate::state::observe::{Observed, is_hook, is_one_off, label};

/// `scope` grows by the users of the resources that are recreated, for it or for a container of `one_off`.
pub(super) fn observe<'a>(
    project: &'a Project,
    observed: &'a Observed,
    options: &Up,
    mut scope: BTreeSet<String>,
    one_off: Option<&'a Service>,
) -> Observation<'a> {
    let mut workloads = Vec::from_iter(
        observed
            .containers
            .iter()
            .map(|container| workload(project, container)),
    );
    let changed = loop {
        let services = scope.iter().filter_map(|name| project.service(name));
        let users = services
            .filter(|service| options.replicas_of(service) > 0)
            .chain(one_off);
        let changed = resources::changed(
            project,
            observed,
            &users.map(|service| service.name.clone()).collect(),
        );
        let affected = workloads.iter().filter(|workload| {
            project.services.contains_key(workload.service)
                && workload
                    .resources
                    .intersection(&changed)
                    .any(|used| used.is_recreated(options))
        });
        let before = scope.len();
        scope.extend(affected.map(|workload| workload.service.to_owned()));
        if scope.len() == before {
            break changed;
        }
    };
    for (workload, container) in workloads.iter_mut().zip(&observed.containers) {
        for lender in container
            .spec
            .volumes_from
            .iter()
            .filter(|from| !from.read_only)
        {
            let lender = observed
                .containers
                .iter()
                .find(|other| [&other.id, &other.name].contains(&&lender.container));
            workload.claims.extend(
                lender
                    .into_iter()
                    .flat_map(|lender| claims::of_container(&lender.spec.mounts, &[])),
            );
        }
        add_directories(&mut workload.claims, project, observed);
        let anonymous = anonymous_volumes(container, observed);
        workload.claims.extend(anonymous.map(|(_, claim)| claim));
        if let Some(service) = project.service(workload.service)
            && workload.is_service()
            && scope.contains(&service.name)
        {
            workload.difference = divergence(project, service, observed, container);
            if is_done(project, service, container, options) {
                workload.activity = Activity::Finished;
            }
        }
    }
    let services = scope.iter().filter_map(|name| project.service(name));
    Observation {
        is_one_host: true,
        one_off: one_off.map(|service| (service.name.as_str(), wanted(project, observed, service))),
        desired: services
            .map(|service| {
                (
                    service.name.as_str(),
                    desired(project, observed, service, options),
                )
            })
            .collect(),
        workloads,
        changed,
        usages: &observed.usages,
    }
}

/// Creating a container reports the errors.
fn wanted(project: &Project, observed: &Observed, service: &Service) -> Claims {
    let mut claims = claims::of_container(
        &mounts_on_host(project, service),
        &lower::ports::bindings(service).unwrap_or_default(),
    );
    add_directories(&mut claims, project, observed);
    claims
}

/// Those that the container can write to, by their path in it.
fn anonymous_volumes<'c>(
    container: &'c Container,
    observed: &Observed,
) -> impl Iterator<Item = (&'c String, Claim)> {
    container.mounts.iter().filter_map(|mount| {
        let volume = observed.volumes.get(mount.name.as_ref()?)?;
        let claim = Claim::Data(DataSource::Volume(volume.name.clone()), None);
        (volume.anonymous && !mount.read_only).then_some((&mount.target, claim))
    })
}

fn writes(project: &Project, observed: &Observed, service: &Service, options: &Up) -> Writes {
    let (mut writes, name) = (Writes::default(), &service.name);
    let mounts = mounts_on_host(project, service);
    let is_shared = options.replicas_of(service) > 1;
    for mount in &mounts {
        writes.add(project, &observed.usages, name, mount, is_shared);
    }
    add_directories(&mut writes.concurrent, project, observed);
    // Each replacement takes over the anonymous volumes of its replica, unless the file now names a source.
    let is_kept = |target: &String| {
        let mut named = service.volumes.iter().filter(|new| {
            new.kind != "volume" || new.source.as_ref().is_some_and(|key| !key.is_empty())
        });
        !options.renew_anonymous_volumes && named.all(|new| new.target != *target)
    };
    for container in observed.service_containers(name) {
        let carried = anonymous_volumes(container, observed)
            .filter(|(target, _)| is_kept(target) && !service.is_concurrent(target));
        let carried = carried.map(|(target, claim)| (target.clone(), claim));
        writes.exclusive.extend(carried);
    }
    writes
}

/// A volume can be a bind of a directory that others mount directly.
fn add_directories(all: &mut Claims, project: &Project, observed: &Observed) {
    let directories = Vec::from_iter(all.iter().filter_map(|claim| {
        let Claim::Data(DataSource::Volume(name), None) = claim else {
            return None;
        };
        let declared = project
            .volumes
            .values()
            .find(|volume| volume.name == *name)
            .map(|volume| &volume.driver_opts);
        claims::of_bind_volume(
            observed
                .volumes
                .get(name)
                .map(|volume| &volume.options)
                .or(declared)?,
        )
    }));
    all.extend(directories);
}

fn desired<'a>(
    project: &Project,
    observed: &Observed,
    service: &'a Service,
    options: &Up,
) -> Desired<'a> {
    let mut claims = wanted(project, observed, service);
    if options.replicas_of(service) == 0 {
        claims.clear();
    }
    let after = service
        .depends_on
        .iter()
        .map(|(name, dependency)| (name.as_str(), dependency.restart));
    Desired {
        claims,
        writes: writes(project, observed, service, options),
        after: after.collect(),
    }
}

fn workload<'a>(project: &Project, container: &'a Container) -> Workload<'a> {
    let (activity, ports) = if is_up(container) {
        (Activity::Up, container.spec.ports.as_slice())
    } else {
        (
            Activity::Stopped(container.state.exit().map(|exit| exit.finished_at)),
            [].as_slice(),
        )
    };
    let networks = container
        .endpoints
        .iter()
        .map(|endpoint| Resource::Network(endpoint.network_name.clone()));
    let volumes = container
        .mounts
        .iter()
        .filter(|mount| mount.kind == MountKind::Volume);
    Workload {
        name: &container.name,
        service: label(container, labels::SERVICE).unwrap_or_default(),
        sidecars: Vec::new(),
        role: if is_hook(container) {
            Role::Hook
        } else if is_one_off(container) {
            Role::OneOff
        } else if project.as_docker || is_from_project_files(project, container) {
            Role::Service
        } else {
            Role::OtherFiles
        },
        activity,
        created: container.created,
        claims: claims::of_container(&container.spec.mounts, ports),
        resources: volumes
            .filter_map(|mount| mount.name.clone().map(Resource::Volume))
            .chain(networks)
            .collect(),
        difference: None,
    }
}

/// Returns the containers of unknown services, and exited one-off containers.
pub(super) fn orphans<'o>(project: &Project, observed: &'o Observed) -> Vec<&'o Container> {
    observed
        .containers
        .iter()
        .filter(|container| orphans::is_orphan(project, &workload(project, container)))
        .collect()
}

pub(super) fn warn_about_orphans(containers: &[&Container], project: &Project, plan: &mut Plan) {
    // Compose warns only when it creates containers.
    if project.as_docker {
        return;
    }
    let workloads = Vec::from_iter(
        containers
            .iter()
            .map(|container| workload(project, container)),
    );
    orphans::warn(&workloads, project, plan);
}

/// Whether a container was created from a subset or superset of the project's files, since an override file
/// may have been added or removed. They may be in another checkout. True if the label is missing.
fn is_from_project_files(project: &Project, container: &Container) -> bool {
    let own = BTreeSet::from_iter(
        project
            .files
            .iter()
            .map(|file| relative(&project.working_dir, file)),
    );
    let files = label(container, labels::CONFIG_FILES)
        .unwrap_or_default()
        .split(',')
        .filter(|file| !file.is_empty());
    let directory = label(container, labels::WORKING_DIR).map(Path::new);
    // A restore deploys from a temporary directory and keeps the names of the files, which may have been in
    // any directory above them.
    let first = files.clone().next().map(Path::new);
    let elsewhere = first.filter(|file| {
        directory.is_some_and(|directory| is_in_checkout(directory) && !file.starts_with(directory))
    });
    directory
        .into_iter()
        .chain([&*project.working_dir])
        .chain(elsewhere.into_iter().flat_map(Path::ancestors))
        .any(|directory| {
            let files =
                BTreeSet::from_iter(files.clone().map(|file| relative(directory, file.as_ref())));
            files.is_subset(&own) || own.is_subset(&files)
        })
}
