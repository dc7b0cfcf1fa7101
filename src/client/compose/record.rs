//! The record of a project: its identity, the revisions that ran, and where its data is. Does no I/O.
//!
//! A command that changes a project holds its lock, and takes the record through these steps:
//!
//! ```text
//! reconcile with what runs ─▶ begin (stored) ─▶ the plan is executed ─▶ succeed or fail (stored) ─▶ judge
//! ```
//!
//! What runs is the authority. A service is linked to its revision by a [fingerprint](Running), so the next
//! command also accounts for a client that was killed, a rollback by the cluster, and changes by other tools.

pub mod access;
pub mod backup;
pub mod data;
pub mod definition;
mod document;
mod history;
pub mod journal;
pub mod judge;
mod location;
pub mod paths;
mod reconcile;
mod release;
mod replay;
mod revision;
mod running;
pub mod secrets;
mod stored;
pub mod untrusted;

use std::collections::BTreeSet;

use orc_base::Time;
use serde::{Deserialize, Serialize};

pub use location::Location;
pub use revision::{FileRevision, Outcome, Revision, SentFile, SentFiles, ServiceRevision, Spec};
pub use running::{NORMAL_EXITS, Running, RunningService};

/// Use [`Record::from_json`] and [`Record::to_json`] for the stored form.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Random. It stays the same for all checkouts and on both targets.
    pub id: String,
    /// Decides between the copy of a host and that of its cluster.
    pub updated: Option<Time>,
    /// Where the project runs, or ran before `down`.
    pub location: Option<Location>,
    /// The time of the last revision that ended before `location` changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_after: Option<Time>,
    /// The member of a context group whose override file was deployed.
    pub member: Option<String>,
    /// That of the last release with `--env-name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<crate::model::environment::Environment>,
    /// The name that the node which wrote the record had in its cluster.
    pub node: String,
    /// Oldest first.
    pub revisions: Vec<Revision>,
    pub data: data::Inventory,
    /// The services that had run to their end when they were last seen.
    pub completed: BTreeSet<String>,
    /// The IDs of the [values](secrets::Value) that may be stored beside it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub secrets: BTreeSet<String>,
    /// The digests of the lasting warnings that a release has shown.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub warned: BTreeSet<String>,
    /// The job of the unfinished revision goes on after a restart of the daemon of `node`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// The command gets a revision of its own, even if it changes nothing.
    #[serde(skip)]
    pub keeps_latest: bool,
    /// The user of a kubeconfig who is changing it, and so is the author of each new revision.
    #[serde(skip)]
    pub tenant: Option<String>,
}
