//! The runtime's entry point: starts containers and execs, and adopts running containers after a daemon
//! restart.
//!
//! [`Runtime`] owns the launcher, a small process that forks a shim for each container; the daemon itself is
//! large and never forks. A launcher that dies is restarted, and running containers do not depend on it.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};

use crate::cgroup::{Cgroup, Layout};
use crate::launcher::{Launcher, spawn_detached};
use crate::process::gate::Gate;
use crate::shim::control::{ShimConnection, shim_exited};
use crate::shim::exec_handle::Exec;
use crate::shim::handle::ShimHandle;
use crate::shim::state::StateDir;
use crate::shim::wire::{self, Report, StartRequestRef, StdioFds};
use crate::spec::{ContainerSpec, ExecSpec, Exit};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Bounds the wait for a dying launcher to become reapable.
const LAUNCHER_EXIT_POLLS: u32 = 50;
const LAUNCHER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a shim may take to respond, or the processes of a lost shim to exit.
const ADOPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The paths that the runtime uses.
#[derive(Debug, Clone)]
pub struct Config {
    /// The parent of all containers' state directories.
    pub state_root: PathBuf,
    /// The parent of all containers' cgroups, such as `/orc`.
    pub cgroup_parent: String,
    /// The binary whose `launcher` command calls [`crate::run_launcher`]. Defaults to the current binary.
    pub exe: Option<PathBuf>,
}

/// Starts and adopts containers.
#[derive(Debug)]
pub struct Runtime {
    config: Config,
    layout: Layout,
    launcher: Mutex<Launcher>,
}

/// The state of a container that an earlier daemon started.
#[derive(Debug)]
pub enum Adopted {
    /// The container is still running.
    Running(ShimHandle),
    /// The container has exited in the meantime.
    Exited(Exit),
    /// The shim disappeared without leaving an exit status, because the host rebooted or the shim was killed.
    /// Any remaining processes have been killed.
    Lost,
}

struct Started {
    control: ShimConnection,
    pid: i32,
    user: Option<orc_host::container::UserIds>,
    stdio: StdioFds,
    fds: Vec<OwnedFd>,
}

impl Runtime {
    /// Starts the launcher process.
    pub fn launch(config: Config) -> Result<Self> {
        let layout = Layout::for_parent(&config.cgroup_parent)?;
        Cgroup::new(&layout, &format!("{}/name", config.cgroup_parent))
            .context(|| format!("use `{}` as the cgroup parent", config.cgroup_parent))?;
        Ok(Self {
            launcher: Mutex::new(Launcher::spawn(
                &config.cgroup_parent,
                config.exe.as_deref(),
            )?),
            config,
            layout,
        })
    }

    /// Runs new and adopted shims in this cgroup instead of the daemon's.
    pub fn set_shim_cgroup(&self, cgroup: &str) -> Result<()> {
        self.launcher().move_to(self.cgroup(cgroup)?)
    }

    /// Returns a function that starts the orc binary with `argument` and the given stdio. The process runs in
    /// the shims' cgroup and, like them, outlives the daemon.
    pub fn spawner(
        &self,
        argument: &'static str,
    ) -> impl Fn([OwnedFd; 3]) -> Result<()> + Send + Sync + use<> {
        let (exe, cgroup) = (self.config.exe.clone(), self.launcher().cgroup.clone());
        move |stdio| spawn_detached(exe.as_deref(), cgroup.as_ref(), argument, stdio)
    }

    /// The cgroup that a running container was started in, possibly under another parent.
    pub fn cgroup_of_running(&self, state_dir: &Path) -> Option<String> {
        Some(StateDir::new(state_dir).load_run().ok()??.cgroup)
    }

    /// Starts a container and returns once its command has been executed. On error nothing is left behind.
    /// Dropping the future cancels the start.
    pub async fn start(&self, spec: &ContainerSpec) -> Result<ShimHandle> {
        self.start_gated(spec, None).await
    }

    /// Like [`Runtime::start`], but waits at `gate` before the command or any hook runs.
    pub async fn start_gated(
        &self,
        spec: &ContainerSpec,
        gate: Option<Gate>,
    ) -> Result<ShimHandle> {
        crate::spec::validate::container(
            spec,
            &self.config.state_root,
            &self.config.cgroup_parent,
        )?;
        let gate = gate.as_ref().map(|gate| gate.0.as_fd());
        let started = self
            .submit(StartRequestRef::Start(spec), gate.as_slice())
            .await?;
        ShimHandle::new(
            started.control,
            started.pid,
            started.user,
            started.stdio,
            started.fds,
            StateDir::new(&spec.state_dir),
        )
    }

    /// Starts an additional process in a running container.
    pub async fn exec(&self, target: &ShimHandle, spec: &ExecSpec) -> Result<Exec> {
        crate::spec::validate::exec(spec)?;
        let container = target.pidfd().as_fd();
        let started = self
            .submit(
                StartRequestRef::Exec(spec, target.state_dir()),
                &[container],
            )
            .await?;
        Exec::new(started.control, started.pid, started.stdio, started.fds)
    }

    /// Reconnects to a container by its state directory. Fails with `Timeout` if its shim is stalled.
    pub async fn adopt(&self, state_dir: &Path) -> Result<Adopted> {
        let adopted = tokio::time::timeout(ADOPT_TIMEOUT, self.adopt_when_ready(state_dir)).await;
        adopted.map_err(|_| {
            Error::timeout(format!(
                "the shim of {} is not responding",
                state_dir.display()
            ))
        })?
    }

