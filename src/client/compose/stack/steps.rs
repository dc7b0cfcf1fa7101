//! Adds the steps for a project's cluster services to a plan, in dependency order. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::Result;
use orc_host::container::RestartPolicy;
use orc_host::swarm::{KEEPS_LAYERS, Service, ServiceMode, ServiceSpec, UpdateState};

use crate::converge::rollout;
use crate::converge::swarm::RolloutStatus;
use crate::lower;
use crate::model::Project;
use crate::plan::cluster_action::{ClusterAction, ServiceWait};
use crate::plan::early::EarlyProbes;
use crate::plan::{Action, Plan, WaitCondition, graph};
use crate::stack::sidecars;
use crate::state::deployed::{Deployed, STOPPED, update_state};

/// A global service has no replica count, so it is stopped by a constraint that no node meets.
const UNSATISFIABLE_CONSTRAINT: &str = "node.labels.orc-stopped-service==true";

/// Returns the spec scaled to zero tasks, with the previous count stored in a label.
pub fn stopped_spec(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = started_spec(spec);
    let count = match &mut spec.mode {
        ServiceMode::Replicated(count)
        | ServiceMode::ReplicatedJob {
            completions: count, ..
        } => std::mem::take(count),
        ServiceMode::Global | ServiceMode::GlobalJob => {
            spec.task
                .constraints
                .push(UNSATISFIABLE_CONSTRAINT.to_owned());
            1
        }
    };
    spec.labels.insert(STOPPED.to_owned(), count.to_string());
    spec
}

/// The inverse of [`stopped_spec`].
pub fn started_spec(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    spec.labels.remove(KEEPS_LAYERS);
    if let Some(stored) = spec.labels.remove(STOPPED) {
        spec.task
            .constraints
            .retain(|text| text != UNSATISFIABLE_CONSTRAINT);
        if let ServiceMode::Replicated(count @ 0)
        | ServiceMode::ReplicatedJob {
            completions: count @ 0,
            ..
        } = &mut spec.mode
        {
            *count = stored.parse().unwrap_or(1);
        }
    }
    spec
}

/// The services that are deployed before `key`, and whether it restarts with each: the dependencies of all its containers,
/// and the service that has to give it up as a sidecar.
pub(super) fn deployed_after<'a>(
    project: &'a Project,
    deployed: &'a Deployed,
    key: &str,
) -> Result<BTreeMap<&'a str, bool>> {
    let former_main = deployed
        .service(&deployed.qualified_name(key))
        .and_then(Service::parent_service);
    let mut all = BTreeMap::from_iter(former_main.map(|main| (deployed.key(main), false)));
    if let Some(service) = project.service(key) {
        let dependencies = sidecars::task_dependencies(project, service)?.into_iter();
        all.extend(dependencies.map(|(name, dependency)| (name, dependency.restart)));
    }
    Ok(all)
}

/// A plan under construction. Services are identified by their keys in the Compose file.
pub(super) struct ClusterPlanner<'a> {
    pub(super) project: &'a Project,
    pub(super) deployed: &'a Deployed,
    pub(super) plan: Plan,
    timeout: Option<Duration>,
    /// Only dependencies among these services are awaited.
    pub(super) scope: BTreeSet<String>,
    /// See [`crate::plan::Up::swarm_semantics`].
    pub(super) swarm_semantics: bool,
    /// The step that changes each service, and whether it is a rollback.
    changes: BTreeMap<String, (usize, bool)>,
    waits: Vec<(ServiceWait, usize)>,
}

impl<'a> ClusterPlanner<'a> {
    pub(super) fn new(
        project: &'a Project,
        deployed: &'a Deployed,
        timeout: Option<Duration>,
    ) -> Self {
        Self {
            project,
            deployed,
            plan: Plan::default(),
            timeout,
            scope: BTreeSet::new(),
            swarm_semantics: false,
            changes: BTreeMap::new(),
            waits: Vec::new(),
        }
    }

    /// The service in whose tasks `key` runs.
    pub(super) fn workload_of<'k>(&'k self, key: &'k str) -> &'k str {
        self.project
            .service(key)
            .map_or(key, |service| &sidecars::main(self.project, service).name)
    }

    /// Sets the scope, and returns it with each service after the dependencies of all its containers.
    pub(super) fn order(&mut self, scope: &BTreeSet<String>) -> Result<Vec<String>> {
        self.scope.clone_from(scope);
        let mut edges = BTreeMap::new();
        for key in scope {
            edges.insert(
                key.as_str(),
                deployed_after(self.project, self.deployed, key)?,
            );
        }
        graph::topological_sort(scope, |key| edges[key].keys().copied().collect())
    }

    pub(super) fn add(
        &mut self,
        key: Option<&str>,
        action: ClusterAction,
        cause: &str,
        mut after: Vec<usize>,
    ) -> usize {
        if self.swarm_semantics {
            // One change at a time, and all of them before the waits.
            let last_change = self
                .plan
                .operations()
                .iter()
                .rfind(|step| step.action.verb() != "wait");
            after.extend(last_change.map(|step| step.id));
        }
        self.plan
            .add(key, Action::Cluster(Box::new(action)), cause, after)
    }

    /// Adds a step that changes a service. Later waits for the service depend on it.
    pub(super) fn change(
        &mut self,
        key: &str,
        action: ClusterAction,
        cause: &str,
        after: Vec<usize>,
    ) {
        let is_rollback = matches!(action, ClusterAction::RollBack(_));
        let step = self.add(Some(key), action, cause, after);
        self.changes.insert(key.to_owned(), (step, is_rollback));
        let name = self.deployed.qualified_name(key);
        self.waits.retain(|(wait, _)| wait.name != name);
    }

