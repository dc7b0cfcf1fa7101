//! `exec`: a command on a machine of a lab.
//!
//! It is a child of this process with the same streams and terminal, in the machine's namespaces. `orc`,
//! `docker` and `kubectl` find the machine's daemon and its cluster by their variables.

use std::process::{Child, Command, ExitStatus};

use clap::Args;
use orc_base::{Context, Error, Kind, Result};
use orc_runtime::visit;
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::failure::{NO_PROGRAM, NOT_EXECUTABLE, OrExit, Outcome, exit_code};
use crate::cli::lab::kubeconfig;
use crate::cli::lab::machine::{self, Machines, Power};
use crate::cli::lab::record::Shelf;
use crate::cli::lab::target::{self, Target};

/// Variables of this machine's user that would lead programs away from the machine of the lab.
const FOREIGN: [&str; 9] = [
    "KUBECONFIG",
    "ORC_HOST",
    "ORC_CONFIG_FILE",
    "ORC_REGISTRIES",
    "ORC_INSECURE_REGISTRIES",
    "DOCKER_CONTEXT",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
    "DOCKER_CERT_PATH",
];

/// Run a command on a lab node
///
/// On the node, `orc`, `docker` and `kubectl` connect to that node and its cluster. The command can
/// access the host's files, but runs in the node's PID and network namespaces.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc lab exec n1 -- orc node ls\n  \
    orc lab exec n1 -- kubectl get pods -A\n  \
    orc lab exec shop/n2                     open a shell on node n2 of lab `shop`")]
pub(crate) struct Exec {
    /// Node: n1 or LAB/n1
    #[arg(value_name = "[LAB/]NODE")]
    node: String,
    /// Command and arguments [default: a shell]
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    command: Vec<String>,
}

impl Exec {
    /// Ends with the command's exit code.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        let target = Target::parse([&self.node])?;
        let [name] = target.nodes.as_slice() else {
            return Err(Error::invalid(format!(
                "invalid node `{}`: specify exactly one node, such as n1",
                self.node
            ))
            .into());
        };
        let labs = shelf.all()?;
        let record = target::lab(&labs, target.lab.as_deref())?;
        let node = record.node(name)?;
        let machines = Machines::open(record, &shelf.places(&record.name))?;
        let monitor = match machines.look(node).await? {
            Power::On(monitor) => monitor,
            Power::Off => return Err(asleep(name, "off", "start").into()),
            Power::Paused(_) => return Err(asleep(name, "paused", "unpause").into()),
        };
        let mut command = command(&self.command);
        for name in FOREIGN {
            command.env_remove(name);
        }
        command.envs(machine::environment(record, node));
        command.env("PATH", machine::path()).env("HOSTNAME", name);
        if let Some(path) = kubeconfig::place(record, &machines, node, &monitor).await {
            command.env("KUBECONFIG", path);
        }
        let here = std::env::current_dir().unwrap_or_default();
        let listening = Listening::begin()?;
        let child = visit::start(&monitor, &machines.own_group(node)?, &here, &mut command);
        let child = child.map_err(|error| (code(&error), error));
        let child = child.or_else(|(code, error)| Err(error).or_exit(code))?;
        Ok(ended(listening.pass_on(child).await?))
    }
}

fn asleep(name: &str, state: &str, verb: &str) -> Error {
    Error::conflict(format!(
        "node `{name}` is {state}: run `orc lab {verb} {name}` first"
    ))
}

fn command(words: &[String]) -> Command {
    match words.split_first() {
        Some((program, arguments)) => {
            let mut command = Command::new(program);
            command.args(arguments);
            command
        }
        None => Command::new(std::env::var_os("SHELL").unwrap_or_else(|| "sh".into())),
    }
}

/// As shells have it.
fn code(error: &Error) -> u8 {
    match error.kind() {
        Kind::NotFound => NO_PROGRAM,
        Kind::Denied => NOT_EXECUTABLE,
        _ => 1,
    }
}

fn ended(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt;
    let signal = status.signal().map(|signal| 128 + signal);
    exit_code(status.code().or(signal).unwrap_or(1))
}

/// What would end this process before the command does. The terminal sends its signals to both; those
/// that somebody else sends are passed on.
struct Listening {
    typed: [tokio::signal::unix::Signal; 2],
    sent: [tokio::signal::unix::Signal; 2],
}

impl Listening {
    fn begin() -> Result<Self> {
        let listen = |kind| signal(kind).context(|| "install signal handlers");
        Ok(Self {
            typed: [
                listen(SignalKind::interrupt())?,
                listen(SignalKind::quit())?,
            ],
            sent: [
                listen(SignalKind::terminate())?,
                listen(SignalKind::hangup())?,
            ],
        })
    }

    async fn pass_on(mut self, mut child: Child) -> Result<ExitStatus> {
        let pid = Pid::from_child(&child);
        let process = rustix::process::pidfd_open(pid, PidfdFlags::empty());
        let process = process.context(|| "open a pidfd for the command")?;
        let mut end = tokio::task::spawn_blocking(move || child.wait());
        let [interrupt, quit] = &mut self.typed;
        let [terminate, hangup] = &mut self.sent;
        loop {
            let signal = tokio::select! {
                ended = &mut end => {
                    let ended = ended.map_err(|error| Error::internal(error.to_string()))?;
                    return ended.context(|| "wait for the command");
                }
                _ = interrupt.recv() => continue,
                _ = quit.recv() => continue,
                _ = terminate.recv() => Signal::TERM,
                _ = hangup.recv() => Signal::HUP,
            };
            // It may have ended in this moment.
            let _ = rustix::process::pidfd_send_signal(&process, signal);
        }
    }
}
