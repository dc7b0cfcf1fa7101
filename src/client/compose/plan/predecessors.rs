//! Stops the containers whose port or data passes to another service.

use crate::model::service::Service;
use crate::plan::claims::HANDED_OVER;
use crate::plan::planner::Planner;
use crate::plan::removal;

impl Planner<'_> {
    /// Returns the steps after which the predecessors of a service have stopped. They stop once it is `ready` to start.
    pub(super) fn stop_predecessors(&mut self, service: &Service, ready: &[usize]) -> Vec<usize> {
        let mut steps = Vec::new();
        // The only replica also waits for those that are no longer wanted, such as an unfinished canary.
        if self.decisions.overlaps.contains_key(&service.name)
            && self.replicas.get(&service.name) == Some(&1)
            && let containers @ [_, _, ..] = &self.observed.service_containers(&service.name)[..]
        {
            let removals = containers.iter().map(|old| self.removals.get(&old.name));
            steps.extend(removals.flatten());
        }
        for name in self
            .decisions
            .predecessors
            .get(&service.name)
            .into_iter()
            .flatten()
        {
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
