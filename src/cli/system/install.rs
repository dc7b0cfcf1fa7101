//! `orc system install` and `orc system uninstall`.

use orc_base::{Error, Result};
use orc_client::exit::{OK, Outcome};
use orc_host::System as _;
use orc_ui::out;

use crate::cli::connect;
use crate::cli::endpoint::DaemonEndpoint;
use crate::daemon::{self, config};

pub(crate) async fn install(place: &DaemonEndpoint) -> Outcome {
    place.require_local("system install")?;
    refuse_flags(place)?;
    let dirs = place.config()?.engine.dirs;
    if let Ok(Some(client)) = connect::running(place).await {
        let data_root = client.info().await?.data_root;
        if dirs.data() != std::path::Path::new(&data_root) {
            return Err(Error::conflict(format!(
                "the running daemon keeps its data in {data_root}, but the service would use {}: set \"data-root\" in {}",
                dirs.data().display(),
                config::DEFAULT_PATH
            ))
            .into());
        }
    }
    for warning in daemon::install::install()? {
        out::warning(&warning);
    }
    out::line("orc.service is running and starts at boot.");
    out::line("To use orc without sudo, run `sudo usermod -aG orc $USER` and log in again.");
    out::line("Members of the group `orc` have root-equivalent access to this host.");
    Ok(OK)
}

pub(crate) fn uninstall(place: &DaemonEndpoint) -> Outcome {
    place.require_local("system uninstall")?;
    refuse_flags(place)?;
    daemon::install::uninstall()?;
    out::line("orc.service is disabled and all containers are stopped. Their data is kept.");
    Ok(OK)
}

fn refuse_flags(place: &DaemonEndpoint) -> Result<()> {
    match place.arguments()?.first() {
        Some(flag) => Err(Error::invalid(format!(
            "the service reads its settings from {}: remove {} or unset its ORC_ variable",
            config::DEFAULT_PATH,
            flag.display()
        ))),
        None => Ok(()),
    }
}
