//! Plans `up` on a cluster. Does no I/O.
//!
//! As on a single host, a service changes only once its dependencies are up to date and meet their
//! conditions. A migration therefore runs first, and its failure leaves the old version running.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::swarm::{Service, ServiceSpec, TaskState, UpdateState};

use crate::model::Project;
use crate::plan::cluster_action::ClusterAction;
use crate::plan::{Plan, Recreate, Up, orphans};
use crate::provider::variables::all_resolved;
use crate::stack::job::Job;
use crate::stack::model::Stack;
use crate::stack::plan::{difference, keep_live_settings};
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
    let mut release = Release {
        steps,
        options,
        resources,
        replaced: BTreeSet::new(),
    };
    for key in &order {
        let name = deployed.qualified_name(key);
        for spec in stack.services.iter().filter(|spec| spec.name == name) {
            release.plan_service(key, spec.clone())?;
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
    if options.remove_orphans {
        return found
            .map(|item| steps.remove(item, options.timeout, "orphan", Vec::new()))
            .collect();
    }
    let names: Vec<&str> = found.map(|item| item.spec.name.as_str()).collect();
    orphans::warn_about_orphan_names(&names, project, &mut steps.plan);
    Vec::new()
}

struct Release<'a> {
    steps: ClusterPlanner<'a>,
    options: &'a Up,
    /// The steps that come before any service changes.
    resources: Vec<usize>,
    /// The services whose running tasks are replaced.
    replaced: BTreeSet<String>,
}

impl Release<'_> {
    fn plan_service(&mut self, key: &str, spec: ServiceSpec) -> Result<()> {
        let (deployed, options) = (self.steps.deployed, self.options);
        let mut after = self.resources.clone();
        if options.start {
            after.extend(self.steps.dependencies(key)?);
        }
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
        if recreate == Recreate::Never {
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
        let restart = if recreate == Recreate::Force {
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
