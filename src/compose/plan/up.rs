//! `up`: what has to be made, replaced, started and waited for.
//!
//! Services are gone through in the order of their dependencies; each container is kept, started,
//! made or replaced. A second `up` with nothing changed adds nothing. A container that is replaced
//! runs until its replacement exists and all it needs is there: stop, remove, rename and start follow.
//! Where the file gives an update a course (`rolling.rs`), replicas are replaced lot after lot.

use orc_base::Result;
use orc_host::container::Container;
use orc_host::ingress::replacement;

use crate::lower;
use crate::model::Project;
use crate::model::service::Service;
use crate::plan::compare::{self, is_up};
use crate::plan::fate::{Fate, UNFINISHED_CANARY, fates};
use crate::plan::orphans::{orphans, warn_of};
use crate::plan::planner::{Planner, replica};
use crate::plan::resources::NETWORK_CHANGED;
use crate::plan::{Action, Plan, Until, Up, hooks, removal, routes};
use crate::state::observe::Observed;

/// Plans `up` or `create`.
pub(super) fn plan(project: &Project, observed: &Observed, options: &Up) -> Result<Plan> {
    let scope = options.scope(project)?;
    let planner = Planner::new(project, observed, options, scope)?;
    planner.all()
}

impl<'a> Planner<'a> {
    fn all(mut self) -> Result<Plan> {
        let changes = routes::changes(
            self.project,
            self.observed,
            &self.order,
            self.options.remove_orphans,
        )?;
        self.fetch()?;
        let routed = routes::add(&mut self.plan, self.project, changes, "routes changed");
        self.provide(None)?;
        self.services()?;
        self.orphans();
        if self.options.wait && self.options.start {
            self.wait_for_all();
        }
        routed
            .into_iter()
            .for_each(|step| routes::precede(&mut self.plan, step));
        Ok(self.plan)
    }

    /// Images of services that need another container, before anything is made.
    pub(super) fn fetch(&mut self) -> Result<()> {
        for name in self.order.clone() {
            let Some(service) = self.project.service(&name) else {
                continue;
            };
            let wanted = self.replicas.get(&name).copied().unwrap_or(0);
            let existing = self.observed.of_service(&name);
            let missing = (existing.len() as u64) < wanted;
            let replaced = wanted > 0
                && existing
                    .iter()
                    .any(|container| self.cause(service, container).is_some());
            if missing || replaced {
                self.image(service)?;
            }
        }
        Ok(())
    }

    pub(super) fn services(&mut self) -> Result<()> {
        for name in self.order.clone() {
            if let Some(service) = self.project.service(&name) {
                self.service(service)?;
            }
        }
        Ok(())
    }

    fn service(&mut self, service: &'a Service) -> Result<()> {
        if let Some(provider) = &service.provider {
            return self.run_provider(service, provider);
        }
        self.warn_of_unknown(service);
        if self.stays_idle(service) {
            return Ok(());
        }
        let mut fates = self.fates(service);
        let makes = fates
            .iter()
            .any(|fate| matches!(fate, Fate::Replace(..) | Fate::Create(_)));
        let pull = match makes {
            true => self.image(service)?,
            false => None,
        };
        let mut update = self.update(service, &fates)?;
        if let Some(update) = &mut update {
            // An update that was cut short goes on where it ended: what it began has to work first.
            fates.sort_by_key(|fate| matches!(fate, Fate::Replace(..)));
            self.prepare_canary(service, &mut fates, pull, update)?;
        }
        let keeps_running = |fate: &Fate<'_>| matches!(fate, Fate::Keep(one) if is_up(one) && !self.resources.interrupts(one));
        if fates.iter().any(keeps_running) {
            self.initial.set_running(service);
        }
        let mut names = Vec::new();
        for fate in fates {
            let name = match fate {
                Fate::Keep(container) if self.resources.interrupts(container) => {
                    let (name, mut after) = self.right_name(service, container);
                    after.extend(self.resources.of(service));
                    self.start(service, replica(container), &name, NETWORK_CHANGED, &after)?;
                    self.renewed.insert(service.name.clone());
                    name
                }
                Fate::Keep(container) => {
                    self.keep(service, container);
                    self.right_name(service, container).0
                }
                Fate::Start(container) => {
                    let cause = match compare::has_completed(container) {
                        true => "exited",
                        false => "not running",
                    };
                    let (name, mut after) = self.right_name(service, container);
                    after.extend(self.resources.of(service));
                    let replica = replica(container);
                    let started = self.start(service, replica, &name, cause, &after)?;
                    if let (Some(update), Some(started)) = (&mut update, started) {
                        let proof = self.prove(service, &name, update, None, started);
                        update.before.push(proof);
                    }
                    name
                }
                Fate::Replace(old, cause) => match &mut update {
                    Some(update) => self.renew(service, old, cause, pull, update)?,
                    None => self.replace(service, old, cause, pull, &[])?.0,
                },
                Fate::Create(number) => {
                    let passed = update.as_ref().and_then(|update| update.passed);
                    self.create(service, number, passed.or(pull))?
                }
            };
            names.push(name);
        }
        self.containers.insert(service.name.clone(), names);
        Ok(())
    }

