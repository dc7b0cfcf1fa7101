//! What a daemon does when it starts: finds what runs, ends what has ended, removes what nobody owns.
//!
//! Looks at records and kernel once, in parallel, then acts. Safe to be killed itself: everything here
//! is done again by the next one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all};
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Id, Result};
use orc_host::container::Mount;
use orc_runtime::Adopted;
use orc_runtime::spec::Exit;
use tokio::time::timeout;

use crate::container::actions::{perform, retry_after, tear_down};
use crate::container::cell::{Cell, Run};
use crate::container::create::discard_half;
use crate::container::lifecycle::{Event, Phase};
use crate::container::remove::discard;
use crate::container::schedule;
use crate::container::start::{Failure, give_up, write_files};
use crate::container::supervise::{SHIM_LOST, ended, supervise};
use crate::core::{Core, ExitAction, blocking};
use crate::sandbox::namespaces;
use crate::state::records::{ContainerRecord, StateRecord};
use crate::volume::lease::unmount_in_background;

/// How long the start of the daemon waits for a shim. A slower one is adopted when it answers.
const SHIM_TIMEOUT: Duration = Duration::from_secs(2);

/// What became of a container that was running when the last daemon ended.
enum Found {
    /// It never ran, ended before, or the machine has started anew.
    Nothing,
    Runs(Box<orc_runtime::Monitor>),
    Ended(Exit),
    Lost,
    /// Its shim is alive and has not answered yet.
    Slow(BoxFuture<'static, Found>),
}

/// Brings memory, disk and kernel together.
pub(crate) async fn recover(core: &Arc<Core>) -> Result<()> {
    let loaded = load(core)?;
    let cells = core.containers.all();
    let found = join_all(cells.iter().map(|cell| look(core, cell))).await;
    let left = namespaces::adopt_all(core)?;
    let running: Vec<_> = cells
        .iter()
        .zip(&found)
        .filter(|(_, found)| matches!(found, Found::Runs(_) | Found::Slow(_)))
        .filter_map(|(cell, _)| cell.state().sandbox)
        .collect();
    let sandboxes = core.sandboxes.models().into_iter().chain(running);
    core.net
        .restore(core.networks.models(), sandboxes.collect())
        .await
        .context(|| "restore networks")?;
    core.networks.ensure_default(&core.net, core.now()).await?;
    join_all(
        cells
            .iter()
            .zip(found)
            .map(|(cell, found)| settle(core, cell, found)),
    )
    .await;
    for cell in &cells {
        schedule::restore(core, cell);
    }
    sweep(core, loaded, &left).await;
    Ok(())
}

/// Containers that are on disk and not in memory.
struct Unloaded {
    /// Never acknowledged.
    halves: Vec<Id>,
    /// Their record cannot be read: their files and programs are left alone.
    unreadable: Vec<Id>,
}

/// Loads all containers.
fn load(core: &Core) -> Result<Unloaded> {
    let (ids, strangers) = core.store.containers()?;
    for path in strangers {
        // Anything else may be somebody's copy of a container's directory.
        if path
            .file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with('.'))
        {
            remove_stranger(&path);
        }
    }
    let mut unloaded = Unloaded {
        halves: Vec::new(),
        unreadable: Vec::new(),
    };
    for id in ids {
        if !core.store.is_whole(&id) {
            unloaded.halves.push(id);
            continue;
        }
        fs::remove_leftovers(&core.store.dirs().container(&id))?;
        match load_one(core, &id) {
            Ok(cell) => core.containers.insert(Arc::new(cell)),
            Err(error) => {
                tracing::error!("{}", error.within("skipping unreadable container"));
                unloaded.unreadable.push(id);
            }
        }
    }
    if let Some(id) = unloaded.unreadable.first() {
        let volumes = core.volumes.list().into_iter().map(|volume| volume.name);
        let _ = core.unreadable.set((id.clone(), volumes.collect()));
    }
    Ok(unloaded)
}

fn load_one(core: &Core, id: &Id) -> Result<Cell> {
    let record = core.store.load_container(id)?;
    core.store.mark_created(id);
    let state = match core.store.load_state(id)? {
        Some(state) => state,
        None => unknown_state(core, id),
    };
    Ok(Cell::new(record, state))
}

/// Where a container is whose state is missing or damaged. A program may still run in it, which must
/// be found and not be started a second time: that is what is done with a start that was cut off.
fn unknown_state(core: &Core, id: &Id) -> StateRecord {
    let mut state = StateRecord::new("");
    if core.store.dirs().run_container(id).exists() {
        tracing::error!(
            container = id.short(),
            "container state is corrupt: if the container is running, it has no networking until it is restarted"
        );
        state.boot.clone_from(&core.boot);
    } else if !core.store.is_marked_started(id) {
        return state;
    }
    state.life.phase = Phase::Starting {
        at: core.now(),
        before: None,
        retry: false,
    };
    state
}

