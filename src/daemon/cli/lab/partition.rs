//! `orc lab partition` and `heal`: create and remove network partitions between nodes.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_lab::partition::{heal, partition};
use orc_lab::record::LabStore;

/// Partition the network between nodes
///
/// Traffic between the given nodes and the others is dropped in both directions. The host can still
/// reach all nodes. Partitions accumulate; `orc lab heal` removes them all.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc lab partition n1                isolate n1\n  \
    orc lab partition n1,n2 n3,n4,n5    split the cluster in two\n  \
    orc lab partition --one-way n1 n2   drop traffic from n1 to n2, but not from n2 to n1")]
pub(crate) struct Partition {
    /// Only drop traffic from the first group to the second
    #[arg(long)]
    one_way: bool,
    /// Nodes on one side: n1, or n1,n2, or LAB/n1
    #[arg(value_name = "[LAB/]NODES")]
    these: String,
    /// Nodes on the other side [default: all other nodes]
    #[arg(value_name = "NODES")]
    those: Option<String>,
}

/// Remove network partitions
#[derive(Debug, Args)]
pub(crate) struct Heal {
    /// Nodes to reconnect: n1, or n1,n2, or LAB/n1 [default: all nodes of the lab]
    #[arg(value_name = "[LAB/]NODE")]
    nodes: Vec<String>,
}

impl Partition {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        partition(store, &self.these, self.those.as_deref(), self.one_way).await?;
        Ok(OK)
    }
}

impl Heal {
    pub(crate) async fn run(self, store: &LabStore) -> Outcome {
        heal(store, &self.nodes).await?;
        Ok(OK)
    }
}
