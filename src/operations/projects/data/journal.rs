//! Reads and changes the [`Journal`] of a project. The caller holds the project's lock.

use orc_base::{Error, Name, Result};
use orc_compose::record::journal::Journal;
use orc_compose::state::replicas::Replicas;
use orc_host::backup::Scope;
use orc_host::journal::{Access, Entry};

use crate::context::ProjectContext;
use crate::scoped::check::require_socket;
use crate::world::World;

/// A tenant learns only whether the data is incomplete.
pub(crate) async fn read(world: &World, project: &str) -> Result<Journal> {
    // Not every name of a stack is that of a project.
    if project.parse::<Name>().is_err() {
        return Ok(Journal::default());
    }
    let journal = world.records.journal(project).await?;
    if let Some(tenant) = &world.tenant {
        let is_own = orc_swarm::names::label(project) == tenant.namespace;
        let entry = journal
            .entry
            .filter(|entry| is_own && !entry.allows(Access::Start));
        return Ok(Journal {
            entry,
            ..Journal::default()
        });
    }
    Ok(journal)
}

/// The only writer of a journal.
pub(crate) async fn update(
    context: &ProjectContext<'_>,
    change: impl FnOnce(&mut Journal),
) -> Result<()> {
    let (world, project) = (context.world, &context.project.name);
    let old = read(world, project).await?;
    let mut new = old.clone();
    change(&mut new);
    if new == old || context.options.dry_run {
        return Ok(());
    }
    world.job.check_inputs()?;
    require_socket(world, "ending an unfinished restore")?;
    world
        .records
        .set_journal(project, &new, context.location())
        .await
}

pub(crate) async fn begin(context: &ProjectContext<'_>, entry: Entry) -> Result<()> {
    update(context, |journal| journal.begin(entry)).await
}

pub(crate) async fn finish(context: &ProjectContext<'_>) -> Result<()> {
    update(context, Journal::finish).await
}

pub(crate) async fn inherit(context: &ProjectContext<'_>, replicas: Replicas) -> Result<()> {
    update(context, |journal| journal.replicas = replicas).await
}

/// Drops the inherited volumes of the services for which `is_done` holds.
pub(crate) async fn remove_replicas(
    context: &ProjectContext<'_>,
    is_done: impl Fn(&str) -> bool,
) -> Result<()> {
    let prefix = format!("{}_", context.project.name);
    update(context, |journal| {
        journal
            .replicas
            .retain(|name, _| !name.strip_prefix(&prefix).is_some_and(&is_done));
    })
    .await
}

/// After `down -v`, nothing is left to finish, and the project is no longer what was restored.
pub(crate) async fn forget(context: &ProjectContext<'_>) -> Result<()> {
    finish(context).await?;
    if let Some(backups) = &context.world.backups {
        let mut deployment = backups
            .deployment(&Scope::project_subject(&context.project.name))
            .await?;
        if deployment.copy_of.take().is_some() {
            backups.set_deployment(deployment).await?;
        }
    }
    Ok(())
}

/// Fails if the data is incomplete, unless the user accepts that. Returns the entry that remains.
pub(crate) async fn check_start(
    context: &ProjectContext<'_>,
    is_accepted: bool,
) -> Result<Option<Entry>> {
    let journal = read(context.world, &context.project.name).await?;
    match journal.check_start() {
        Ok(()) => Ok(journal.entry),
        Err(_) if is_accepted => finish(context).await.map(|()| None),
        Err(error) => Err(Error::conflict(format!(
            "{error}, or use the data as it is with `orc up --allow-empty-volumes`"
        ))),
    }
}
