//! Reads and writes a project's record with the rights of the job's user.

use orc_base::{Context, Error, Kind, Result};
use orc_compose::job::notice::Report;
use orc_compose::record::{Location, Record, Running};
use orc_docker_api::projects::Permission;
use orc_records::Sharing;
use orc_swarm::names::label;

use crate::context::ProjectContext;
use crate::world::World;

/// The record of a project; empty if it has none. Fails with `Invalid` if it is damaged.
pub(crate) async fn read(context: &ProjectContext<'_>) -> Result<Record> {
    read_at(context.world, &context.project.name, context.location()).await
}

/// Like [`read`], for any project.
pub(crate) async fn read_at(world: &World, project: &str, location: Location) -> Result<Record> {
    let read = async {
        world.authorize(Permission::ReadRecord, project).await?;
        if world.is_scoped() {
            return world.records.copy(project, Location::Cluster).await;
        }
        world.records.read(project, location).await
    };
    read.await
        .context(|| format!("read the history of project {project}"))
}

/// Like [`read`], but a damaged record is empty.
pub(crate) async fn read_or_empty(context: &ProjectContext<'_>) -> Result<Record> {
    match read(context).await {
        Err(error) if error.kind() == Kind::Invalid => {
            context.warn(&format!("{error}: rebuilding it from what runs"));
            Ok(Record::default())
        }
        result => result,
    }
}

/// Deletes all revisions of a project, but not its identity or the inventory of its data.
pub(crate) async fn clear(context: &ProjectContext<'_>) -> Result<()> {
    context.lock_unchecked().await?;
    let mut record = read_or_empty(context).await?;
    record.revisions.clear();
    write(context, &mut record, &Running::default(), false).await
}

/// Updates the managers' copy of a project on the host.
pub(crate) async fn share(context: &ProjectContext<'_>) -> Result<()> {
    let running = context.view().running(&context.observe().await?).await?;
    write(context, &mut read(context).await?, &running, true).await
}

/// The only writer of a record. `was_on_cluster` also updates the managers' copy of a project on the host.
pub(crate) async fn write(
    context: &ProjectContext<'_>,
    record: &mut Record,
    running: &Running,
    was_on_cluster: bool,
) -> Result<()> {
    let (world, project) = (context.world, &context.project.name);
    if context.options.dry_run {
        return Ok(());
    }
    world.job.check_inputs()?;
    if !world.is_scoped() {
        return world
            .records
            .write(
                project,
                record,
                running,
                context.target.sharing(was_on_cluster),
            )
            .await;
    }
    world.authorize(Permission::WriteRecord, project).await?;
    // A tenant sees only a part of the data, and must not choose the paths and files of an administrator's next command.
    let stored = world.records.copy(project, Location::Cluster).await?;
    let mut own = Record {
        revisions: record.revisions.clone(),
        warned: record.warned.clone(),
        location: Some(Location::Cluster),
        ..stored
    };
    world
        .records
        .write(project, &mut own, running, Sharing::Cluster)
        .await
}

impl World {
    pub(crate) async fn authorize(&self, permission: Permission, project: &str) -> Result<()> {
        let Some(tenant) = &self.tenant else {
            return Ok(());
        };
        // `shop.handover` is not a project of the namespace `shop-handover`, and `shop_`, `shop__`, … could be used to fill
        // the store.
        let is_plain = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        if label(project) != tenant.namespace
            || project.len() > tenant.namespace.len()
            || !project.chars().all(is_plain)
        {
            return Err(Error::denied(format!(
                "project {project} is not in namespace {}",
                tenant.namespace
            )));
        }
        (tenant.authorize)(permission, project.to_owned()).await
    }
}
