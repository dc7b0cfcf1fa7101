//! Network partitions between the nodes of a lab.

use std::collections::BTreeSet;

use orc_base::{Error, Name, Result};

use crate::record::{Node, Shelf};
use crate::site::open;
use crate::target::Target;

/// Drops traffic between two lists of nodes; `those` defaults to all other nodes.
pub async fn partition(
    shelf: &Shelf,
    these: &str,
    those: Option<&str>,
    one_way: bool,
) -> Result<()> {
    let (mut site, these) = open(shelf, &[these.to_owned()])?;
    let names =
        |nodes: &[Node]| -> Vec<Name> { nodes.iter().map(|node| node.name.clone()).collect() };
    let those = match those {
        Some(those) => site.nodes(&Target::parse([those])?.nodes)?,
        None => {
            let mut others = site.record.nodes.clone();
            others.retain(|node| !these.contains(node));
            others
        }
    };
    let new = cuts(&names(&these), &names(&those), one_way)?;
    let all = site.record.cuts.iter().cloned().chain(new);
    site.cut(all.collect::<Vec<_>>()).await
}

/// Removes the partitions that involve the given nodes, or all partitions if none is given.
pub async fn heal(shelf: &Shelf, nodes: &[String]) -> Result<()> {
    let (mut site, nodes) = open(shelf, nodes)?;
    let is_healed = |name: &Name| nodes.iter().any(|node| node.name == *name);
    let mut left = site.record.cuts.clone();
    left.retain(|(from, to)| !is_healed(from) && !is_healed(to));
    site.cut(left).await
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
