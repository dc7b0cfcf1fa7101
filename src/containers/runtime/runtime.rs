//! The runtime's entry point: starts containers and execs, and adopts running containers after a daemon
//! restart.
//!
//! [`Runtime`] owns the launcher, a small process that forks a shim for each container; the daemon itself is
//! large and never forks. Running containers do not depend on the launcher.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};

use crate::cgroup::{Cgroup, Layout};
use crate::launcher::{Launchers, spawn_detached};
use crate::process::gate::Gate;
use crate::shim::control::{ShimConnection, Started};
use crate::shim::exec_handle::Exec;
use crate::shim::handle::ShimHandle;
use crate::shim::state::StateDir;
use crate::shim::wire::{self, Report, StartRequestRef};
use crate::spec::{ContainerSpec, ExecSpec, Exit};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before connecting again to a shim whose backlog is full.
const CONNECT_RETRY_INTERVAL: Duration = Duration::from_secs(1);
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
    launchers: Launchers,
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

impl Runtime {
    /// Starts the launcher process.
    pub fn launch(config: Config) -> Result<Self> {
        let layout = Layout::for_parent(&config.cgroup_parent)?;
        Cgroup::new(&layout, &format!("{}/name", config.cgroup_parent))
            .context(|| format!("use `{}` as the cgroup parent", config.cgroup_parent))?;
        Ok(Self {
            launchers: Launchers::new(&config.cgroup_parent, config.exe.as_deref())?,
            config,
            layout,
        })
    }

    /// Runs new and adopted shims in this cgroup instead of the daemon's.
    pub fn set_shim_cgroup(&self, cgroup: &str) -> Result<()> {
        self.launchers.move_to(self.cgroup(cgroup)?)
    }

    /// Returns a function that starts the orc binary with `argument` and the given stdio. The process runs in
    /// the shims' cgroup and, like them, outlives the daemon.
    pub fn spawner(
        &self,
        argument: &'static str,
    ) -> impl Fn([OwnedFd; 3]) -> Result<()> + Send + Sync + use<> {
        let (exe, cgroup) = (self.config.exe.clone(), self.launchers.cgroup());
        move |stdio| spawn_detached(exe.as_deref(), cgroup.as_ref(), argument, stdio)
    }

    /// The cgroup that a running container was started in, possibly under another parent.
    pub fn cgroup_of_running(&self, state_dir: &Path) -> Option<String> {
        Some(StateDir::new(state_dir).load_run().ok()??.cgroup)
    }

    /// Starts a container and returns once its command has been executed. On error nothing is left behind.
    /// Dropping the future cancels the start.
    pub async fn start(&self, spec: &ContainerSpec) -> Result<ShimHandle> {
        self.start_with(spec, None, Vec::new()).await
    }

    /// Like [`Runtime::start`], but waits at `gate` before the command or any hook runs. `clients` are the shim's ends
    /// of [attachments](crate::Attachment), which get all output.
    pub async fn start_with(
        &self,
        spec: &ContainerSpec,
        gate: Option<Gate>,
        clients: Vec<OwnedFd>,
    ) -> Result<ShimHandle> {
        crate::spec::validate::container(
            spec,
            &self.config.state_root,
            &self.config.cgroup_parent,
        )?;
        let gate = gate.as_ref().map(|gate| gate.0.as_fd());
        let started = self
            .submit(StartRequestRef::Start(spec), gate.as_slice(), clients)
            .await?;
        ShimHandle::new(started, StateDir::new(&spec.state_dir))
    }

    /// Replaces the launcher if it has died or stalled.
    pub async fn check_launcher(&self) -> Result<()> {
        let answered = tokio::time::timeout(START_TIMEOUT, self.launchers.submit(&[], &[])).await;
        answered.map_err(|_| launcher_timeout())?.map(drop)
    }

    /// Starts an additional process in a running container. `Unavailable` means that the daemon or its launcher
    /// failed, and says nothing about the container.
    pub async fn exec(&self, target: &ShimHandle, spec: &ExecSpec) -> Result<Exec> {
        crate::spec::validate::exec(spec)?;
        let container = target.pidfd().as_fd();
        let started = self
            .submit(
                StartRequestRef::Exec(spec, target.state_dir()),
                &[container],
                Vec::new(),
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
        let shim_cgroup = self.launchers.cgroup();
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

    /// Submits a start request, and waits for its shim's report. Only the daemon's own errors are `Unavailable`.
    async fn submit(
        &self,
        request: StartRequestRef<'_>,
        extra_fds: &[BorrowedFd<'_>],
        clients: Vec<OwnedFd>,
    ) -> Result<Started> {
        let unavailable = |error: Error| error.with_kind(Kind::Unavailable);
        let request = wire::encode_request(&request)?;
        let fds = [&[request.as_fd()], extra_fds].concat();
        let control =
            tokio::time::timeout(START_TIMEOUT, self.launchers.submit(&fds, &clients)).await;
        let control = control
            .map_err(|_| launcher_timeout())?
            .map_err(unavailable)?;
        drop(clients);
        let report = tokio::time::timeout(START_TIMEOUT, control.receive()).await;
        let report = report.map_err(|_| {
            Error::timeout(format!(
                "start timed out after {}s",
                START_TIMEOUT.as_secs()
            ))
        })?;
        let (report, fds) = report.map_err(unavailable)?.ok_or_else(|| {
            Error::unavailable("start: the shim exited unexpectedly (it may have been killed)")
        })?;
        match report {
            Report::Running {
                pid,
                stdio,
                user,
                attach,
                warnings,
                ..
            } => {
                for warning in warnings {
                    tracing::warn!("{warning}");
                }
                Ok(Started {
                    control,
                    pid,
                    user,
                    can_attach: attach,
                    stdio,
                    fds,
                })
            }
            Report::Failed(error) => Err(match Error::from(error) {
                // The new process died, and broke its socket.
                error if error.kind() == Kind::Unavailable => error.with_kind(Kind::Internal),
                error => error,
            }),
            Report::Accepted | Report::Exited(_) => Err(unexpected_message()),
        }
    }
}

fn launcher_timeout() -> Error {
    let seconds = START_TIMEOUT.as_secs();
    Error::unavailable(format!("the launcher did not respond within {seconds}s"))
}

fn unexpected_message() -> Error {
    Error::internal("unexpected message from the shim")
}

/// Connects to a container's shim. Returns `None` if the shim has exited.
async fn connect_to_shim(state: &StateDir, cgroup: Option<Cgroup>) -> Result<Option<ShimHandle>> {
    let socket = loop {
        match state.connect() {
            Ok(Some(socket)) => break socket,
            Ok(None) => return Ok(None),
            Err(error) if error.kind() != Kind::Timeout => return Err(error),
            Err(_) => tokio::time::sleep(CONNECT_RETRY_INTERVAL).await,
        }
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
                attach,
                ..
            },
            fds,
        ))) => {
            crate::shim::wire::SHIM_FORMAT.check(version.unwrap_or(1))?;
            let started = Started {
                control,
                pid,
                user,
                can_attach: attach,
                stdio,
                fds,
            };
            ShimHandle::new(started, state.clone()).map(Some)
        }
        // The shim was about to exit and has saved the exit status.
        Ok(Some((Report::Exited(_), _)) | None) => Ok(None),
        Ok(Some((Report::Accepted, _))) => Err(unexpected_message()),
        Ok(Some((Report::Failed(error), _))) => Err(error.into()),
        Err(error) if error.kind() == Kind::Unavailable => Ok(None),
        Err(error) => Err(error),
    }
}
