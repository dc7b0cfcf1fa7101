//! Stops, kills, pauses and signals containers.

use std::sync::Arc;
use std::time::Duration;

use orc_base::failpoint::failpoint;
use orc_base::fs::Durability;
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::RestartPolicy;
use orc_host::container::stop::StopOptions;
use orc_host::stream::STOP_TIMEOUT;
use orc_runtime::{Process, signal};

use crate::container::dependencies::service_of;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::{Action, Event, Phase};
use crate::container::start::activate;
use crate::container::{restart_marker, schedule, stalls};
use crate::core::{Core, blocking};

/// How long to wait for a container to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops a container gracefully, and kills it after the grace period.
pub(crate) async fn stop(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &StopOptions,
) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    let was_scheduled = schedule::suspend(core, container).await?;
    match stop_locked(core, container, options).await {
        Err(error) if was_scheduled && error.kind() == Kind::Unchanged => {}
        result => result?,
    }
    core.emit(container, "stop", &[]);
    Ok(())
}

/// Stops a container if it is running, then starts it.
pub(crate) async fn restart(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &StopOptions,
) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    // The node agent replaces exited containers of a sandbox, so this one must appear to run throughout.
    let in_sandbox = container.record().sandbox.is_some();
    container.set_phase_override(in_sandbox.then(|| container.phase()));
    let restarted = restart_locked(core, container, options).await;
    container.set_phase_override(None);
    match restarted {
        Ok(()) => core.emit(container, "restart", &[]),
        Err(_) if in_sandbox && container.run().is_none() => core.emit(container, "die", &[]),
        Err(_) => {}
    }
    restarted
}

/// Stops a container if it is running, then starts it. The caller must hold the operation lock.
pub(crate) async fn restart_locked(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &StopOptions,
) -> Result<()> {
    match stop_locked(core, container, options).await {
        Ok(()) => core.emit(container, "stop", &[]),
        Err(error) if error.kind() == Kind::Unchanged => {}
        Err(error) => return Err(error),
    }
    activate(core, container).await
}

/// Stops a container. Fails with `Unchanged` if it is not running. The caller must hold the operation lock.
async fn stop_locked(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    options: &StopOptions,
) -> Result<()> {
    let record = container.record();
    // Parse first, so that an invalid signal changes no state.
    let requested = options.signal.as_deref().filter(|text| !text.is_empty());
    let number = signal::parse(requested.unwrap_or(&record.effective.stop_signal))?;
    let context = || format!("container {}", record.name);
    container
        .transition(Event::Stop, core.now())
        .context(context)?;
    let (recorded, stopped) = tokio::join!(
        biased;
        record_stop(core, container),
        terminate(core, container, number, options.timeout)
    );
    stopped?;
    match recorded {
        Err(error) if record.spec.restart != RestartPolicy::No => Err(error.within(format!(
            "container {} has stopped, but may start again when the daemon restarts",
            record.name
        ))),
        _ => Ok(()),
    }
}

/// Stops a container without marking it as stopped by the user.
pub(crate) async fn stop_keeping_policy(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
) -> Result<()> {
    let number = signal::parse(&container.record().effective.stop_signal)?;
    terminate(core, container, number, None).await
}

/// Sends the stop signal, and SIGKILL after the grace period.
async fn terminate(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    number: i32,
    timeout: Option<Duration>,
) -> Result<()> {
    let Some(process) = stalls::first_process(core, container) else {
        // The container was waiting to be restarted.
        return Ok(());
    };
    let grace_period = timeout
        .or(container.record().spec.stop_timeout)
        .unwrap_or(STOP_TIMEOUT);
    if has_other_replica(core, container) {
        // A failure must not prevent the stop.
        let _ = core.net.mark_stopping(container.id()).await;
    }
    send_and_unpause(core, container, &process, number).await?;
    if !stalls::wait_for_exit(core, container, &process, grace_period).await? {
        kill(core, container, &process).await?;
    }
    container.wait_for_teardown().await;
    Ok(())
}

/// Whether another container of the same Compose service is running.
fn has_other_replica(core: &Core, container: &ContainerHandle) -> bool {
    let record = container.record();
    let service = service_of(&record);
    service.is_some()
        && core.containers.all().iter().any(|other| {
            other.id() != container.id()
                && service_of(&other.record()) == service
                && other.run().is_some()
        })
}

/// Persists a manual stop, which the restart policy must respect even after a power failure.
async fn record_stop(core: &Arc<Core>, container: &ContainerHandle) -> Result<()> {
    container.save(&core.store, Durability::Process)?;
    failpoint("stop", "recorded");
    restart_marker::clear(core, container).await
}

/// Marks the container as manually stopped. A failed save is only logged, because a full disk must not
/// prevent a kill.
async fn mark_manually_stopped(core: &Arc<Core>, container: &ContainerHandle) -> Result<()> {
    container.transition(Event::Stop, core.now())?;
    if let Err(error) = record_stop(core, container).await {
        tracing::error!(%error, container = container.id().short(), "cannot save the container's stopped state");
    }
    Ok(())
}

