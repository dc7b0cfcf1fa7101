//! Reports the steps of a plan as Compose's progress events.

use std::collections::BTreeSet;

use orc_host::ingress::replacement::final_name;

use crate::converge::{NOT_REPLACED, OperationEvent, Phase, SKIPPED};
use crate::events::{IN_USE, ResourceEvent, Status, container_id};
use crate::plan::stepless::{reached, replaced};
use crate::plan::{Action, Operation, Plan};

/// Turns the events of steps into Compose's. Without a plan, they keep their subjects and texts.
#[derive(Debug, Default)]
pub struct Translator {
    steps: Vec<StepEvents>,
}

/// How one step is reported. An empty text is not reported.
#[derive(Debug, Clone, Default)]
struct StepEvents {
    ids: Vec<String>,
    started: String,
    done: String,
    /// The warning if the plan continues after the step has failed.
    tolerated: String,
    /// A pull whose failure starts a build.
    may_build: bool,
    hides_reasons: bool,
}

impl Translator {
    pub fn new(plan: &Plan) -> Self {
        let replaced = replaced(plan);
        let steps = plan.operations().iter();
        Self {
            steps: steps.map(|step| StepEvents::of(step, &replaced)).collect(),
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

impl StepEvents {
    fn of(operation: &Operation, replaced: &BTreeSet<&str>) -> Self {
        let action = &operation.action;
        let is_replaced = action
            .container()
            .is_some_and(|name| replaced.contains(final_name(name)));
        let (started, done) = match action {
            Action::CreateContainer { .. } if is_replaced => ("Recreate", ""),
            Action::StopContainer { .. } | Action::RemoveContainer { .. } if is_replaced => {
                ("", "")
            }
            Action::RenameContainer { .. } if is_replaced => ("", "Recreated"),
            Action::RenameContainer { .. } => ("Recreate", "Recreated"),
            Action::Cluster(_) if action.verb() == "update" => ("Recreate", "Recreated"),
            Action::RunHook { .. } | Action::Pause { .. } => ("", ""),
            Action::Monitor { .. } => ("Waiting", "Healthy"),
            Action::Wait { until, .. } => ("Waiting", reached(*until)),
            _ => action.progress_labels(),
        };
        let ids = match (action, action.container()) {
            (_, Some(name)) => vec![container_id(name)],
            (Action::Wait { containers, .. }, _) => {
                containers.iter().map(|name| container_id(name)).collect()
            }
            (Action::RunProvider { service: id, .. } | Action::PrepareModel { key: id, .. }, _) => {
                vec![id.clone()]
            }
            _ => vec![action.subject()],
        };
        Self {
            ids,
            started: started.into(),
            done: done.into(),
            tolerated: match action {
                Action::Wait { service, .. } => {
                    format!("Skipped: optional dependency \"{service}\" failed to start")
                }
                Action::RemoveVolume { .. } | Action::RemoveImage { .. } => IN_USE.into(),
                _ => SKIPPED.into(),
            },
            may_build: matches!(
                action,
                Action::PullImage {
                    fallback_build: Some(_),
                    ..
                }
            ),
            hides_reasons: matches!(action, Action::Wait { .. } | Action::Monitor { .. }),
        }
    }
}
