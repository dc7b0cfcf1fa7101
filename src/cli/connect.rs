//! Connects to the daemon, and starts the local one if it is not running.

use std::path::Path;

use async_trait::async_trait;
use orc_base::dirs::Dirs;
use orc_base::{Error, Kind, Result};
use orc_docker::Client;
use orc_project::remote::cache::Cache;
use orc_project::remote::endpoint::Endpoint;
use orc_ui::out;

use crate::cli::endpoint::DaemonEndpoint;
use crate::daemon::autostart;

#[async_trait(?Send)]
impl Endpoint for DaemonEndpoint {
    async fn connect(&self) -> Result<Client> {
        connect(self).await
    }

    fn cache(&self) -> Result<Cache> {
        // A remote daemon has no socket here.
        Cache::of(&self.dirs()?, &self.socket().unwrap_or_default())
    }
}

/// The daemon of `place`, started when none answers.
pub(crate) async fn connect(place: &DaemonEndpoint) -> Result<Client> {
    // Told also when the daemon runs already, and it does not matter: it is a mistake.
    place.log_level()?;
    orc_base::failpoint::init(|| Some(place.dirs().ok()?.run().to_owned()));
    match running(place).await? {
        Some(client) => Ok(client),
        None => start(place, &place.socket()?).await,
    }
}

/// The daemon of `place` if one answers. It is an error if a remote one does not.
pub(crate) async fn running(place: &DaemonEndpoint) -> Result<Option<Client>> {
    let remote = place.remote()?;
    place.warn_of_docker_host(remote.as_ref());
    if let Some(endpoint) = remote {
        return endpoint.connect().await.map(Some);
    }
    let socket = place.socket()?;
    autostart::try_connect(&socket)
        .await
        .map_err(|error| match error.kind() {
            Kind::Denied => denied(&socket),
            _ => error.within(format!("connect to {}", socket.display())),
        })
}

/// The restart gives the socket to a group that was created after the daemon started.
fn denied(socket: &Path) -> Error {
    Error::denied(format!(
        "permission denied on {}: use sudo, or join the group `orc` with `sudo groupadd -rf orc && sudo usermod -aG orc $USER && sudo orc daemon restart` and log in again",
        socket.display()
    ))
}

async fn start(place: &DaemonEndpoint, socket: &Path) -> Result<Client> {
    let is_user = !rustix::process::geteuid().is_root();
    if is_user {
        place.prepare_rootless()?;
    }
    let dirs = place.config()?.engine.dirs;
    if socket != dirs.socket() && Client::connect(&dirs.socket()).await.is_ok() {
        return Err(Error::unavailable(format!(
            "no daemon is listening on {}, and the daemon for {} listens on {}: omit `--host`, or use a different `--data-root` and `--run-root`",
            socket.display(),
            dirs.data().display(),
            dirs.socket().display()
        )));
    }
    let client = autostart::start(&dirs, socket, &place.arguments()?).await?;
    if is_user && !place.rootless && Dirs::default().socket().exists() {
        out::note(
            "orc: started your own rootless daemon; the system's daemon needs sudo or the group `orc`",
        );
    }
    Ok(client)
}
