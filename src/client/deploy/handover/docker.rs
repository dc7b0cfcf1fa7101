//! The part of the handover journal that says how to undo a takeover from Docker.

use std::collections::BTreeSet;

use orc_base::{Context, Result};
use orc_docker_api::dockerd::Network;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::deploy::execute::ProjectContext;
use crate::handover::replicas::DOCKER;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Undo {
    /// The ID of dockerd.
    pub(crate) engine: String,
    pub(crate) stage: Stage,
    /// Whether the destination is the cluster.
    pub(crate) cluster: bool,
    /// In start order. Those of one group do not depend on each other.
    pub(crate) containers: Vec<Vec<Original>>,
    /// Those that are removed from Docker.
    pub(crate) networks: Vec<Network>,
    /// The copies in orc.
    pub(crate) volumes: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stage {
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
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Original {
    pub(crate) id: String,
    pub(crate) running: bool,
    /// A different value shows that it has been started since.
    pub(crate) started_at: String,
    pub(crate) restart_policy: Value,
}

pub(crate) async fn read(context: &ProjectContext<'_>) -> Result<Option<Undo>> {
    if context.connection.is_scoped() {
        return Ok(None);
    }
    let name = context.project.name.parse()?;
    let stored = context.connection.storage().await?.handover(&name).await?;
    Option::deserialize(&stored[DOCKER])
        .context(|| format!("read the handover journal of project {name}"))
}

pub(crate) async fn write(context: &ProjectContext<'_>, undo: Option<&Undo>) -> Result<()> {
    let (storage, name) = (
        context.connection.storage().await?,
        context.project.name.parse()?,
    );
    let mut stored = storage
        .handover(&name)
        .await?
        .as_object()
        .cloned()
        .unwrap_or_default();
    if let Some(undo) = undo {
        stored.insert(DOCKER.into(), serde_json::to_value(undo)?);
    } else if stored.remove(DOCKER).is_none() {
        return Ok(());
    }
    let stored = Some(stored).filter(|members| !members.is_empty());
    storage.set_handover(&name, stored.into()).await
}

/// From here on, the data in orc is the project's own.
pub(crate) async fn clear(context: &ProjectContext<'_>) -> Result<()> {
    if context.connection.is_scoped() {
        return Ok(());
    }
    write(context, None).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_stable() {
        let stored = include_str!("../../../../tests/fixtures/handover-1/from-docker.json");
        let stored: Value = stored.parse().unwrap();
        let undo = Undo::deserialize(&stored[DOCKER]).unwrap();
        assert_eq!(undo.stage, Stage::Starting);
        assert_eq!(serde_json::to_value(undo).unwrap(), stored[DOCKER]);
    }
}
