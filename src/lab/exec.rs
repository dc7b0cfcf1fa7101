//! Runs a command in the namespaces of a lab node.
//!
//! It is a child of this process with the same streams and terminal. Environment variables point `orc`,
//! `docker` and `kubectl` at the node's daemon and cluster.

use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};

use orc_base::{Context, Error, Result};
use orc_runtime::Monitor;
use orc_runtime::cgroup::Cgroup;
use orc_runtime::visit;
use rustix::process::{Pid, PidfdFlags, Signal};
use tokio::signal::unix::{SignalKind, signal};

use crate::kubeconfig;
use crate::node::{self, Nodes, Power};
use crate::record::{Record, Shelf};
use crate::target::{self, Target};

/// Variables of this machine's user that would lead programs away from the machine of the lab.
const FOREIGN: [&str; 10] = [
    "KUBECONFIG",
    "ORC_HOST",
    "ORC_CONTEXT",
    "ORC_CONFIG_FILE",
    "ORC_REGISTRIES",
    "ORC_INSECURE_REGISTRIES",
    "DOCKER_CONTEXT",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
    "DOCKER_CERT_PATH",
];

/// A command that is ready to start on a node.
pub struct NodeCommand {
    command: Command,
    monitor: Monitor,
    cgroup: Cgroup,
    directory: PathBuf,
    listening: Listening,
}

/// A command that runs on a node.
pub struct Running {
    child: Child,
    listening: Listening,
}

impl NodeCommand {
    /// Prepares `words`, or a shell if there are none, for the running node `[LAB/]NODE`.
    pub async fn new(shelf: &Shelf, node: &str, words: &[String]) -> Result<Self> {
        let target = Target::parse([node])?;
        let [name] = target.nodes.as_slice() else {
            return Err(Error::invalid(format!(
                "invalid node `{node}`: specify exactly one node, such as n1"
            )));
        };
        let labs = shelf.all()?;
        let record = target::lab(&labs, target.lab.as_deref())?;
        let node = record.node(name)?;
        let nodes = Nodes::open(record, &shelf.places(&record.name))?;
        let monitor = match nodes.look(node).await? {
            Power::On(monitor) => monitor,
            Power::Off => return Err(asleep(record, name, "off", "start")),
            Power::Paused(_) => return Err(asleep(record, name, "paused", "unpause")),
        };
        let mut command = command(words);
        for name in FOREIGN {
            command.env_remove(name);
        }
        command.envs(node::environment(record, node));
        command.env("PATH", node::path()).env("HOSTNAME", name);
        if let Some(path) = kubeconfig::place(record, &nodes, node, &monitor).await {
            command.env("KUBECONFIG", path);
        }
        let here = std::env::current_dir().unwrap_or_default();
        let listening = Listening::begin()?;
        Ok(Self {
            command,
            monitor,
            cgroup: nodes.own_group(node)?,
            directory: here,
            listening,
        })
    }

    /// Starts the command. The error is `NotFound` or `Denied` if the program cannot be executed.
    pub fn spawn(mut self) -> Result<Running> {
        let child = visit::start(
            &self.monitor,
            &self.cgroup,
            &self.directory,
            &mut self.command,
        )?;
        Ok(Running {
            child,
            listening: self.listening,
        })
    }
}

impl Running {
    /// Waits for the command to exit, and forwards SIGTERM and SIGHUP to it.
    pub async fn wait(self) -> Result<ExitStatus> {
        self.listening.pass_on(self.child).await
    }
}

fn asleep(lab: &Record, name: &str, state: &str, verb: &str) -> Error {
    let lab = target::prefix(lab.name.as_str());
    Error::conflict(format!(
        "node `{name}` is {state}: run `orc lab {verb} {lab}{name}` first"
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