/// Sends SIGKILL and waits for the container to exit.
async fn kill(core: &Arc<Core>, container: &Arc<ContainerHandle>, process: &Process) -> Result<()> {
    send_and_unpause(core, container, process, signal::KILL).await?;
    if stalls::wait_for_exit(core, container, process, KILL_TIMEOUT).await? {
        return Ok(());
    }
    Err(Error::timeout(format!(
        "container {} did not exit within {}s of SIGKILL: it may be blocked on disk I/O",
        container.record().name,
        KILL_TIMEOUT.as_secs()
    )))
}

/// Sends a signal to the init process, ignoring one that has already exited. A paused container is unpaused,
/// because frozen processes do not handle signals.
async fn send_and_unpause(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    process: &Process,
    number: i32,
) -> Result<()> {
    let name = signal::name(number).unwrap_or_else(|| number.to_string());
    match process.signal(number) {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => {
            other.context(|| format!("send {name} to container {}", container.record().name))?;
        }
    }
    core.emit(container, "kill", &[("signal", number.to_string())]);
    if matches!(container.phase(), Phase::Running { paused: true, .. }) {
        thaw(core, container).await?;
    }
    Ok(())
}

/// Sends a signal at a client's request. It does not wait for the operation lock, so that a container can be
/// killed while a stop is pending.
pub(crate) async fn signal(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    text: Option<&str>,
) -> Result<()> {
    let number = signal::parse(text.filter(|text| !text.is_empty()).unwrap_or("KILL"))?;
    let stop_signal = signal::parse(&container.record().effective.stop_signal)?;
    let is_terminating = number == signal::KILL || number == stop_signal;
    if matches!(container.phase(), Phase::Restarting { .. }) {
        if !is_terminating {
            return Ok(());
        }
        // The pending restart may begin at any moment, in which case it is killed too.
        kill_now(core, container).await?;
        let _guard = container.op_lock.lock().await;
        return kill_now(core, container).await;
    }
    let process = match stalls::first_process(core, container) {
        Some(process) => process,
        None => container.require_running()?.shim.process(),
    };
    if is_terminating {
        match mark_manually_stopped(core, container).await {
            Err(error) if error.kind() == Kind::Unchanged => {}
            other => other?,
        }
    }
    match number {
        signal::KILL => kill(core, container, &process).await,
        _ => send_signal(core, container, &process, number),
    }
}

fn send_signal(
    core: &Core,
    container: &ContainerHandle,
    process: &Process,
    number: i32,
) -> Result<()> {
    process.signal(number).map_err(|error| match error.kind() {
        Kind::NotFound => not_running(container),
        _ => error,
    })?;
    core.emit(container, "kill", &[("signal", number.to_string())]);
    Ok(())
}

/// Kills a container without taking the operation lock, as for a forced removal.
pub(crate) async fn kill_now(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    match mark_manually_stopped(core, container).await {
        Err(error) if error.kind() == Kind::Unchanged => return Ok(()),
        other => other?,
    }
    match stalls::first_process(core, container) {
        Some(process) => kill(core, container, &process).await,
        None => Ok(()),
    }
}

/// Freezes all processes of a container.
pub(crate) async fn pause(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    // Apply the transition first, so that an already paused container is left alone.
    let actions = transition_paused(core, container, Event::Pause)?;
    if let Err(error) = set_frozen(core, container, true).await {
        let _ = container.transition(Event::Unpause, core.now());
        return Err(error);
    }
    container.save_or_warn(&core.store, Durability::Process);
    crate::container::actions::perform(core, container, actions).await;
    Ok(())
}

pub(crate) async fn unpause(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    thaw(core, container).await
}

async fn thaw(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let actions = transition_paused(core, container, Event::Unpause)?;
    if let Err(error) = set_frozen(core, container, false).await {
        // Unless the container has exited, it is still frozen, and only a paused one can be unpaused again.
        if error.kind() != Kind::Conflict {
            let _ = container.transition(Event::Pause, core.now());
        }
        return Err(error);
    }
    container.save_or_warn(&core.store, Durability::Process);
    crate::container::actions::perform(core, container, actions).await;
    Ok(())
}

/// Applies a pause or unpause event. Clients match the error against text such as `is not paused`.
fn transition_paused(
    core: &Core,
    container: &ContainerHandle,
    event: Event,
) -> Result<Vec<Action>> {
    if matches!(container.phase(), Phase::Removing { .. }) {
        return Err(not_running(container));
    }
    container.transition(event, core.now()).map_err(|error| {
        Error::new(
            error.kind(),
            format!("container {} is {error}", container.record().name),
        )
    })
}

/// If the container exits meanwhile, its cgroup can disappear before the daemon learns of the exit.
async fn set_frozen(core: &Core, container: &ContainerHandle, frozen: bool) -> Result<()> {
    let cgroup = core.runtime.cgroup(&core.cgroup_of(container.id()))?;
    let (exited, name) = (not_running(container), container.record().name.clone());
    blocking(move || {
        let result = if frozen {
            cgroup.freeze()
        } else {
            cgroup.thaw()
        };
        result.map_err(|error| {
            if error.kind() != orc_base::Kind::Unsupported
                && cgroup.processes().unwrap_or_default().is_empty()
            {
                exited
            } else {
                error.within(format!("container {name}"))
            }
        })
    })
    .await
}

fn not_running(container: &ContainerHandle) -> Error {
    Error::conflict(format!(
        "container {} is not running",
        container.record().name
    ))
}
