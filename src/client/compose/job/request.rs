//! The changes that a client can ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use orc_host::image::Credentials;
use orc_host::journal::Entry;
use orc_host::system::proxy::Proxies;
use orc_host::volume::snapshot::Destination;
use serde::{Deserialize, Serialize};

use crate::job::definition::Definition;
use crate::job::need::Inputs;
use crate::one_off::RunOptions;
use crate::plan::{Down, Kill, Remove, Restart, Start, Stop, Up};
use crate::record::Location;
use crate::record::journal::DockerUndo;
use crate::state::replicas::Replicas;

/// Random, and known only to the job's client.
pub type JobId = String;

#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    pub project: Definition,
    pub target: Location,
    pub change: Change,
    pub options: Options,
    pub settings: ClientSettings,
    pub inputs: Inputs,
    /// The earlier job of the same command. It ends if it still runs, and this one gets its lock.
    pub after: Option<JobId>,
    /// The user has interrupted the change, so the job only undoes what must not stay.
    pub is_interrupted: bool,
    /// The client says so if its user interrupts, so a lost connection does not end the job.
    pub outlives_client: bool,
    /// More requests follow, so the lock stays even if this one has no needs.
    pub keeps_lock: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Options {
    pub origin: Origin,
    pub dry_run: bool,
    /// The maximum number of concurrent steps.
    pub parallel: usize,
    /// The user has named the target.
    pub is_target_chosen: bool,
    /// Confirms all prompts.
    pub yes: bool,
    /// Whether a release ends with the project's addresses, for which it may wait a moment.
    pub lists_addresses: bool,
    /// Whether the daemon is addressed as a member of a context group.
    pub is_in_group: bool,
    /// The member whose override file applies.
    pub member: Option<String>,
    /// The images that the client has copied from another member, which are neither built nor pulled.
    pub copied_images: BTreeSet<String>,
    /// The client's login name.
    pub user: Option<String>,
    /// Whether the client can reach a dockerd on the daemon's host.
    pub has_dockerd: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Origin {
    #[default]
    Person,
    /// A run of the project's Git source.
    Source,
}

/// What the user's client would add to its own requests.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ClientSettings {
    pub proxies: Proxies,
    pub proxy_variables: Vec<(String, String)>,
    /// For `keep-id`.
    pub user_ids: (u32, u32),
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Change {
    /// Deploys the request's project, and records that as a revision.
    Apply(Up, Command),
    /// Starts the containers that [`Command::Attached`] has created on a host.
    StartAttached(Up),
    /// For `watch`: builds the images of `services`, and applies `up` without adding a revision.
    Rebuild {
        services: Vec<String>,
        up: Up,
        prune: bool,
    },
    Replay(Replay, Up),
    Start(Start),
    Stop(Stop),
    Restart(Restart),
    Kill(Kill),
    Remove {
        options: Remove,
        asks: bool,
    },
    Down(Down),
    /// Like [`Self::Down`], but leaves the project's source, backups and record alone.
    Discard(Down),
    /// Starts a service's dependencies, and creates a one-off container or job.
    Run {
        service: String,
        options: Box<RunOptions>,
        slug: String,
    },
    /// Runs the `post_start` hooks of a one-off container.
    RunHooks {
        service: String,
        container: String,
    },
    DeployStack(StackOptions),
    RemoveStack {
        wait: bool,
    },
    Restore(RestoreStep),
    FromDocker(DockerStep),
    Push(PushStep),
    Journal(JournalStep),
    /// Takes the lock for the requests that follow. With `anywhere`, also if the project runs on the other target.
    Lock {
        anywhere: bool,
    },
    /// Takes the lock, and brings the record up to date with what runs.
    Reconcile,
    /// Records an `up` whose files do not load, so that a rollback after it does not undo the release before it.
    Reject,
    /// Ends the command that has the project's lock.
    Cancel,
    ClearHistory,
    /// Changes nothing.
    Query(Query),
}

/// The commands that deploy the user's files.
#[derive(Clone, Serialize, Deserialize)]
pub enum Command {
    Up,
    /// `up` in the foreground. With `aborts`, the exit of a container can stop the project.
    Attached {
        aborts: bool,
    },
    Create,
    Scale,
    /// With `no_up`, only the providers run.
    Watch {
        no_up: bool,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Replay {
    /// By default to the last good revision before the current one.
    Rollback(Option<u64>),
    /// Returns to the revision that ran before a restore, with the current secrets and files.
    Undo(u64),
    /// Pulls the images of the last good revision, and replaces its containers.
    Redeploy,
    /// Deploys the last good revision where its data is now.
    Failover,
    /// Finishes the release that a restart of the daemon has interrupted, if there is one.
    Resume,
    /// Scales a service as it runs.
    Scale(String, u64),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StackOptions {
    pub resolve: Resolve,
    /// Whether nodes get this user's registry credentials; by default only for private images.
    pub registry_auth: Option<bool>,
    pub allow_empty_volumes: bool,
    pub prune: Prune,
    pub wait: bool,
}

/// When to resolve image tags to digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolve {
    Always,
    /// Only when the image in the Compose file has changed.
    Changed,
    Never,
}

/// What `stack deploy` removes if the file no longer has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Prune {
    Nothing,
    Services,
    /// Also networks, secrets and configs.
    All,
}

/// The steps of a restore or clone, between which the client writes the project's directory.
#[derive(Clone, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Fails if an editor of the namespace may not run the project. `is_bare` leaves out its files and data.
    Admit {
        is_bare: bool,
    },
    PauseSource,
    /// Removes the containers. Unlike `down`, it keeps the volumes that stand for the project's paths.
    Remove,
    /// Removes the containers, and forgets where the data was. Of the absolute paths, only `paths` are replaced, each on
    /// its node.
    Clear {
        paths: Vec<(PathBuf, String)>,
    },
    /// For a restore of some of the data.
    Stop(Vec<String>),
    Swap(Vec<Staged>),
    /// The counterpart of [`Self::Stop`]. Fails unless the services then work.
    Resume(Vec<String>),
    /// Without `release`, the request's project is deployed as by `up`.
    Start {
        up: Box<Up>,
        release: Option<Box<RestoredRelease>>,
        logins: InheritedLogins,
    },
}

/// Data that waits beside its destination.
#[derive(Clone, Serialize, Deserialize)]
pub struct Staged {
    pub node: String,
    pub replica: String,
    pub destination: Destination,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct RestoredRelease {
    /// Set if it was deployed with a kubeconfig. It then runs with an editor's rights.
    pub author: Option<String>,
    pub services: BTreeSet<String>,
    /// Those that are backed up.
    pub volumes: BTreeSet<String>,
    /// The one that it was read from. `None` for a clone.
    pub repository: Option<orc_host::backup::Repository>,
}

/// The logins of removed services, each with its registry, by the name of its Secret.
pub type InheritedLogins = BTreeMap<String, (String, Credentials)>;

/// The steps of `up --from-docker` in orc. The client copies the data, and deals with Docker.
#[derive(Clone, Serialize, Deserialize)]
pub enum DockerStep {
    RunProviders(Up),
    /// Shows the release, as if these images and volumes had been copied. Each volume has its labels.
    Preview {
        up: Up,
        images: Vec<String>,
        volumes: BTreeMap<String, BTreeMap<String, String>>,
    },
    /// Gives the services these anonymous volumes, and waits until a cluster knows the named ones.
    AdoptVolumes {
        anonymous: Replicas,
        named: Vec<String>,
    },
    /// Builds, pulls and plans.
    Validate(Up),
    Release(Up),
    Conclude(Up),
    /// Removes the release.
    Withdraw,
}

/// The steps of a source's run, besides [`Change::Apply`] and [`Change::Replay`].
#[derive(Clone, Serialize, Deserialize)]
pub enum PushStep {
    /// Records that this commit wants the last good state again.
    Repeat(String),
    /// Runs the forced builds and pulls.
    Refresh(Up),
    /// Marks the latest revision as failed if it is newer than this one.
    Fail { after: Option<u64> },
}

#[derive(Clone, Serialize, Deserialize)]
pub enum JournalStep {
    Begin(Entry),
    /// Begins or continues a takeover from Docker.
    Docker(DockerUndo),
    /// Replaces the anonymous volumes that services inherit.
    Inherit(Replicas),
    Finish,
    /// Fails if the data is incomplete.
    Check,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Query {
    /// All steps of `up`.
    Plan(Up),
    /// The inventory as `up` would see it, and the journal.
    Survey,
    /// All that the project's services write or wrote, with the names of its nodes.
    Data,
    /// Why `up` would be refused for its data.
    Hazards(Up),
    /// The read-only files that `up` sends as copies.
    SentFiles(Up),
    /// The platforms that images are built for.
    Platforms,
    /// Asks if the project is protected. The text continues "this command".
    Confirm(String),
    /// Like [`Self::Confirm`], also for other projects that share its data.
    ConfirmReplacement(String),
    ConfirmRelease(Up),
}

/// Asks where a command acts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Locate {
    pub requested: Option<Location>,
    /// The names of the project's networks, by which a worker can tell that it runs on the cluster.
    pub networks: Vec<String>,
    pub is_in_group: bool,
}

impl Change {
    /// The command that users know it by, or else the empty string.
    pub fn command(&self) -> &'static str {
        match self {
            Self::Apply(_, Command::Create) => "create",
            Self::Apply(_, Command::Scale) | Self::Replay(Replay::Scale(..), _) => "scale",
            Self::Apply(_, Command::Watch { .. }) | Self::Rebuild { .. } => "watch",
            Self::Apply(..)
            | Self::FromDocker(_)
            | Self::Replay(Replay::Failover | Replay::Resume, _) => "up",
            Self::Replay(Replay::Rollback(_) | Replay::Undo(_), _) => "rollback",
            Self::Replay(Replay::Redeploy, _) => "redeploy",
            Self::Start(_) => "start",
            Self::Restart(_) => "restart",
            Self::Remove { .. } => "rm",
            Self::Down(_) => "down",
            Self::Run { .. } => "run",
            Self::DeployStack(_) => "stack deploy",
            Self::RemoveStack { .. } => "stack rm",
            Self::Cancel => "cancel",
            _ => "",
        }
    }

    /// Whether it says what the project is to be, so that it need not wait for a release that nobody is watching.
    pub fn is_decisive(&self) -> bool {
        !matches!(self, Self::Replay(Replay::Resume, _))
            && matches!(
                self,
                Self::Apply(..)
                    | Self::Replay(..)
                    | Self::Down(_)
                    | Self::DeployStack(_)
                    | Self::RemoveStack { .. }
                    | Self::Lock { .. }
            )
    }

    /// Whether it can begin the trial of a revision.
    pub fn starts_services(&self) -> bool {
        matches!(
            self,
            Self::Apply(..)
                | Self::StartAttached(_)
                | Self::Replay(..)
                | Self::Start(_)
                | Self::Restart(_)
                | Self::Restore(RestoreStep::Start { .. })
                | Self::FromDocker(DockerStep::Release(_))
        )
    }
}
