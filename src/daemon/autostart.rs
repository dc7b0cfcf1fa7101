//! Starts a daemon when a command finds none: the installed service if there is one, otherwise a supervisor.
//!
//! If two supervisors start at once, the one that acquires the lock keeps running, and both commands connect
//! to its daemon.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::{Context, Error, Kind, Result};
use orc_docker_api::Client;
use orc_membership::lock;
use orc_membership::log::last_line;

use crate::daemon::install;
use crate::daemon::process::{EXIT_LOCKED, PATH};
use crate::daemon::rootless::paths;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The only environment variables that the daemon inherits from the caller. `ORC_*` settings are passed as
/// flags.
const INHERITED_VARIABLES: [&str; 5] = [
    "DBUS_SYSTEM_BUS_ADDRESS",
    "SSH_AUTH_SOCK",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "RUST_BACKTRACE",
];

/// Additional variables that a rootless daemon inherits.
const USER_VARIABLES: [&str; 4] = ["HOME", "PATH", "XDG_CONFIG_HOME", "XDG_DATA_HOME"];

/// Connects to the daemon; `None` if nothing listens on `socket`.
pub(crate) async fn try_connect(socket: &Path) -> Result<Option<Client>> {
    match Client::connect(socket).await {
        Ok(client) => Ok(Some(client)),
        Err(error) => match error.kind() {
            Kind::NotFound | Kind::Unavailable | Kind::Timeout => Ok(None),
            _ => Err(error),
        },
    }
}

/// Starts a daemon with these flags and connects to it.
pub(crate) async fn start(dirs: &Dirs, socket: &Path, flags: &[OsString]) -> Result<Client> {
    if install::is_installed(socket) {
        install::control_service("start")?;
        return wait_for(socket, || Ok(())).await;
    }
    dirs.create()?;
    let path = dirs.daemon_log();
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(&path);
    let log = log.context(|| format!("open the daemon's log {}", path.display()))?;
    let log_offset = log.metadata().map_or(0, |meta| meta.len());
    let mut supervisor: Option<Child> = None;
    let keep_starting = || {
        if let Some(child) = &mut supervisor {
            match child.try_wait()? {
                None => return Ok(()),
                Some(status) if status.code() == Some(EXIT_LOCKED.into()) => {}
                Some(_) => return Err(Error::unavailable("the daemon failed to start")),
            }
        }
        // If a lock is held, another daemon is starting or stopping.
        if lock::holder(&lock::supervisor_path(dirs))?
            .or(lock::holder(&dirs.lock())?)
            .is_none()
        {
            supervisor = Some(spawn(flags, &log).context(|| "start the daemon")?);
        }
        Ok(())
    };
    wait_for(socket, keep_starting).await.map_err(|error| {
        Error::unavailable(match last_line(&path, log_offset) {
            Some(line) => format!("{error}; last line of {}: {line}", path.display()),
            None => format!("{error}; see the log at {}", path.display()),
        })
    })
}

fn spawn(flags: &[OsString], log: &File) -> std::io::Result<Child> {
    let inherited = INHERITED_VARIABLES
        .iter()
        .filter_map(|name| Some((name, std::env::var_os(name)?)));
    let mut command = Command::new(std::env::current_exe()?);
    command
        .env_clear()
        .envs([("PATH", PATH), ("HOME", "/root")]);
    if !rustix::process::geteuid().is_root() {
        // `newuidmap` and `pasta` may be anywhere in the user's path.
        let user_variables = USER_VARIABLES
            .iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?)));
        command
            .envs(user_variables)
            .envs(paths::runtime_dir().map(|path| ("XDG_RUNTIME_DIR", path)));
    }
    command
        .args(flags)
        .args(["daemon", "run", "--detached"])
        .envs(inherited)
        .envs(orc_base::clock::offset_variable())
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log.try_clone()?)
        .spawn()
}

/// Calls `step` until the daemon responds.
async fn wait_for(socket: &Path, mut step: impl FnMut() -> Result<()>) -> Result<Client> {
    let poll = async {
        loop {
            step()?;
            if let Some(client) = try_connect(socket).await? {
                return Ok(client);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let timed_out = |_| {
        Error::timeout(format!(
            "the daemon did not respond within {START_TIMEOUT:?}"
        ))
    };
    tokio::time::timeout(START_TIMEOUT, poll)
        .await
        .map_err(timed_out)?
}
