//! `orc lab exec`: runs a command on a lab node.

use std::process::ExitStatus;

use clap::Args;
use orc_base::{Error, Kind};
use orc_commands::exit::{COMMAND_NOT_FOUND, NOT_EXECUTABLE, OrExit, Outcome, exit_code};
use orc_lab::exec::NodeCommand;
use orc_lab::record::LabStore;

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
    /// Returns the command's exit code.
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        let command = NodeCommand::new(store, &self.node, &self.command).await?;
        let running = command.spawn().or_else(|error| {
            let code = spawn_error_code(&error);
            Err(error).or_exit(code)
        })?;
        Ok(status_code(running.wait().await?))
    }
}

/// The exit code that a shell uses for this failure.
fn spawn_error_code(error: &Error) -> u8 {
    match error.kind() {
        Kind::NotFound => COMMAND_NOT_FOUND,
        Kind::Denied => NOT_EXECUTABLE,
        _ => 1,
    }
}

fn status_code(status: ExitStatus) -> u8 {
    use std::os::unix::process::ExitStatusExt;
    let signal = status.signal().map(|signal| 128 + signal);
    exit_code(status.code().or(signal).unwrap_or(1))
}
