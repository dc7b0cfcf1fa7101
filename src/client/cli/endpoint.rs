//! The global flags and environment variables that select the daemon.

use std::fmt::Debug;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use clap::{ArgMatches, Args, Command};
use orc_base::dirs::Dirs;
use orc_base::{Error, Result, Time};
use orc_commands::exit::Outcome;
use orc_docker_api::Client;
use orc_host::system::doctor::Check;

use crate::client_flags::ClientFlags;

/// Selects the daemon. Several daemons can run on one host with different root directories.
#[derive(Debug, Clone, Default, Args)]
pub struct DaemonEndpoint {
    /// Daemon configuration file [default: /etc/orc/daemon.json if it exists]
    #[arg(
        long,
        env = "ORC_CONFIG_FILE",
        value_name = "FILE",
        hide_env_values = true
    )]
    pub config_file: Option<PathBuf>,
    /// Directory for images, volumes and containers
    #[arg(
        long,
        env = "ORC_DATA_ROOT",
        value_name = "DIR",
        hide_env_values = true
    )]
    pub data_root: Option<PathBuf>,
    /// Directory for runtime state (sockets, namespaces)
    #[arg(long, env = "ORC_RUN_ROOT", value_name = "DIR", hide_env_values = true)]
    pub run_root: Option<PathBuf>,
    /// Daemon address: unix://PATH, ssh://USER@HOST or tcp://HOST:PORT [default: orc.sock in the run
    /// root]
    #[arg(
        short = 'H',
        long,
        env = "ORC_HOST",
        value_name = "ADDRESS",
        hide_env_values = true
    )]
    pub host: Option<String>,
    /// Use your own rootless daemon, even if you have access to the system's
    #[arg(long, env = "ORC_ROOTLESS", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub rootless: bool,
    /// Not flattened, because `orc daemon` does not take these flags.
    #[arg(skip)]
    pub client: ClientFlags,
    /// How this binary reaches the daemon of its own machine.
    #[arg(skip)]
    pub local: &'static dyn LocalDaemon,
    /// Parent cgroup for containers
    #[arg(
        long,
        env = "ORC_CGROUP_PARENT",
        value_name = "PATH",
        hide_env_values = true
    )]
    pub cgroup_parent: Option<String>,
    /// Registry to access without TLS, HOST:PORT
    #[arg(
        long,
        env = "ORC_INSECURE_REGISTRIES",
        value_delimiter = ',',
        value_name = "HOST",
        hide_env_values = true
    )]
    pub insecure_registry: Vec<String>,
    /// Registry configuration: mirrors, certificates, helpers [default:
    /// /etc/orc/registries.json if it exists]
    #[arg(
        long,
        env = "ORC_REGISTRIES",
        value_name = "FILE",
        hide_env_values = true
    )]
    pub registries: Option<PathBuf>,
    /// Build cache size limit; 0 for unlimited [default: 10% of the disk, at least 2 GiB]
    #[arg(
        long,
        env = "ORC_BUILD_CACHE_LIMIT",
        value_name = "BYTES",
        value_parser = orc_base::units::parse_bytes,
        hide_env_values = true
    )]
    pub build_cache_limit: Option<u64>,
    /// Shorthand for --log-level debug
    #[arg(short = 'D', long)]
    pub debug: bool,
    /// Daemon log level: error, warn, info, debug, trace
    #[arg(short = 'l', long, value_name = "LEVEL")]
    pub log_level: Option<String>,
}

/// The daemon on this host, and the commands that manage it. On Linux, it is in the same binary.
#[async_trait(?Send)]
pub trait LocalDaemon: Debug + Sync {
    /// Adds `daemon`, `lab`, `system install` and `system uninstall`.
    fn add_commands(&self, root: Command) -> Command;

    /// Runs one of those commands, or returns `None` for any other. Called before any thread is started.
    fn run(&self, matches: &ArgMatches, endpoint: &DaemonEndpoint) -> Option<Outcome>;

    /// The daemon's data and run directories.
    fn dirs(&self, endpoint: &DaemonEndpoint) -> Result<Dirs>;

    /// Validates the daemon flags before any connection, including a remote one.
    fn prepare(&self, _: &DaemonEndpoint) -> Result<()> {
        Ok(())
    }

    /// Connects if the daemon is running.
    async fn connect_if_running(&self, endpoint: &DaemonEndpoint) -> Result<Option<Client>>;

    /// Whether no daemon is behind `socket`, as far as that can be told without a connection, which would make
    /// systemd start one.
    fn is_stopped(&self, _: &DaemonEndpoint, _socket: &Path) -> bool {
        false
    }

    /// Starts the daemon, or explains how to set one up.
    async fn start(&self, endpoint: &DaemonEndpoint) -> Result<Client>;

    /// The `doctor` checks of this host that need no running daemon.
    fn check_host(&self, _: &DaemonEndpoint, _: Time) -> Result<Vec<Check>> {
        Ok(Vec::new())
    }

    /// The `doctor` checks of `system install --as-docker`, given the address that Docker's clients would use.
    fn check_as_docker(&self, _: &DaemonEndpoint, _: Option<&str>) -> Vec<Check> {
        Vec::new()
    }

    /// The `doctor` checks of this host before it joins a cluster.
    fn check_cluster_ports(&self) -> Vec<Check> {
        Vec::new()
    }

    /// The path of this binary, if it can be installed on a node.
    fn binary(&self) -> Result<Option<PathBuf>> {
        Ok(None)
    }

    /// Selects the allocator for a command that loads a Compose project.
    fn use_fast_allocator(&self) {}
}

impl DaemonEndpoint {
    /// Fills the unset fields from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            config_file: self.config_file.or(other.config_file),
            data_root: self.data_root.or(other.data_root),
            run_root: self.run_root.or(other.run_root),
            host: self.host.or(other.host),
            rootless: self.rootless || other.rootless,
            client: other.client,
            local: other.local,
            cgroup_parent: self.cgroup_parent.or(other.cgroup_parent),
            insecure_registry: match self.insecure_registry.is_empty() {
                true => other.insecure_registry,
                false => self.insecure_registry,
            },
            registries: self.registries.or(other.registries),
            build_cache_limit: self.build_cache_limit.or(other.build_cache_limit),
            debug: self.debug || other.debug,
            log_level: self.log_level.or(other.log_level),
        }
    }

    pub fn socket(&self) -> Result<PathBuf> {
        let Some(host) = self.host.as_deref().filter(|host| !host.is_empty()) else {
            return Ok(self.local.dirs(self)?.socket());
        };
        match host.strip_prefix("unix://") {
            Some(path) if path.starts_with('/') => Ok(path.into()),
            _ => Err(Error::unsupported(format!(
                "the daemon cannot listen on {host}: use unix:// and an absolute path"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_and_roots() {
        let endpoint = DaemonEndpoint {
            run_root: Some("/tmp/run".into()),
            ..DaemonEndpoint::default()
        };
        assert_eq!(endpoint.socket().unwrap(), Path::new("/tmp/run/orc.sock"));
        let host = |host: &str| DaemonEndpoint {
            host: Some(host.into()),
            ..DaemonEndpoint::default()
        };
        assert_eq!(
            host("unix:///x.sock").socket().unwrap(),
            Path::new("/x.sock")
        );
        for bad in ["tcp://127.0.0.1:2375", "x.sock", "unix://x.sock"] {
            assert!(host(bad).socket().is_err(), "{bad}");
        }
    }
}
