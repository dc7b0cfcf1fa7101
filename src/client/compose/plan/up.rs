//! Plans `up`: which containers are created, replaced, started and waited for.
//!
//! Services are visited in dependency order, and each container is kept, started, created or replaced. A
//! second `up` without changes yields an empty plan. An outdated container keeps running until its
//! replacement exists and its prerequisites are ready; stop, remove, rename and start follow. With an update
//! strategy (`rolling.rs`), replicas are replaced in batches.

use orc_base::Result;
use orc_host::container::Container;
use orc_host::ingress::replacement;

use crate::events::{Status, container_id};
use crate::lower;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::compare::{self, is_up};
use crate::plan::observation::NETWORK_CHANGED;
use crate::plan::orphans::ORPHAN;
use crate::plan::planner::{Planner, replica_number};
use crate::plan::replicas::{ReplicaAction, UNFINISHED_CANARY, plan_replicas};
use crate::plan::{Action, Plan, Up, WaitCondition, hooks, removal, routes};
use crate::state::observe::Observed;

/// Plans `up` or `create`.
pub(super) fn plan(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    let scope = options.scope(project)?;
    let planner = Planner::new(project, observed, options, scope, None)?;
    planner.plan_all()
}

impl<'a> Planner<'a> {
    fn plan_all(mut self) -> Result<Plan> {
        let mut changes = routes::changes(
            self.project,
            self.observed,
            &self.decisions.order,
            self.options.remove_orphans,
        )?;
        changes.extend(routes::removals(self.observed, |name| {
            self.options.remove.contains(name)
        }));
        self.plan_images()?;
        // Several changes are one step, because a host name may move between their services.
        if changes.len() == 1 && changes.keys().all(|name| self.serves_while_it_waits(name)) {
            self.late_routes = std::mem::take(&mut changes);
        }
        let routes_step = routes::add(&mut self.plan, self.project, changes, "routes changed");
        self.ensure_resources()?;
        self.plan_services()?;
        self.remove_orphans();
        if self.options.wait && self.options.start {
            self.wait_for_all();
        }
        routes_step
            .into_iter()
            .for_each(|step| routes::make_barrier(&mut self.plan, step));
        Ok(self.plan)
    }

    /// Whether the running version of a routed service stays until its dependencies are ready.
    fn serves_while_it_waits(&self, name: &str) -> bool {
        self.project.service(name).is_some_and(|service| {
            let is_replaced =
                |old: &&Container| is_up(old) && self.recreate_cause(service, old).is_some();
            self.options.start
                && self.observed.routes.contains_key(name)
                && service
                    .depends_on
                    .keys()
                    .any(|other| self.replicas.contains_key(other))
                && self
                    .observed
                    .service_containers(name)
                    .iter()
                    .any(is_replaced)
        })
    }

    /// Plans the images of the services that need a new container, before anything is created.
    pub(super) fn plan_images(&mut self) -> Result<()> {
        for name in self.decisions.order.clone() {
            let Some(service) = self.project.service(&name) else {
                continue;
            };
            let desired = self.replicas.get(&name).copied().unwrap_or(0);
            let existing = self.observed.service_containers(&name);
            let missing = (existing.len() as u64) < desired;
            let replaced = desired > 0
                && existing
                    .iter()
                    .any(|container| self.recreate_cause(service, container).is_some());
            if missing || replaced {
                self.ensure_images(service)?;
            }
        }
        Ok(())
    }

    pub(super) fn plan_services(&mut self) -> Result<()> {
        for name in self.decisions.order.clone() {
            if let Some(service) = self.project.service(&name) {
                self.plan_service(service)?;
            }
        }
        Ok(())
    }

    fn plan_service(&mut self, service: &'a Service) -> Result<()> {
        if let Some(provider) = &service.provider {
            return self.run_provider(service, provider);
        }
        self.warn_about_unknown_variables(service);
        if self.stays_idle(service) {
            return Ok(());
        }
        if self.late_routes.contains_key(&service.name) {
            let (after, changes) = (
                self.dependency_steps(service),
                std::mem::take(&mut self.late_routes),
            );
            let action = Action::SetRoutes {
                project: self.project.name.clone(),
                changes,
            };
            self.route_steps.insert(
                service.name.clone(),
                self.plan.add(None, action, "routes changed", after),
            );
        }
        let mut actions = self.replica_actions(service);
        let creates_containers = actions.iter().any(|action| {
            matches!(
                action,
                ReplicaAction::Replace(..) | ReplicaAction::Create(_)
            )
        });
        let pull = match creates_containers {
            true => self.ensure_images(service)?,
            false => None,
        };
        let mut update = self.begin_update(service, &actions)?;
        if let Some(update) = &mut update {
            // Resume an interrupted update: the replicas that it already replaced must pass monitoring first.
            actions.sort_by_key(|action| matches!(action, ReplicaAction::Replace(..)));
            self.prepare_canary(service, &mut actions, pull, update)?;
        }
        let keeps_running = |action: &ReplicaAction<'_>| matches!(action, ReplicaAction::Keep(container) if is_up(container) && !self.resources.interrupts(container));
        if actions.iter().any(keeps_running) {
            self.pre_start.set_running(service);
        }
        let mut names = Vec::new();
        for action in actions {
            let name = match action {
                ReplicaAction::Keep(container) if self.resources.interrupts(container) => {
                    let (name, mut after) = self.restore_name(service, container);
                    after.extend(self.resources.steps_for(service));
                    self.start(
                        service,
                        replica_number(container),
                        &name,
                        NETWORK_CHANGED,
                        &after,
                    )?;
                    self.recreated.insert(service.name.clone());
                    name
                }
                ReplicaAction::Keep(container) => {
                    self.keep(service, container);
                    self.restore_name(service, container).0
                }
                ReplicaAction::Start(container) => {
                    let cause = match compare::has_completed(container) {
                        true => "exited",
                        false => "not running",
                    };
                    let (name, mut after) = self.restore_name(service, container);
                    after.extend(self.resources.steps_for(service));
                    let replica = replica_number(container);
                    let started = self.start(service, replica, &name, cause, &after)?;
                    if let (Some(update), Some(started)) = (&mut update, started) {
                        let monitor_step = self.add_monitor(service, &name, update, None, started);
                        update.before.push(monitor_step);
                    }
                    name
                }
                ReplicaAction::Replace(old, cause) => match &mut update {
                    Some(update) => self.replace_in_update(service, old, cause, pull, update)?,
                    None => self.replace(service, old, cause, pull, &[])?.0,
                },
                ReplicaAction::Create(number) => {
                    let passed = update.as_ref().and_then(|update| update.canary_passed);
                    self.create(service, number, passed.or(pull))?
                }
            };
            names.push(name);
        }
        self.containers.insert(service.name.clone(), names);
        Ok(())
    }

