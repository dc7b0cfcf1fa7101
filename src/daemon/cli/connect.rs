//! Connects to the local daemon, and starts it if it is not running.

use std::path::Path;
use std::sync::Once;

use orc_base::dirs::Dirs;
use orc_base::{Error, Kind, Result};
use orc_docker_api::Client;
use orc_terminal::out;

use crate::daemon::cli::settings::Settings;
use crate::daemon::rootless::paths;
use crate::daemon::{autostart, socket};

/// Ensures that the note is printed only once, although a command may connect several times.
static NOTE_PRINTED: Once = Once::new();

pub(super) fn prepare(settings: &Settings) -> Result<()> {
    // An invalid log level is an error even if the daemon is already running.
    settings.log_level()?;
    orc_base::failpoint::init(|| Some(settings.dirs().ok()?.run().to_owned()));
    if let Some(note) = other_daemon_note(settings) {
        NOTE_PRINTED.call_once(|| out::note(note));
    }
    Ok(())
}

/// Joining the group `orc` changes a user's default daemon, so their containers seem to vanish at the next login.
fn other_daemon_note(settings: &Settings) -> Option<&'static str> {
    let is_default = !rustix::process::geteuid().is_root()
        && !settings.rootless
        && std::env::var_os("ORC_ROOTLESS").is_none()
        && settings.host.is_none()
        && settings.run_root.is_none()
        && matches!(settings.remote(), Ok(None));
    if !is_default {
        return None;
    }
    if settings.is_rootless() {
        return socket::is_listed_in_group().then_some(
            "orc: using your rootless daemon until you log in again; then the group `orc` selects the system's daemon, which has other containers",
        );
    }
    // The rootless daemon usually exits with the login session, so inspect its data root instead of querying
    // it.
    let mut containers = paths::data_root()
        .ok()?
        .join("containers")
        .read_dir()
        .ok()?;
    // The directory of a removed container is hidden until it is deleted.
    let is_container =
        |entry: std::fs::DirEntry| !entry.file_name().to_string_lossy().starts_with('.');
    containers.any(|entry| entry.is_ok_and(is_container)).then_some(
        "orc: using the system's daemon; your rootless one has containers too: see `orc --rootless ps -a` (ORC_ROOTLESS=0 hides this note)",
    )
}

pub(super) async fn connect_if_running(settings: &Settings) -> Result<Option<Client>> {
    let socket = settings.socket()?;
    autostart::try_connect(&socket)
        .await
        .map_err(|error| match error.kind() {
            Kind::Denied => permission_error(&socket),
            _ => error.within(format!("connect to {}", socket.display())),
        })
}

/// A running daemon holds the lock beside its socket. A socket elsewhere that has no lock may be forwarded or mounted.
pub(super) fn is_stopped(settings: &Settings, socket: &Path) -> bool {
    let Ok(socket) = socket.canonicalize() else {
        return true;
    };
    let dirs = Dirs::new("", socket.parent().unwrap_or(&socket));
    let is_own = settings
        .dirs()
        .is_ok_and(|own| own.run().canonicalize().is_ok_and(|run| run == dirs.run()));
    socket == dirs.socket()
        && (is_own || dirs.lock().exists())
        && matches!(orc_membership::lock::holder(&dirs.lock()), Ok(None))
}

/// The suggested restart assigns the socket to the group if that was created after the daemon started.
fn permission_error(socket: &Path) -> Error {
    Error::denied(format!(
        "permission denied on {}: use sudo, or join the group `orc` with `sudo groupadd -rf orc && sudo usermod -aG orc $USER && sudo orc daemon restart` and log in again",
        socket.display()
    ))
}

pub(super) async fn start(settings: &Settings) -> Result<Client> {
    let socket = &settings.socket()?;
    let is_unprivileged = !rustix::process::geteuid().is_root();
    if is_unprivileged {
        if std::env::var_os("KUBECONFIG").is_some() {
            out::note(
                "orc: KUBECONFIG does not replace a daemon: to deploy a Compose project with it, set ORC_KUBECONFIG",
            );
        }
        settings.prepare_rootless()?;
    }
    let dirs = settings.config()?.engine.dirs;
    if *socket != dirs.socket() && Client::connect(&dirs.socket()).await.is_ok() {
        return Err(Error::unavailable(format!(
            "no daemon is listening on {}, and the daemon for {} listens on {}: omit `--host`, or use a different `--data-root` and `--run-root`",
            socket.display(),
            dirs.data().display(),
            dirs.socket().display()
        )));
    }
    let client = autostart::start(&dirs, socket, &settings.arguments()?).await?;
    if is_unprivileged
        && !settings.rootless
        && !NOTE_PRINTED.is_completed()
        && Dirs::default().socket().exists()
    {
        out::note(
            "orc: started your own rootless daemon; the system's daemon needs sudo or the group `orc`",
        );
    }
    Ok(client)
}
