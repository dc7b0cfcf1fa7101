//! The steps that the daemon leaves to the client: pulls and builds, which need the user's logins and files, and the
//! programs of providers and models.
//!
//! The daemon only names them. The client takes every path, argument and secret from its own project.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::image_build::Overrides;
use crate::lower::builds;
use crate::model::Project;
use crate::plan::{Action, Operation, Plan};
use crate::provider::invocation::{ProgramStatus, invocation};
use crate::provider::metadata::Verb;
use crate::provider::models;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClientStep {
    action: ClientAction,
    service: Option<String>,
    cause: String,
    after: Vec<usize>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum ClientAction {
    Pull {
        image: String,
        platform: Option<String>,
        or_builds: bool,
    },
    Build {
        image: String,
        platform: Option<String>,
    },
    Provider(Verb),
    Model(String),
}

impl ClientStep {
    /// `None` for a step of the daemon.
    pub fn of(operation: &Operation) -> Option<Self> {
        let action = match &operation.action {
            Action::PullImage {
                image,
                platform,
                fallback_build,
            } => ClientAction::Pull {
                image: image.clone(),
                platform: platform.clone(),
                or_builds: fallback_build.is_some(),
            },
            Action::BuildImage { image, build } => ClientAction::Build {
                image: image.clone(),
                platform: build.spec.platform.clone(),
            },
            Action::RunProvider { verb, .. } => ClientAction::Provider(*verb),
            Action::PrepareModel { key, .. } => ClientAction::Model(key.clone()),
            _ => return None,
        };
        Some(Self {
            action,
            service: operation.service.clone(),
            cause: operation.cause.clone(),
            after: operation.after.clone(),
        })
    }

    /// Is the same in the next plan.
    pub fn key(&self) -> String {
        match &self.action {
            ClientAction::Pull { image, .. } | ClientAction::Build { image, .. } => {
                format!("image {image}")
            }
            ClientAction::Provider(verb) => format!(
                "provider {} {}",
                verb.as_str(),
                self.service.as_deref().unwrap_or_default()
            ),
            ClientAction::Model(key) => format!("model {key}"),
        }
    }

    /// The image that it pulls or builds.
    pub fn image(&self) -> Option<&str> {
        match &self.action {
            ClientAction::Pull { image, .. } | ClientAction::Build { image, .. } => Some(image),
            ClientAction::Provider(_) | ClientAction::Model(_) => None,
        }
    }

    fn action(
        &self,
        project: &Project,
        programs: &BTreeMap<String, ProgramStatus>,
    ) -> Result<Action> {
        let unknown = || {
            Error::invalid(format!(
                "the daemon asks for {}, which the project does not define",
                self.key()
            ))
        };
        let service = || {
            self.service
                .as_ref()
                .and_then(|name| project.service(name))
                .ok_or_else(unknown)
        };
        let build = |platform: &Option<String>| {
            let mut service = service()?.clone();
            service.platform = platform.clone().or(service.platform);
            let section = service.build.as_ref().ok_or_else(unknown)?;
            builds::build(project, &service, section, &Overrides::default()).map(Box::new)
        };
        Ok(match &self.action {
            ClientAction::Pull {
                image,
                platform,
                or_builds,
            } => Action::PullImage {
                image: image.clone(),
                platform: platform.clone(),
                fallback_build: or_builds.then(|| build(platform)).transpose()?,
            },
            ClientAction::Build { image, platform } => Action::BuildImage {
                image: image.clone(),
                build: build(platform)?,
            },
            ClientAction::Provider(verb) => {
                let (service, provider) = (
                    service()?,
                    service()?.provider.as_ref().ok_or_else(unknown)?,
                );
                let call = invocation(
                    project,
                    service,
                    provider,
                    *verb,
                    programs.get(&provider.program),
                )?;
                Action::RunProvider {
                    service: service.name.clone(),
                    verb: *verb,
                    invocation: Box::new(call.ok_or_else(unknown)?),
                }
            }
            ClientAction::Model(key) => Action::PrepareModel {
                key: key.clone(),
                model: Box::new(project.models.get(key).ok_or_else(unknown)?.clone()),
                invocation: Box::new(models::invocation(project, Vec::new())),
            },
        })
    }
}

impl Plan {
    /// The plan of `steps` for the client's own `project`.
    pub fn of_client_steps(
        project: &Project,
        programs: &BTreeMap<String, ProgramStatus>,
        steps: &[ClientStep],
    ) -> Result<Self> {
        let mut plan = Self::default();
        for (id, step) in steps.iter().enumerate() {
            let after = step
                .after
                .iter()
                .copied()
                .filter(|other| *other < id)
                .collect();
            plan.add(
                step.service.as_deref(),
                step.action(project, programs)?,
                &step.cause,
                after,
            );
        }
        Ok(plan)
    }

    /// The steps that `keep` accepts. Each still waits for those that it waited for through the others.
    #[must_use]
    pub fn retain(&self, mut keep: impl FnMut(&Operation) -> bool) -> Self {
        let mut kept = Self {
            operations: Vec::new(),
            ..self.clone()
        };
        let mut stand_ins: Vec<Vec<usize>> = Vec::new();
        for step in &self.operations {
            let mut after = Vec::from_iter(step.after.iter().flat_map(|id| stand_ins[*id].clone()));
            after.sort_unstable();
            after.dedup();
            if keep(step) {
                after = vec![kept.add(
                    step.service.as_deref(),
                    step.action.clone(),
                    &step.cause,
                    after,
                )];
            }
            stand_ins.push(after);
        }
        kept
    }
}
