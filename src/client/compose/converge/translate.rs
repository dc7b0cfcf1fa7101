//! Reports the steps of a plan as Compose's progress events.

use crate::converge::{NOT_REPLACED, OperationEvent, Phase, SKIPPED};
use crate::events::{ResourceEvent, Status};
use crate::plan::outline::{Outline, StepEvents};

/// Turns the events of steps into Compose's. Without a plan, they keep their subjects and texts.
#[derive(Debug, Default)]
pub struct Translator {
    steps: Vec<StepEvents>,
}

impl Translator {
    pub fn new(outline: &Outline) -> Self {
        Self {
            steps: outline
                .steps
                .iter()
                .map(|step| step.events.clone())
                .collect(),
        }
    }

    /// Warnings, and the output of builds and hooks, are not events.
    pub fn translate(&mut self, event: &OperationEvent) -> Vec<ResourceEvent> {
        let mut unplanned = StepEvents {
            ids: vec![event.subject.clone()],
            started: event.text.clone(),
            done: event.text.clone(),
            ..StepEvents::default()
        };
        let step = self.steps.get_mut(event.id).unwrap_or(&mut unplanned);
        let (status, text, details) = match &event.phase {
            Phase::Started => (Status::Working, step.started.as_str(), ""),
            Phase::Done if event.text == SKIPPED => (Status::Warning, step.tolerated.as_str(), ""),
            Phase::Done if event.text == NOT_REPLACED => (Status::Done, NOT_REPLACED, ""),
            Phase::Done => (Status::Done, step.done.as_str(), ""),
            Phase::Failed(reason) => {
                let reason = reason.lines().next().unwrap_or_default();
                (Status::Error, "Error", reason)
            }
            Phase::Waiting(reason) if !step.hides_reasons => {
                (Status::Working, "Waiting", reason.as_str())
            }
            Phase::Warning(_) if step.may_build => {
                step.done = "Built".into();
                (Status::Working, "Building", "")
            }
            Phase::Progress(progress) => {
                return Vec::from_iter(ResourceEvent::of_layer(&event.subject, progress));
            }
            _ => return Vec::new(),
        };
        let ids = step.ids.iter().filter(|_| !text.is_empty());
        ids.map(|id| ResourceEvent::new(id, status, text).with_details(details))
            .collect()
    }
}
