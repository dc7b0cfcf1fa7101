//! `version`, `info` and `system prune`.

pub(crate) mod daemon;
pub(crate) mod disk;
pub(crate) mod doctor;
pub(crate) mod install;
pub(crate) mod prune;

use clap::{Args, Subcommand};
use orc_base::units;
use orc_host::swarm::{LocalNode, LocalState};
use serde_json::json;

use crate::cli::connect;
use crate::cli::failure::{OK, Outcome};
use crate::cli::session::Session;
use orc_ui::format::{Format, Row};
use orc_ui::{escape, out};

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
    Events(crate::cli::container::look::Events),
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
            let row = Row::default()
                .with("Architecture", info.architecture)
                .with("CgroupVersion", info.cgroup_version.to_string())
                .with("Containers", info.running + info.paused + info.stopped)
                .with("ContainersPaused", info.paused)
                .with("ContainersRunning", info.running)
                .with("ContainersStopped", info.stopped)
                .with("DockerRootDir", info.data_root)
                .with("HTTPProxy", info.proxies.http_proxy)
                .with("HTTPSProxy", info.proxies.https_proxy)
                .with("NoProxy", info.proxies.no_proxy)
                .with("Images", info.images)
                .with("KernelVersion", info.kernel)
                .with("MemTotal", info.memory_bytes)
                .with("NCPU", info.cpus)
                .with("Name", info.name)
                .with("OperatingSystem", info.operating_system)
                .with("ServerVersion", info.version)
                .with("Swarm", orc_docker::inspect::local(&part)?)
                .with("Warnings", info.warnings);
            Format::parse(Some(format), false)?.print(&[], &[row])?;
            return Ok(OK);
        }
        let mut rows = vec![
            (
                "Containers",
                (info.running + info.paused + info.stopped).to_string(),
            ),
            (" Running", info.running.to_string()),
            (" Paused", info.paused.to_string()),
            (" Stopped", info.stopped.to_string()),
            ("Images", info.images.to_string()),
            ("Server Version", info.version),
            ("Cgroup Version", info.cgroup_version.to_string()),
            ("Kernel Version", info.kernel),
            ("Operating System", info.operating_system),
            ("Architecture", info.architecture),
            ("CPUs", info.cpus.to_string()),
            (
                "Total Memory",
                units::format_bytes_binary(info.memory_bytes),
            ),
            ("Name", info.name),
            ("Root Dir", info.data_root),
        ];
        let proxies = [
            ("HTTP Proxy", info.proxies.http_proxy),
            ("HTTPS Proxy", info.proxies.https_proxy),
            ("No Proxy", info.proxies.no_proxy),
        ];
        rows.extend(proxies.into_iter().filter(|(_, value)| !value.is_empty()));
        rows.extend(cluster(&part));
        for (name, value) in rows {
            out::line(&format!("{name}: {}", escape::line(&value)));
        }
        info.warnings
            .iter()
            .for_each(|warning| out::warning(warning));
        Ok(OK)
    }
}

/// The machine's part in a cluster.
fn cluster(part: &LocalState) -> Vec<(&'static str, String)> {
    let node = |node: &LocalNode| {
        let role = if node.is_manager { "manager" } else { "worker" };
        let address = node.address.map(|address| address.to_string());
        vec![
            (" Node", format!("{} ({role})", node.name)),
            (" Node ID", node.id.clone()),
            (" Address", address.unwrap_or_default()),
        ]
    };
    let (word, more) = match part {
        LocalState::Inactive => ("inactive", Vec::new()),
        LocalState::Active(known) => ("active", node(known)),
        LocalState::Error { node: known, error } => {
            let why = (" Error", error.clone());
            ("error", node(known).into_iter().chain([why]).collect())
        }
    };
    std::iter::once(("Swarm", word.to_owned()))
        .chain(more)
        .collect()
}
