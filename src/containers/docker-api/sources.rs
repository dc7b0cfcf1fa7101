//! Git sources: the repositories from which the daemon deploys projects.
//!
//! The daemon stores and schedules them. For anything that touches a repository or a project, it gives a [`Job`] to its
//! own binary, which is an ordinary client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use orc_base::route::Route;
use orc_base::{Name, Result, Time, route};
pub use orc_compose::record::paths::{CHECKOUT_DIR, is_in_checkout};
use serde::{Deserialize, Serialize};

/// The only route of a webhook's listener.
pub const WEBHOOK: Route = route!(POST "/orc/v1/sources/{}/webhook" (Signed, Stream));
/// The user of the revisions that a source deploys.
pub const USER: &str = "orc-source";
/// The only command whose pause [`Sources::resume`] ends.
pub const STOP: &str = "stop";
/// In the environment of a [`Job`]: the only host that may see the source's SSH key.
pub const HOST_VARIABLE: &str = "SOURCE_HOST";
/// In [`Job::directory`].
pub const REPORT_FILE: &str = "report.json";

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// `URL#REF:PATH`.
    pub repository: String,
    /// These four are the flags of `up`, in the repository's directory `PATH`.
    pub files: Vec<String>,
    pub env_files: Vec<String>,
    pub env_name: Option<String>,
    pub profiles: Vec<String>,
    /// The paths of [`Secrets::files`] that a user's checkout has too, and that `up` there updates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub followed_files: BTreeSet<String>,
    /// A project that runs nowhere goes to the cluster.
    pub prefers_cluster: bool,
    /// The access to the host that commits may have.
    pub grants: BTreeSet<String>,
    pub interval_seconds: u32,
    pub timeout_seconds: u32,
    pub webhook: Option<SocketAddr>,
}

impl Settings {
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.into())
    }
}

/// The API accepts these, and never returns them.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Secrets {
    pub variables: BTreeMap<String, String>,
    /// Added to each checkout, in Base64 by relative path.
    pub files: BTreeMap<String, String>,
    pub ssh_key: Option<String>,
    pub known_hosts: Option<String>,
    pub token: Option<String>,
    pub sops_key: Option<String>,
    pub webhook: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    pub project: String,
    pub settings: Settings,
    /// The managers share it, and their leader polls.
    pub cluster: bool,
    /// The command that paused it.
    pub paused: Option<String>,
    /// The last commit that was tried. A poll does not try it again.
    pub head: Option<String>,
    pub deployed: Option<Deployed>,
    /// Why the last poll failed.
    pub error: Option<String>,
    /// Why this daemon cannot listen for the webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_error: Option<String>,
    /// Oldest first.
    pub runs: Vec<Run>,
}

impl Source {
    pub fn run(&self, number: u64) -> Option<&Run> {
        self.runs.iter().find(|run| run.number == number)
    }

    /// The latest verdict about the branch, or a later replay that has failed. One that succeeds repairs no commit.
    pub fn last_result(&self) -> Option<&Run> {
        let mut ended = self
            .runs
            .iter()
            .filter(|run| run.status.is_finished() && run.status != Status::Skipped);
        let replay = ended
            .clone()
            .next_back()
            .filter(|run| run.is_replay() && run.status == Status::Failed);
        replay.or_else(|| ended.rfind(|run| !run.is_replay() && run.commit.is_some()))
    }

    /// The status and the reason, if it needs attention.
    pub fn problem(&self) -> Option<(&'static str, String)> {
        let failed = self.last_result().filter(|run| !run.status.is_good());
        match (&self.error, failed, &self.webhook_error) {
            _ if self.paused.is_some() && !failed.is_some_and(Run::is_replay) => None,
            (Some(error), ..) => Some(("Unreachable", error.clone())),
            (_, Some(run), _) if run.status == Status::Blocked => Some(("Blocked", run.describe())),
            (_, Some(run), _) => Some(("Failed", run.describe())),
            (.., error) => Some(("No webhook", error.clone()?)),
        }
    }

    /// One line for a list.
    pub fn summary(&self) -> String {
        let is_busy = self.runs.iter().any(|run| !run.status.is_finished());
        match (&self.paused, self.problem(), self.last_result()) {
            _ if is_busy => "deploying".into(),
            (Some(command), None, _) => format!("paused by `{command}`"),
            (_, Some((status, reason)), _) => format!("{}: {reason}", status.to_lowercase()),
            (.., None) => "pending".into(),
            _ if self.deployed.is_none() => "replaced by another deployment".into(),
            (.., Some(run)) if run.has_warnings => "deployed, with warnings in its log".into(),
            _ => "deployed".into(),
        }
    }
}

