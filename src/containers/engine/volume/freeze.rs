//! Freezes containers for a snapshot. Their state and events do not show it.
//!
//! Three things thaw them: dropping the [`Freeze`]; a watchdog process, if the daemon dies or the time is up;
//! and the next daemon, if both were killed.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::{Context, Error, Result};
use orc_runtime::cgroup::Cgroup;

use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::core::Core;

pub const WATCHDOG_SUBCOMMAND: &str = "freeze-watchdog";
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) struct Freeze {
    cgroups: Vec<Cgroup>,
    watchdog: Child,
}

impl Freeze {
    /// Returns once no process of the containers runs; `None` if none did. The caller must hold their
    /// operation locks.
    pub(crate) fn begin(
        core: &Core,
        containers: &[Arc<ContainerHandle>],
        deadline: Instant,
    ) -> Result<Option<Self>> {
        let running = containers.iter().filter(|container| is_unpaused(container));
        let cgroups = running.map(|container| core.runtime.cgroup(&core.cgroup_of(container.id())));
        let cgroups: Vec<Cgroup> = cgroups.collect::<Result<_>>()?;
        if cgroups.is_empty() {
            return Ok(None);
        }
        let mut command = Command::new("/proc/self/exe");
        let millis = deadline
            .saturating_duration_since(Instant::now())
            .as_millis()
            + 1;
        command
            .arg0("orc")
            .args([WATCHDOG_SUBCOMMAND, &millis.to_string()]);
        for cgroup in &cgroups {
            let (file, value) = cgroup.freezer_setting(false)?;
            command.arg(file).arg(value);
        }
        let watchdog = command
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .context(|| "start the freeze watchdog")?;
        let freeze = Self { cgroups, watchdog };
        for cgroup in &freeze.cgroups {
            // On cgroup v1, a task that was busy is only frozen by a repeated request.
            loop {
                match cgroup.freeze().and_then(|()| cgroup.has_stopped()) {
                    Ok(true) => break,
                    _ if cgroup.processes().unwrap_or_default().is_empty() => break,
                    Ok(false) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                    Ok(false) => return Err(Error::timeout("a process did not freeze")),
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(Some(freeze))
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        for cgroup in &self.cgroups {
            // The container may have exited. After any other error, the watchdog tries again.
            let _ = cgroup.thaw();
        }
        // This closes the watchdog's input first.
        let _ = self.watchdog.wait();
    }
}

pub(crate) fn is_unpaused(container: &ContainerHandle) -> bool {
    matches!(container.phase(), Phase::Running { paused: false, .. })
}

/// Thaws an adopted container that the user did not pause.
pub(crate) fn recover(core: &Core, container: &ContainerHandle) -> Result<()> {
    let cgroup = core.runtime.cgroup(&core.cgroup_of(container.id()))?;
    if is_unpaused(container) && cgroup.is_frozen()? {
        cgroup.thaw()?;
    }
    Ok(())
}

/// The watchdog process. Its arguments are a timeout in milliseconds, and pairs of a freezer file and a value.
pub fn run_watchdog(args: &[OsString]) -> i32 {
    let Some(millis) = args.first().and_then(|text| text.to_str()?.parse().ok()) else {
        return 2;
    };
    let (sender, closed) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(std::io::stdin().read(&mut [0])));
    let _ = closed.recv_timeout(Duration::from_millis(millis));
    for [file, value] in args[1..].as_chunks().0 {
        let _ = std::fs::write(file, value.as_encoded_bytes());
    }
    0
}
