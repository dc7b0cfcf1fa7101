//! The local daemon for client-only builds. It runs in a Lima VM, in WSL, or from the full Linux package.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(windows)]
mod windows;

use async_trait::async_trait;
use clap::{Arg, ArgMatches, Command};
use orc_base::dirs::{DATA_ROOT, Dirs};
use orc_base::{Error, Kind, Result};
use orc_commands::exit::Outcome;
use orc_docker_api::Client;

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;
#[cfg(windows)]
use self::windows as system;
use crate::endpoint::{DaemonEndpoint, LocalDaemon};

const COMMANDS: [&str; 2] = ["daemon", "lab"];
const SYSTEM_COMMANDS: [&str; 2] = ["install", "uninstall"];
/// Daemon flags. They are hidden but still accepted, because their environment variables may be set for a
/// daemon.
const DAEMON_FLAGS: [&str; 10] = [
    "build_cache_limit",
    "cgroup_parent",
    "config_file",
    "data_root",
    "debug",
    "insecure_registry",
    "log_level",
    "registries",
    "rootless",
    "run_root",
];

/// A daemon that this binary can only connect to.
#[derive(Debug)]
pub struct ExternalDaemon;

impl Default for &dyn LocalDaemon {
    fn default() -> Self {
        &ExternalDaemon
    }
}

#[async_trait(?Send)]
impl LocalDaemon for ExternalDaemon {
    fn add_commands(&self, root: Command) -> Command {
        let unavailable = |name| {
            let rest = Arg::new("rest")
                .num_args(0..)
                .allow_hyphen_values(true)
                .hide(true);
            Command::new(name)
                .about("Needs the daemon, which is not part of this client")
                .hide(true)
                .arg(rest)
        };
        root.subcommands(COMMANDS.map(unavailable))
            .mut_subcommand("system", |system| {
                system.subcommands(SYSTEM_COMMANDS.map(unavailable))
            })
            .mut_args(|flag| {
                let hide = flag.is_hide_set() || DAEMON_FLAGS.contains(&flag.get_id().as_str());
                flag.hide(hide)
            })
    }

    fn run(&self, matches: &ArgMatches, _: &DaemonEndpoint) -> Option<Outcome> {
        let command = match matches.subcommand()? {
            ("system", system) => {
                let name = system
                    .subcommand_name()
                    .filter(|name| SYSTEM_COMMANDS.contains(name))?;
                format!("system {name}")
            }
            (name, _) => COMMANDS.contains(&name).then(|| name.to_owned())?,
        };
        let error = format!(
            "`orc {command}` needs the daemon, which is not part of this client: run it on the daemon's Linux host"
        );
        Some(Err(Error::unsupported(error).into()))
    }

    fn dirs(&self, endpoint: &DaemonEndpoint) -> Result<Dirs> {
        let run = endpoint
            .run_root
            .as_deref()
            .map(std::path::absolute)
            .transpose()?;
        Ok(Dirs::new(DATA_ROOT, run.unwrap_or_else(system::run_root)))
    }

    async fn connect_if_running(&self, endpoint: &DaemonEndpoint) -> Result<Option<Client>> {
        match Client::connect(&endpoint.socket()?).await {
            Err(error) if error.kind() == Kind::Unavailable => Ok(None),
            client => client.map(Some),
        }
    }

    async fn start(&self, endpoint: &DaemonEndpoint) -> Result<Client> {
        for line in system::SETUP_INSTRUCTIONS
            .lines()
            .chain(REMOTE_STEPS.lines())
        {
            orc_terminal::out::note(line);
        }
        Err(Error::unavailable(system::no_daemon(&endpoint.socket()?)))
    }
}

const REMOTE_STEPS: &str = "
To use another host that has orc:

  orc context create server --docker host=ssh://USER@HOST
  orc context use server

";
