//! One-line descriptions of plan steps, shared by the dry run, progress output, errors and tests.

use std::fmt;

use orc_base::units::format_duration;
use orc_host::ingress::replacement::final_name;

use crate::plan::{Action, HookPhase, Operation};
use crate::provider::metadata::Verb;

/// Longer commands are truncated.
const MAX_COMMAND_CHARS: usize = 60;

impl Action {
    /// The object of the step, such as `Container demo-web-1`.
    pub fn subject(&self) -> String {
        match self {
            Self::Cluster(action) => action.subject(),
            Self::PullImage { image, .. }
            | Self::BuildImage { image, .. }
            | Self::RemoveImage { image } => format!("Image {image}"),
            Self::CreateNetwork(spec) => format!("Network {}", spec.name),
            Self::RemoveNetwork { name } => format!("Network {name}"),
            Self::CreateVolume(spec) => format!("Volume {}", spec.name),
            Self::RemoveVolume { name } => format!("Volume {name}"),
            Self::CreateContainer { name, .. } | Self::RenameContainer { name, .. } => {
                format!("Container {}", final_name(name))
            }
            Self::StartContainer { name }
            | Self::StopContainer { name, .. }
            | Self::RestartContainer { name, .. }
            | Self::KillContainer { name, .. }
            | Self::RemoveContainer { name, .. }
            | Self::Monitor { name, .. }
            | Self::RunHook {
                container: name, ..
            } => format!("Container {name}"),
            Self::RunProvider { service, .. } => format!("Provider {service}"),
            Self::PrepareModel { key, .. } => format!("Model {key}"),
            Self::SetRoutes { project, .. } => format!("Routes {project}"),
            Self::Pause { .. } => "Pause".into(),
            Self::Wait { containers, .. } => format!("Container {}", containers.join(", ")),
        }
    }

    /// Like [`Self::subject`], but a replacement container does not show its temporary name.
    pub(crate) fn progress_subject(&self) -> String {
        let subject = self.subject();
        match subject.strip_prefix("Container ") {
            Some(name) if final_name(name) != name => {
                format!("Container {} (new)", final_name(name))
            }
            _ => subject,
        }
    }

