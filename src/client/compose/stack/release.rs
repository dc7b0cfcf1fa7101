//! Turns the decisions of `up` and `stack deploy` into steps on a cluster. Does no I/O.
//!
//! As on a single host, `up` changes a service only once its dependencies are up to date and meet their
//! conditions. A migration therefore runs first, and its failure leaves the old version running.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;
use orc_host::swarm::{Service, ServiceSpec, TaskState, UpdateState};

use crate::model::Project;
use crate::plan::claims::{self, HANDED_OVER};
use crate::plan::cluster_action::ClusterAction;
use crate::plan::decide::{Decisions, Verdict, decide};
use crate::plan::observation::{NETWORK_CHANGED, Resource, VOLUME_CHANGED};
use crate::plan::orphans::ORPHAN;
use crate::plan::{Plan, Up};
use crate::stack::compare::difference;
use crate::stack::job::Job;
use crate::stack::model::Stack;
use crate::stack::steps::{ClusterPlanner, started_spec, stopped_spec};
use crate::stack::{observe, sources};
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
    let (one_off, services): (Vec<_>, Vec<_>) = stack
        .services
        .iter()
        .partition(|spec| job.is_some_and(|job| job.name(&project.name) == spec.name));
    let (mut found, specs) = observe::observe(project, stack, &services, deployed, options)?;
    found.one_off = job
        .zip(one_off.first())
        .map(|(job, spec)| (job.service.as_str(), claims::of_service(spec)));
    let decisions = &decide(project, &found, options, &mut steps.plan)?;
    steps.swarm_semantics = options.swarm_semantics;
    if !options.swarm_semantics {
        steps.scope.extend(decisions.order.iter().cloned());
    }
    let mut resources = Vec::new();
    for network in &stack.networks {
        let action = ClusterAction::CreateNetwork(network.clone());
        resources.push(steps.add(None, action, "does not exist", Vec::new()));
    }
    for source in &stack.sources {
        if options.swarm_semantics
            || stack
                .services
                .iter()
                .any(|spec| sources::is_used_by(spec, source.kind, &source.spec.name))
        {
            let action = ClusterAction::CreateSource(source.kind, source.spec.clone());
            resources.push(steps.add(None, action, "new content", Vec::new()));
        }
    }
    // An orphan may hold a port or a volume of the service that replaces it.
    for orphan in decisions
        .removed
        .iter()
        .filter_map(|name| deployed.service(name))
    {
        resources.push(steps.remove(orphan, options.timeout, ORPHAN, Vec::new()));
    }
    let mut release = Release {
        steps,
        options,
        decisions,
        resources,
        replaced: BTreeSet::new(),
        stopped: BTreeMap::new(),
    };
    release.recreate_resources(stack);
    for key in &decisions.order {
        release.plan_service(key, specs[key.as_str()].clone())?;
    }
    if let (Some(job), [spec]) = (job, one_off.as_slice()) {
        let after = [release.steps.dependencies(&job.service)?, release.resources].concat();
        release.steps.add(
            Some(&job.service),
            ClusterAction::Create((*spec).clone()),
            "run",
            after,
        );
    } else if options.start && (options.wait || !options.swarm_semantics) {
        release.steps.wait_for_all(&decisions.order, options.wait);
    }
    Ok(release.steps.plan)
}

fn has_same_task(current: &ServiceSpec, spec: &ServiceSpec) -> bool {
    let with_current_task = ServiceSpec {
        task: current.task.clone(),
        ..spec.clone()
    };
    difference(&with_current_task, spec).is_none()
}

