//! Plans `up` on a cluster. Does no I/O.
//!
//! As on a single host, a service changes only once its dependencies are up to date and meet their
//! conditions. A migration therefore runs first, and its failure leaves the old version running.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_host::swarm::{Service, ServiceSpec, TaskState, UpdateState};

use crate::model::Project;
use crate::plan::claims::{self, Fate, HANDED_OVER};
use crate::plan::cluster_action::ClusterAction;
use crate::plan::resources::{NETWORK_CHANGED, VOLUME_CHANGED, volume_mismatch};
use crate::plan::{Plan, Recreate, Up, orphans};
use crate::provider::variables::all_resolved;
use crate::stack::job::Job;
use crate::stack::model::Stack;
use crate::stack::plan::{difference, keep_live_settings};
use crate::stack::resources::{changed_volumes, in_use, keep_volume_options, mounts_volume};
use crate::stack::steps::{ClusterPlanner, started_spec, stopped_spec};
use crate::stack::{sidecars, sources};
use crate::state::deployed::{Deployed, has_canary, is_stopped, update_state};

/// `stack` has the services to deploy, and the networks, secrets and configs that do not exist yet.
pub fn plan(project: &Project, stack: &Stack, deployed: &Deployed, options: &Up) -> Result<Plan> {
    plan_with(project, stack, deployed, options, None)
}

/// Like [`plan`], for a stack in which `job` has replaced its service. The plan does not wait for the job.
pub fn plan_job(
    project: &Project,
    stack: &Stack,
    deployed: &Deployed,
    options: &Up,
    job: &Job,
) -> Result<Plan> {
    plan_with(project, stack, deployed, options, Some(job))
}

fn plan_with(
    project: &Project,
    stack: &Stack,
    deployed: &Deployed,
    options: &Up,
    job: Option<&Job>,
) -> Result<Plan> {
    let mut steps = ClusterPlanner::new(project, deployed, options.wait_timeout);
    steps.plan.warnings.clone_from(&stack.warnings);
    steps.plan.sent.clone_from(&stack.sent);
    let mut resources = Vec::new();
    for network in &stack.networks {
        let action = ClusterAction::CreateNetwork(network.clone());
        resources.push(steps.add(None, action, "does not exist", Vec::new()));
    }
    for source in &stack.sources {
        if stack
            .services
            .iter()
            .any(|spec| sources::is_used_by(spec, source.kind, &source.spec.name))
        {
            let action = ClusterAction::CreateSource(source.kind, source.spec.clone());
            resources.push(steps.add(None, action, "new content", Vec::new()));
        }
    }
    // An orphan may hold a port or a volume of the service that replaces it.
    resources.extend(remove_orphans(&mut steps, options));
    let (one_off, services): (Vec<_>, Vec<_>) = stack
        .services
        .iter()
        .partition(|spec| job.is_some_and(|job| job.name(&project.name) == spec.name));
    let keys = services
        .iter()
        .map(|spec| deployed.key(&spec.name).to_owned());
    let order = steps.order(&keys.collect())?;
    let predecessors = predecessors(
        project,
        &services,
        deployed,
        options,
        &mut steps.plan.warnings,
    )?;
    let mut release = Release {
        steps,
        options,
        resources,
        replaced: BTreeSet::new(),
        predecessors,
        stopped: BTreeMap::new(),
    };
    let (renewed, outdated): (Vec<_>, Vec<_>) =
        changed_volumes(project, deployed, &project.select(&[])?)
            .into_iter()
            .partition(|name| options.renew_volumes.contains(name));
    release.recreate_resources(stack, &renewed)?;
    for key in &order {
        let name = deployed.qualified_name(key);
        for spec in stack.services.iter().filter(|spec| spec.name == name) {
            let mut spec = spec.clone();
            for volume in &outdated {
                release.steps.plan.warn(volume_mismatch(volume));
                keep_volume_options(&mut spec, deployed, volume);
            }
            release.plan_service(key, spec)?;
        }
    }
    if let (Some(job), [spec]) = (job, one_off.as_slice()) {
        let after = [release.steps.dependencies(&job.service)?, release.resources].concat();
        release.steps.add(
            Some(&job.service),
            ClusterAction::Create((*spec).clone()),
            "run",
            after,
        );
    } else if options.start {
        release.steps.wait_for_all(&order, options.wait);
    }
    Ok(release.steps.plan)
}

