//! The `develop` section, which configures `compose watch`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;

/// The `develop` section of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Develop {
    pub watch: Vec<WatchRule>,
}

/// A watch rule: `action` runs when anything under `path` changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct WatchRule {
    /// Absolute path of a file or directory, watched recursively.
    pub path: PathBuf,
    pub action: WatchAction,
    /// The sync destination in the container.
    pub target: Option<String>,
    /// The command for `sync+exec`.
    pub exec: Option<WatchExec>,
    /// Patterns to exclude, in `.dockerignore` syntax, relative to `path`.
    pub ignore: Vec<String>,
    /// If not empty, only matching paths trigger the rule.
    pub include: Vec<String>,
    /// Sync all files once before watching.
    pub initial_sync: bool,
}

/// The action triggered by a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
pub enum WatchAction {
    /// Rebuild the image and recreate the containers.
    #[default]
    #[serde(rename = "rebuild")]
    Rebuild,
    /// Copy the changed files into the containers.
    #[serde(rename = "sync")]
    Sync,
    /// Restart the containers.
    #[serde(rename = "restart")]
    Restart,
    /// Sync, then restart the containers.
    #[serde(rename = "sync+restart")]
    SyncRestart,
    /// Sync, then run a command in the containers.
    #[serde(rename = "sync+exec")]
    SyncExec,
}

impl WatchAction {
    /// The spelling in a Compose file.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Rebuild => "rebuild",
            Self::Sync => "sync",
            Self::Restart => "restart",
            Self::SyncRestart => "sync+restart",
            Self::SyncExec => "sync+exec",
        }
    }

    /// Whether the action copies files.
    pub fn syncs(self) -> bool {
        matches!(self, Self::Sync | Self::SyncRestart | Self::SyncExec)
    }
}

/// A command to execute in the running containers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct WatchExec {
    pub command: Vec<String>,
    /// Defaults to the container's user.
    pub user: Option<String>,
    /// Run with all capabilities.
    pub privileged: bool,
    /// Defaults to the container's working directory.
    pub working_dir: Option<String>,
    /// Overrides the container's environment. `None` inherits the value from the client's environment.
    pub environment: BTreeMap<String, Option<String>>,
}
