//! Ends containers, freezes them, and sends them signals.

use std::sync::Arc;
use std::time::Duration;

use orc_base::failpoint::failpoint;
use orc_base::fs::Durability;
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::RestartPolicy;
use orc_host::stop::StopOptions;
use orc_host::stream::STOP_TIMEOUT;
use orc_runtime::signal;

use crate::container::cell::{Cell, Run};
use crate::container::lifecycle::{Action, Event, Phase};
use crate::container::start::activate;
use crate::container::{restart_marker, schedule};
use crate::core::{Core, blocking};

/// How long the kernel may take to end what was killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks a container to end, and kills it when it does not in time.
pub(crate) async fn stop(core: &Arc<Core>, cell: &Arc<Cell>, how: &StopOptions) -> Result<()> {
    let _turn = cell.turn.lock().await;
    let was_scheduled = schedule::suspend(core, cell).await?;
    match end(core, cell, how).await {
        Err(error) if was_scheduled && error.kind() == Kind::Unchanged => {}
        ended => ended?,
    }
    core.say(cell, "stop", &[]);
    Ok(())
}

/// Stops a container when it runs, and starts it.
pub(crate) async fn restart(core: &Arc<Core>, cell: &Arc<Cell>, how: &StopOptions) -> Result<()> {
    let _turn = cell.turn.lock().await;
    // Who keeps a sandbox replaces what has ended in it: to them this one runs throughout.
    let is_kept = cell.record().sandbox.is_some();
    cell.bridge(is_kept.then(|| cell.phase()));
    let restarted = end_and_launch(core, cell, how).await;
    cell.bridge(None);
    match restarted {
        Ok(()) => core.say(cell, "restart", &[]),
        Err(_) if is_kept && cell.run().is_none() => core.say(cell, "die", &[]),
        Err(_) => {}
    }
    restarted
}

/// Stops a container if it runs, and starts it. The caller holds its turn.
pub(crate) async fn end_and_launch(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    how: &StopOptions,
) -> Result<()> {
    match end(core, cell, how).await {
        Ok(()) => core.say(cell, "stop", &[]),
        Err(error) if error.kind() == Kind::Unchanged => {}
        Err(error) => return Err(error),
    }
    activate(core, cell).await
}

