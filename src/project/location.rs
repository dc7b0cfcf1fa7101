//! Finds out whether a project runs on the host or on its cluster.

use std::fmt;

use orc_base::{Error, Kind, Result};
use orc_compose::state::labels;
use orc_host::container::ContainerFilter;
use orc_host::swarm::LocalState;

use crate::connection::Connection;
use crate::names;
use crate::stack::services;

/// Where a project runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// As containers of the daemon.
    Host,
    /// As services of the daemon's cluster.
    Cluster,
}

impl Location {
    /// The other one.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Host => Self::Cluster,
            Self::Cluster => Self::Host,
        }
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

/// The copies of a project that exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// It is not deployed.
    None,
    /// It is deployed in one place.
    Only(Location),
    /// Releases before 0.3.0 could leave both.
    Both,
}

/// Whether the daemon is a manager that can be asked for services.
pub async fn is_manager(session: &dyn Connection) -> Result<bool> {
    match session.membership().await?.state().await {
        Ok(state) => Ok(matches!(state, LocalState::Active(node) if node.is_manager)),
        // Another engine, such as dockerd.
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unsupported) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Looks for a project in both places.
pub async fn find(session: &dyn Connection, project: &str) -> Result<Copies> {
    let filter = ContainerFilter::labelled(labels::PROJECT, project);
    let containers = session.host().await?.list_containers(&filter).await?;
    let on_host = containers
        .iter()
        .any(|one| one.spec.sandbox.is_none() && !names::is_one_off(one));
    let on_cluster = is_manager(session).await?
        && match services::list(&*session.membership().await?, project).await {
            // A project of the host does not depend on the cluster's quorum.
            Err(_) if on_host => false,
            listed => !listed?.is_empty(),
        };
    Ok(match (on_host, on_cluster) {
        (false, false) => Copies::None,
        (true, false) => Copies::Only(Location::Host),
        (false, true) => Copies::Only(Location::Cluster),
        (true, true) => Copies::Both,
    })
}

/// The error for a command that is meant for `wanted`, while the project runs in the other place.
pub fn elsewhere(project: &str, wanted: Location) -> Error {
    Error::conflict(format!(
        "project {project} runs on {}, not on {wanted}: move it with `orc up {}`",
        wanted.other(),
        wanted.flag()
    ))
}
