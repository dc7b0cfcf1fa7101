//! Recovery at daemon startup: adopts running containers, processes exits that happened meanwhile, and
//! removes orphaned resources.
//!
//! It observes the records and the kernel once, in parallel, and then acts. Recovery is itself crash-safe,
//! because the next daemon repeats every step.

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
use crate::container::create::remove_partial;
use crate::container::handle::{ContainerHandle, Run};
use crate::container::lifecycle::{Event, Phase};
use crate::container::remove::finish_removal;
use crate::container::start::{StartFailure, abort_start, write_etc_files};
use crate::container::supervise::{SHIM_LOST, handle_exit, supervise};
use crate::container::{schedule, stalls};
use crate::core::{Core, DeferredAction, blocking};
use crate::sandbox::namespaces;
use crate::state::records::{ContainerRecord, StateRecord};
use crate::volume::lease::unmount_in_background;

/// How long startup waits for a shim. A slower one is adopted in the background when it responds.
const SHIM_TIMEOUT: Duration = Duration::from_secs(2);

/// The observed state of a container's process at startup.
enum Observed {
    /// The container was not running, or the host has rebooted.
    NotRunning,
    Running(Box<orc_runtime::ShimHandle>),
    Exited(Exit),
    Lost,
    /// The shim is alive but has not responded yet.
    Pending(BoxFuture<'static, Observed>),
}

/// Loads the records and reconciles them with the kernel's state.
pub(crate) async fn recover(core: &Arc<Core>) -> Result<()> {
    let unloaded = load(core)?;
    let containers = core.containers.all();
    let observed = join_all(containers.iter().map(|container| observe(core, container))).await;
    let leftover_sandboxes = namespaces::adopt_all(core)?;
    let running: Vec<_> = containers
        .iter()
        .zip(&observed)
        .filter(|(_, observed)| matches!(observed, Observed::Running(_) | Observed::Pending(_)))
        .filter_map(|(container, _)| container.state().sandbox)
        .collect();
    let sandboxes = core.sandboxes.models().into_iter().chain(running);
    core.net
        .restore(core.networks.models(), sandboxes.collect())
        .await
        .context(|| "restore networks")?;
    core.networks.ensure_default(&core.net, core.now()).await?;
    join_all(
        containers
            .iter()
            .zip(observed)
            .map(|(container, observed)| reconcile(core, container, observed)),
    )
    .await;
    for container in &containers {
        schedule::restore(core, container);
    }
    remove_orphans(core, unloaded, &leftover_sandboxes).await;
    Ok(())
}

/// Containers that exist on disk but were not loaded.
struct Unloaded {
    /// Their creation never completed.
    incomplete: Vec<Id>,
    /// Their records cannot be read. Their files and processes are left alone.
    unreadable: Vec<Id>,
}

fn load(core: &Core) -> Result<Unloaded> {
    let (ids, unknown_paths) = core.store.containers()?;
    for path in unknown_paths {
        // Only hidden entries are the daemon's. Any other may be a user's copy of a container directory.
        if path
            .file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with('.'))
        {
            remove_unknown_path(&path);
        }
    }
    let mut unloaded = Unloaded {
        incomplete: Vec::new(),
        unreadable: Vec::new(),
    };
    for id in ids {
        if !core.store.is_complete(&id) {
            unloaded.incomplete.push(id);
            continue;
        }
        fs::remove_leftovers(&core.store.dirs().container(&id))?;
        match load_container(core, &id) {
            Ok(container) => core.containers.insert(Arc::new(container)),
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

fn load_container(core: &Core, id: &Id) -> Result<ContainerHandle> {
    let record = core.store.load_container(id)?;
    core.store.mark_created(id);
    let state = match core.store.load_state(id)? {
        Some(state) => state,
        None => fallback_state(core, id),
    };
    Ok(ContainerHandle::new(record, state))
}

/// The state to assume if a container's state file is missing or damaged. Its process may still be running,
/// and must be adopted rather than started twice, so it is treated as an interrupted start.
fn fallback_state(core: &Core, id: &Id) -> StateRecord {
    let mut state = StateRecord::new("");
    if core.store.dirs().run_container(id).exists() {
        tracing::error!(
            container = id.short(),
            "container state is corrupt: if the container is running, it has no networking until it is restarted"
        );
        state.boot.clone_from(&core.boot_id);
    } else if !core.store.is_marked_started(id) {
        return state;
    }
    state.lifecycle.phase = Phase::Starting {
        at: core.now(),
        last_exit: None,
        retry: false,
    };
    state
}

fn remove_unknown_path(path: &Path) {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    if let Err(error) = removed {
        tracing::warn!("{error}");
    }
}

async fn observe(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Observed {
    let state = container.state();
    if !state.lifecycle.phase.may_have_process() || state.boot != core.boot_id {
        return Observed::NotRunning;
    }
    let mut adoption = adopt(core.clone(), container.clone()).boxed();
    let observed = timeout(SHIM_TIMEOUT, &mut adoption).await;
    observed.unwrap_or(Observed::Pending(adoption))
}

/// Waits for a slow shim in the background. Its container can be stopped meanwhile, unless it is still starting.
fn adopt_later(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    adoption: BoxFuture<'static, Observed>,
) {
    let record = container.record();
    let problem = stalls::report_unadopted(core, container);
    core.volumes
        .adopt_mounts(volume_names(&record), container.id());
    // No requests are served yet, so the lock is free.
    let guard =
        (!container.phase().is_running()).then(|| container.op_lock.clone().try_lock_owned());
    let (inner, container) = (core.clone(), container.clone());
    core.spawn("adopt a shim", async move {
        reconcile(&inner, &container, adoption.await).await;
        drop((guard, problem));
    });
}

async fn adopt(core: Arc<Core>, container: Arc<ContainerHandle>) -> Observed {
    let directory = core.store.dirs().run_container(container.id());
    match core.runtime.adopt_when_ready(&directory).await {
        Ok(Adopted::Running(shim)) => Observed::Running(Box::new(shim)),
        Ok(Adopted::Exited(exit)) => Observed::Exited(exit),
        Ok(Adopted::Lost) => Observed::Lost,
        Err(error) => {
            let name = container.record().name.clone();
            tracing::error!("{}", error.within(format!("reconnect to container {name}")));
            Observed::Lost
        }
    }
}

async fn reconcile(core: &Arc<Core>, container: &Arc<ContainerHandle>, observed: Observed) {
    let name = container.record().name.clone();
    if let Err(error) = try_reconcile(core, container, observed).await {
        tracing::error!("{}", error.within(format!("recover container {name}")));
    }
}

async fn try_reconcile(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    observed: Observed,
) -> Result<()> {
    match (container.phase(), observed) {
        (Phase::Removing { .. }, _) => finish_removal(core, container).await,
        (_, Observed::Pending(adoption)) => {
            adopt_later(core, container, adoption);
            Ok(())
        }
        (phase, Observed::Running(shim)) => {
            let run = Arc::new(Run { shim: *shim });
            core.volumes
                .adopt_mounts(volume_names(&container.record()), container.id());
            container.set_run(Some(run.clone()));
            if matches!(phase, Phase::Starting { .. }) {
                let pid = run.shim.pid();
                let actions = container.transition(Event::Started { pid }, core.now())?;
                perform(core, container, actions).await;
            }
            if let Err(error) = crate::volume::freeze::recover(core, container) {
                tracing::error!(%error, container = %container.record().name, "cannot thaw the container");
            }
            crate::config::api_socket::refresh(core, container, &run).await;
            // The container must be supervised even if these writes fail, as on a full disk.
            let synced = sync_network(core, container).await;
            container.save_or_warn(&core.store, Durability::Process);
            supervise(core, container, run);
            synced
        }
        (phase, Observed::Exited(exit)) => {
            if matches!(phase, Phase::Starting { .. }) {
                container.transition(Event::Started { pid: 0 }, exit.at)?;
            }
            handle_exit(core, container, exit, None).await;
            Ok(())
        }
        (Phase::Running { .. }, Observed::Lost) => {
            let exit = Exit {
                cpu_ns: None,
                code: 137,
                oom_killed: false,
                at: core.now(),
            };
            handle_exit(core, container, exit, Some(SHIM_LOST.into())).await;
            Ok(())
        }
        (Phase::Starting { .. }, Observed::Lost) => {
            undo_start(core, container).await;
            Ok(())
        }
        (phase, Observed::NotRunning | Observed::Lost) => {
            recover_stopped(core, container, phase).await
        }
    }
}

/// The names of the volumes that a container mounts.
fn volume_names(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    record.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { name, .. } => Some(name.as_str()),
        _ => None,
    })
}

/// Updates the container's state and `/etc` files to match the restored network sandbox.
async fn sync_network(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let Some(sandbox) = core.net.sandbox(container.id()) else {
        return Ok(());
    };
    if container.state().sandbox.as_ref() != Some(&sandbox) {
        let record = container.record();
        write_etc_files(core, &record, Some(&sandbox), &record.effective.hostname)?;
        container.set_sandbox(Some(sandbox));
    }
    Ok(())
}

/// Rolls back a start that the previous daemon left unfinished before the process ran.
async fn undo_start(core: &Arc<Core>, container: &Arc<ContainerHandle>) {
    let failure = StartFailure {
        code: 125,
        error: Error::unavailable("the daemon exited while the container was starting"),
    };
    abort_start(core, container, failure).await;
}

/// Recovers a container that is not running. After a reboot its restart policy applies; otherwise a pending
/// restart or auto-removal is resumed.
async fn recover_stopped(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    phase: Phase,
) -> Result<()> {
    if container.state().boot != core.boot_id {
        let actions = container.transition(Event::Boot, core.now())?;
        container.clear_run();
        container.set_boot_id(&core.boot_id);
        container.save_or_warn(&core.store, Durability::Process);
        perform(core, container, actions).await;
        return Ok(());
    }
    match phase {
        Phase::Restarting { .. } => {
            retry_after(core, container.id(), container.state().lifecycle.last_delay);
        }
        Phase::Exited { .. } if container.record().spec.auto_remove => {
            // The receiver is the engine's own loop, so the send cannot fail.
            let _ = core
                .deferred
                .send(DeferredAction::Remove(container.id().clone()));
        }
        _ => {}
    }
    // The exit was recorded, but the teardown may be incomplete.
    if core.store.dirs().run_container(container.id()).exists() {
        tear_down(core, container.id(), &core.cgroup_of(container.id())).await?;
    }
    Ok(())
}

/// Removes resources that belong to no container. Failures are logged and left for the next startup.
async fn remove_orphans(core: &Arc<Core>, unloaded: Unloaded, sandboxes: &[Id]) {
    let loaded = core.containers.all();
    let owned: BTreeSet<Id> = loaded
        .iter()
        .map(|container| container.id().clone())
        .chain(unloaded.unreadable)
        .collect();
    let mut errors = Vec::new();
    for id in &unloaded.incomplete {
        errors.extend(remove_incomplete(core, id).await.err());
    }
    for id in sandboxes {
        errors.extend(namespaces::tear_down(core, id).await.err());
    }
    errors.extend(remove_orphaned_run_dirs(core, &owned).await.err());
    errors.extend(remove_orphaned_namespaces(core, &owned).await.err());
    unmount_in_background(core, core.volumes.plugins.mounted());
    let inner = core.clone();
    let volumes = blocking(move || inner.volumes.local.unmount_unused());
    errors.extend(volumes.await.err());
    let inner = core.clone();
    let snapshots = blocking(move || {
        let snapshot_ids = inner.images.snapshots()?;
        Error::all(
            snapshot_ids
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

async fn remove_incomplete(core: &Arc<Core>, id: &Id) -> Result<()> {
    let (core, id) = (core.clone(), id.clone());
    blocking(move || {
        let volumes = core.store.load_intent(&id)?;
        remove_partial(&core, &id, &volumes)
    })
    .await
}

/// Removes run directories that belong to no container or sandbox, killing any process that still runs in
/// them.
async fn remove_orphaned_run_dirs(core: &Arc<Core>, owned: &BTreeSet<Id>) -> Result<()> {
    let (ids, unknown_paths) = core.store.run_dirs()?;
    for path in unknown_paths {
        remove_unknown_path(&path);
    }
    let mut errors = Vec::new();
    let is_orphan = |id: &&Id| !owned.contains(id) && core.sandboxes.get(id).is_none();
    for id in ids.iter().filter(is_orphan) {
        let directory = core.store.dirs().run_container(id);
        if let Ok(Adopted::Running(shim)) = core.runtime.adopt(&directory).await {
            let _ = shim.signal(orc_runtime::signal::KILL);
            shim.wait().await;
        }
        errors.extend(tear_down(core, id, &core.cgroup_of(id)).await.err());
    }
    Error::all(errors)
}

/// Removes the pinned namespaces of stopped or unknown containers.
async fn remove_orphaned_namespaces(core: &Arc<Core>, owned: &BTreeSet<Id>) -> Result<()> {
    let mut errors = Vec::new();
    for path in fs::list(&core.store.dirs().namespaces())? {
        let id = path
            .file_name()
            .and_then(|name| name.to_str()?.parse::<Id>().ok());
        let Some(id) = id else { continue };
        let used = match core.containers.get(&id) {
            Some(container) => !container.phase().is_stopped(),
            None => owned.contains(&id) || core.sandboxes.get(&id).is_some(),
        };
        if !used {
            errors.extend(core.net.remove_namespace(&id).await.err());
        }
    }
    Error::all(errors)
}
