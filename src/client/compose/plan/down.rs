//! Plans `down`: removes the selected services and the resources that only they use.
//!
//! Services of inactive profiles are kept, as are one-off containers unless `--remove-orphans` is given.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::container::{Container, Mount};
use orc_notation::reference;

use crate::events::{IN_USE, Status};
use crate::model::Project;
use crate::plan::host::{orphans, warn_about_orphans};
use crate::plan::lifecycle::{selected, service_containers};
use crate::plan::removal::{RemovalOptions, add_in_reverse_order, remove_container};
use crate::plan::resources::{uses_network, uses_volume};
use crate::plan::{Action, Down, Plan, RemoveImages, graph, providers, routes};
use crate::provider::metadata::Verb;
use crate::state::labels;
use crate::state::observe::{Observed, is_hook, is_one_off};

pub(super) fn plan(project: &Project, observed: &Observed, options: &Down) -> Result<Plan> {
    let mut plan = Plan {
        skip_in_use: true,
        ..Plan::default()
    };
    let scope = selected(project, &options.services)?;
    if !options.services.is_empty() && scope.iter().all(|name| project.service(name).is_none()) {
        return Ok(plan);
    }
    let order = graph::dependency_order(project, &scope)?;
    let is_orphan = |name: &str| options.remove_orphans && project.service(name).is_none();
    let changes = routes::removals(observed, |name| scope.contains(name) || is_orphan(name));
    routes::add(&mut plan, project, changes, "down");
    let removal = RemovalOptions {
        cause: "down",
        timeout: options.timeout,
        volumes: options.volumes,
    };
    let containers_of = |service: &str| {
        let mut containers = service_containers(observed, service);
        containers.retain(|other| options.remove_orphans || !is_one_off(other) || is_hook(other));
        containers
    };
    let mut steps = add_in_reverse_order(
        &mut plan,
        project,
        &order,
        &containers_of,
        &|plan, container, after| Some(remove_container(plan, project, container, &removal, after)),
        &|plan, service, after| {
            providers::add_teardown(plan, project, observed, service, Verb::Down, after)
        },
    );
    let mut containers: Vec<&Container> =
        order.iter().flat_map(|name| containers_of(name)).collect();
    let mut orphans = orphans(project, observed);
    orphans.retain(|orphan| containers.iter().all(|other| other.id != orphan.id));
    if options.remove_orphans {
        let removal = RemovalOptions {
            cause: "orphan",
            volumes: removes_orphans_volumes(project, options),
            ..removal
        };
        for orphan in &orphans {
            steps.push(remove_container(&mut plan, project, orphan, &removal, &[]));
        }
    } else if options.services.is_empty() {
        warn_about_orphans(&orphans, project, &mut plan);
    }
    let mut with_volumes = containers.clone();
    if options.remove_orphans {
        containers.extend(&orphans);
        with_volumes.extend(
            orphans
                .iter()
                .filter(|_| removes_orphans_volumes(project, options)),
        );
    }
    let teardown = Teardown {
        project,
        observed,
        options,
        scope,
        containers,
        steps,
    };
    teardown.remove_networks(&mut plan);
    if options.volumes {
        teardown.remove_volumes(&mut plan, &with_volumes);
    }
    if let Some(mode) = options.images {
        teardown.remove_images(&mut plan, mode);
    }
    if project.as_docker && project.files.is_empty() && plan.is_empty() {
        plan.warn(format!(
            "Warning: No resource found to remove for project \"{}\".",
            project.name
        ));
    }
    Ok(plan)
}

/// Compose keeps the anonymous volumes of orphans, even with `--volumes`.
fn removes_orphans_volumes(project: &Project, options: &Down) -> bool {
    options.volumes && !project.as_docker
}

/// Removes the resources of the selected services, after their containers.
struct Teardown<'a> {
    project: &'a Project,
    observed: &'a Observed,
    options: &'a Down,
    scope: BTreeSet<String>,
    /// The containers being removed. `steps` holds the final step of each removal.
    containers: Vec<&'a Container>,
    steps: Vec<usize>,
}