/// The last good release.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployed {
    pub commit: String,
    pub revision: u64,
    /// Of everything in the commit that the project uses. Empty after a rollback.
    pub digest: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// A poll has found a new commit, so nobody is watching.
    Push,
    #[default]
    Sync,
    Rollback,
    Redeploy,
    Scale,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    pub action: Action,
    /// For the actions that replay one.
    pub revision: Option<u64>,
    /// A service and its replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<(String, u64)>,
    /// Added to the source's grants.
    pub grants: BTreeSet<String>,
    /// Moves the project to the cluster.
    pub cluster: bool,
    pub allow_empty_volumes: bool,
    /// The start of the only commit that may be deployed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[default]
    Queued,
    Running,
    Succeeded,
    /// The commit has nothing new for this project.
    Unchanged,
    /// It needs a decision, and has changed nothing.
    Blocked,
    Failed,
    /// The source was paused in the meantime.
    Skipped,
}

impl Status {
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }

    pub fn is_good(self) -> bool {
        matches!(self, Self::Succeeded | Self::Unchanged)
    }
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    pub number: u64,
    pub time: Time,
    pub request: Request,
    pub status: Status,
    /// How often it was started. Only the last attempt may change the project or report.
    pub attempts: u32,
    pub commit: Option<String>,
    /// Completes "commit X …". Alerts have it, so it quotes no output of a build or container.
    pub message: String,
    pub has_warnings: bool,
}

impl Run {
    fn is_replay(&self) -> bool {
        self.request.revision.is_some()
    }

    /// What it did, once it is finished.
    pub fn describe(&self) -> String {
        match (&self.commit, self.request.revision) {
            (Some(commit), _) => format!("commit {commit:.12} {}", self.message),
            (_, Some(revision)) => format!("revision {revision} {}", self.message),
            _ => self.message.clone(),
        }
    }

    /// Whether `other` is its attempt in progress.
    pub fn is_attempt(&self, other: &Self) -> bool {
        self.status == Status::Running
            && (self.number, self.time, self.attempts) == (other.number, other.time, other.attempts)
    }
}

/// The end of a run's output.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// The number of bytes before `text`.
    pub dropped: usize,
    pub text: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Definition {
    /// For [`Sources::probe`], it may be empty.
    pub project: String,
    pub settings: Settings,
    pub secrets: Secrets,
}

#[derive(Serialize, Deserialize)]
pub struct Job {
    pub step: Step,
    pub source: Source,
    pub secrets: Secrets,
    pub directory: PathBuf,
}

#[derive(Serialize, Deserialize)]
pub enum Step {
    /// Fetches the branch's commit.
    Fetch,
    /// Also loads the project.
    Probe,
    Run(Run),
}

/// The result of a [`Job`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub status: Status,
    pub message: String,
    pub commit: Option<String>,
    pub deployed: Option<Deployed>,
    /// The rest is from a probe.
    pub project: String,
    pub missing_grants: BTreeSet<String>,
    pub unset_variables: Vec<String>,
    /// They run under the project's name, and the commit lacks them.
    pub orphans: Vec<String>,
    pub known_hosts: Option<String>,
}

impl Report {
    pub fn new(status: Status, message: String) -> Self {
        Self {
            status,
            message,
            ..Self::default()
        }
    }

    pub fn failed(message: String) -> Self {
        Self::new(Status::Failed, message)
    }
}

/// Implemented by the daemon and by its client.
#[async_trait]
pub trait Sources: Send + Sync {
    /// Those of this host and, on a manager, of the cluster. Needs no quorum.
    async fn list(&self) -> Result<Vec<Source>>;

    async fn inspect(&self, project: &Name) -> Result<Source>;

    /// Fetches and loads a project, and stores nothing.
    async fn probe(&self, definition: Definition) -> Result<Report>;

    /// Stores a source, and returns the number of its first run.
    async fn add(&self, definition: Definition, replace: bool) -> Result<u64>;

    /// Replaces some of the [`Settings::followed_files`], and returns those that differed. It starts no run.
    async fn update_files(
        &self,
        project: &Name,
        files: BTreeMap<String, String>,
    ) -> Result<Vec<String>>;

    /// The project stays as it is.
    async fn remove(&self, project: &Name) -> Result<()>;

    /// Also cancels its run.
    async fn pause(&self, project: &Name, command: &str) -> Result<()>;

    /// Ends a pause by [`STOP`], and returns whether there was one.
    async fn resume(&self, project: &Name) -> Result<bool>;

    /// Ends the run in progress where it is. Its commit is not tried again.
    async fn cancel(&self, project: &Name, command: &str) -> Result<()>;

    /// Has it follow its project to the host or cluster, and poll now.
    async fn poll(&self, project: &Name) -> Result<()>;

    /// Queues a run, and returns its number. A sync resumes the source, and a rollback that succeeds pauses it.
    async fn request(&self, project: &Name, request: Request) -> Result<u64>;

    async fn log(&self, project: &Name, run: u64) -> Result<Log>;
}
