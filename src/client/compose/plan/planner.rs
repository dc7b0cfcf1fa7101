//! The state of an `up` plan under construction, and the helpers that add steps to it.
//!
//! `up.rs` applies the decisions to each container and `update.rs` orders the replacements. This module turns
//! that into steps with causes and dependencies.

use orc_host::ingress::RouteChanges;
use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_host::container::{Container, EARLY_PROBES_LABEL, State};

use crate::image_build::Overrides;
use crate::lower::{self, ReplicaContext};
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::anonymous_volumes::{attach_inherited, carry_over, unused_carried_volumes};
use crate::plan::builds::Builds;
use crate::plan::compare;
use crate::plan::decide::{Decisions, Verdict, decide};
use crate::plan::early::{self, EarlyProbes};
use crate::plan::pre_start::{PendingStart, PreStartSteps};
use crate::plan::removal::RemovalOptions;
use crate::plan::resources::{self, ResourceSteps};
use crate::plan::{Action, Plan, Recreate, Up, WaitCondition, hooks, host, images, replicas};
use crate::state::config_hash::SharedConfig;
use crate::state::observe::{Observed, number};

/// `up` has no command-line build options.
static NO_OVERRIDES: Overrides = Overrides {
    args: BTreeMap::new(),
    no_cache: false,
    pull: false,
    memory_bytes: None,
    ssh: Vec::new(),
    check: false,
    debug: None,
    all_platforms: false,
};

