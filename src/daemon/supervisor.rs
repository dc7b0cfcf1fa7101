//! The parent of an auto-started daemon. It does a service manager's job: it gives the daemon a
//! process state that does not depend on the command that started it, and restarts it after a crash.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use orc_base::dirs::Dirs;
use orc_base::{Context, Result};
use orc_membership::lock;
use orc_runtime::cgroup::{Cgroup, Layout};
use rustix::process::{Pid, Signal};
use tokio::signal::unix::{SignalKind, signal};

use crate::daemon::config::{self, Config};
use crate::daemon::memory::TUNABLES;
use crate::daemon::process::EXIT_LOCKED;
use crate::daemon::systemd::{self, ContainersUnit, RUNTIME_CGROUP};

const RESTART_DELAY: Duration = Duration::from_millis(100);
/// The supervisor gives up after this many runs in a row that were shorter than [`MIN_STABLE_UPTIME`].
const MAX_QUICK_FAILURES: u32 = 30;
const MIN_STABLE_UPTIME: Duration = Duration::from_secs(10);
/// The exit code of a Rust panic.
const EXIT_PANIC: i32 = 101;

/// Supervises a daemon with these flags until it stops cleanly. Returns the exit code.
pub(super) fn run(config: &Config, flags: &[OsString]) -> Result<u8> {
    orc_runtime::sys::process_state::reset()?;
    let dirs = &config.engine.dirs;
    let Some(held) = lock::acquire(&lock::supervisor_path(dirs))? else {
        return Ok(EXIT_LOCKED);
    };
    if lock::holder(&dirs.lock())?.is_some() {
        return Ok(EXIT_LOCKED);
    }
    let in_unit = systemd::is_available();
    let parent = if in_unit {
        ContainersUnit(dirs).start()?
    } else {
        let parent = config.cgroup_parent.as_ref();
        parent.unwrap_or(&config.engine.cgroup_parent).clone()
    };
    let cgroup = Cgroup::new(
        &Layout::for_parent(&parent)?,
        &format!("{parent}/{RUNTIME_CGROUP}"),
    )?;
    if let Err(error) = cgroup.add_process(std::process::id()) {
        tracing::warn!(%error, "cannot move the daemon out of its caller's cgroup");
    }
    // This must follow the cgroup move, because the caller's cpuset limits the affinity.
    orc_runtime::sys::process_state::reset_affinity();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    orc_runtime::sys::process_state::trim_heap();
    let code = runtime.block_on(supervise(dirs, flags, &held));
    if !in_unit {
        cgroup.leave();
    }
    code
}

async fn supervise(dirs: &Dirs, flags: &[OsString], lock: &File) -> Result<u8> {
    let mut terminate = signal(SignalKind::terminate())?;
    // Resolved once: an upgrade replaces the file, and /proc/self/exe then names a deleted one.
    let program = std::env::current_exe()?;
    let mut failures = 0;
    while failures < MAX_QUICK_FAILURES {
        let mut command = tokio::process::Command::new(&program);
        command.args(flags).args(["daemon", "run"]).envs([TUNABLES]);
        if failures > 0 {
            // A half-edited configuration file must not turn a crash into an outage.
            command
                .arg("--config-file")
                .arg(config::last_good_path(dirs));
        }
        let started = Instant::now();
        let mut daemon = command
            .spawn()
            .context(|| format!("run {}", program.display()))?;
        let status = tokio::select! {
            status = daemon.wait() => status?,
            _ = terminate.recv() => {
                if let Some(pid) = daemon.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
                    rustix::process::kill_process(pid, Signal::TERM)?;
                }
                daemon.wait().await?;
                return Ok(0);
            }
        };
        // A failure of the first start is not retried: the waiting command reports it.
        if let Some(code) = status.code().filter(|code| *code != EXIT_PANIC)
            && (failures == 0 || code == 0 || code == i32::from(EXIT_LOCKED))
        {
            return Ok(u8::try_from(code).unwrap_or(1));
        }
        failures = if started.elapsed() < MIN_STABLE_UPTIME {
            failures + 1
        } else {
            1
        };
        tracing::error!(%status, "the daemon exited unexpectedly");
        tokio::select! {
            () = tokio::time::sleep(RESTART_DELAY) => {}
            _ = terminate.recv() => return Ok(0),
        }
        // The run root was deleted, including the lock file that is needed to stop this process.
        if lock.metadata()?.nlink() == 0 {
            break;
        }
    }
    Ok(1)
}
