//! Applies [`claims`] to the containers of a host.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;

use crate::lower;
use crate::model::service::Service;
use crate::plan::claims::{self, Claims, Fate, HANDED_OVER};
use crate::plan::planner::Planner;
use crate::plan::{compare, orphans, removal};
use crate::state::labels;
use crate::state::observe::{is_one_off, label};

impl Planner<'_> {
    pub(super) fn find_predecessors(&mut self) -> Result<BTreeMap<String, BTreeSet<String>>> {
        let orphans = orphans::orphans(self.project, self.observed);
        let mut running: BTreeMap<&str, (Fate, Claims)> = BTreeMap::new();
        for container in self
            .observed
            .containers
            .iter()
            .filter(|container| !is_one_off(container))
        {
            let name = label(container, labels::SERVICE).unwrap_or_default();
            let planned = self
                .project
                .service(name)
                .filter(|_| self.replicas.contains_key(name));
            // A stopped service keeps its claims if it ran beside the orphans.
            let stopped_at = container.state.exit().map(|exit| exit.finished_at);
            let ran_beside = orphans
                .iter()
                .all(|orphan| is_one_off(orphan) || Some(orphan.created) < stopped_at);
            if !compare::is_up(container)
                && !ran_beside
                && planned.is_some_and(|service| !self.is_done(service, container))
            {
                continue;
            }
            let fate = match planned {
                Some(service) if self.recreate_cause(service, container).is_some() => Fate::Ends,
                _ => orphans::fate(
                    self.project,
                    self.options,
                    name,
                    orphans.iter().any(|orphan| orphan.id == container.id),
                ),
            };
            let (_, held) = running.entry(name).or_insert_with(|| {
                (
                    fate.unless_stopped(
                        self.observed
                            .service_containers(name)
                            .into_iter()
                            .any(compare::is_up),
                    ),
                    Claims::new(),
                )
            });
            held.extend(claims::of_container(
                &container.spec.mounts,
                &container.spec.ports,
            ));
        }
        let started = self.replicas.iter().filter(|(_, count)| **count > 0);
        // Planning the service reports its errors.
        let wanted = started.filter_map(|(name, _)| {
            let service = self.project.service(name)?;
            let mounts = lower::mounts::mounts(self.project, service).ok()?;
            Some((
                name.as_str(),
                claims::of_container(&mounts, &lower::ports::bindings(service).ok()?),
            ))
        });
        claims::predecessors(&running, &wanted.collect(), &mut self.plan.warnings)
    }

    /// Returns the steps after which the predecessors of a service have stopped. They stop once it is `ready` to start.
    pub(super) fn stop_predecessors(&mut self, service: &Service, ready: &[usize]) -> Vec<usize> {
        let mut steps = Vec::new();
        for name in self.predecessors.get(&service.name).into_iter().flatten() {
            if self.containers.contains_key(name) {
                let planned = self
                    .plan
                    .operations
                    .iter()
                    .filter(|step| step.service.as_ref() == Some(name));
                let stops = planned.filter(|step| matches!(step.action.verb(), "stop" | "remove"));
                steps.extend(stops.map(|step| step.id));
                continue;
            }
            for container in self.observed.service_containers(name) {
                if !self.resources.interrupts(container) {
                    let step = removal::stop(
                        &mut self.plan,
                        self.project,
                        container,
                        HANDED_OVER,
                        self.options.timeout,
                        ready,
                    );
                    self.resources
                        .stopped
                        .extend(step.map(|step| (container.name.clone(), step)));
                }
                steps.extend(self.resources.stopped.get(&container.name));
                steps.extend(
                    self.resources
                        .removed
                        .get(&container.name)
                        .map(|removed| removed.step),
                );
            }
        }
        steps
    }
}