    /// Whether the service was stopped by its `idle_timeout` and is unchanged.
    fn stays_idle(&self, service: &Service) -> bool {
        let Some(routes) = self.observed.routes.get(&service.name) else {
            return false;
        };
        let existing = self.observed.service_containers(&service.name);
        service.routes().any(|route| route.idle_timeout.is_some())
            && self.replicas.get(&service.name) == Some(&(existing.len() as u64))
            && existing.iter().all(|container| {
                routes.idle.contains(&container.id)
                    && self.recreate_cause(service, container).is_none()
            })
    }

    /// Decides the action for each replica, and adds the removal of surplus ones.
    fn replica_actions(&mut self, service: &'a Service) -> Vec<ReplicaAction<'a>> {
        let desired = self.replicas.get(&service.name).copied().unwrap_or(1);
        let desired = usize::try_from(desired).unwrap_or(usize::MAX);
        let all = self.observed.service_containers(&service.name);
        // The canary of an interrupted update has not passed. If it is still needed, its check starts over.
        let (canaries, existing): (Vec<&Container>, Vec<_>) = all.iter().partition(|new| {
            (service.has_canary() || replacement::is_pending(new))
                && all.iter().any(|old| replacement::replaces(new, old))
        });
        for container in canaries {
            self.remove(container, UNFINISHED_CANARY);
        }
        let existing = existing
            .into_iter()
            .map(|container| (container, self.recreate_cause(service, container)))
            .collect();
        let decided = plan_replicas(existing, desired, &|container| {
            compare::is_done(self.project, service, container, self.options)
        });
        for (container, cause) in decided.surplus {
            self.remove(container, cause);
        }
        decided.replicas
    }

    /// Keeps an up-to-date container. It is restarted only if a dependency with `restart: true` is, or if it
    /// has lost a shared namespace.
    fn keep(&mut self, service: &'a Service, container: &Container) {
        let restarted_dependency = self
            .decisions
            .restart_trigger(&service.name, &self.recreated)
            .or_else(|| {
                let owner = compare::lost_namespaces(service, self.observed, container);
                owner
                    .filter(|owner| self.options.start && self.containers.contains_key(*owner))
                    .map(str::to_owned)
            });
        // `up` must not succeed while the conditions of a running service's dependencies are unmet.
        let after = if self.options.start {
            self.dependency_steps(service)
        } else {
            Vec::new()
        };
        let Some(other) = restarted_dependency.filter(|_| container.state.is_active()) else {
            if container.state.is_running() {
                let id = container_id(&container.name);
                self.plan.report(&id, Status::Done, "Running");
            }
            return;
        };
        let cause = format!("{other} was recreated or restarted");
        if !self.options.start {
            // The command that later starts the dependency also starts this container.
            let (plan, timeout) = (&mut self.plan, self.options.timeout);
            let replaced = self.creates.get(&other).cloned().unwrap_or_default();
            removal::stop(plan, self.project, container, &cause, timeout, &replaced);
            return;
        }
        let after = hooks::add_pre_stop(&mut self.plan, self.project, container, &after);
        let action = Action::RestartContainer {
            name: container.name.clone(),
            timeout: self.options.timeout,
        };
        let step = self.plan.add(Some(&service.name), action, cause, after);
        let name = &container.name;
        let step = hooks::add_post_start(&mut self.plan, self.project, service, name, step);
        self.starts
            .entry(service.name.clone())
            .or_default()
            .push(step);
        self.recreated.insert(service.name.clone());
    }

    fn create(
        &mut self,
        service: &'a Service,
        number: u64,
        before: Option<usize>,
    ) -> Result<String> {
        let name = lower::container_name(self.project, service, number);
        let mut after = self.resources.steps_for(service);
        after.extend(before);
        let created = self.add_create(service, number, &name, None, after, "does not exist")?;
        self.start(service, number, &name, "not running", &[created])?;
        Ok(name)
    }

    fn wait_for_all(&mut self) {
        for name in self.decisions.order.clone() {
            let containers = self.containers.get(&name).cloned().unwrap_or_default();
            self.wait(&name, containers, WaitCondition::Ready, true, None);
        }
    }

    pub(super) fn remove_orphans(&mut self) {
        for name in self.decisions.removed.clone() {
            if let Some(container) = self
                .observed
                .containers
                .iter()
                .find(|container| container.name == name)
            {
                self.remove(container, ORPHAN);
            }
        }
    }
}
