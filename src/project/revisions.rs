//! Reads and writes a project's revision history, which the daemon stores for all users.

use orc_base::{Context, Result};
use orc_compose::state::history::{History, Revision};
use orc_compose::state::observe::Observed;
use orc_ui::out;
use serde_json::Value;

use crate::execute::Work;

/// The history of a project; empty if it has none.
pub async fn read(work: &Work<'_>) -> Result<History> {
    let project = &work.project.name;
    let stored = work
        .session
        .storage()
        .await?
        .history(&project.parse()?)
        .await;
    let history: Result<Option<History>> =
        stored.and_then(|json| Ok(serde_json::from_value(json)?));
    let history = history.context(|| format!("read the history of project {project}"))?;
    Ok(history.unwrap_or_default())
}

/// Adds what is running as a revision, unless it equals the last one. If the command `changed_nothing`,
/// only the services are compared. The project is already up, so a failure is only a warning.
pub async fn record(work: &Work<'_>, by: &str, changed_nothing: bool) {
    let add = async {
        let (mut history, mut containers, images) = tokio::try_join!(
            read(work),
            work.target.containers(work, &[]),
            work.host.list_images()
        )?;
        containers.retain(|container| !container.image_id.is_empty());
        let observed = Observed::new(containers, Vec::new(), Vec::new(), images);
        let revision = Revision::now(work.project, &observed, work.session.now(), by)?;
        let is_known = |last: &Revision| {
            revision
                .services
                .iter()
                .all(|(name, ran)| last.services.get(name) == Some(ran))
        };
        if changed_nothing && history.revisions.last().is_some_and(is_known)
            || history.add(revision).is_none()
        {
            return Ok(());
        }
        write(work, serde_json::to_value(history)?).await
    };
    if let Err(error) = add.await {
        out::warning(&format!(
            "this revision was not saved for rollback: {error}"
        ));
    }
}

/// Deletes all revisions of a project.
pub async fn clear(work: &Work<'_>) -> Result<()> {
    write(work, Value::Null).await
}

async fn write(work: &Work<'_>, history: Value) -> Result<()> {
    let storage = work.session.storage().await?;
    storage
        .set_history(&work.project.name.parse()?, history)
        .await
}