    /// [`Runtime::adopt`] without a timeout.
    pub async fn adopt_when_ready(&self, state_dir: &Path) -> Result<Adopted> {
        let state = StateDir::new(state_dir);
        let shim_cgroup = self.launcher().cgroup.clone();
        if let Some(shim) = connect_to_shim(&state, shim_cgroup).await? {
            return Ok(Adopted::Running(shim));
        }
        if let Some(exit) = state.load_exit()? {
            return Ok(Adopted::Exited(exit));
        }
        let layout = self.layout.clone();
        tokio::task::spawn_blocking(move || state.clean_up(&layout))
            .await
            .map_err(|error| Error::internal(error.to_string()))??;
        Ok(Adopted::Lost)
    }

    /// A container's cgroup, for pausing it or reading its stats.
    pub fn cgroup(&self, path: &str) -> Result<Cgroup> {
        Cgroup::new(&self.layout, path)
    }

    /// The PIDs of a running container. Without cgroups, returns the processes in its mount namespace.
    pub fn processes(&self, cgroup: &str, shim: &ShimHandle) -> Result<Vec<i32>> {
        if self.layout.hierarchies().next().is_some() {
            return self.cgroup(cgroup)?.processes();
        }
        let namespace = |pid: &i32| std::fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
        let container_namespace = namespace(&shim.pid());
        let entries = std::fs::read_dir("/proc")?.flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Ok(pids
            .filter(|pid| container_namespace.is_some() && namespace(pid) == container_namespace)
            .collect())
    }

    /// The cgroup hierarchies that containers are in.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Removes the cgroup parent from every hierarchy if it is empty.
    pub fn remove_empty_parent(&self) {
        self.remove_empty_cgroup(&self.config.cgroup_parent);
    }

    /// Removes a cgroup from every hierarchy if it is empty.
    pub fn remove_empty_cgroup(&self, path: &str) {
        for hierarchy in self.layout.hierarchies() {
            // Fails if a container is running in it, or if it was never created.
            let _ = std::fs::remove_dir(hierarchy.mount.join(path.trim_start_matches('/')));
        }
    }

    /// Submits a start request. If the launcher dies before forking, retries with its replacement. That is
    /// safe: EOF on the control socket shows that no shim has the request.
    async fn submit(
        &self,
        request: StartRequestRef<'_>,
        extra_fds: &[BorrowedFd<'_>],
    ) -> Result<Started> {
        let request = wire::encode_request(&request)?;
        for _ in 0..2 {
            if let Some(started) = self.try_submit(request.as_fd(), extra_fds).await? {
                return Ok(started);
            }
            if !self.launcher_died().await {
                break;
            }
        }
        Err(shim_exited("start"))
    }

    /// Returns `None` if the control socket closes without a report.
    async fn try_submit(
        &self,
        request: BorrowedFd<'_>,
        extra_fds: &[BorrowedFd<'_>],
    ) -> Result<Option<Started>> {
        let (daemon_end, shim_end) = wire::socket_pair()?;
        let mut fds = vec![request, shim_end.as_fd()];
        fds.extend_from_slice(extra_fds);
        self.launcher().submit(&fds, self.config.exe.as_deref())?;
        drop(shim_end);
        let control = ShimConnection::new(daemon_end)?;
        let report = tokio::time::timeout(START_TIMEOUT, control.receive()).await;
        let report = report.map_err(|_| {
            Error::timeout(format!(
                "start timed out after {}s",
                START_TIMEOUT.as_secs()
            ))
        })?;
        let Some((report, fds)) = report? else {
            return Ok(None);
        };
        match report {
            Report::Running {
                pid,
                stdio,
                user,
                warnings,
                ..
            } => {
                for warning in warnings {
                    tracing::warn!("{warning}");
                }
                Ok(Some(Started {
                    control,
                    pid,
                    user,
                    stdio,
                    fds,
                }))
            }
            Report::Failed(error) => Err(error.into()),
            Report::Exited(_) => Err(Error::internal("unexpected message from the shim")),
        }
    }

    /// Polls briefly, because a dying process closes its sockets before it can be reaped.
    async fn launcher_died(&self) -> bool {
        for _ in 0..LAUNCHER_EXIT_POLLS {
            if self.launcher().has_exited() {
                return true;
            }
            tokio::time::sleep(LAUNCHER_POLL_INTERVAL).await;
        }
        false
    }

    fn launcher(&self) -> MutexGuard<'_, Launcher> {
        self.launcher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects to a container's shim. Returns `None` if the shim has exited.
async fn connect_to_shim(state: &StateDir, cgroup: Option<Cgroup>) -> Result<Option<ShimHandle>> {
    let Some(socket) = state.connect()? else {
        return Ok(None);
    };
    // An earlier daemon may have left the shim in a login session's cgroup, where it is killed when the
    // session stops.
    if let (Some(cgroup), Ok(shim)) = (cgroup, rustix::net::sockopt::socket_peercred(&socket))
        && let Err(error) = cgroup.add_process(shim.pid.as_raw_pid().cast_unsigned())
    {
        tracing::warn!(%error, "cannot move a shim to orc's cgroup");
    }
    let control = ShimConnection::new(socket)?;
    match control.receive().await {
        Ok(Some((
            Report::Running {
                version,
                pid,
                stdio,
                user,
                ..
            },
            fds,
        ))) => {
            crate::shim::wire::SHIM_FORMAT.check(version.unwrap_or(1))?;
            ShimHandle::new(control, pid, user, stdio, fds, state.clone()).map(Some)
        }
        // The shim was about to exit and has saved the exit status.
        Ok(Some((Report::Exited(_), _)) | None) => Ok(None),
        Ok(Some((Report::Failed(error), _))) => Err(error.into()),
        Err(error) if error.kind() == Kind::Unavailable => Ok(None),
        Err(error) => Err(error),
    }
}
