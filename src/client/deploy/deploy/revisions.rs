//! Reads and writes a project's revision history, which the daemon stores for all users.
//!
//! For a project on a cluster, the managers share a second copy. The newer copy wins, so the history follows
//! the project from the host to the cluster and back.

use orc_base::{Context, Kind, Result};
use orc_compose::state::history::{History, Revision};
use orc_compose::state::observe::Observed;
use orc_terminal::out;
use serde_json::Value;

use crate::deploy::execute::ProjectContext;
use crate::target::location::{self, Location};

/// The cluster keeps its copy in a Secret.
const MAX_SHARED_BYTES: usize = 700 << 10;

async fn is_shared(context: &ProjectContext<'_>) -> Result<bool> {
    Ok(context.target.location() == Location::Cluster
        && location::is_manager(context.connection).await?)
}

/// The history of a project; empty if it has none.
pub async fn read(context: &ProjectContext<'_>) -> Result<History> {
    let project = &context.project.name;
    let parse = |stored: Result<Value>| -> Result<History> {
        let history: Result<Option<History>> =
            stored.and_then(|json| Ok(serde_json::from_value(json)?));
        Ok(history
            .context(|| format!("read the history of project {project}"))?
            .unwrap_or_default())
    };
    if context.connection.is_scoped() {
        return parse(context.services().await?.shared_history(project).await);
    }
    let local = parse(
        context
            .connection
            .storage()
            .await?
            .history(&project.parse()?)
            .await,
    )?;
    if !is_shared(context).await? {
        return Ok(local);
    }
    let shared = parse(ignore_unsupported(
        context.services().await?.shared_history(project).await,
    ))?;
    Ok(std::cmp::max_by_key(shared, local, |history| {
        history.revisions.last().map(|last| last.time)
    }))
}

/// Records the running state as a revision, unless it equals the last one. With `changed_nothing`, only the
/// services are compared. The project is already up, so a failure is only a warning.
pub async fn record(context: &ProjectContext<'_>, command: &str, changed_nothing: bool) {
    let add = async {
        let (mut history, mut containers, images) = tokio::try_join!(
            read(context),
            context.target.containers(context, &[]),
            context.host.list_images()
        )?;
        containers.retain(|container| !container.image_id.is_empty());
        let observed = Observed::new(containers, Vec::new(), Vec::new(), images);
        let revision = Revision::capture(
            context.project,
            &observed,
            context.connection.now(),
            command,
        )?;
        let is_known = |last: &Revision| {
            revision
                .services
                .iter()
                .all(|(name, service)| last.services.get(name) == Some(service))
        };
        if changed_nothing && history.revisions.last().is_some_and(is_known)
            || history.add(revision).is_none()
        {
            return Ok(());
        }
        write(context, Some(history)).await
    };
    if let Err(error) = add.await {
        out::warning(&format!(
            "this revision was not saved for rollback: {error}"
        ));
    }
}

/// Deletes all revisions of a project.
pub async fn clear(context: &ProjectContext<'_>) -> Result<()> {
    write(context, None).await
}

async fn write(context: &ProjectContext<'_>, mut history: Option<History>) -> Result<()> {
    let (project, storage) = (&context.project.name, context.connection.storage().await?);
    if !context.connection.is_scoped() {
        storage
            .set_history(&project.parse()?, serde_json::to_value(&history)?)
            .await?;
    }
    if !is_shared(context).await? {
        return Ok(());
    }
    if let Some(history) = &mut history {
        while serde_json::to_vec(history)?.len() > MAX_SHARED_BYTES {
            history.revisions.remove(0);
        }
    }
    ignore_unsupported(
        context
            .services()
            .await?
            .set_shared_history(project, &serde_json::to_value(history)?)
            .await,
    )
}

/// A manager of an earlier release keeps only its own copy.
fn ignore_unsupported<T: Default>(result: Result<T>) -> Result<T> {
    match result {
        Err(error) if error.kind() == Kind::Unsupported => Ok(T::default()),
        result => result,
    }
}