    pub(super) fn last_change(&self, key: &str) -> Option<usize> {
        self.changes.get(key).map(|(step, _)| *step)
    }

    /// `strict` is false for a service that is removed next, which then need not keep its files.
    pub(super) fn stop(
        &mut self,
        service: &Service,
        timeout: Option<Duration>,
        strict: bool,
        cause: &str,
        after: Vec<usize>,
    ) -> usize {
        let mut spec = stopped_spec(&service.spec);
        if strict {
            spec.labels.insert(KEEPS_LAYERS.into(), "true".into());
        }
        let action = ClusterAction::Stop {
            spec,
            timeout,
            strict,
        };
        self.add(
            Some(self.deployed.key(&service.spec.name)),
            action,
            cause,
            after,
        )
    }

    /// Stops the service first, because the tasks of a removed service cannot be awaited.
    pub(super) fn remove(
        &mut self,
        service: &Service,
        timeout: Option<Duration>,
        cause: &str,
        mut after: Vec<usize>,
    ) -> usize {
        if !self.swarm_semantics && self.deployed.active_tasks(service).next().is_some() {
            after = vec![self.stop(service, timeout, false, cause, after)];
        }
        let name = &service.spec.name;
        self.add(
            Some(self.deployed.key(name)),
            ClusterAction::Remove(name.clone()),
            cause,
            after,
        )
    }

    /// Returns the steps after which only the stable version runs.
    pub(super) fn abort_canary(&mut self, key: &str, after: Vec<usize>) -> Vec<usize> {
        let cause = "the canary has not passed";
        self.change(
            key,
            ClusterAction::RollBack(self.deployed.qualified_name(key)),
            cause,
            after,
        );
        Vec::from_iter(self.wait(key, None, true, cause))
    }

    /// The steps after which the dependencies of a service meet their conditions.
    pub(super) fn dependencies(&mut self, key: &str) -> Result<Vec<usize>> {
        let Some(service) = self.project.service(key) else {
            return Ok(Vec::new());
        };
        let (cause, mut after) = (format!("{key} depends on it"), Vec::new());
        let existing = self.deployed.service(&self.deployed.qualified_name(key));
        let has_started = existing.is_some_and(|own| !self.deployed.replicas(own).is_empty());
        for (other, dependency) in sidecars::task_dependencies(self.project, service)? {
            if self.scope.contains(other) {
                after.extend(self.wait_before(
                    has_started,
                    other,
                    WaitCondition::from_depends_on(dependency.condition),
                    dependency.required,
                    &cause,
                ));
            }
        }
        Ok(after)
    }

    /// Waits until the services have started, or until they are ready if `ready` is set.
    pub(super) fn wait_for_all(&mut self, keys: &[String], ready: bool) {
        for key in keys {
            if !ready {
                self.wait(key, None, true, "rollout");
                continue;
            }
            let members = self
                .project
                .services
                .keys()
                .filter(|name| *name != key && self.workload_of(name) == key);
            for member in Vec::from_iter(members.chain([key]).cloned()) {
                self.wait(&member, Some(WaitCondition::Ready), true, "wait requested");
            }
        }
    }

    /// Adds a wait, unless the service is unchanged and already meets the condition.
    pub(super) fn wait(
        &mut self,
        key: &str,
        until: Option<WaitCondition>,
        required: bool,
        cause: &str,
    ) -> Option<usize> {
        self.wait_before(true, key, until, required, cause)
    }

    /// Like [`Self::wait`], for a dependant. Unless that `has_started`, it may have to wait for other services too.
    fn wait_before(
        &mut self,
        has_started: bool,
        key: &str,
        until: Option<WaitCondition>,
        required: bool,
        cause: &str,
    ) -> Option<usize> {
        let name = self.deployed.qualified_name(key);
        let (existing, change) = (
            self.deployed.service(&name),
            self.changes.get(self.workload_of(key)).copied(),
        );
        let policy = self
            .project
            .service(key)
            .and_then(|service| lower::restart(service).ok());
        let is_replacement = existing.is_some_and(|service| match change {
            Some(_) => !self.deployed.replicas(service).is_empty(),
            None => service.update.is_some(),
        });
        let wait = ServiceWait {
            early: until
                .and_then(|until| EarlyProbes::allow(self.project, key, until, is_replacement)),
            name,
            until,
            required,
            updated: match change {
                Some((_, is_rollback)) => !is_rollback,
                None => existing.and_then(update_state) == Some(UpdateState::Updating),
            },
            is_untouched: change.is_none() && !self.swarm_semantics,
            restarts: policy != Some(RestartPolicy::No),
            timeout: self.timeout,
            swarm_semantics: self.swarm_semantics,
        };
        if let Some((_, step)) = self.waits.iter().find(|(other, _)| *other == wait) {
            return Some(*step);
        }
        if change.is_none()
            && !self.swarm_semantics
            && rollout::evaluate(self.deployed, existing?, &wait, has_started).0
                == RolloutStatus::Reached
        {
            return None;
        }
        let after = Vec::from_iter(change.map(|(step, _)| step));
        let step = self.add(Some(key), ClusterAction::Wait(wait.clone()), cause, after);
        self.waits.push((wait, step));
        Some(step)
    }
}
