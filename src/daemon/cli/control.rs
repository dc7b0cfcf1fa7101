//! `orc daemon`: runs the daemon in the foreground, stops or restarts it, or shows its status.
//!
//! Stopping the daemon does not stop containers.

use std::time::Duration;

use clap::{Args, Subcommand};
use orc_base::{Context as _, Result};
use orc_commands::exit::{Failure, OK, Outcome};
use orc_membership::lock;
use orc_terminal::out;

use crate::daemon::cli::settings::Settings;
use crate::daemon::{self, Mode, install, self_check};
use orc_cli::connect;
use orc_cli::endpoint::DaemonEndpoint;

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Run, stop, restart or query the daemon
#[derive(Debug, Args)]
#[command(mut_args = without_variable)]
pub(crate) struct Daemon {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    endpoint: DaemonEndpoint,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the daemon in the foreground (the default)
    Run(Box<Run>),
    /// Stop the daemon; containers keep running
    Stop,
    /// Restart the daemon; containers keep running
    Restart,
    /// Show whether the daemon is running; exit with 1 if it is not
    Status,
    /// Run the proxy that serves routes; the daemon starts it
    #[command(hide = true)]
    Proxy {
        /// Path of its control socket
        control: std::path::PathBuf,
        /// Network namespace of the containers' bridges [default: the current one]
        #[arg(long)]
        network: Option<std::path::PathBuf>,
        /// File for the access log
        #[arg(long)]
        access_log: Option<std::path::PathBuf>,
        #[command(flatten)]
        listen: daemon::ingress::Listen,
    },
}

#[derive(Debug, Args, Default)]
#[command(mut_args = without_variable)]
struct Run {
    /// Check the configuration and exit
    #[arg(long)]
    validate: bool,
    /// Stop the running daemon and all containers for a host shutdown, then exit
    #[arg(long, conflicts_with = "validate")]
    shutdown: bool,
    /// Run under a supervisor, detached from the calling session
    #[arg(long, hide = true)]
    detached: bool,
    #[command(flatten)]
    endpoint: DaemonEndpoint,
}

/// Only the top-level flags read environment variables. Here, a variable would hide a flag before `daemon`.
fn without_variable(flag: clap::Arg) -> clap::Arg {
    flag.env(None)
}

impl Run {
    fn run(&self, settings: &Settings) -> Outcome {
        // A stored context must not keep the service from starting.
        if settings.client.context.is_some() {
            settings.require_local("daemon")?;
        }
        if self.validate {
            validate(settings)?;
            out::line("configuration OK");
            return Ok(OK);
        }
        if !rustix::process::geteuid().is_root() {
            settings.prepare_rootless()?;
        }
        let (config, mode) = if self.shutdown {
            (settings.config_without_registries(), Mode::Shutdown)
        } else if self.detached {
            (settings.config(), Mode::Supervise(settings.arguments()?))
        } else {
            (settings.config(), Mode::Serve)
        };
        let code = if config.is_err() && daemon::is_service() {
            daemon::process::EXIT_BAD_CONFIG
        } else {
            1
        };
        config
            .and_then(|config| daemon::run(config, &mode))
            .map_err(|error| {
                daemon::socket::reject_waiting_clients(&error);
                Failure {
                    code,
                    error: Some(error),
                }
            })
    }
}

impl Daemon {
    /// Runs the daemon in this process, before any thread is started; `None` for the other commands.
    pub(crate) fn foreground(&self, endpoint: &DaemonEndpoint) -> Option<Outcome> {
        let run = match &self.command {
            None => &Run::default(),
            Some(Command::Run(run)) => run.as_ref(),
            Some(Command::Proxy {
                control,
                network,
                access_log,
                listen,
            }) => {
                return Some(
                    listen
                        .serve(control.clone(), network.as_deref(), access_log.clone())
                        .map(|()| OK)
                        .map_err(Failure::from),
                );
            }
            Some(_) => return None,
        };
        let mut endpoint = run
            .endpoint
            .clone()
            .or(self.endpoint.clone())
            .or(endpoint.clone());
        // A non-root user always runs a rootless daemon, even if they have access to the system daemon.
        endpoint.rootless |= !rustix::process::geteuid().is_root() && !run.validate;
        Some(run.run(&Settings(endpoint)))
    }

    /// Runs the subcommands that `foreground` does not handle.
    pub(crate) async fn run(self, endpoint: DaemonEndpoint) -> Outcome {
        let endpoint = Settings(self.endpoint.or(endpoint));
        endpoint.require_local("daemon")?;
        match self.command {
            Some(Command::Stop) => {
                if lock::stop_daemon(&endpoint.dirs()?)? {
                    out::line("stopped");
                } else {
                    out::note("orc: the daemon is not running");
                }
            }
            Some(Command::Restart) => {
                // The running daemon must not stop if no other can start.
                validate(&endpoint)?;
                check_data_root(&endpoint)?;
                lock::stop_daemon(&endpoint.dirs()?)?;
                connect::connect(&endpoint).await?;
                out::line("restarted");
            }
            Some(Command::Status) => return status(&endpoint).await,
            None | Some(Command::Run(_) | Command::Proxy { .. }) => {
                unreachable!("handled by `foreground`")
            }
        }
        Ok(OK)
    }
}

fn validate(settings: &Settings) -> Result<()> {
    out::warnings(&settings.config()?.warnings);
    Ok(())
}

fn check_data_root(settings: &Settings) -> Result<()> {
    let dirs = settings.config()?.engine.dirs;
    // Any other user may not stop the daemon, and gets that error.
    let is_owner = rustix::process::geteuid().is_root() || settings.is_rootless();
    if is_owner && dirs.data().exists() {
        self_check::check_writable(dirs.data()).context(|| "the daemon was not restarted")?;
    }
    Ok(())
}

async fn status(settings: &Settings) -> Outcome {
    let socket = settings.socket()?;
    // A user who cannot read the configuration file cannot read the log either.
    let dirs = settings
        .config()
        .map(|config| config.engine.dirs)
        .or(settings.dirs())?;
    let pid = lock::holder(&dirs.lock())?;
    let is_service = install::is_installed(&socket);
    let log = if is_service {
        format!(
            "`journalctl {}-u orc`",
            if settings.is_rootless() {
                "--user "
            } else {
                ""
            }
        )
    } else {
        dirs.daemon_log().display().to_string()
    };
    // Connecting would start a stopped service.
    let connection = async {
        let late = tokio::time::timeout(STATUS_TIMEOUT, connect::connect_if_running(settings));
        late.await.unwrap_or(Ok(None))
    };
    let responds = (pid.is_some() || !is_service) && connection.await?.is_some();
    let process = pid.map(|pid| format!(", pid {pid}")).unwrap_or_default();
    out::line(&if responds {
        format!("running{process}, socket {}, log {log}", socket.display())
    } else if pid.is_some() {
        format!("not responding{process}, log {log}")
    } else {
        "not running".to_owned()
    });
    Ok(u8::from(!responds))
}
