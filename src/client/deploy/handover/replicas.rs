//! The handover journal: the services that a handover has removed from one target and not yet created on the
//! other.
//!
//! Only a container or a service records which anonymous volumes belong to it. The daemon therefore journals
//! that mapping from before the old ones are removed until the new ones exist, and every plan consults it.
//! The cluster has a copy, so that another manager can finish the handover.

use orc_base::{Context, Result};
use orc_compose::state::replicas::Replicas;
use serde_json::{Value, json};

use crate::connection::Connection;

const REPLICAS: &str = "replicas";
/// See [`super::docker`]. The cluster has no copy of this member.
pub(super) const DOCKER: &str = "docker";

/// Empty if there is no journal.
pub(crate) async fn read(connection: &dyn Connection, project: &str) -> Result<Replicas> {
    let (Ok(name), false) = (project.parse(), connection.is_scoped()) else {
        return Ok(Replicas::new());
    };
    let stored = connection.storage().await?.handover(&name).await;
    stored
        .and_then(decode)
        .context(|| format!("read the handover journal of project {project}"))
}

fn decode(mut stored: Value) -> Result<Replicas> {
    let replicas = stored
        .get_mut(REPLICAS)
        .map(|replicas| serde_json::from_value(replicas.take()));
    Ok(replicas.transpose()?.unwrap_or_default())
}

pub(crate) async fn write(
    connection: &dyn Connection,
    project: &str,
    replicas: &Replicas,
) -> Result<()> {
    let mut stored = if replicas.is_empty() {
        Value::Null
    } else {
        json!({ REPLICAS: replicas })
    };
    let copy = async {
        connection
            .membership()
            .await?
            .services()
            .await?
            .set_shared_history(&copy_name(project), &stored)
            .await
    };
    // Best effort: a host that has left the cluster or lost quorum must still be able to finish.
    if let Err(error) = copy.await {
        tracing::debug!(%error, "the cluster has no copy of the handover journal");
    }
    let written = async {
        let (storage, name) = (connection.storage().await?, project.parse()?);
        if let Some(undo) = storage.handover(&name).await?.get(DOCKER) {
            stored[DOCKER] = undo.clone();
        }
        storage.set_handover(&name, stored).await
    };
    written
        .await
        .context(|| format!("write the handover journal of project {project}"))
}

/// The cluster stores the copy like a revision history, under a name that no project can have.
fn copy_name(project: &str) -> String {
    format!("{project}.handover")
}

/// Takes over the journal of a handover that another manager began. The caller holds the cluster's lock.
pub(crate) async fn resume(connection: &dyn Connection, project: &str) -> Result<()> {
    let cluster = connection.membership().await?.services().await?;
    let copy = decode(cluster.shared_history(&copy_name(project)).await?)?;
    if !copy.is_empty() && read(connection, project).await?.is_empty() {
        write(connection, project, &copy).await?;
    }
    Ok(())
}

/// Drops the entries of the services for which `is_done` holds.
pub(crate) async fn remove_entries(
    connection: &dyn Connection,
    project: &str,
    is_done: impl Fn(&str) -> bool,
) -> Result<()> {
    let mut replicas = read(connection, project).await?;
    let (count, prefix) = (replicas.len(), format!("{project}_"));
    replicas.retain(|name, _| !name.strip_prefix(&prefix).is_some_and(&is_done));
    if replicas.len() == count {
        Ok(())
    } else {
        write(connection, project, &replicas).await
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn decodes_stored_format() {
        let record = include_str!("../../../../tests/fixtures/handover-1/shop.json");
        let replicas = super::decode(record.lines().next().unwrap().parse().unwrap()).unwrap();
        assert_eq!(replicas["shop_db"][0].number, 1);
        assert_eq!(replicas["shop_db"][0].volumes["/data"].len(), 64);
    }
}
