//! What a job reports. Nothing here has a spec or a secret, except a record for a user who may read it.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Result, Time};
use serde::{Deserialize, Serialize};

use crate::converge::OperationEvent;
use crate::job::need::Need;
use crate::job::notice::Notice;
use crate::job::request::JobId;
use crate::model::paths::Tree;
use crate::plan::Up;
use crate::plan::outline::Outline;
use crate::record::data::{DataMount, Inventory};
use crate::record::journal::Journal;
use crate::record::{Location, Record};
use crate::stack::platforms::BuildPlatforms;

#[derive(Debug, Serialize, Deserialize)]
pub enum Event {
    /// The first event.
    Accepted(JobId),
    Warning(String),
    Notice(Notice),
    /// The steps of a plan follow, until [`Self::PlanEnded`]. A dry run has no steps. `verb` names the command.
    PlanBegan {
        verb: String,
        outline: Outline,
    },
    Step(OperationEvent),
    PlanEnded,
    /// The last event.
    Ended(Box<Result<Reply>>),
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Needs(Vec<Need>),
    /// The number of the revision that was replayed.
    Revision(Option<u64>),
    /// The project's source has to replay this revision, under its grants.
    AskSource(u64),
    /// The containers of an attached `up` exist, and `up` would start `starts`. Those of a rolling update run `since`.
    Created {
        up: Box<Up>,
        starts: BTreeSet<String>,
        since: Option<Time>,
    },
    /// The options that remain, now that the images are there or the project has moved.
    Remaining(Box<Up>),
    /// Its ID is empty on a cluster and in a dry run.
    OneOff {
        name: String,
        id: String,
        has_hooks: bool,
    },
    /// Whether a rebuild has replaced anything.
    Changed(bool),
    /// With the keys in which each service differs from what runs, the volumes with new standby settings, and
    /// the backup settings that change.
    Planned {
        outline: Outline,
        changed_keys: BTreeMap<String, Vec<String>>,
        standbys: Vec<String>,
        backups: Vec<String>,
    },
    Record(Box<Record>),
    Survey {
        data: Box<Inventory>,
        existing: BTreeSet<String>,
        journal: Box<Journal>,
    },
    Data(Vec<DataMount>),
    Hazards(Vec<String>),
    SentFiles(Vec<Tree>),
    Platforms(BuildPlatforms),
}

/// Where a project is deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deployment {
    None,
    Only(Location),
    /// Releases before 0.3.0 could leave a project on both targets.
    Both,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Located {
    pub deployment: Deployment,
    /// Where it runs or last ran, if that decides.
    pub found: Option<Location>,
    pub target: Location,
}
