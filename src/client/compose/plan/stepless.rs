//! Compose's progress events for the objects that a plan leaves as they are.

use std::collections::BTreeSet;

use crate::events::{ResourceEvent, Status, container_id};
use crate::plan::{Action, Plan, WaitCondition};

/// The containers that the plan replaces by one with a temporary name. Compose reports that as one action.
pub(crate) fn replaced(plan: &Plan) -> BTreeSet<&str> {
    let actions = || plan.operations().iter().map(|step| &step.action);
    let created = BTreeSet::from_iter(actions().filter_map(|action| match action {
        Action::CreateContainer { name, .. } => Some(name),
        _ => None,
    }));
    actions()
        .filter_map(|action| match action {
            Action::RenameContainer { name, new_name } if created.contains(name) => {
                Some(new_name.as_str())
            }
            _ => None,
        })
        .collect()
}

pub(crate) fn reached(condition: WaitCondition) -> &'static str {
    match condition {
        WaitCondition::Healthy | WaitCondition::Ready => "Healthy",
        WaitCondition::Completed => "Exited",
    }
}

impl Plan {
    /// What Compose reports about the objects that need no step.
    pub fn events_without_steps(&self) -> Vec<&ResourceEvent> {
        let replaced = Vec::from_iter(replaced(self).into_iter().map(container_id));
        let events = self.stepless.iter();
        events
            .filter(|event| !replaced.contains(&event.id))
            .collect()
    }

    pub(crate) fn report(&mut self, id: &str, status: Status, text: &str) {
        let event = ResourceEvent::new(id, status, text);
        if !self.stepless.contains(&event) {
            self.stepless.push(event);
        }
    }

    /// Reports a wait for a container that already meets the condition.
    pub(crate) fn report_reached(&mut self, container: &str, condition: WaitCondition) {
        let id = container_id(container);
        self.report(&id, Status::Working, "Waiting");
        self.report(&id, Status::Done, reached(condition));
    }
}