    /// A stable, machine-readable verb for the step, such as `create`, `pull` or `wait`.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Cluster(action) => action.labels().0,
            Self::PullImage { .. } => "pull",
            Self::BuildImage { .. } => "build",
            Self::CreateNetwork(_) | Self::CreateVolume(_) | Self::CreateContainer { .. } => {
                "create"
            }
            Self::RemoveNetwork { .. }
            | Self::RemoveVolume { .. }
            | Self::RemoveContainer { .. }
            | Self::RemoveImage { .. } => "remove",
            Self::StartContainer { .. } => "start",
            Self::RunHook { .. } | Self::RunProvider { .. } => "run",
            Self::PrepareModel { .. } => "prepare",
            Self::StopContainer { .. } => "stop",
            Self::RestartContainer { .. } => "restart",
            Self::KillContainer { .. } => "kill",
            Self::SetRoutes { .. } => "route",
            Self::RenameContainer { .. } => "rename",
            Self::Wait { .. } | Self::Monitor { .. } | Self::Pause { .. } => "wait",
        }
    }

    /// docker compose's status labels for the step while it runs and once it is done.
    pub fn progress_labels(&self) -> (&'static str, &'static str) {
        match self {
            Self::Cluster(action) => action.labels().1,
            Self::PullImage { .. } => ("Pulling", "Pulled"),
            Self::BuildImage { .. } => ("Building", "Built"),
            Self::CreateNetwork(_) | Self::CreateVolume(_) | Self::CreateContainer { .. } => {
                ("Creating", "Created")
            }
            Self::RemoveNetwork { .. }
            | Self::RemoveVolume { .. }
            | Self::RemoveContainer { .. }
            | Self::RemoveImage { .. } => ("Removing", "Removed"),
            Self::StartContainer { .. } => ("Starting", "Started"),
            Self::RunHook { phase, .. } => match phase {
                HookPhase::PostStart => ("Running post_start", "Ran post_start"),
                HookPhase::PreStop => ("Running pre_stop", "Ran pre_stop"),
            },
            Self::RunProvider { verb, .. } => match verb {
                Verb::Up => ("Creating", "Created"),
                Verb::Down => ("Removing", "Removed"),
                Verb::Stop => ("Stopping", "Stopped"),
            },
            Self::PrepareModel { .. } => ("Configuring", "Configured"),
            Self::StopContainer { .. } => ("Stopping", "Stopped"),
            Self::RestartContainer { .. } => ("Restarting", "Started"),
            Self::KillContainer { .. } => ("Killing", "Killed"),
            Self::RenameContainer { .. } => ("Recreating", "Recreated"),
            Self::SetRoutes { changes, .. } if changes.values().all(Option::is_none) => {
                ("Removing", "Removed")
            }
            Self::SetRoutes { .. } => ("Configuring", "Configured"),
            Self::Monitor { .. } => ("Waiting", "Ready"),
            Self::Pause { .. } => ("Waiting", "Waited"),
            Self::Wait { until, .. } => ("Waiting", until.label()),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(action) => action.fmt(f),
            Self::PullImage {
                image,
                fallback_build: Some(_),
                ..
            } => write!(f, "pull {image}, or build it"),
            Self::PullImage { image, .. } => write!(f, "pull {image}"),
            Self::BuildImage { image, .. } => write!(f, "build {image}"),
            Self::CreateNetwork(spec) => write!(f, "create network {}", spec.name),
            Self::RemoveNetwork { name } => write!(f, "remove network {name}"),
            Self::CreateVolume(spec) => write!(f, "create volume {}", spec.name),
            Self::RemoveVolume { name } => write!(f, "remove volume {name}"),
            Self::CreateContainer { name, .. } => write!(f, "create {name}"),
            Self::StartContainer { name } => write!(f, "start {name}"),
            Self::RunHook {
                container,
                phase,
                number,
                process,
            } => {
                let command: String = process.command.join(" ");
                let shown: String = command.chars().take(MAX_COMMAND_CHARS).collect();
                let more = if shown.len() < command.len() {
                    "…"
                } else {
                    ""
                };
                let shown = shown.escape_debug();
                write!(
                    f,
                    "run {} {number} in {container}: {shown}{more}",
                    phase.as_str()
                )
            }
            Self::StopContainer { name, .. } => write!(f, "stop {name}"),
            Self::RestartContainer { name, .. } => write!(f, "restart {name}"),
            Self::KillContainer { name, signal } => {
                write!(
                    f,
                    "kill {name} with {}",
                    signal.as_deref().unwrap_or("SIGKILL")
                )
            }
            Self::RemoveContainer { name, .. } => write!(f, "remove {name}"),
            Self::Wait {
                containers, until, ..
            } => write!(f, "wait for {}: {}", containers.join(", "), until.as_str()),
            Self::RunProvider {
                service,
                verb,
                invocation: call,
            } => {
                let (program, verb) = (call.program.escape_debug(), verb.as_str());
                write!(f, "run provider {program}: {verb} {service}")
            }
            Self::PrepareModel { key, model, .. } => {
                write!(f, "prepare model {key}: {}", model.model.escape_debug())
            }
            Self::RemoveImage { image } => write!(f, "remove image {image}"),
            Self::RenameContainer { name, new_name } => write!(f, "rename {name} to {new_name}"),
            Self::SetRoutes { changes, .. } => {
                let change = |(service, routes): (&String, &Option<_>)| {
                    format!(
                        "{} routes of {service}",
                        if routes.is_some() { "set" } else { "remove" }
                    )
                };
                f.write_str(&changes.iter().map(change).collect::<Vec<_>>().join(", "))
            }
            Self::Monitor {
                name, canary: true, ..
            } => write!(f, "wait for {name}: ready and promoted"),
            Self::Monitor {
                name, min_ready, ..
            } => match min_ready.is_zero() {
                true => write!(f, "wait for {name}: ready"),
                false => write!(
                    f,
                    "wait for {name}: ready for {}",
                    format_duration(*min_ready)
                ),
            },
            Self::Pause { duration } => write!(f, "wait {}", format_duration(*duration)),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  ({})", self.action, self.cause)
    }
}