impl Teardown<'_> {
    /// Removes the networks with the project's label, unless the files declare them only for other services.
    fn remove_networks(&self, plan: &mut Plan) {
        let (project, whole_project) = (self.project, self.options.services.is_empty());
        let services = project.with_dependencies(&self.scope);
        let all = project.files.is_empty() || self.options.all_resources;
        for (name, network) in &self.observed.networks {
            let mut declared = project.networks.iter();
            let should_remove = match declared.find(|(_, other)| other.name == *name) {
                Some((_, other)) if other.external => false,
                Some((key, _)) => all || uses_network(project, &services, key),
                None => all || whole_project,
            };
            if !should_remove || network.spec.labels.get(labels::PROJECT) != Some(&project.name) {
                continue;
            }
            let is_removed = |id: &str| self.containers.iter().any(|other| other.id == id);
            let mut endpoints = network.endpoints.iter();
            match endpoints.find(|endpoint| !is_removed(&endpoint.container)) {
                Some(_) if project.as_docker => {
                    let id = format!("Network {name}");
                    plan.report(&id, Status::Working, "Removing");
                    plan.report(&id, Status::Warning, IN_USE);
                }
                Some(endpoint) if whole_project => plan.warn(format!(
                    "network {name} not removed: still in use by container {}",
                    endpoint.name
                )),
                Some(_) => {}
                None => {
                    let action = Action::RemoveNetwork { name: name.clone() };
                    plan.add(None, action, "down", self.steps.clone());
                }
            }
        }
    }

    /// Removes the volumes that the files declare for the services or, without files, those with the
    /// project's label.
    fn remove_volumes(&self, plan: &mut Plan, containers: &[&Container]) {
        let (project, options) = (self.project, self.options);
        let mounted: BTreeSet<&str> = containers
            .iter()
            .flat_map(|container| &container.spec.mounts)
            .filter_map(|mount| match mount {
                Mount::Volume { name, .. } => Some(name.as_str()),
                _ => None,
            })
            .collect();
        for (name, volume) in &self.observed.volumes {
            let is_mounted = mounted.contains(name.as_str());
            let mut declared = project.volumes.iter();
            let should_remove = match declared.find(|(_, other)| other.name == *name) {
                Some((_, other)) if other.external => false,
                // The engine removes an anonymous volume only with the container it was created for, so one
                // that was carried over must be removed here.
                _ if volume.anonymous => is_mounted,
                _ if project.files.is_empty() => {
                    volume.labels.get(labels::PROJECT) == Some(&project.name)
                        && (options.services.is_empty() || is_mounted)
                }
                Some((key, _)) => options.all_resources || uses_volume(project, &self.scope, key),
                None => false,
            };
            if should_remove {
                let action = Action::RemoveVolume { name: name.clone() };
                plan.add(None, action, "down --volumes", self.steps.clone());
            }
        }
    }

    fn remove_images(&self, plan: &mut Plan, mode: RemoveImages) {
        let mut names: BTreeSet<String> = self
            .scope
            .iter()
            .filter_map(|name| self.project.service(name))
            .filter(|service| mode == RemoveImages::All || service.image.is_none())
            .map(|service| service.image_name(&self.project.name))
            .filter(|image| self.observed.image(image).is_some())
            .collect();
        if self.project.as_docker {
            names = names
                .into_iter()
                .map(with_tag)
                .chain(self.built_images())
                .collect();
        }
        for image in names {
            let action = Action::RemoveImage { image };
            plan.add(None, action, "down --rmi", self.steps.clone());
        }
    }

    /// The images whose labels say that they were built for the services, whatever their names.
    fn built_images(&self) -> impl Iterator<Item = String> {
        let all = self.options.remove_orphans && self.options.services.is_empty();
        self.observed.images.iter().filter_map(move |image| {
            let owner = &image.config.labels;
            let is_selected = owner.get(labels::PROJECT) == Some(&self.project.name)
                && (all || self.scope.contains(owner.get(labels::SERVICE)?));
            image.tags.first().filter(|_| is_selected).cloned()
        })
    }
}

fn with_tag(image: String) -> String {
    match reference::split(&image) {
        (_, None, None) => format!("{image}:latest"),
        _ => image,
    }
}