fn remove_stranger(path: &Path) {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    if let Err(error) = removed {
        tracing::warn!("{error}");
    }
}

async fn look(core: &Arc<Core>, cell: &Arc<Cell>) -> Found {
    let state = cell.state();
    let was_running = matches!(
        state.life.phase,
        Phase::Running { .. } | Phase::Starting { .. }
    );
    if !was_running || state.boot != core.boot {
        return Found::Nothing;
    }
    let mut adoption = adopt(core.clone(), cell.clone()).boxed();
    let found = timeout(SHIM_TIMEOUT, &mut adoption).await;
    found.unwrap_or(Found::Slow(adoption))
}

/// Waits for a slow shim in the background. Operations on its container wait too.
fn adopt_later(core: &Arc<Core>, cell: &Arc<Cell>, adoption: BoxFuture<'static, Found>) {
    let record = cell.record();
    tracing::warn!(container = %record.name, "the shim is not responding; waiting for it");
    core.volumes.hold(volumes_of(&record), cell.id());
    // No request is served yet, so the lock is free.
    let turn = cell.turn.clone().try_lock_owned();
    let (inner, cell) = (core.clone(), cell.clone());
    core.spawn("adopt a shim", async move {
        settle(&inner, &cell, adoption.await).await;
        drop(turn);
    });
}

async fn adopt(core: Arc<Core>, cell: Arc<Cell>) -> Found {
    let directory = core.store.dirs().run_container(cell.id());
    match core.runtime.adopt_when_ready(&directory).await {
        Ok(Adopted::Running(monitor)) => Found::Runs(Box::new(monitor)),
        Ok(Adopted::Exited(exit)) => Found::Ended(exit),
        Ok(Adopted::Lost) => Found::Lost,
        Err(error) => {
            let name = cell.record().name.clone();
            tracing::error!("{}", error.within(format!("reconnect to container {name}")));
            Found::Lost
        }
    }
}

async fn settle(core: &Arc<Core>, cell: &Arc<Cell>, found: Found) {
    let name = cell.record().name.clone();
    if let Err(error) = bring_up_to_date(core, cell, found).await {
        tracing::error!("{}", error.within(format!("recover container {name}")));
    }
}

async fn bring_up_to_date(core: &Arc<Core>, cell: &Arc<Cell>, found: Found) -> Result<()> {
    match (cell.phase(), found) {
        (Phase::Removing { .. }, _) => discard(core, cell).await,
        (_, Found::Slow(adoption)) => {
            adopt_later(core, cell, adoption);
            Ok(())
        }
        (phase, Found::Runs(monitor)) => {
            let run = Arc::new(Run { monitor: *monitor });
            core.volumes.hold(volumes_of(&cell.record()), cell.id());
            cell.set_run(Some(run.clone()));
            if matches!(phase, Phase::Starting { .. }) {
                let pid = run.monitor.pid();
                let actions = cell.step(Event::Started { pid }, core.now())?;
                perform(core, cell, actions).await;
            }
            crate::config::api_socket::refresh(core, cell, &run).await;
            // Whatever cannot be written on a full disk: somebody must watch it.
            let kept = keep_network(core, cell).await;
            cell.save_or_warn(&core.store, Durability::Process);
            supervise(core, cell, run);
            kept
        }
        (phase, Found::Ended(exit)) => {
            if matches!(phase, Phase::Starting { .. }) {
                cell.step(Event::Started { pid: 0 }, exit.at)?;
            }
            ended(core, cell, exit, None).await;
            Ok(())
        }
        (Phase::Running { .. }, Found::Lost) => {
            let exit = Exit {
                cpu_ns: None,
                code: 137,
                oom_killed: false,
                at: core.now(),
            };
            ended(core, cell, exit, Some(SHIM_LOST.into())).await;
            Ok(())
        }
        (Phase::Starting { .. }, Found::Lost) => {
            undo_start(core, cell).await;
            Ok(())
        }
        (phase, Found::Nothing | Found::Lost) => at_rest(core, cell, phase).await,
    }
}

/// The names of the volumes that a container mounts.
fn volumes_of(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    record.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, .. } => Some(name.as_str()),
        _ => None,
    })
}

/// The sandbox as the network layer restored it.
async fn keep_network(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let Some(sandbox) = core.net.sandbox(cell.id()) else {
        return Ok(());
    };
    if cell.state().sandbox.as_ref() != Some(&sandbox) {
        let record = cell.record();
        write_files(core, &record, Some(&sandbox), &record.effective.hostname)?;
        cell.set_sandbox(Some(sandbox));
    }
    Ok(())
}