fn remove_orphans(steps: &mut ClusterPlanner<'_>, options: &Up) -> Vec<usize> {
    let (project, deployed) = (steps.project, steps.deployed);
    let found = deployed
        .workloads()
        .filter(|item| match deployed.one_off(item) {
            Some(_) => deployed.active_tasks(item).next().is_none(),
            None => project.service(deployed.key(&item.spec.name)).is_none(),
        });
    let is_removed = |item: &&Service| {
        options.remove_orphans || options.remove.contains(deployed.key(&item.spec.name))
    };
    let (removed, kept): (Vec<_>, Vec<_>) = found.partition(is_removed);
    let names = Vec::from_iter(kept.iter().map(|item| item.spec.name.as_str()));
    orphans::warn_about_orphan_names(&names, project, &mut steps.plan);
    removed
        .into_iter()
        .map(|item| steps.remove(item, options.timeout, "orphan", Vec::new()))
        .collect()
}

fn predecessors(
    project: &Project,
    desired: &[&ServiceSpec],
    deployed: &Deployed,
    options: &Up,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let wanted = BTreeMap::from_iter(
        desired
            .iter()
            .map(|spec| (deployed.key(&spec.name), claims::of_service(spec))),
    );
    let running = deployed
        .workloads()
        .filter(|service| deployed.one_off(service).is_none())
        .map(|service| {
            let key = deployed.key(&service.spec.name);
            let fate = if wanted.contains_key(key) && options.recreate_of(key) != Recreate::Never {
                Fate::Ends
            } else {
                let is_up =
                    service.spec.is_scheduled() || deployed.active_tasks(service).next().is_some();
                orphans::fate(project, options, key, project.service(key).is_none())
                    .unless_stopped(is_up)
            };
            // A stopped service keeps its ports, and its data if it ran beside the orphans.
            let mut orphans = deployed.workloads().filter(|other| {
                deployed.one_off(other).is_none()
                    && project.service(deployed.key(&other.spec.name)).is_none()
            });
            let has_data = !is_stopped(service)
                || !wanted.contains_key(key)
                || orphans.all(|orphan| orphan.created.secs() < service.updated.secs());
            let mut held = claims::of_service(&service.spec);
            held.retain(|claim| has_data || matches!(claim, claims::Claim::Port(..)));
            (key, (fate, held))
        });
    claims::predecessors(&running.collect(), &wanted, warnings)
}

struct Release<'a> {
    steps: ClusterPlanner<'a>,
    options: &'a Up,
    /// The steps that come before any service changes.
    resources: Vec<usize>,
    /// The services whose running tasks are replaced.
    replaced: BTreeSet<String>,
    /// The services that must stop before each service starts.
    predecessors: BTreeMap<String, BTreeSet<String>>,
    /// The step and the cause of each service that is stopped before its turn.
    stopped: BTreeMap<String, (usize, &'static str)>,
}

