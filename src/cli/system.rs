//! `version`, `info` and `system prune`.

pub(crate) mod daemon;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod install;
pub(crate) mod prune;

use clap::{Args, Subcommand};
use orc_client::exit::{OK, Outcome};
use orc_ui::format::{Format, Row};
use orc_ui::{out, views};
use serde_json::json;

use crate::cli::connect;
use crate::cli::session::Session;

/// Manage disk usage, storage checks and the systemd service
#[derive(Debug, Subcommand)]
pub(crate) enum System {
    /// Verify the integrity of the data on disk
    Check(disk::Check),
    /// Show disk usage of images, containers, volumes and the build cache
    Df(disk::Df),
    /// Show system-wide information
    Info(Info),
    /// Run the daemon as a systemd service that starts at boot, and create the group `orc`
    Install,
    /// Stop all containers and remove the systemd service; data is kept
    Uninstall,
    /// Remove unused data
    Prune(prune::Everything),
    /// Stream events from the daemon
    Events(crate::cli::container::status::Events),
}

impl System {
    /// Leads to the verb.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Check(verb) => verb.run(session).await,
            Self::Df(verb) => verb.run(session).await,
            Self::Info(verb) => verb.run(session).await,
            Self::Install => install::install(&session.place).await,
            Self::Uninstall => install::uninstall(&session.place),
            Self::Prune(verb) => verb.run(session).await,
            Self::Events(verb) => verb.run(session).await,
        }
    }
}

/// Show the client and daemon versions
#[derive(Debug, Args)]
pub(crate) struct Version {
    /// Output format: json, or a Go template such as '{{.Server.Version}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

impl Version {
    /// Starts no daemon.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        use orc_host::System as _;
        let version = env!("CARGO_PKG_VERSION");
        let server = match connect::running(&session.place).await? {
            Some(client) => Some(client.info().await?),
            None => None,
        };
        if let Some(format) = &self.format {
            let server = server.map(|info| json!({
                "Version": info.version, "Os": "linux", "Arch": info.architecture, "KernelVersion": info.kernel,
            }));
            let row = Row::default()
                .with(
                    "Client",
                    json!({"Version": version, "Os": "linux", "Arch": std::env::consts::ARCH}),
                )
                .with("Server", server.unwrap_or_default());
            Format::parse(Some(format), false)?.print(&[], &[row])?;
            return Ok(OK);
        }
        out::line(&format!(
            "Client:\n Version:    {version}\n OS/Arch:    linux/{}",
            std::env::consts::ARCH
        ));
        match server {
            Some(info) => out::line(&format!(
                "\nServer:\n Version:    {}\n OS/Arch:    linux/{}\n Kernel:     {}",
                info.version, info.architecture, info.kernel
            )),
            None => out::line("\nServer: not running"),
        }
        Ok(OK)
    }
}

/// Show system-wide information
#[derive(Debug, Args)]
pub(crate) struct Info {
    /// Output format: json, or a Go template such as '{{.OperatingSystem}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
}

impl Info {
    /// Warnings go to standard error.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let info = session.host().await?.info().await?;
        let part = session.membership().await?.state().await?;
        if let Some(format) = &self.format {
            let row = views::info::row(info, orc_docker::inspect::local(&part)?);
            Format::parse(Some(format), false)?.print(&[], &[row])?;
            return Ok(OK);
        }
        views::info::print(info, &part);
        Ok(OK)
    }
}
