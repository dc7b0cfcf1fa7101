//! Reads and writes the [journal](orc_host::journal) of a project. The caller holds the project's lock.

use orc_base::{Error, Result};
use orc_host::backup::Scope;
use orc_host::journal::{Access, Entry};

use crate::backup::series;
use crate::deploy::execute::ProjectContext;
use crate::handover::docker::{self, Stage};
use crate::target::location::Location;

fn subject(context: &ProjectContext<'_>) -> String {
    Scope::project_subject(&context.project.name)
}

pub(crate) async fn begin(context: &ProjectContext<'_>, entry: Entry) -> Result<()> {
    series::update(context.connection, &subject(context), |stored| {
        stored.journal = Some(entry.after(stored.journal.take()));
    })
    .await
}

pub(crate) async fn finish(context: &ProjectContext<'_>) -> Result<()> {
    if context.options.dry_run {
        return Ok(());
    }
    docker::clear(context).await?;
    series::update(context.connection, &subject(context), |stored| {
        stored.journal = None;
    })
    .await
}

/// After `down -v`, nothing is left to finish, and the project is no longer what was restored.
pub(crate) async fn forget(context: &ProjectContext<'_>) -> Result<()> {
    docker::clear(context).await?;
    series::update(context.connection, &subject(context), |stored| {
        (stored.journal, stored.copy_of) = (None, None);
    })
    .await
}

/// Fails if the data is incomplete, unless the user accepts that. Returns the entry that remains.
pub(crate) async fn check_start(
    context: &ProjectContext<'_>,
    is_accepted: bool,
) -> Result<Option<Entry>> {
    let stored = series::deployment(context.connection, &subject(context))
        .await?
        .unwrap_or_default();
    let mut checked = stored.check(Access::Start);
    if stored.journal == Some(Entry::Handover)
        && docker::read(context)
            .await?
            .is_some_and(|undo| undo.stage != Stage::Starting)
    {
        checked = Err(Error::conflict(
            "the takeover from Docker has not finished: repeat `orc up --from-docker`",
        ));
    }
    match checked {
        Ok(()) => Ok(stored.journal),
        Err(_) if is_accepted => finish(context).await.map(|()| None),
        Err(error) => Err(Error::conflict(format!(
            "{error}, or use the data as it is with `orc up --allow-empty-volumes`"
        ))),
    }
}

/// Fails while the cluster is switching one of `volumes` to another node.
pub(crate) async fn check_replace(context: &ProjectContext<'_>, volumes: &[&str]) -> Result<()> {
    if context.target.location() == Location::Host {
        return Ok(());
    }
    let cluster = context.connection.membership().await?.volumes().await?;
    let moves = cluster
        .cluster_volumes()
        .await?
        .into_iter()
        .map(|copy| (copy.name, copy.journal));
    let failovers = cluster
        .standbys()
        .await?
        .into_iter()
        .map(|standby| (standby.volume, standby.journal));
    moves
        .chain(failovers)
        .filter(|(name, _)| volumes.contains(&name.as_str()))
        .filter_map(|(_, entry)| entry)
        .try_for_each(|entry| entry.check(Access::Replace))
}