struct Release<'a> {
    steps: ClusterPlanner<'a>,
    options: &'a Up,
    decisions: &'a Decisions,
    /// The steps that come before any service changes.
    resources: Vec<usize>,
    /// The services whose running tasks are replaced.
    replaced: BTreeSet<String>,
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
        self.steps.plan.has_interim_specs = true;
        step
    }

    /// Stops the users of the networks and volumes that are recreated, and removes those.
    fn recreate_resources(&mut self, stack: &Stack) {
        let (deployed, decisions, mut after) =
            (self.steps.deployed, self.decisions, self.resources.clone());
        for service in deployed
            .workloads()
            .filter(|service| !decisions.removed.contains(&service.spec.name))
        {
            if let Some(resource) = observe::resources(stack, &service.spec)
                .intersection(&decisions.recreated)
                .next()
            {
                let mut spec = ServiceSpec {
                    ports: Vec::new(),
                    ..service.spec.clone()
                };
                spec.task
                    .container
                    .networks
                    .retain(|endpoint| !stack.changed_networks.contains_key(&endpoint.network));
                after.push(self.stop_early(&spec, resource.cause(), Vec::new()));
            }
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
        for resource in &decisions.recreated {
            let Resource::Volume(name) = resource else {
                continue;
            };
            self.resources.push(self.steps.add(
                None,
                ClusterAction::RemoveVolume(name.clone()),
                VOLUME_CHANGED,
                after.clone(),
            ));
        }
    }

    /// Returns the steps after which the predecessors of a service have stopped. They stop once it is `ready` to start.
    fn stop_predecessors(&mut self, key: &str, ready: &[usize]) -> Vec<usize> {
        let (deployed, mut steps) = (self.steps.deployed, Vec::new());
        for other in self.decisions.predecessors.get(key).into_iter().flatten() {
            if let Some((step, _)) = self.stopped.get(other) {
                steps.push(*step);
            } else if let Some(change) = self.steps.last_change(other) {
                steps.push(change);
                if self.options.start {
                    steps.extend(self.steps.wait(other, None, true, HANDED_OVER));
                }
            } else if let Some(service) = deployed.service(&deployed.qualified_name(other))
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
            } else if existing.spec.mode.as_str() == spec.mode.as_str() || options.swarm_semantics {
                self.check_overlap(key, &spec, existing)?;
                self.plan_update(key, spec, existing, after);
                return Ok(());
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

    /// The spec already has the order that its data needs. This reports it if running tasks are replaced.
    fn check_overlap(&mut self, key: &str, spec: &ServiceSpec, existing: &Service) -> Result<()> {
        let project = self.steps.project;
        let (Some(overlap), Some(service)) =
            (self.decisions.overlaps.get(key), project.service(key))
        else {
            return Ok(());
        };
        let replaces = match self.decisions.verdicts.get(&spec.name) {
            Some(Verdict::Forced(_)) => true,
            Some(Verdict::Outdated(_)) => !has_same_task(&started_spec(&existing.spec), spec),
            _ => false,
        };
        if replaces && self.options.start && !self.stopped.contains_key(key) {
            overlap.stop_first(
                project,
                service,
                self.options.rollback,
                &mut self.steps.plan,
            )?;
        }
        Ok(())
    }

    fn plan_update(
        &mut self,
        key: &str,
        mut spec: ServiceSpec,
        existing: &Service,
        mut after: Vec<usize>,
    ) {
        let (deployed, options) = (self.steps.deployed, self.options);
        let verdict = self.decisions.verdicts.get(&spec.name).copied();
        let current = started_spec(&existing.spec);
        let interruption = self.stopped.get(key).map(|(_, cause)| *cause);
        if interruption.is_none() && matches!(verdict, Some(Verdict::Pinned | Verdict::Recorded)) {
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
        let changed = difference(&current, &spec);
        let same_task = has_same_task(&current, &spec);
        let restart = if let Some(cause) = interruption {
            Some(cause.to_owned())
        } else if let Some(Verdict::Forced(cause)) = verdict {
            Some(cause.to_owned())
        } else if options.start && same_task && !spec.is_scheduled() {
            self.restart_cause(key, existing)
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
            } else if options.swarm_semantics {
                self.steps.add(
                    Some(key),
                    ClusterAction::Keep(spec.name),
                    "up to date",
                    after,
                );
            }
            return;
        };
        if replaces {
            self.replaced.insert(key.to_owned());
        }
        if options.swarm_semantics {
            return self
                .steps
                .change(key, ClusterAction::Update(spec), cause, after);
        }
        let is_previous = existing
            .previous
            .as_ref()
            .is_some_and(|previous| difference(previous, &spec).is_none());
        let roll_back = ClusterAction::RollBack(spec.name.clone());
        // `RollBack` follows the order of the deployed spec, which may have allowed an overlap.
        let would_overlap = self.decisions.overlaps.contains_key(key)
            && current.rollback.as_ref().is_some_and(|old| old.start_first);
        if is_previous
            && !would_overlap
            && (options.rollback || has_canary(existing))
            && options.start
            && !spec.mode.is_job()
        {
            self.steps.change(key, roll_back, cause, after);
            return;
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
    }

    /// Returns the reason a service needs new tasks although its template is unchanged.
    fn restart_cause(&self, key: &str, existing: &Service) -> Option<String> {
        let deployed = self.steps.deployed;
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
        if is_paused && is_unfinished && !self.options.swarm_semantics {
            return Some("the last update failed".into());
        }
        // The tasks of a stopped service are listed until their nodes have removed them, and new ones take their files.
        if has_exited && !is_stopped(existing) && !self.options.swarm_semantics {
            return Some("not running".into());
        }
        let trigger = self.decisions.restart_trigger(key, &self.replaced);
        deployed.active_tasks(existing).next()?;
        Some(format!("{} was recreated or restarted", trigger?))
    }
}
