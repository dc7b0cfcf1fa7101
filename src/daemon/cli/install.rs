//! `orc system install` and `orc system uninstall`.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_host::System as _;
use orc_terminal::out;

use crate::daemon::as_docker::Links;
use crate::daemon::cli::settings::Settings;
use crate::daemon::install as service;
use orc_cli::connect;
use orc_cli::endpoint::DaemonEndpoint;

/// Whose service is meant.
#[derive(Debug, Args)]
struct Scope {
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
    /// Also provide `docker`, `docker-compose` and /var/run/docker.sock, unless Docker is installed
    #[arg(long, conflicts_with = "apparmor")]
    as_docker: bool,
}

pub(crate) async fn install(flags: &Install, endpoint: &DaemonEndpoint) -> Outcome {
    if flags.apparmor {
        service::install_apparmor()?;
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
    let is_user = flags.scope.user;
    service::check_caller(is_user)?;
    if flags.as_docker {
        install_as_docker(endpoint, is_user).await?;
    } else {
        install_service(is_user)?;
        Links::installed(is_user).map_or(Ok(()), |links| links.point_to_this_binary())?;
    }
    if is_user {
        out::line(&format!(
            "For Docker's clients, set DOCKER_HOST=unix://{}",
            dirs.socket().display()
        ));
    } else {
        out::line("To use orc without sudo, run `sudo usermod -aG orc $USER` and log in again.");
        out::line("Members of the group `orc` have root-equivalent access to this host.");
    }
    Ok(OK)
}

fn install_service(is_user: bool) -> Result<()> {
    if is_user {
        out::warnings(&service::install_user()?);
        out::line("orc.service is running and starts when you log in.");
    } else {
        out::warnings(&service::install()?);
        out::line("orc.service is running and starts at boot.");
    }
    Ok(())
}

/// Leaves a daemon running, because Docker's clients cannot start one. The links need no systemd.
async fn install_as_docker(settings: &Settings, is_user: bool) -> Result<()> {
    let links = Links::new(is_user)?;
    links.check()?;
    if !service::has_systemd() {
        if !is_user {
            service::create_group()?;
        }
        if connect::connect_if_running(settings).await?.is_none() {
            super::connect::start(settings).await?;
        }
        out::warning(
            "this host does not run systemd: after a reboot, the socket is missing until a command or your init system starts the daemon",
        );
    } else if links.is_current() && service::is_installed(&settings.socket()?) {
        service::control_service("start")?;
    } else {
        install_service(is_user)?;
    }
    links.install()?;
    out::line(&format!("These now lead to orc: {}", links.names()));
    out::warnings(&links.problems());
    Ok(())
}

#[derive(Debug, Args)]
pub(crate) struct Uninstall {
    #[command(flatten)]
    scope: Scope,
    /// Remove only what `install --as-docker` added; the service and containers keep running
    #[arg(long)]
    as_docker: bool,
}

pub(crate) fn uninstall(flags: &Uninstall, endpoint: &DaemonEndpoint) -> Outcome {
    let (endpoint, is_user) = (&flags.scope.settings(endpoint), flags.scope.user);
    endpoint.require_local("system uninstall")?;
    reject_daemon_flags(endpoint)?;
    service::check_caller(is_user)?;
    let links = Links::installed(is_user);
    if let Some(links) = &links {
        links.uninstall()?;
        out::line("orc no longer stands in for Docker.");
    }
    if flags.as_docker || links.is_some() && !service::has_systemd() {
        return Ok(OK);
    }
    if is_user {
        service::uninstall_user()?;
    } else {
        service::uninstall()?;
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