/// Builds the plan of an `up`.
pub(super) struct Planner<'a> {
    pub(super) project: &'a Project,
    pub(super) observed: &'a Observed,
    pub(super) options: &'a Up,
    pub(super) plan: Plan,
    pub(super) decisions: Decisions,
    /// The service of `run`.
    one_off: Option<&'a Service>,
    pub(super) replicas: BTreeMap<String, u64>,
    pub(super) resources: ResourceSteps,
    /// The pull and build steps.
    pub(super) builds: Builds<'a>,
    /// The name of each service's first container, existing or planned.
    pub(super) first_container: BTreeMap<String, String>,
    /// The container names of each service planned so far.
    pub(super) containers: BTreeMap<String, Vec<String>>,
    /// The create steps of each service.
    pub(super) creates: BTreeMap<String, Vec<usize>>,
    /// The start steps of each service.
    pub(super) starts: BTreeMap<String, Vec<usize>>,
    /// Services with an existing container that the plan recreates or restarts.
    pub(super) recreated: BTreeSet<String>,
    pub(super) waits: BTreeMap<(String, u8, bool), usize>,
    /// The remove step of each container by name. A step that reuses the name must wait for it.
    pub(super) removals: BTreeMap<String, usize>,
    pub(super) pre_start: PreStartSteps,

    /// The step that prepares each model, by key.
    pub(super) models: BTreeMap<String, usize>,
    /// The routes that change only when their service does, and by service the step that changes them.
    pub(super) late_routes: RouteChanges,
    pub(super) route_steps: BTreeMap<String, usize>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        project: &'a Project,
        observed: &'a Observed,
        options: &'a Up,
        scope: BTreeSet<String>,
        one_off: Option<&'a Service>,
    ) -> Result<Self> {
        let (found, mut plan) = (
            host::observe(project, observed, options, scope, one_off),
            Plan::default(),
        );
        let decisions = decide(project, &found, options, &mut plan)?;
        let services = decisions
            .order
            .iter()
            .filter_map(|name| project.service(name));
        let replicas = services
            .map(|service| (service.name.clone(), options.replicas_of(service)))
            .collect();
        let mut planner = Self {
            project,
            observed,
            options,
            plan,
            decisions,
            one_off,
            replicas,
            resources: ResourceSteps::default(),
            builds: Builds::new(project, observed, &NO_OVERRIDES),
            first_container: BTreeMap::new(),
            containers: BTreeMap::new(),
            creates: BTreeMap::new(),
            starts: BTreeMap::new(),
            recreated: BTreeSet::new(),
            waits: BTreeMap::new(),
            removals: BTreeMap::new(),
            pre_start: PreStartSteps::default(),
            models: BTreeMap::new(),
            late_routes: RouteChanges::new(),
            route_steps: BTreeMap::new(),
        };
        planner.find_first_containers();
        Ok(planner)
    }

    /// Plans the pulls and builds of a service's images. Returns the step for its main image, if one is
    /// needed.
    pub(super) fn ensure_images(&mut self, service: &Service) -> Result<Option<usize>> {
        images::ensure_additional_images(&mut self.plan, &mut self.builds, service, self.options)?;
        images::ensure_image(&mut self.plan, &mut self.builds, service, self.options)
    }

    /// Plans the networks and volumes of the selected services that have replicas, and of the one-off container.
    pub(super) fn ensure_resources(&mut self) -> Result<()> {
        let services: Vec<&Service> = self
            .decisions
            .order
            .iter()
            .filter(|name| self.replicas.get(*name).is_some_and(|count| *count > 0))
            .filter_map(|name| self.project.service(name))
            .chain(self.one_off)
            .collect();
        let pulls: Vec<usize> = self.builds.steps.values().copied().collect();
        self.resources = resources::ensure_all(
            &mut self.plan,
            self.project,
            self.observed,
            &services,
            &pulls,
            &self.decisions.recreated,
        )?;
        if self.options.recreate != Recreate::Never {
            self.resources.free_addresses(
                &mut self.plan,
                self.project,
                self.observed,
                &services,
                &pulls,
            );
        }
        let mut selected: BTreeSet<String> = self.decisions.order.iter().cloned().collect();
        selected.extend(self.one_off.map(|service| service.name.clone()));
        let selected = self.project.with_dependencies(&selected);
        let selected = (!self.options.all_resources).then_some(&selected);
        let (plan, resources) = (&mut self.plan, &self.resources);
        resources.create_remaining(plan, self.project, self.observed, selected, &pulls)?;
        Ok(())
    }

    /// Determines up front the container names that other services use to share namespaces.
    pub(super) fn find_first_containers(&mut self) {
        let services = self
            .project
            .services
            .values()
            .chain(self.project.disabled.values());
        for service in services {
            let existing = self.observed.service_containers(&service.name);
            let name = match existing
                .first()
                .filter(|_| !self.replicas.contains_key(&service.name))
            {
                Some(container) => container.name.clone(),
                None if self.replicas.contains_key(&service.name) => {
                    let first = existing.first().map_or(1, |container| number(container));
                    lower::container_name(
                        self.project,
                        service,
                        if first == u64::MAX { 1 } else { first },
                    )
                }
                None => continue,
            };
            self.first_container.insert(service.name.clone(), name);
        }
    }

    /// Returns the reason an existing container must be recreated, if any.
    pub(super) fn recreate_cause(
        &self,
        service: &Service,
        container: &Container,
    ) -> Option<&'static str> {
        match *self.decisions.verdicts.get(&container.name)? {
            Verdict::Pinned => None,
            Verdict::Forced(cause) => Some(cause),
            _ if self.resources.displaced.contains(&container.name) => {
                Some(resources::ADDRESS_TAKEN)
            }
            Verdict::Outdated(cause) => Some(cause),
            _ if self.observed.stale_mounts.contains(&container.name) => {
                Some("a mounted file was replaced")
            }
            Verdict::UpToDate | Verdict::Recorded => {
                let lost = compare::shared_container_changed(service, self.observed, container);
                (lost || self.shares_with_recreated(service)).then_some(
                    "shares a namespace or volumes with a recreated or restarted service",
                )
            }
        }
    }

    /// Whether a service whose namespaces or volumes this one shares is recreated or restarted.
    pub(super) fn shares_with_recreated(&self, service: &Service) -> bool {
        service
            .shared_services()
            .any(|other| self.recreated.contains(other))
    }

    /// Replaces a container once the steps in `before` are done. Returns the name and the last step.
    ///
    /// The replacement is created first, under a temporary name. An invalid spec therefore leaves the old
    /// container running, and the anonymous volumes are always referenced by some container.
    pub(super) fn replace(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &'static str,
        pull: Option<usize>,
        before: &[usize],
    ) -> Result<(String, usize)> {
        let number = replica_number(old);
        let name = lower::container_name(self.project, service, number);
        let mut after = self.resources.steps_for(service);
        after.extend(pull);
        after.extend(before);
        let ready = if let Some(removed) = self.resources.removed.get(&old.name).cloned() {
            after.push(removed.step);
            let created = self.add_create(service, number, &name, Some(old), after, cause)?;
            removed.remove_placeholder(&mut self.plan, created);
            created
        } else {
            let temporary = (old.name == name).then(|| compare::temporary_name(&old.id, &name));
            let first_name = temporary.as_ref().unwrap_or(&name);
            let mut before =
                vec![self.add_create(service, number, first_name, Some(old), after, cause)?];
            if self.options.start {
                before.extend(self.dependency_steps(service));
            }
            let removal = RemovalOptions {
                cause,
                timeout: self.options.timeout,
                volumes: self.options.renew_anonymous_volumes,
            };
            let removal_step = self.remove_with_volumes(old, &removal, &before);
            match temporary {
                Some(temporary) => self.rename(service, temporary, &name, vec![removal_step]),
                None => removal_step,
            }
        };
        let started = self.start(service, number, &name, cause, &[ready])?;
        self.recreated.insert(service.name.clone());
        Ok((name, started.unwrap_or(ready)))
    }

    /// Gives a replacement its final name, by which other services refer to it.
    pub(super) fn rename(
        &mut self,
        service: &Service,
        temporary: String,
        name: &str,
        after: Vec<usize>,
    ) -> usize {
        let action = Action::RenameContainer {
            name: temporary,
            new_name: name.to_owned(),
        };
        let cause = "replaces the old container";
        let step = self.plan.add(Some(&service.name), action, cause, after);
        let starts = self.starts.entry(service.name.clone()).or_default();
        starts.push(step);
        step
    }

    /// Removes a container. If its anonymous volumes are removed, so are those carried over from a
    /// predecessor. Returns the step that removes the container.
    pub(super) fn remove_with_volumes(
        &mut self,
        container: &Container,
        removal: &RemovalOptions<'_>,
        after: &[usize],
    ) -> usize {
        let (plan, project) = (&mut self.plan, self.project);
        let removed = self
            .resources
            .remove(plan, project, container, removal, after);
        if removal.volumes {
            for name in unused_carried_volumes(container, self.observed) {
                let name = name.to_owned();
                let action = Action::RemoveVolume { name };
                self.plan.add(None, action, removal.cause, vec![removed]);
            }
        }
        removed
    }

    /// The dependencies whose containers the service refers to by name: as `container:NAME`, or with a
    /// link on the default bridge.
    fn shared_by_name(&self, service: &'a Service) -> Vec<&'a str> {
        let modes = [&service.network_mode, &service.ipc, &service.pid];
        let references = modes.into_iter().flatten().chain(&service.volumes_from);
        let names: Vec<&str> = references
            .filter_map(|text| text.strip_prefix("container:")?.split(':').next())
            .collect();
        let is_named = |other: &&str| {
            let mut containers = self.containers.get(*other).into_iter().flatten();
            let mut linked = service
                .links
                .iter()
                .filter_map(|link| link.split(':').next());
            containers.any(|name| names.contains(&name.as_str()))
                || (service.is_on_default_bridge() && linked.any(|name| name == *other))
        };
        let dependencies = service.depends_on.keys().map(String::as_str);
        dependencies.filter(is_named).collect()
    }

    /// Adds the step that creates a container.
    pub(super) fn add_create(
        &mut self,
        service: &'a Service,
        number: u64,
        name: &str,
        old: Option<&Container>,
        mut after: Vec<usize>,
        cause: &str,
    ) -> Result<usize> {
        let image = self.observed.image_of(self.project, service);
        let pulled = self
            .builds
            .steps
            .contains_key(&service.image_name(&self.project.name));
        let mut spec = lower::container(
            self.project,
            service,
            &ReplicaContext {
                name: &lower::container_name(self.project, service, number),
                number,
                image_id: image.filter(|_| !pulled).map(|image| image.id.as_str()),
                first_container: &self.first_container,
            },
        )?;
        if let (Some(_), Some(label)) = (old, spec.labels.get_mut(EARLY_PROBES_LABEL)) {
            *label = early::REPLACEMENT.into();
        }
        lower::mounts::create_missing_files(self.project, service, &mut spec.mounts);
        if let Some(old) = old.filter(|_| !self.options.renew_anonymous_volumes) {
            for (target, volume) in carry_over(old, &mut spec, self.observed) {
                self.plan.warn(format!(
                    "services.{}.volumes: the data of {target} is left behind in volume {volume}",
                    service.name
                ));
            }
        }
        if !self.options.renew_anonymous_volumes && (old.is_none() || self.options.rollback) {
            let service = format!("{}_{}", self.project.name, service.name);
            attach_inherited(&service, old, &mut spec, self.observed, &self.plan);
        }
        if let Some(config) = service.shared_config.clone() {
            let first =
                |other: &str| Some((other.into(), self.first_container.get(other)?.clone()));
            let containers = service.shared_services().filter_map(first).collect();
            let shared = SharedConfig { config, containers };
            self.plan
                .shared_configs
                .insert(service.name.clone(), shared);
        }
        let additional = service.additional_images();
        after.extend(additional.filter_map(|(image, _)| self.builds.steps.get(image)));
        // A container whose namespaces or volumes are shared must exist first.
        for other in service
            .shared_services()
            .chain(self.shared_by_name(service))
        {
            after.extend(self.creates.get(other).into_iter().flatten());
            after.extend(self.starts.get(other).into_iter().flatten());
        }
        after.extend(self.variable_source_steps(service)?);
        // An interrupted command may have left a container with this name.
        after.extend(self.removals.get(name));
        let action = Action::CreateContainer {
            name: name.to_owned(),
            spec: Box::new(spec),
        };
        let step = self.plan.add(Some(&service.name), action, cause, after);
        let steps = self.creates.entry(service.name.clone()).or_default();
        steps.push(step);
        Ok(step)
    }

    /// Adds the start of a container, after its dependencies and `pre_start` hooks. Returns the last step,
    /// including `post_start` hooks, or `None` if the plan starts nothing.
    pub(super) fn start(
        &mut self,
        service: &'a Service,
        replica: u64,
        name: &str,
        cause: &str,
        after: &[usize],
    ) -> Result<Option<usize>> {
        if !self.options.start {
            return Ok(None);
        }
        let mut after = after.to_vec();
        after.extend(self.dependency_steps(service));
        after.extend(self.stop_predecessors(service, &after));
        if !service.pre_start.is_empty() {
            let options = self.options;
            after.extend(images::ensure_additional_images(
                &mut self.plan,
                &mut self.builds,
                service,
                options,
            )?);
        }
        let pending = PendingStart {
            project: self.project,
            observed: self.observed,
            service,
            replica,
            first_container: &self.first_container,
        };
        let after = self.pre_start.add_hooks(&mut self.plan, &pending, after)?;
        let action = Action::StartContainer {
            name: name.to_owned(),
        };
        let step = self.plan.add(Some(&service.name), action, cause, after);
        let step = hooks::add_post_start(&mut self.plan, self.project, service, name, step);
        let starts = self.starts.entry(service.name.clone()).or_default();
        starts.push(step);
        Ok(Some(step))
    }

    /// Returns the steps after which all dependencies of a service meet their conditions.
    pub(super) fn dependency_steps(&mut self, service: &'a Service) -> Vec<usize> {
        let mut after = Vec::from_iter(self.route_steps.get(&service.name).copied());
        for (other, dependency) in &service.depends_on {
            let Some(containers) = self.containers.get(other).cloned() else {
                continue;
            };
            after.extend(self.starts.get(other).into_iter().flatten());
            if let Some(until) = WaitCondition::from_depends_on(dependency.condition) {
                let required = dependency.required;
                after.extend(self.wait(other, containers, until, required, Some(service)));
            }
        }
        after
    }

    /// Adds a step that waits for containers, unless they already meet the condition. Without a `dependant`, the
    /// command itself waits.
    pub(super) fn wait(
        &mut self,
        service: &str,
        containers: Vec<String>,
        until: WaitCondition,
        required: bool,
        dependant: Option<&Service>,
    ) -> Option<usize> {
        let key = (service.to_owned(), until as u8, required);
        if let Some(step) = self.waits.get(&key) {
            return Some(*step);
        }
        let starts = self.starts.get(service).cloned().unwrap_or_default();
        let existing = self.observed.service_containers(service);
        let is_replacement = if starts.is_empty() {
            existing
                .iter()
                .any(|container| early::is_replacement(container))
        } else {
            !existing.is_empty() && self.recreated.contains(service)
        };
        let early = EarlyProbes::allow(self.project, service, until, is_replacement);
        // A dependant that has yet to start may have to wait for other containers too.
        let accepts_early = early.is_some() && dependant.is_none_or(|other| self.is_settled(other));
        let settled = containers.is_empty()
            || starts.is_empty()
                && existing
                    .iter()
                    .filter(|container| containers.contains(&container.name))
                    .all(|container| early::passes(container, until, accepts_early));
        if settled {
            for name in &containers {
                self.plan.report_reached(name, until);
            }
            return None;
        }
        let action = Action::Wait {
            service: service.to_owned(),
            containers,
            until,
            required,
            timeout: self.options.wait_timeout,
            early,
        };
        let cause = match dependant {
            Some(other) => format!("{} depends on it", other.name),
            None => "wait requested".to_owned(),
        };
        let step = self.plan.add(Some(service), action, cause, starts);
        self.waits.insert(key, step);
        Some(step)
    }

    /// Whether a service has containers, all of which run or have completed, and are up to date.
    fn is_settled(&self, service: &Service) -> bool {
        let existing = self.observed.service_containers(&service.name);
        !existing.is_empty()
            && existing.iter().all(|container| {
                (compare::is_up(container) || compare::has_completed(container))
                    && self.recreate_cause(service, container).is_none()
            })
    }

    pub(super) fn remove(&mut self, container: &Container, cause: &'static str) {
        let step = match self.resources.removed.get(&container.name) {
            Some(removed) => {
                removed
                    .clone()
                    .remove_placeholder(&mut self.plan, removed.step);
                removed.step
            }
            None => {
                let removal = RemovalOptions {
                    cause,
                    timeout: self.options.timeout,
                    // A rollback may return to the volumes of any other container.
                    volumes: cause == replicas::UNFINISHED_CANARY && !self.options.rollback
                        || matches!(container.state, State::Created { .. }),
                };
                self.remove_with_volumes(container, &removal, &[])
            }
        };
        self.removals.insert(container.name.clone(), step);
    }

    /// Renames a container that still has the temporary name from an interrupted update. Returns its final
    /// name and the rename step, if any.
    pub(super) fn restore_name(
        &mut self,
        service: &Service,
        container: &Container,
    ) -> (String, Vec<usize>) {
        let name = lower::container_name(self.project, service, replica_number(container));
        let holder = self
            .observed
            .containers
            .iter()
            .find(|other| other.name == name);
        let removal = holder.map(|holder| self.removals.get(&holder.name));
        if !compare::is_temporary_name(&container.name, &name) || removal == Some(None) {
            return (container.name.clone(), Vec::new());
        }
        let after = removal.flatten().copied().into_iter().collect();
        let step = self.rename(service, container.name.clone(), &name, after);
        self.recreated.insert(service.name.clone());
        (name, vec![step])
    }
}

/// Returns a container's replica number, or 1 if the label is missing.
pub(super) fn replica_number(container: &Container) -> u64 {
    match number(container) {
        u64::MAX => 1,
        number => number,
    }
}
