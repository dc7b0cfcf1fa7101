//! `orc lab`: a multi-node cluster on this host, for learning, testing and fault injection.

mod create;
mod exec;
mod kubeconfig;
mod list;
mod load;
mod partition;
mod power;
mod remove;

use clap::{Args, Subcommand};
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_lab::record::LabStore;
use orc_terminal::out;

use orc_cli::session::Session;

use crate::daemon::cli::settings::Settings;

/// Printed by `orc lab` without a subcommand.
const EXPLANATION: &str = "\
A lab is a multi-node cluster on this host, for learning, testing and fault injection. Each node runs its
own daemon, and the nodes share a private network.

  orc lab create                          create three managers and two workers: n1 to n5
  orc lab ls                              list the nodes
  orc lab exec n1 -- orc node ls          run a command on a node; `docker` and `kubectl` also work
  orc lab exec n1                         open a shell on a node

  orc lab kill n1                         simulate a power failure; undo with `orc lab start n1`
  orc lab pause n2                        freeze a node; undo with `orc lab unpause n2`
  orc lab partition n1,n2                 isolate n1 and n2 from the others; undo with `orc lab heal`

  orc lab rm                              remove the lab

Run a command with `--help` for details.";

/// Run a multi-node cluster on this host for learning, testing and fault injection
#[derive(Debug, Args)]
pub(crate) struct Lab {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a lab: start its nodes and join them into a cluster
    Create(create::Create),
    /// List the nodes of all labs
    #[command(visible_alias = "list")]
    Ls(list::List),
    /// Run a command on a lab node
    Exec(exec::Exec),
    /// Kill nodes, simulating a power failure
    Kill(power::Kill),
    /// Start stopped nodes
    Start(power::Start),
    /// Pause nodes
    Pause(power::Pause),
    /// Unpause nodes
    Unpause(power::Unpause),
    /// Partition the network between nodes
    Partition(partition::Partition),
    /// Remove network partitions
    Heal(partition::Heal),
    /// Load images from the host into lab nodes
    Load(load::Load),
    /// Print the kubeconfig of the lab's cluster
    Kubeconfig(kubeconfig::Kubeconfig),
    /// Remove labs and all their data
    #[command(visible_alias = "remove")]
    Rm(remove::Remove),
}

impl Lab {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let Some(command) = self.command else {
            out::line(EXPLANATION);
            return Ok(OK);
        };
        if !rustix::process::geteuid().is_root() {
            return Err(Error::denied(
                "`orc lab` requires root to create network and PID namespaces: use sudo",
            )
            .into());
        }
        session.endpoint.require_local("lab")?;
        let store = &LabStore::new(&Settings(session.endpoint.clone()).dirs()?);
        match command {
            Command::Create(subcommand) => subcommand.run(session, store).await,
            Command::Ls(subcommand) => subcommand.run(store).await,
            Command::Exec(subcommand) => subcommand.run(store).await,
            Command::Kill(subcommand) => subcommand.run(store).await,
            Command::Start(subcommand) => subcommand.run(store).await,
            Command::Pause(subcommand) => subcommand.run(store).await,
            Command::Unpause(subcommand) => subcommand.run(store).await,
            Command::Partition(subcommand) => subcommand.run(store).await,
            Command::Heal(subcommand) => subcommand.run(store).await,
            Command::Load(subcommand) => subcommand.run(session, store).await,
            Command::Kubeconfig(subcommand) => subcommand.run(store).await,
            Command::Rm(subcommand) => subcommand.run(store).await,
        }
    }
}