    /// Whether the service sleeps after its `idle_timeout` and nothing about it has changed.
    fn stays_idle(&self, service: &Service) -> bool {
        let Some(routed) = self.observed.routes.get(&service.name) else {
            return false;
        };
        let existing = self.observed.of_service(&service.name);
        service.routes().any(|route| route.idle_timeout.is_some())
            && self.replicas.get(&service.name) == Some(&(existing.len() as u64))
            && existing
                .iter()
                .all(|one| routed.idle.contains(&one.id) && self.cause(service, one).is_none())
    }

    /// Decides about each replica; surplus ones are removed at once.
    fn fates(&mut self, service: &'a Service) -> Vec<Fate<'a>> {
        let wanted = self.replicas.get(&service.name).copied().unwrap_or(1);
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
        let all = self.observed.of_service(&service.name);
        // The canary of an interrupted update has not passed. If it is still wanted, its trial starts again.
        let (canaries, existing): (Vec<&Container>, Vec<_>) = all.iter().partition(|new| {
            (service.has_canary() || replacement::is_pending(new))
                && all.iter().any(|old| replacement::replaces(new, old))
        });
        for container in canaries {
            self.remove(container, UNFINISHED_CANARY);
        }
        let existing = existing
            .into_iter()
            .map(|container| (container, self.cause(service, container)))
            .collect();
        let decided = fates(existing, wanted, &|container| {
            self.is_done(service, container)
        });
        for (container, cause) in decided.surplus {
            self.remove(container, cause);
        }
        decided.replicas
    }

    /// A container that runs as it should is only restarted after what it depends on, if it says so.
    fn keep(&mut self, service: &'a Service, container: &Container) {
        let because = service
            .depends_on
            .iter()
            .find(|(other, dependency)| dependency.restart && self.renewed.contains(*other))
            .map(|(other, _)| other.as_str())
            .or_else(|| {
                let owner = compare::lost_namespaces(service, self.observed, container);
                owner.filter(|owner| self.options.start && self.containers.contains_key(*owner))
            });
        // A running service is no success while the conditions of its dependencies are unmet.
        let after = if self.options.start {
            self.dependencies_of(service)
        } else {
            Vec::new()
        };
        let Some(other) = because.filter(|_| container.state.is_active()) else {
            return;
        };
        let cause = format!("{other} was recreated or restarted");
        if !self.options.start {
            // Whatever starts the dependency then starts this container too.
            let (plan, timeout) = (&mut self.plan, self.options.timeout);
            let replaced = self.creates.get(other).cloned().unwrap_or_default();
            removal::stop(plan, self.project, container, &cause, timeout, &replaced);
            return;
        }
        let after = hooks::before_stop(&mut self.plan, self.project, container, &after);
        let action = Action::RestartContainer {
            name: container.name.clone(),
            timeout: self.options.timeout,
        };
        let step = self.plan.add(Some(&service.name), action, cause, after);
        let name = &container.name;
        let step = hooks::after_start(&mut self.plan, self.project, service, name, step);
        self.starts
            .entry(service.name.clone())
            .or_default()
            .push(step);
        self.renewed.insert(service.name.clone());
    }

    fn create(
        &mut self,
        service: &'a Service,
        number: u64,
        before: Option<usize>,
    ) -> Result<String> {
        let name = lower::container_name(self.project, service, number);
        let mut after = self.resources.of(service);
        after.extend(before);
        let made = self.make(service, number, &name, None, after, "does not exist")?;
        self.start(service, number, &name, "not running", &[made])?;
        Ok(name)
    }

    fn wait_for_all(&mut self) {
        for name in self.order.clone() {
            let containers = self.containers.get(&name).cloned().unwrap_or_default();
            self.wait(&name, containers, Until::Ready, true, "wait requested");
        }
    }

    /// Containers of services that the files do not know.
    pub(super) fn orphans(&mut self) {
        let orphans = orphans(self.project, self.observed);
        if self.options.remove_orphans {
            for container in orphans {
                self.remove(container, "orphan");
            }
        } else {
            warn_of(&orphans, self.project, &mut self.plan);
        }
    }
}