/// Ends a container in the caller's turn. `Unchanged` when it does not run.
async fn end(core: &Arc<Core>, cell: &Arc<Cell>, how: &StopOptions) -> Result<()> {
    let record = cell.record();
    // Read before anything is remembered: what is no signal changes nothing.
    let asked = how.signal.as_deref().filter(|text| !text.is_empty());
    let number = signal::parse(asked.unwrap_or(&record.effective.stop_signal))?;
    let within = || format!("container {}", record.name);
    cell.step(Event::Stop, core.now()).context(within)?;
    let (recorded, stopped) = tokio::join!(
        biased;
        record_stop(core, cell),
        terminate(core, cell, number, how.timeout)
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
pub(crate) async fn for_shutdown(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let number = signal::parse(&cell.record().effective.stop_signal)?;
    terminate(core, cell, number, None).await
}

/// Sends the stop signal, and SIGKILL after the grace period.
async fn terminate(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    number: i32,
    timeout: Option<Duration>,
) -> Result<()> {
    let Some(run) = cell.run() else {
        // It waited for its restart.
        return Ok(());
    };
    let patience = timeout
        .or(cell.record().spec.stop_timeout)
        .unwrap_or(STOP_TIMEOUT);
    send(core, cell, &run, number).await?;
    let ended = cell.until(|pulse| !pulse.running);
    if tokio::time::timeout(patience, ended).await.is_err() {
        kill(core, cell, &run).await?;
    }
    cell.until_settled().await;
    Ok(())
}

/// Records a manual stop, which the restart policy must respect after a power cut too.
async fn record_stop(core: &Arc<Core>, cell: &Cell) -> Result<()> {
    cell.save(&core.store, Durability::Process)?;
    failpoint("stop", "recorded");
    restart_marker::clear(core, cell).await
}

/// Remembers that someone wants it to end. A full disk must not keep it from being killed.
async fn by_hand(core: &Arc<Core>, cell: &Cell) -> Result<()> {
    cell.step(Event::Stop, core.now())?;
    if let Err(error) = record_stop(core, cell).await {
        tracing::error!(%error, container = cell.id().short(), "cannot save the container's stopped state");
    }
    Ok(())
}

/// Kills a container and waits until it is gone.
async fn kill(core: &Arc<Core>, cell: &Arc<Cell>, run: &Run) -> Result<()> {
    send(core, cell, run, signal::KILL).await?;
    let ended = cell.until(|pulse| !pulse.running);
    match tokio::time::timeout(KILL_TIMEOUT, ended).await {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::timeout(format!(
            "container {} did not exit within {}s of SIGKILL: it may be blocked on disk I/O",
            cell.record().name,
            KILL_TIMEOUT.as_secs()
        ))),
    }
}

/// Sends a signal to the first process; one that has ended meanwhile is fine. A frozen container is
/// thawed by what is to end it: signals do not reach frozen processes.
async fn send(core: &Arc<Core>, cell: &Arc<Cell>, run: &Run, number: i32) -> Result<()> {
    let name = signal::name(number).unwrap_or_else(|| number.to_string());
    match run.monitor.signal(number) {
        Err(error) if error.kind() == Kind::NotFound => {}
        other => other.context(|| format!("send {name} to container {}", cell.record().name))?,
    }
    core.say(cell, "kill", &[("signal", number.to_string())]);
    if matches!(cell.phase(), Phase::Running { paused: true, .. }) {
        thaw(core, cell).await?;
    }
    Ok(())
}

/// Sends a signal for someone. It does not wait for its turn: a container that does not stop must be
/// killable.
pub(crate) async fn signal(core: &Arc<Core>, cell: &Arc<Cell>, text: Option<&str>) -> Result<()> {
    let number = signal::parse(text.filter(|text| !text.is_empty()).unwrap_or("KILL"))?;
    let stop = signal::parse(&cell.record().effective.stop_signal)?;
    let is_final = number == signal::KILL || number == stop;
    if is_final && matches!(cell.phase(), Phase::Restarting { .. }) {
        // The pending restart may begin at any moment, and is then killed too.
        kill_now(core, cell).await?;
        let _turn = cell.turn.lock().await;
        return kill_now(core, cell).await;
    }
    let run = cell.running()?;
    if is_final {
        match by_hand(core, cell).await {
            Err(error) if error.kind() == Kind::Unchanged => {}
            other => other?,
        }
    }
    match number {
        signal::KILL => kill(core, cell, &run).await,
        _ => send_plain(core, cell, &run, number),
    }
}

fn send_plain(core: &Core, cell: &Cell, run: &Run, number: i32) -> Result<()> {
    run.monitor
        .signal(number)
        .map_err(|error| match error.kind() {
            Kind::NotFound => not_running(cell),
            _ => error,
        })?;
    core.say(cell, "kill", &[("signal", number.to_string())]);
    Ok(())
}

/// Kills a container for its removal, whoever's turn it is.
pub(crate) async fn kill_now(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    match by_hand(core, cell).await {
        Err(error) if error.kind() == Kind::Unchanged => return Ok(()),
        other => other?,
    }
    match cell.run() {
        Some(run) => kill(core, cell, &run).await,
        None => Ok(()),
    }
}

/// Freezes all processes of a container.
pub(crate) async fn pause(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let _turn = cell.turn.lock().await;
    // Decided first, so that a container that is paused is not touched.
    let actions = step_freezer(core, cell, Event::Pause)?;
    if let Err(error) = set_frozen(core, cell, true).await {
        let _ = cell.step(Event::Unpause, core.now());
        return Err(error);
    }
    cell.save_or_warn(&core.store, Durability::Process);
    crate::container::actions::perform(core, cell, actions).await;
    Ok(())
}

/// Thaws what [`pause`] froze.
pub(crate) async fn unpause(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let _turn = cell.turn.lock().await;
    thaw(core, cell).await
}

async fn thaw(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let actions = step_freezer(core, cell, Event::Unpause)?;
    set_frozen(core, cell, false).await?;
    cell.save_or_warn(&core.store, Durability::Process);
    crate::container::actions::perform(core, cell, actions).await;
    Ok(())
}

/// Makes a pause or unpause step. Clients search the refusal for `is not paused` and the like.
fn step_freezer(core: &Core, cell: &Cell, event: Event) -> Result<Vec<Action>> {
    if matches!(cell.phase(), Phase::Removing { .. }) {
        return Err(not_running(cell));
    }
    cell.step(event, core.now()).map_err(|error| {
        Error::new(
            error.kind(),
            format!("container {} is {error}", cell.record().name),
        )
    })
}

/// If the container exits meanwhile, its cgroup can disappear before the daemon hears of the exit.
async fn set_frozen(core: &Core, cell: &Cell, frozen: bool) -> Result<()> {
    let group = core.runtime.cgroup(&core.cgroup_of(cell.id()))?;
    let (exited, name) = (not_running(cell), cell.record().name.clone());
    blocking(move || {
        let result = if frozen { group.freeze() } else { group.thaw() };
        result.map_err(|error| {
            if error.kind() != orc_base::Kind::Unsupported
                && group.processes().unwrap_or_default().is_empty()
            {
                exited
            } else {
                error.within(format!("container {name}"))
            }
        })
    })
    .await
}

fn not_running(cell: &Cell) -> Error {
    Error::conflict(format!("container {} is not running", cell.record().name))
}
