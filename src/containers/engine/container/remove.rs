//! Removes and renames containers.

use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Name, Result};
use orc_host::container::RemoveOptions;
use tokio::sync::Semaphore;

use crate::container::actions::tear_down;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::{Event, Phase};
use crate::container::stop::kill_now;
use crate::core::{Core, blocking};

/// Limits the threads that delete files, which would otherwise slow down the rest of a `compose down`.
static DELETIONS: Semaphore = Semaphore::const_new(2);

/// Removes a container at a client's request.
pub(crate) async fn remove(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: RemoveOptions,
) -> Result<()> {
    let name = container.record().name.clone();
    if options.force {
        // Kill before taking the lock, because a pending stop may hold it.
        kill_now(core, container).await?;
    }
    let _guard = container.op_lock.lock().await;
    if container.wait_state().removed {
        // The kill has made it remove itself.
        if options.force && container.record().spec.auto_remove {
            return Ok(());
        }
        return Err(Error::not_found(format!("No such container: {name}")));
    }
    if options.force {
        kill_now(core, container).await?;
    }
    let event = Event::Remove {
        volumes: options.volumes,
    };
    container
        .transition(event, core.now())
        .context(|| format!("cannot remove container {name}"))?;
    container.wait_for_teardown().await;
    finish_removal(core, container)
        .await
        .context(|| format!("remove container {name}"))
}

/// Removes all resources of a container in the `Removing` phase. It is idempotent, so it can resume after a
/// crash.
pub(crate) async fn finish_removal(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
) -> Result<()> {
    let record = container.record();
    let volumes = matches!(container.phase(), Phase::Removing { volumes: true });
    failpoint("remove", "begun");
    crate::debug::orphans::end(core).await;
    if core.store.dirs().run_container(&record.id).exists() {
        tear_down(core, &record.id, &core.cgroup_of(&record.id)).await?;
    }
    if volumes && !record.anonymous.is_empty() {
        // Persist the intent, so that a crash does not leak the volumes. A failure is tolerated, because
        // removal must work on a full disk.
        container.save_or_warn(&core.store, Durability::Process);
        let (inner, owned_record) = (core.clone(), record.clone());
        blocking(move || remove_volumes(&inner, &owned_record)).await?;
    }
    // A single rename removes the container atomically. Its files are deleted in the background, or by the
    // next daemon, which finds them orphaned.
    let tombstone = core.store.tombstone_container(&record.id)?;
    failpoint("remove", "hidden");
    core.emit(container, "destroy", &[]);
    core.execs.remove_all(&record.id);
    if let Some(exit) = container
        .wait_state()
        .exit
        .filter(|_| record.spec.auto_remove)
    {
        let exits = &core.containers.recent_exits;
        exits.record(record.id.as_str(), record.name.as_str(), exit, core.now());
    }
    core.containers.remove(&record.id);
    container.mark_removed();
    let inner = core.clone();
    core.spawn("remove files", async move {
        inner.debug_sessions.wait_for(&record.id).await;
        let _permit = DELETIONS.acquire().await;
        let work = blocking(move || {
            let removed = tombstone.map_or(Ok(()), |path| fs::remove_dir_all(&path));
            Error::all(
                [removed, inner.images.remove_snapshot(&record.id)]
                    .into_iter()
                    .filter_map(Result::err),
            )
        });
        if let Err(error) = work.await {
            tracing::warn!("{}", error.within("remove container files"));
        }
    });
    Ok(())
}

/// Removes the container's anonymous volumes, except those that another container mounts.
fn remove_volumes(core: &Core, record: &crate::state::records::ContainerRecord) -> Result<()> {
    let is_retained = |name: &str| core.volumes.get(name).is_ok_and(|volume| !volume.anonymous);
    for name in record.anonymous.iter().filter(|name| !is_retained(name)) {
        let find_user = |name: &str| core.volume_user_except(name, Some(&record.id));
        match core.volumes.remove(name, find_user) {
            Ok(volume) => core.emit_volume("destroy", name, &volume.driver),
            Err(error)
                if core
                    .volumes
                    .get(name)
                    .is_ok_and(|volume| volume.driver != orc_host::volume::LOCAL) =>
            {
                tracing::warn!(%error, "keeping anonymous volume {name}");
            }
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Conflict) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(crate) async fn rename(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    new: &str,
) -> Result<()> {
    let new: Name = new.trim_start_matches('/').parse()?;
    let guard = container.op_lock.lock().await;
    let mut record = (*container.record()).clone();
    let old = std::mem::replace(&mut record.name, new.clone());
    if old == new {
        return Err(Error::invalid(
            "Renaming a container with the same name as its current name",
        ));
    }
    core.containers.reserve_new(&new, container.id())?;
    let (inner, saved) = (core.clone(), record.clone());
    if let Err(error) = blocking(move || inner.store.save_container(&saved)).await {
        core.containers.release(&new);
        return Err(error.within(format!("rename container {old}")));
    }
    container.set_record(record);
    failpoint("rename", "recorded");
    core.containers.release(&old);
    // Update the container's DNS name now. If that fails, the next start corrects it.
    if let Err(error) = rename_on_networks(core, container, new.clone()).await {
        tracing::warn!(%error, container = %old, "cannot update the container's name on its networks; other containers still resolve the old name");
    }
    core.emit(container, "rename", &[("oldName", format!("/{old}"))]);
    drop(guard);
    crate::network::links::update_after_rename(core, &old, &new).await
}

async fn rename_on_networks(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    new: Name,
) -> Result<()> {
    if core.net.sandbox(container.id()).is_none() {
        return Ok(());
    }
    core.net.rename(container.id(), new).await?;
    crate::network::overlays::on_container_changed(core, container.id()).await?;
    container.set_sandbox(core.net.sandbox(container.id()));
    container.save(&core.store, Durability::Process)
}