/// The daemon was killed in the middle of a start, before the program ran.
async fn undo_start(core: &Arc<Core>, cell: &Arc<Cell>) {
    let failure = Failure {
        code: 125,
        error: Error::unavailable("the daemon exited while the container was starting"),
    };
    give_up(core, cell, failure).await;
}

/// A container that does not run: after a boot the policy is asked, otherwise its timer goes on.
async fn at_rest(core: &Arc<Core>, cell: &Arc<Cell>, phase: Phase) -> Result<()> {
    if cell.state().boot != core.boot {
        let actions = cell.step(Event::Boot, core.now())?;
        cell.forget_run();
        cell.set_boot(&core.boot);
        cell.save_or_warn(&core.store, Durability::Process);
        perform(core, cell, actions).await;
        return Ok(());
    }
    match phase {
        Phase::Restarting { .. } => {
            retry_after(core, cell.id(), cell.state().life.waited);
        }
        Phase::Exited { .. } if cell.record().spec.auto_remove => {
            // The receiver is the engine's own loop.
            let _ = core.wishes.send(ExitAction::Remove(cell.id().clone()));
        }
        _ => {}
    }
    // The end was recorded and perhaps not all was torn down.
    if core.store.dirs().run_container(cell.id()).exists() {
        tear_down(core, cell.id(), &core.cgroup_of(cell.id())).await?;
    }
    Ok(())
}

/// Removes what belongs to no container. What cannot be removed is said and left for the next time.
async fn sweep(core: &Arc<Core>, unloaded: Unloaded, sandboxes: &[Id]) {
    let loaded = core.containers.all();
    let owned: BTreeSet<Id> = loaded
        .iter()
        .map(|cell| cell.id().clone())
        .chain(unloaded.unreadable)
        .collect();
    let mut errors = Vec::new();
    for id in &unloaded.halves {
        errors.extend(sweep_half(core, id).await.err());
    }
    for id in sandboxes {
        errors.extend(namespaces::discard(core, id).await.err());
    }
    errors.extend(sweep_runs(core, &owned).await.err());
    errors.extend(sweep_namespaces(core, &owned).await.err());
    unmount_in_background(core, core.volumes.plugins.mounted());
    let inner = core.clone();
    let volumes = blocking(move || inner.volumes.put_away_unused());
    errors.extend(volumes.await.err());
    let inner = core.clone();
    let snapshots = blocking(move || {
        let strays = inner.images.snapshots()?;
        Error::all(
            strays
                .iter()
                .filter(|id| !owned.contains(id))
                .filter_map(|id| inner.images.remove_snapshot(id).err()),
        )
    });
    errors.extend(snapshots.await.err());
    if let Err(error) = Error::all(errors) {
        tracing::warn!("{}", error.within("clean up after the previous daemon"));
    }
}

async fn sweep_half(core: &Arc<Core>, id: &Id) -> Result<()> {
    let (core, id) = (core.clone(), id.clone());
    blocking(move || {
        let volumes = core.store.load_intent(&id)?;
        discard_half(&core, &id, &volumes)
    })
    .await
}

/// Run directories without a container or a sandbox: a program may still run in one.
async fn sweep_runs(core: &Arc<Core>, owned: &BTreeSet<Id>) -> Result<()> {
    let (ids, strangers) = core.store.run_containers()?;
    for path in strangers {
        remove_stranger(&path);
    }
    let mut errors = Vec::new();
    let is_stray = |id: &&Id| !owned.contains(id) && core.sandboxes.get(id).is_none();
    for id in ids.iter().filter(is_stray) {
        let directory = core.store.dirs().run_container(id);
        if let Ok(Adopted::Running(monitor)) = core.runtime.adopt(&directory).await {
            let _ = monitor.signal(orc_runtime::signal::KILL);
            monitor.wait().await;
        }
        errors.extend(tear_down(core, id, &core.cgroup_of(id)).await.err());
    }
    Error::all(errors)
}

/// Pinned namespaces of containers that do not run, and of nobody.
async fn sweep_namespaces(core: &Arc<Core>, owned: &BTreeSet<Id>) -> Result<()> {
    let mut errors = Vec::new();
    for path in fs::list(&core.store.dirs().namespaces())? {
        let id = path
            .file_name()
            .and_then(|name| name.to_str()?.parse::<Id>().ok());
        let Some(id) = id else { continue };
        let used = match core.containers.get(&id) {
            Some(cell) => !cell.phase().is_at_rest(),
            None => owned.contains(&id) || core.sandboxes.get(&id).is_some(),
        };
        if !used {
            errors.extend(core.net.remove_namespace(&id).await.err());
        }
    }
    Error::all(errors)
}
