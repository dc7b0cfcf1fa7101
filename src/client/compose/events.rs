//! Docker Compose's progress events. Programs such as Ansible decide from them what has changed, so their IDs
//! and texts are Compose's, although orc's steps differ.

use std::collections::BTreeSet;
use std::fmt;

use orc_base::units::format_bytes_finely;
use orc_host::image::Progress;
use orc_host::ingress::replacement::final_name;
use serde_json::{Map, Value, json};

use crate::converge::{NOT_REPLACED, OperationEvent, Phase, SKIPPED};
use crate::plan::{Action, Operation, Plan, WaitCondition};

pub(crate) const IN_USE: &str = "Resource is still in use";
/// The statuses of a layer whose transfer has ended.
const LAYER_DONE: [&str; 5] = [
    "Download complete",
    "Pull complete",
    "Already exists",
    "Pushed",
    "Layer already exists",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Status {
    #[default]
    Working,
    Done,
    Warning,
    Error,
}

/// One line of Compose's progress output.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResourceEvent {
    /// Such as `Container demo-web-1`.
    pub id: String,
    pub status: Status,
    /// Such as `Starting`.
    pub text: String,
    pub details: String,
    /// The image of a layer.
    parent: String,
    /// The bytes of a layer: transferred, and in total.
    bytes: (u64, u64),
}

impl ResourceEvent {
    pub fn new(id: impl Into<String>, status: Status, text: impl Into<String>) -> Self {
        Self {
            id: id.into(),
            status,
            text: text.into(),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn with_details(mut self, details: impl Into<String>) -> Self {
        self.details = details.into();
        self
    }

    /// `None` for a message about the whole image, which Compose does not show.
    fn of_layer(image: &str, progress: &Progress) -> Option<Self> {
        let bytes = progress.bytes.unwrap_or_default();
        let is_done = LAYER_DONE.contains(&progress.status.as_str());
        Some(Self {
            id: progress.layer.clone()?,
            status: if is_done {
                Status::Done
            } else {
                Status::Working
            },
            text: progress.status.clone(),
            details: format_bytes_finely(bytes.0),
            parent: image.to_owned(),
            bytes,
        })
    }

    /// Empty members are left out.
    pub fn to_json(&self) -> Map<String, Value> {
        let (current, total) = self.bytes;
        let percent = match self.status {
            Status::Done if !self.parent.is_empty() => 100,
            _ => current.saturating_mul(100).checked_div(total).unwrap_or(0),
        };
        let members = [
            ("id", json!(self.id)),
            ("parent_id", json!(self.parent)),
            ("status", json!(format!("{:?}", self.status))),
            ("text", json!(self.text)),
            ("details", json!(self.details)),
            ("current", json!(current)),
            ("total", json!(total)),
            ("percent", json!(percent.min(100))),
        ];
        members
            .into_iter()
            .filter(|(_, value)| *value != "" && *value != 0)
            .map(|(key, value)| (key.to_owned(), value))
            .collect()
    }
}

impl fmt::Display for ResourceEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.id, self.text, self.details)
    }
}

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

/// The containers that the plan replaces by one with a temporary name. Compose reports that as one action.
fn replaced(plan: &Plan) -> BTreeSet<&str> {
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

pub(crate) fn container_id(name: &str) -> String {
    format!("Container {}", final_name(name))
}

fn reached(condition: WaitCondition) -> &'static str {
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
