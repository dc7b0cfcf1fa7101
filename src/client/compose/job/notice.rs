//! What a user should know about a change, besides its steps. The client words it.

use std::path::PathBuf;

use orc_base::Time;
use orc_host::system::doctor::BlockedPort;
use serde::{Deserialize, Serialize};

use crate::job::request::Origin;
use crate::record::Location;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Notice {
    /// Another command has the project's lock.
    Waiting(Option<Holder>),
    Cancelled(Holder),
    NothingToCancel,
    CanaryPassed(String),
    CanaryAborted(String),
    RollingBack {
        services: Vec<String>,
        revision: u64,
    },
    MovingProject {
        from: Location,
    },
    ReturningProject {
        to: Location,
    },
    /// The keys of the route settings that the new target has taken over.
    AdoptedSettings {
        keys: Vec<String>,
        by: Location,
    },
    /// For this image.
    StoringLogin(String),
    CrossBuild {
        image: String,
        platform: String,
        builder: String,
    },
    /// What `up --wait` is still waiting for.
    NotReady(String),
    /// An update has taken these routed services down.
    RoutesAreDown(Vec<String>),
    /// A move would take the data along.
    CanMoveVolume {
        volume: String,
        node: String,
    },
    MovingVolume {
        volume: String,
        node: String,
    },
    RemovedVolume(String),
    /// `earlier` has what its directory had.
    CopiedBack {
        volume: String,
        earlier: PathBuf,
    },
    /// A restore has kept what it replaced.
    KeptData {
        source: String,
        volume: String,
    },
    /// A rollback gives these secrets and configs their earlier values.
    RestoredSecrets(Vec<String>),
    SourcePaused,
    SourceResumed,
    /// Each with its service.
    Addresses(Vec<(String, String)>),
    BlockedPorts(Vec<BlockedPort>),
    NothingToKill,
    NothingToRemove,
    Removing(Vec<String>),
}

/// Receives what a user should know.
pub trait Report {
    fn warn(&self, text: &str);

    fn notice(&self, notice: Notice);

    fn warn_all(&self, texts: &[String]) {
        texts.iter().for_each(|text| self.warn(text));
    }
}

/// The command that has a project's lock. A cluster stores it in the Lease.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Holder {
    /// Empty if it has no single name.
    pub command: String,
    pub user: Option<String>,
    pub since: Time,
    pub origin: Origin,
}
