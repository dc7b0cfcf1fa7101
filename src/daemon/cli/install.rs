//! `orc system install` and `orc system uninstall`.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_host::System as _;
use orc_terminal::out;

use crate::daemon;
use crate::daemon::cli::settings::Settings;
use orc_cli::connect;
use orc_cli::endpoint::DaemonEndpoint;

/// Whose service is meant.
#[derive(Debug, Args)]
pub(crate) struct Scope {
    /// Your own rootless daemon, as a systemd user service
    #[arg(long)]
    user: bool,
}

impl Scope {
    fn settings(&self, endpoint: &DaemonEndpoint) -> Settings {
        Settings(DaemonEndpoint {
            rootless: self.user,
            ..endpoint.clone()
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct Install {
    #[command(flatten)]
    scope: Scope,
    /// Install only the AppArmor profile that Ubuntu requires for rootless use
    #[arg(long, conflicts_with = "user")]
    apparmor: bool,
}

pub(crate) async fn install(flags: &Install, endpoint: &DaemonEndpoint) -> Outcome {
    if flags.apparmor {
        daemon::install::install_apparmor()?;
        out::line("The AppArmor profile is installed. Users can run orc without root.");
        return Ok(OK);
    }
    let endpoint = &flags.scope.settings(endpoint);
    endpoint.require_local("system install")?;
    reject_daemon_flags(endpoint)?;
    let dirs = endpoint.config()?.engine.dirs;
    if let Ok(Some(client)) = connect::connect_if_running(endpoint).await {
        let data_root = client.info().await?.data_root;
        if dirs.data() != std::path::Path::new(&data_root) {
            return Err(Error::conflict(format!(
                "the running daemon keeps its data in {data_root}, but the service would use {}: set \"data-root\" in {}",
                dirs.data().display(),
                endpoint.default_file("daemon.json")?.display()
            ))
            .into());
        }
    }
    if flags.scope.user {
        out::warnings(&daemon::install::install_user()?);
        out::line("orc.service is running and starts when you log in.");
        out::line(&format!(
            "For Docker's clients, set DOCKER_HOST=unix://{}",
            dirs.socket().display()
        ));
        return Ok(OK);
    }
    for warning in daemon::install::install()? {
        out::warning(&warning);
    }
    out::line("orc.service is running and starts at boot.");
    out::line("To use orc without sudo, run `sudo usermod -aG orc $USER` and log in again.");
    out::line("Members of the group `orc` have root-equivalent access to this host.");
    Ok(OK)
}

pub(crate) fn uninstall(scope: &Scope, endpoint: &DaemonEndpoint) -> Outcome {
    let endpoint = &scope.settings(endpoint);
    endpoint.require_local("system uninstall")?;
    reject_daemon_flags(endpoint)?;
    if scope.user {
        daemon::install::uninstall_user()?;
    } else {
        daemon::install::uninstall()?;
    }
    out::line("orc.service is disabled and all containers are stopped. Their data is kept.");
    Ok(OK)
}

fn reject_daemon_flags(settings: &Settings) -> Result<()> {
    match settings.arguments()?.first() {
        Some(flag) => Err(Error::invalid(format!(
            "the service reads its settings from {}: remove {} or unset its ORC_ variable",
            settings.default_file("daemon.json")?.display(),
            flag.display()
        ))),
        None => Ok(()),
    }
}
