//! The journal of a project: the handover, restore or clone that has not finished, and what is needed to finish it.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::journal::{Access, Entry};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::state::replicas::Replicas;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Journal {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<Entry>,
    /// Only a container or a service records which anonymous volumes belong to it. This has that mapping from before the
    /// old ones are removed until the new ones exist, and every plan consults it.
    #[serde(skip_serializing_if = "Replicas::is_empty")]
    pub replicas: Replicas,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker: Option<DockerUndo>,
}

impl Journal {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn begin(&mut self, entry: Entry) {
        self.entry = Some(entry.after(self.entry.take()));
    }

    /// From here on, the data in orc is the project's own.
    pub fn finish(&mut self) {
        (self.entry, self.docker) = (None, None);
    }

    /// Fails if the data is incomplete.
    pub fn check_start(&self) -> Result<()> {
        let is_copying = self
            .docker
            .as_ref()
            .is_some_and(|undo| undo.stage != Stage::Starting);
        if is_copying && self.entry == Some(Entry::Handover) {
            return Err(Error::conflict(
                "the move from Docker has not finished: repeat `orc up --from-docker`",
            ));
        }
        self.entry
            .iter()
            .try_for_each(|entry| entry.check(Access::Start))
    }
}

/// How to undo a takeover from Docker.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DockerUndo {
    /// The ID of dockerd.
    pub engine: String,
    pub stage: Stage,
    /// Whether the destination is the cluster.
    pub cluster: bool,
    /// In start order. Those of one group do not depend on each other.
    pub containers: Vec<Vec<Original>>,
    /// Those that are removed from Docker.
    pub networks: Vec<DockerNetwork>,
    /// The copies in orc.
    pub volumes: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Nothing has changed in Docker.
    Preparing,
    /// Docker's containers may be stopped, and the copies are incomplete.
    Copying,
    /// The copies are complete, and services may have written to them.
    Starting,
    /// The release has failed, so Docker's data is the current one again.
    Returning,
}

/// One of Docker's containers, as it was found.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Original {
    pub id: String,
    pub running: bool,
    /// A different value shows that it has been started since.
    pub started_at: String,
    pub restart_policy: Value,
}

/// What it takes to create a network again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DockerNetwork {
    pub name: String,
    pub settings: Value,
    /// By container ID.
    pub endpoints: BTreeMap<String, Value>,
}
