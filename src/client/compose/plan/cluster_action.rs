//! The steps of a plan that act on a cluster.

use std::fmt;
use std::time::Duration;

use orc_host::network::NetworkSpec;
use orc_host::swarm::{ServiceSpec, SourceKind, SourceSpec};

use crate::plan::WaitCondition;

/// A change to a cluster, or a wait for one. Services are identified by their names in the cluster.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterAction {
    /// Creates an overlay network.
    CreateNetwork(NetworkSpec),
    /// Removes an overlay network.
    RemoveNetwork(String),
    /// Creates a secret or config.
    CreateSource(SourceKind, SourceSpec),
    /// Removes a secret or config.
    RemoveSource(SourceKind, String),
    /// Only reports that a service is up to date.
    Keep(String),
    /// Creates a service.
    Create(ServiceSpec),
    /// Starts an update of a service. A job runs again.
    Update(ServiceSpec),
    /// Starts rolling a service back to its previous spec.
    RollBack(String),
    /// Restores the replicas of a stopped service.
    Start(ServiceSpec),
    /// Applies a spec with zero replicas and waits until the tasks have stopped.
    Stop {
        spec: ServiceSpec,
        /// Overrides the service's stop timeout.
        timeout: Option<Duration>,
        /// A task on a node that does not respond is an error, instead of a warning.
        strict: bool,
    },
    /// Removes a service.
    Remove(String),
    /// Removes a volume from all nodes.
    RemoveVolume(String),
    /// Waits until all replicas of a service are up to date and have reached a condition.
    Wait(ServiceWait),
}

/// What [`ClusterAction::Wait`] waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceWait {
    pub name: String,
    /// The condition. `None` only waits for the replicas to start.
    pub until: Option<WaitCondition>,
    /// Whether a failure fails the plan.
    pub required: bool,
    /// Whether an update is awaited, so that a rollback is a failure.
    pub updated: bool,
    /// Whether the plan leaves the service as it is, so that it need not wait for a node that is down.
    pub is_untouched: bool,
    /// Whether the Compose file sets a restart policy, so that a crash is not yet a failure.
    pub restarts: bool,
    pub timeout: Option<Duration>,
    /// Waits as Swarm's client does, whatever `until` and `restarts` say.
    pub swarm_semantics: bool,
    pub early: Option<crate::plan::early::EarlyProbes>,
}

impl ClusterAction {
    fn object(&self) -> (&'static str, &str) {
        match self {
            Self::RemoveVolume(name) => ("Volume", name),
            Self::RemoveNetwork(name) => ("Network", name),
            Self::CreateNetwork(spec) => ("Network", &spec.name),
            Self::CreateSource(SourceKind::Secret, spec) => ("Secret", &spec.name),
            Self::CreateSource(SourceKind::Config, spec) => ("Config", &spec.name),
            Self::Create(spec)
            | Self::Update(spec)
            | Self::Start(spec)
            | Self::Stop { spec, .. } => ("Service", &spec.name),
            Self::RemoveSource(SourceKind::Secret, name) => ("Secret", name),
            Self::RemoveSource(SourceKind::Config, name) => ("Config", name),
            Self::Keep(name)
            | Self::RollBack(name)
            | Self::Remove(name)
            | Self::Wait(ServiceWait { name, .. }) => ("Service", name),
        }
    }

    pub(super) fn subject(&self) -> String {
        let (kind, name) = self.object();
        format!("{kind} {name}")
    }

    /// The verb, and the progress labels while the step runs and once it is done.
    pub(super) fn labels(&self) -> (&'static str, (&'static str, &'static str)) {
        match self {
            Self::CreateNetwork(_) | Self::CreateSource(..) | Self::Create(_) => {
                ("create", ("Creating", "Created"))
            }
            Self::Update(_) => ("update", ("Updating", "Updated")),
            Self::RollBack(_) => ("rollback", ("Rolling back", "Rollback started")),
            Self::Start(_) => ("start", ("Starting", "Scheduled")),
            Self::Stop { .. } => ("stop", ("Stopping", "Stopped")),
            Self::Keep(_) => ("keep", ("Unchanged", "Unchanged")),
            Self::Remove(_)
            | Self::RemoveSource(..)
            | Self::RemoveNetwork(_)
            | Self::RemoveVolume(_) => ("remove", ("Removing", "Removed")),
            Self::Wait(wait) if wait.swarm_semantics => ("wait", ("Starting", "Running")),
            Self::Wait(wait) => (
                "wait",
                (
                    "Waiting",
                    wait.until.map_or("Started", WaitCondition::label),
                ),
            ),
        }
    }
}

impl fmt::Display for ClusterAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = self.object();
        if let Self::Wait(wait) = self {
            write!(
                f,
                "wait for {name}: {}",
                wait.until.map_or("started", WaitCondition::as_str)
            )
        } else {
            write!(f, "{} {} {name}", self.labels().0, kind.to_lowercase())
        }
    }
}
