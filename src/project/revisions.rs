//! Reads and writes a project's revision history, which the daemon stores for all users.

use orc_base::{Context, Result};
use orc_compose::model::Project;
use orc_compose::state::history::{History, Revision};
use orc_compose::state::observe::observe;
use orc_ui::out;
use serde_json::Value;

use crate::connection::Connection;

/// The history of a project; empty if it has none.
pub async fn read(session: &dyn Connection, project: &str) -> Result<History> {
    let stored = session.storage().await?.history(&project.parse()?).await;
    let history: Result<Option<History>> =
        stored.and_then(|json| Ok(serde_json::from_value(json)?));
    let history = history.context(|| format!("read the history of project {project}"))?;
    Ok(history.unwrap_or_default())
}

/// Adds what is running as a revision, unless it equals the last one. The project is already up, so
/// a failure is only a warning.
pub async fn record(session: &dyn Connection, project: &Project, by: &str) {
    let add = async {
        let mut history = read(session, &project.name).await?;
        let observed = observe(&*session.host().await?, &project.name).await?;
        match history.add(Revision::now(project, &observed, session.now(), by)?) {
            Some(_) => write(session, &project.name, serde_json::to_value(history)?).await,
            None => Ok(()),
        }
    };
    if let Err(error) = add.await {
        out::warning(&format!(
            "this revision was not saved for rollback: {error}"
        ));
    }
}

/// Whether the project has a readable history.
pub(crate) async fn exist(session: &dyn Connection, project: &str) -> bool {
    let history = read(session, project).await;
    history.is_ok_and(|history| !history.revisions.is_empty())
}

/// Deletes all revisions of a project.
pub async fn clear(session: &dyn Connection, project: &str) -> Result<()> {
    write(session, project, Value::Null).await
}

async fn write(session: &dyn Connection, project: &str, history: Value) -> Result<()> {
    let storage = session.storage().await?;
    storage.set_history(&project.parse()?, history).await
}
