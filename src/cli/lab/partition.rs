//! `partition` and `heal`: who hears whom.

use std::collections::BTreeSet;

use clap::Args;
use orc_base::{Error, Name, Result};

use crate::cli::failure::{OK, Outcome};
use crate::cli::lab::power::open;
use crate::cli::lab::record::Shelf;
use crate::cli::lab::target::Target;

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
    /// Prints nothing.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        let (mut site, these) = open(shelf, std::slice::from_ref(&self.these))?;
        let names = |nodes: &[crate::cli::lab::record::Node]| -> Vec<Name> {
            nodes.iter().map(|node| node.name.clone()).collect()
        };
        let those = match &self.those {
            Some(those) => site.nodes(&Target::parse([those])?.nodes)?,
            None => {
                let mut others = site.record.nodes.clone();
                others.retain(|node| !these.contains(node));
                others
            }
        };
        let new = cuts(&names(&these), &names(&those), self.one_way)?;
        let all = site.record.cuts.iter().cloned().chain(new);
        site.cut(all.collect::<Vec<_>>()).await?;
        Ok(OK)
    }
}

impl Heal {
    /// Prints nothing.
    pub(crate) async fn run(self, shelf: &Shelf) -> Outcome {
        let (mut site, nodes) = open(shelf, &self.nodes)?;
        let is_healed = |name: &Name| nodes.iter().any(|node| node.name == *name);
        let mut left = site.record.cuts.clone();
        left.retain(|(from, to)| !is_healed(from) && !is_healed(to));
        site.cut(left).await?;
        Ok(OK)
    }
}

/// Who does not hear whom.
fn cuts(these: &[Name], those: &[Name], one_way: bool) -> Result<BTreeSet<(Name, Name)>> {
    if let Some(both) = these.iter().find(|name| those.contains(name)) {
        return Err(Error::invalid(format!(
            "node `{both}` cannot be on both sides of a partition"
        )));
    }
    if these.is_empty() || those.is_empty() {
        return Err(Error::invalid(
            "the other side of the partition is empty: specify fewer nodes",
        ));
    }
    let mut cuts = BTreeSet::new();
    for this in these {
        for that in those {
            cuts.insert((this.clone(), that.clone()));
            if !one_way {
                cuts.insert((that.clone(), this.clone()));
            }
        }
    }
    Ok(cuts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<Name> {
        text.split_whitespace()
            .map(|name| name.parse().unwrap())
            .collect()
    }

    #[test]
    fn both_ways_or_one() {
        let text = |one_way| -> Vec<String> {
            let cuts = cuts(&names("n1 n2"), &names("n3"), one_way).unwrap();
            cuts.iter()
                .map(|(from, to)| format!("{from}>{to}"))
                .collect()
        };
        assert_eq!(text(true), ["n1>n3", "n2>n3"]);
        assert_eq!(text(false), ["n1>n3", "n2>n3", "n3>n1", "n3>n2"]);
        assert!(cuts(&names("n1"), &names("n1 n2"), false).is_err());
        assert!(cuts(&names("n1"), &[], false).is_err());
    }
}
