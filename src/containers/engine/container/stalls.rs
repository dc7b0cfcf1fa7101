//! Deals with a shim that has stalled. It is reported, and killed only when its container is to stop, because a
//! container does not survive its shim.

use std::time::Duration;

use orc_base::duty::Problem;
use orc_base::{Error, Result};
use orc_runtime::{Process, ShimPing, signal};
use tokio::time::{sleep, timeout};

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::core::Core;

const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a shim may take to answer, or to report an exit.
const SHIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Pings a container's shim until the future is dropped, and reports it or its helpers while they do not respond.
pub(crate) async fn watch(core: &Core, container: &ContainerHandle) -> ! {
    let mut helper_problem = None;
    loop {
        sleep(PING_INTERVAL).await;
        // A lack of descriptors, for example, is not the shim's fault.
        let Ok(Some(ping)) = ping(core, container) else {
            continue;
        };
        if timeout(SHIM_TIMEOUT, ping.answered()).await.is_err() {
            let _problem = report(container, "the shim", Some(ping.pid()));
            ping.answered().await;
        }
        let helper = container
            .run()
            .and_then(|run| ping.stopped_helper(run.shim.pid()));
        if let Some((name, pid)) = helper {
            let process = format!("the helper {name}");
            helper_problem.get_or_insert_with(|| report(container, &process, Some(pid)));
        } else {
            helper_problem = None;
        }
    }
}

/// Reports a shim that has not answered this daemon yet.
pub(crate) fn report_unadopted(core: &Core, container: &ContainerHandle) -> Problem {
    let ping = ping(core, container).ok().flatten();
    report(container, "the shim", ping.map(|ping| ping.pid()))
}

fn report(container: &ContainerHandle, process: &str, pid: Option<i32>) -> Problem {
    let name = &container.record().name;
    let pid = pid
        .map(|pid| format!(" (process {pid})"))
        .unwrap_or_default();
    let error = Error::timeout(format!(
        "{process} of container {name}{pid} is not responding: `orc restart {name}` replaces it"
    ));
    Problem::raise("shim", name, error)
}

/// The first process of a running container, even if its shim has not answered this daemon yet.
pub(crate) fn first_process(core: &Core, container: &ContainerHandle) -> Option<Process> {
    if let Some(run) = container.run() {
        return Some(run.shim.process());
    }
    let Phase::Running { pid, .. } = container.phase() else {
        return None;
    };
    ping(core, container).ok()??.child(pid)
}

/// Waits for the exit of a container that was told to stop, and returns false if its process outlives `limit`. A shim
/// that does not report the exit is killed.
pub(crate) async fn wait_for_exit(
    core: &Core,
    container: &ContainerHandle,
    process: &Process,
    limit: Duration,
) -> Result<bool> {
    // The count tells this run from the next, whose shim must not be killed.
    let exit_count = container.wait_state().exit_count;
    let reported = || container.wait_until(|state| !state.running || state.exit_count > exit_count);
    tokio::select! {
        biased;
        _ = reported() => return Ok(true),
        Ok(()) = process.exited() => {}
        () = sleep(limit) => return Ok(false),
    }
    if timeout(SHIM_TIMEOUT, reported()).await.is_ok() {
        return Ok(true);
    }
    let name = container.record().name.clone();
    tracing::warn!(container = %name, "the shim does not report the exit; killing it");
    if let Some(ping) = ping(core, container)? {
        ping.process()?.signal(signal::KILL)?;
    }
    match timeout(SHIM_TIMEOUT, reported()).await {
        Ok(_) => Ok(true),
        Err(_) => Err(Error::timeout(format!(
            "container {name} has exited, but its shim is not responding, even to SIGKILL: it may be blocked on disk I/O"
        ))),
    }
}

fn ping(core: &Core, container: &ContainerHandle) -> Result<Option<ShimPing>> {
    ShimPing::send(&core.store.dirs().run_container(container.id()))
}
