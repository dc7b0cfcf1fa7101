//! `orc lab kill`, `start`, `pause` and `unpause`: change the power state of nodes.
//!
//! Each command prints the names of the nodes whose state it changed.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_lab::handle::open;
use orc_lab::node::PowerState;
use orc_lab::record::LabStore;
use orc_terminal::out;

/// Kill nodes, simulating a power failure
///
/// All their processes stop immediately, without a graceful shutdown or notice to other nodes. Their
/// disks are kept: `orc lab start` starts them again.
#[derive(Debug, Args)]
pub(crate) struct Kill {
    /// Nodes: n1, or n1,n2, or LAB/n1
    #[arg(required = true, value_name = "[LAB/]NODE")]
    nodes: Vec<String>,
}

/// Start stopped nodes
///
/// The nodes keep their disk contents and addresses.
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Nodes: n1, or n1,n2, or LAB/n1 [default: all nodes of the lab]
    #[arg(value_name = "[LAB/]NODE")]
    nodes: Vec<String>,
}

/// Pause nodes
///
/// Their processes are frozen without being notified, and do not respond until `orc lab unpause`.
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// Nodes: n1, or n1,n2, or LAB/n1
    #[arg(required = true, value_name = "[LAB/]NODE")]
    nodes: Vec<String>,
}

/// Unpause nodes
#[derive(Debug, Args)]
pub(crate) struct Unpause {
    /// Nodes: n1, or n1,n2, or LAB/n1 [default: all nodes of the lab]
    #[arg(value_name = "[LAB/]NODE")]
    nodes: Vec<String>,
}

impl Kill {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        let (mut lab, nodes) = open(store, &self.nodes)?;
        let mut running = Vec::new();
        for node in nodes {
            match lab.nodes.power_state(&node).await? {
                PowerState::Off => out::note(&format!("{} is already off", node.name)),
                PowerState::On(_) | PowerState::Paused(_) => running.push(node),
            }
        }
        lab.kill(&running).await?;
        running
            .iter()
            .for_each(|node| out::line(node.name.as_str()));
        Ok(OK)
    }
}

impl Start {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        let (mut lab, nodes) = open(store, &self.nodes)?;
        let mut stopped = Vec::new();
        for node in nodes {
            match lab.nodes.power_state(&node).await? {
                PowerState::Off => stopped.push(node),
                PowerState::On(_) => out::note(&format!("{} is already running", node.name)),
                PowerState::Paused(_) => out::note(&format!(
                    "{0} is paused: resume it with `orc lab unpause {1}{0}`",
                    node.name,
                    orc_lab::target::prefix(lab.record.name.as_str())
                )),
            }
        }
        lab.start(&stopped).await?;
        stopped
            .iter()
            .for_each(|node| out::line(node.name.as_str()));
        Ok(OK)
    }
}

impl Pause {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        freeze(store, &self.nodes, true).await
    }
}

impl Unpause {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        freeze(store, &self.nodes, false).await
    }
}

async fn freeze(store: &LabStore, names: &[String], frozen: bool) -> Outcome {
    let (lab, nodes) = open(store, names)?;
    for node in nodes {
        if lab.set_paused(&node, frozen).await? {
            out::line(node.name.as_str());
        }
    }
    Ok(OK)
}
