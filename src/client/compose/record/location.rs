//! The two targets of a project.

use std::fmt;

use orc_base::Error;
use serde::{Deserialize, Serialize};

/// Where a project runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Location {
    /// As containers of the daemon.
    Host,
    /// As services of the daemon's cluster.
    Cluster,
}

impl Location {
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Host => Self::Cluster,
            Self::Cluster => Self::Host,
        }
    }

    /// The error for a command on this target while the project runs on the other.
    pub fn wrong_target(self, project: &str) -> Error {
        Error::conflict(format!(
            "project {project} runs on {}, not on {self}: move it with `orc up {}`",
            self.other(),
            self.flag()
        ))
    }

    /// The flag that selects it.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Host => "--no-cluster",
            Self::Cluster => "--cluster",
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Host => "this host",
            Self::Cluster => "the cluster",
        })
    }
}
