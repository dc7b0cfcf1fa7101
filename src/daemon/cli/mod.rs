//! The CLI commands that need the daemon to be in the same binary.

mod connect;
mod control;
mod doctor;
mod install;
mod lab;
mod settings;

use std::path::PathBuf;

use async_trait::async_trait;
use clap::{ArgMatches, Command, Subcommand};
use orc_base::dirs::Dirs;
use orc_base::{Result, Time};
use orc_cli::command::{block_on, from_matches};
use orc_cli::endpoint::{DaemonEndpoint, LocalDaemon};
use orc_cli::session::Session;
use orc_commands::exit::Outcome;
use orc_docker_api::Client;
use orc_host::system::doctor::Check;

use crate::daemon::cli::settings::Settings;

#[derive(Debug, Subcommand)]
enum TopLevel {
    /// Run a multi-node cluster on this host for learning and testing
    Lab(lab::Lab),
    /// Run, stop, restart or query the daemon
    Daemon(Box<control::Daemon>),
}

#[derive(Debug, Subcommand)]
enum System {
    /// Run the daemon as a systemd service that starts at boot, and create the group `orc`
    Install(install::Install),
    /// Stop all containers and remove the systemd service; data is kept
    Uninstall(install::Uninstall),
}

/// The daemon that is built into this binary.
#[derive(Debug)]
pub(crate) struct Builtin;

#[async_trait(?Send)]
impl LocalDaemon for Builtin {
    fn add_commands(&self, root: Command) -> Command {
        TopLevel::augment_subcommands(root).mut_subcommand("system", System::augment_subcommands)
    }

    fn run(&self, matches: &ArgMatches, endpoint: &DaemonEndpoint) -> Option<Outcome> {
        let endpoint = endpoint.clone();
        Some(match matches.subcommand()? {
            ("system", system) if System::has_subcommand(system.subcommand_name()?) => {
                run_system(system, &endpoint)
            }
            (name, _) if TopLevel::has_subcommand(name) => run_top_level(matches, endpoint),
            _ => return None,
        })
    }

    fn dirs(&self, endpoint: &DaemonEndpoint) -> Result<Dirs> {
        Settings(endpoint.clone()).dirs()
    }

    fn prepare(&self, endpoint: &DaemonEndpoint) -> Result<()> {
        connect::prepare(&Settings(endpoint.clone()))
    }

    async fn connect_if_running(&self, endpoint: &DaemonEndpoint) -> Result<Option<Client>> {
        connect::connect_if_running(&Settings(endpoint.clone())).await
    }

    fn is_stopped(&self, endpoint: &DaemonEndpoint, socket: &std::path::Path) -> bool {
        connect::is_stopped(&Settings(endpoint.clone()), socket)
    }

    async fn start(&self, endpoint: &DaemonEndpoint) -> Result<Client> {
        connect::start(&Settings(endpoint.clone())).await
    }

    fn check_host(&self, endpoint: &DaemonEndpoint, now: Time) -> Result<Vec<Check>> {
        doctor::host_checks(&Settings(endpoint.clone()), now)
    }

    fn check_as_docker(&self, endpoint: &DaemonEndpoint, docker_host: Option<&str>) -> Vec<Check> {
        doctor::as_docker_checks(&Settings(endpoint.clone()), docker_host)
    }

    fn check_cluster_ports(&self) -> Vec<Check> {
        doctor::cluster_port_checks().into()
    }

    fn binary(&self) -> Result<Option<PathBuf>> {
        Ok(Some(std::env::current_exe()?))
    }

    fn use_fast_allocator(&self) {
        orc_membership::allocator::use_mimalloc();
    }
}

fn run_top_level(matches: &ArgMatches, endpoint: DaemonEndpoint) -> Outcome {
    match from_matches(matches)? {
        TopLevel::Lab(lab) => block_on(lab.run(&Session::new(endpoint))),
        // The daemon starts its own threads, so it must run before the CLI creates a runtime.
        TopLevel::Daemon(daemon) => daemon
            .foreground(&endpoint)
            .unwrap_or_else(|| block_on(daemon.run(endpoint))),
    }
}

fn run_system(matches: &ArgMatches, endpoint: &DaemonEndpoint) -> Outcome {
    match from_matches(matches)? {
        System::Install(flags) => block_on(install::install(&flags, endpoint)),
        System::Uninstall(flags) => install::uninstall(&flags, endpoint),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_command_and_flag_is_valid_and_has_help() {
        fn check(command: &clap::Command) {
            for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
                assert!(flag.get_help().is_some(), "{command} {flag}");
            }
            assert!(command.get_about().is_some(), "{command}");
            command.get_subcommands().for_each(check);
        }
        let tree = orc_cli::command::tree(&super::Builtin);
        check(&tree);
        let args = ["orc", "daemon", "run", "--data-root", "/x"];
        assert!(tree.clone().try_get_matches_from(args).is_ok());
        tree.debug_assert();
    }
}
