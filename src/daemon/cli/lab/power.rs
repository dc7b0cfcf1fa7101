//! `kill`, `start`, `pause` and `unpause`: machines with and without power.

use clap::Args;
use orc_client::exit::{OK, Outcome};
use orc_lab::node::Power;
use orc_lab::record::Shelf;
use orc_lab::site::open;
use orc_ui::out;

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
    /// Prints the names of those that had power.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        let (mut site, nodes) = open(shelf, &self.nodes)?;
        let mut on = Vec::new();
        for node in nodes {
            match site.nodes.look(&node).await? {
                Power::Off => out::note(&format!("{} is already off", node.name)),
                Power::On(_) | Power::Paused(_) => on.push(node),
            }
        }
        site.kill(&on).await?;
        on.iter().for_each(|node| out::line(node.name.as_str()));
        Ok(OK)
    }
}

impl Start {
    /// Prints the names of those that had none.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        let (mut site, nodes) = open(shelf, &self.nodes)?;
        let mut off = Vec::new();
        for node in nodes {
            match site.nodes.look(&node).await? {
                Power::Off => off.push(node),
                Power::On(_) => out::note(&format!("{} is already running", node.name)),
                Power::Paused(_) => out::note(&format!(
                    "{0} is paused: resume it with `orc lab unpause {1}{0}`",
                    node.name,
                    orc_lab::target::prefix(site.record.name.as_str())
                )),
            }
        }
        site.start(&off).await?;
        off.iter().for_each(|node| out::line(node.name.as_str()));
        Ok(OK)
    }
}

impl Pause {
    /// Prints the names.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        freeze(shelf, &self.nodes, true).await
    }
}

impl Unpause {
    /// Prints the names.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        freeze(shelf, &self.nodes, false).await
    }
}

async fn freeze(shelf: &Shelf, words: &[String], frozen: bool) -> Outcome {
    let (site, nodes) = open(shelf, words)?;
    for node in nodes {
        if site.set_paused(&node, frozen).await? {
            out::line(node.name.as_str());
        }
    }
    Ok(OK)
}
