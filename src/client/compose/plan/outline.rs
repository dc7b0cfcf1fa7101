//! A plan as users see it: the text of each step, without specs or secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orc_host::ingress::replacement::final_name;
use serde::{Deserialize, Serialize};

use crate::events::{IN_USE, ResourceEvent, container_id};
use crate::plan::stepless::{reached, replaced};
use crate::plan::{Action, Operation, Plan};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outline {
    pub steps: Vec<Step>,
    /// What Compose reports about the objects that need no step.
    pub stepless: Vec<ResourceEvent>,
    pub warnings: Vec<String>,
}

/// An [`Operation`], whose ID is its index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Step {
    pub verb: String,
    pub subject: String,
    pub text: String,
    pub cause: String,
    pub service: Option<String>,
    pub after: Vec<usize>,
    pub container: Option<String>,
    /// Its subject in progress lines, and its status while it runs and once it is done.
    pub progress: [String; 3],
    /// The image that it pulls, and whether a build follows a failure.
    pub pull: Option<(String, bool)>,
    pub(crate) events: StepEvents,
}

impl Plan {
    pub fn outline(&self) -> Outline {
        let replaced = replaced(self);
        let steps = self.operations.iter().map(|operation| {
            let (action, (started, done)) = (&operation.action, operation.action.progress_labels());
            Step {
                verb: action.verb().into(),
                subject: action.subject(),
                text: action.to_string(),
                cause: operation.cause.clone(),
                service: operation.service.clone(),
                after: operation.after.clone(),
                container: action.container().map(str::to_owned),
                progress: [action.progress_subject(), started.into(), done.into()],
                pull: match action {
                    Action::PullImage {
                        image,
                        fallback_build,
                        ..
                    } => Some((image.clone(), fallback_build.is_some())),
                    _ => None,
                },
                events: StepEvents::of(operation, &replaced),
            }
        });
        Outline {
            steps: steps.collect(),
            stepless: self.events_without_steps().into_iter().cloned().collect(),
            warnings: self.warnings.clone(),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outline().fmt(f)
    }
}

impl fmt::Display for Outline {
    /// Writes one line per step: its ID, action, cause and the IDs it depends on.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, step) in self.steps.iter().enumerate() {
            write!(f, "{id:>3} {}  ({})", step.text, step.cause)?;
            if !step.after.is_empty() {
                let after = Vec::from_iter(step.after.iter().map(usize::to_string));
                write!(f, "  after {}", after.join(" "))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Outline {
    /// One line for each service. `changed_keys` says how the definition of each service differs from what runs.
    pub fn summary(&self, changed_keys: &BTreeMap<String, Vec<String>>) -> Vec<String> {
        let (mut lines, mut seen) = (Vec::new(), Vec::new());
        for step in &self.steps {
            match &step.service {
                None => lines.push(format!("{}  ({})", step.text, step.cause)),
                Some(service) if !seen.contains(&service) => {
                    seen.push(service);
                    let steps = Vec::from_iter(
                        self.steps
                            .iter()
                            .filter(|other| other.service == step.service),
                    );
                    let (verb, cause) = main_step(&steps).unwrap_or((&step.verb, &step.cause));
                    let keys = changed_keys.get(service).filter(|_| verb == "update");
                    let cause = keys.map_or(cause.to_owned(), |keys| keys.join(", "));
                    lines.push(format!("{verb} {service}  ({cause})"));
                }
                Some(_) => {}
            }
        }
        lines
    }
}

/// The verb and the cause that stand for all steps of a service.
fn main_step<'p>(steps: &[&'p Step]) -> Option<(&'p str, &'p str)> {
    let cause = |verb: &str| {
        steps
            .iter()
            .find(|step| step.verb == verb)
            .map(|step| step.cause.as_str())
    };
    let replaced = cause("remove").and(cause("create"));
    if let Some(cause) = replaced.or(cause("update")).or(cause("rollback")) {
        return Some(("update", cause));
    }
    ["create", "remove", "restart", "start"]
        .into_iter()
        .find_map(|verb| Some((verb, cause(verb)?)))
}

/// How one step is reported. An empty text is not reported.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StepEvents {
    pub(crate) ids: Vec<String>,
    pub(crate) started: String,
    pub(crate) done: String,
    /// The warning if the plan continues after the step has failed.
    pub(crate) tolerated: String,
    /// A pull whose failure starts a build.
    pub(crate) may_build: bool,
    pub(crate) hides_reasons: bool,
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
                _ => "Skipped".into(),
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