impl Release<'_> {
    /// Stops a service with `spec`, which lacks what the service has to give up.
    fn stop_early(
        &mut self,
        spec: &ServiceSpec,
        cause: &'static str,
        mut after: Vec<usize>,
    ) -> usize {
        let key = self.steps.deployed.key(&spec.name);
        after.extend(self.stopped.get(key).map(|(step, _)| *step));
        let action = ClusterAction::Stop {
            spec: stopped_spec(spec),
            timeout: self.options.timeout,
            strict: true,
        };
        let step = self.steps.add(Some(key), action, cause, after);
        self.stopped.insert(key.to_owned(), (step, cause));
        step
    }

    /// Stops the users of the changed networks and of the `renewed` volumes, and removes those.
    fn recreate_resources(&mut self, stack: &Stack, renewed: &[String]) -> Result<()> {
        let (deployed, mut after) = (self.steps.deployed, self.resources.clone());
        let removed = Vec::from_iter(self.steps.plan.removed().map(str::to_owned));
        for service in deployed
            .workloads()
            .filter(|service| !removed.contains(&service.spec.name))
        {
            let mut spec = ServiceSpec {
                ports: Vec::new(),
                ..service.spec.clone()
            };
            let is_changed = |id: &String| stack.changed_networks.contains_key(id);
            let network = spec
                .task
                .container
                .networks
                .extract_if(.., |endpoint| is_changed(&endpoint.network))
                .last();
            let volume = renewed
                .iter()
                .find(|name| spec.mounts().any(|mount| mounts_volume(mount, name)));
            let (kind, name, cause) = match (network, volume) {
                (Some(endpoint), _) => (
                    "network",
                    &stack.changed_networks[&endpoint.network].name,
                    NETWORK_CHANGED,
                ),
                (None, Some(name)) => ("volume", name, VOLUME_CHANGED),
                (None, None) => continue,
            };
            if stack
                .services
                .iter()
                .all(|desired| desired.name != spec.name)
            {
                return Err(in_use(kind, name, &spec.name));
            }
            after.push(self.stop_early(&spec, cause, Vec::new()));
        }
        for network in stack.changed_networks.values() {
            let removal = self.steps.add(
                None,
                ClusterAction::RemoveNetwork(network.name.clone()),
                NETWORK_CHANGED,
                after.clone(),
            );
            self.resources.push(self.steps.add(
                None,
                ClusterAction::CreateNetwork(network.clone()),
                NETWORK_CHANGED,
                vec![removal],
            ));
        }
        for name in renewed {
            self.resources.push(self.steps.add(
                None,
                ClusterAction::RemoveVolume(name.clone()),
                VOLUME_CHANGED,
                after.clone(),
            ));
        }
        Ok(())
    }

    /// Returns the steps after which the predecessors of a service have stopped. They stop once it is `ready` to start.
    fn stop_predecessors(&mut self, key: &str, ready: &[usize]) -> Vec<usize> {
        let (deployed, mut steps) = (self.steps.deployed, Vec::new());
        for other in self.predecessors.remove(key).unwrap_or_default() {
            if let Some((step, _)) = self.stopped.get(&other) {
                steps.push(*step);
            } else if let Some(change) = self.steps.last_change(&other) {
                steps.push(change);
                if self.options.start {
                    steps.extend(self.steps.wait(&other, None, true, HANDED_OVER));
                }
            } else if let Some(service) = deployed.service(&deployed.qualified_name(&other))
                && self
                    .steps
                    .plan
                    .removed()
                    .all(|name| name != service.spec.name)
            {
                let spec = ServiceSpec {
                    ports: Vec::new(),
                    ..service.spec.clone()
                };
                steps.push(self.stop_early(&spec, HANDED_OVER, ready.to_vec()));
            }
        }
        steps
    }

    fn plan_service(&mut self, key: &str, spec: ServiceSpec) -> Result<()> {
        let (deployed, options) = (self.steps.deployed, self.options);
        let mut after = self.resources.clone();
        if options.start {
            after.extend(self.steps.dependencies(key)?);
        }
        after.extend(self.stop_predecessors(key, &after));
        after.extend(self.stopped.get(key).map(|(step, _)| *step));
        for sidecar in &spec.task.sidecars {
            if let Some(old) = deployed
                .workloads()
                .find(|item| item.spec.name == sidecar.name)
            {
                let cause = format!("now runs in the tasks of {key}");
                after = vec![self.steps.remove(old, options.timeout, &cause, after)];
            }
        }
        let mut cause = "does not exist";
        if let Some(existing) = deployed.service(&spec.name) {
            if let Some(main) = existing.parent_service() {
                // The name is free once the other service has dropped this sidecar.
                after.extend(self.steps.last_change(deployed.key(main)));
            } else if existing.spec.mode.as_str() == spec.mode.as_str() {
                return self.plan_update(key, spec, existing, after);
            } else {
                cause = "mode changed";
                after = vec![self.steps.remove(existing, options.timeout, cause, after)];
            }
        }
        let spec = if options.start {
            spec
        } else {
            stopped_spec(&spec)
        };
        self.steps
            .change(key, ClusterAction::Create(spec), cause, after);
        Ok(())
    }

    fn plan_update(
        &mut self,
        key: &str,
        mut spec: ServiceSpec,
        existing: &Service,
        mut after: Vec<usize>,
    ) -> Result<()> {
        let (deployed, options) = (self.steps.deployed, self.options);
        let is_selected = options.services.is_empty()
            || options
                .services
                .iter()
                .any(|name| self.steps.workload_of(name) == key);
        let recreate = if is_selected {
            options.recreate
        } else {
            options.recreate_dependencies
        };
        let current = started_spec(&existing.spec);
        let interruption = self.stopped.get(key).map(|(_, cause)| *cause);
        let is_unchanged = spec.task.sidecars.len() == current.task.sidecars.len()
            && super::volumes::containers(&spec)
                .all(|(name, _)| options.unchanged.contains(deployed.key(name)));
        if interruption.is_none() && (recreate == Recreate::Never || is_unchanged) {
            let mode = if options.services.is_empty() || options.scale.contains_key(key) {
                spec.mode
            } else {
                current.mode
            };
            spec = ServiceSpec {
                mode,
                ..current.clone()
            };
        }
        keep_live_settings(&mut spec, &current);
        // Providers do not run for a dry run or with `--no-deps`, so keep their deployed variables.
        let (project, env) = (self.steps.project, &mut spec.task.container.env);
        if project
            .service(key)
            .is_some_and(|service| !all_resolved(project, service))
            && env
                .iter()
                .all(|entry| current.task.container.env.contains(entry))
        {
            env.clone_from(&current.task.container.env);
        }
        let changed = difference(&current, &spec);
        let same_task = difference(
            &ServiceSpec {
                task: current.task.clone(),
                ..spec.clone()
            },
            &spec,
        )
        .is_none();
        let restart = if let Some(cause) = interruption {
            Some(cause.to_owned())
        } else if recreate == Recreate::Force {
            Some("forced".to_owned())
        } else if options.start && same_task && !spec.is_scheduled() {
            self.restart_cause(key, existing)?
        } else {
            None
        };
        spec.task.force_update += u64::from(restart.is_some());
        let replaces = restart.is_some() || !same_task;
        let Some(cause) = restart.as_deref().or(changed) else {
            if is_stopped(existing) {
                if options.start {
                    self.steps
                        .change(key, ClusterAction::Start(spec), "not running", after);
                }
            } else if spec.task.credentials.is_some()
                && !spec.mode.is_job()
                && update_state(existing) != Some(UpdateState::Updating)
            {
                // Credentials cannot be read back, and sending them again restarts nothing.
                self.steps.change(
                    key,
                    ClusterAction::Update(spec),
                    "refreshing registry credentials",
                    after,
                );
            }
            return Ok(());
        };
        if replaces {
            self.replaced.insert(key.to_owned());
        }
        let is_previous = existing
            .previous
            .as_ref()
            .is_some_and(|previous| difference(previous, &spec).is_none());
        let roll_back = ClusterAction::RollBack(spec.name.clone());
        if is_previous
            && (options.rollback || has_canary(existing))
            && options.start
            && !spec.mode.is_job()
        {
            self.steps.change(key, roll_back, cause, after);
            return Ok(());
        }
        if has_canary(existing) {
            // Otherwise a failure of this update would roll back to the untested version.
            after = self.steps.abort_canary(key, after);
        }
        let is_running = deployed.active_tasks(existing).next().is_some();
        if is_running && (spec.mode.is_job() || replaces && !options.start) {
            after = vec![
                self.steps
                    .stop(existing, options.timeout, true, cause, after),
            ];
        }
        if !options.start && (replaces || !is_running) {
            spec = stopped_spec(&spec);
        }
        self.steps
            .change(key, ClusterAction::Update(spec), cause, after);
        Ok(())
    }

    /// Returns the reason a service needs new tasks although its template is unchanged.
    fn restart_cause(&self, key: &str, existing: &Service) -> Result<Option<String>> {
        let (project, deployed) = (self.steps.project, self.steps.deployed);
        let replicas = deployed.replicas(existing);
        let is_requested =
            self.options.rerun_completed || self.options.services.iter().any(|name| name == key);
        let must_run = !existing.spec.mode.is_job() || is_requested;
        let has_exited = replicas.iter().any(|task| match task.state {
            TaskState::Complete => must_run,
            TaskState::Starting => task.exit_code.is_some(),
            state => state > TaskState::Complete,
        });
        let is_paused = matches!(
            update_state(existing),
            Some(UpdateState::Paused | UpdateState::RollbackPaused)
        );
        let is_unfinished = existing.spec.update.is_some()
            || replicas
                .iter()
                .any(|task| !task.is_current || task.state != TaskState::Running);
        if is_paused && is_unfinished {
            return Ok(Some("the last update failed".into()));
        }
        if has_exited {
            return Ok(Some("not running".into()));
        }
        let Some(service) = project
            .service(key)
            .filter(|_| deployed.active_tasks(existing).next().is_some())
        else {
            return Ok(None);
        };
        let mut dependencies = sidecars::task_dependencies(project, service)?.into_iter();
        let replaced = dependencies
            .find(|(other, dependency)| dependency.restart && self.replaced.contains(*other));
        Ok(replaced.map(|(other, _)| format!("{other} was recreated or restarted")))
    }
}
