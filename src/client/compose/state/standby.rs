//! Finds the standby copies on the daemon's node that are all that it knows of a project's data.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::swarm::Membership;
use orc_host::volume::snapshot::{Generations, Snapshots};

use crate::model::Project;
use crate::record::paths::is_project_volume;
use crate::state::target::is_manager;

pub fn belongs_to(project: &Project, name: &str) -> bool {
    is_project_volume(project, name) || project.volumes.values().any(|volume| volume.name == name)
}

/// Selects the wanted volumes and those that were copied with them, each with the newest generation that its whole
/// group has. An interrupted update leaves some of them with one more.
fn select(all: &Generations, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, i64> {
    let mut selected = BTreeMap::new();
    for (name, own) in all {
        let group = Vec::from_iter(all.iter().filter(|(_, other)| !other.is_disjoint(own)));
        let common = own
            .iter()
            .rfind(|number| group.iter().all(|(_, other)| other.contains(*number)));
        if let Some(number) = common.or(own.last())
            && group.iter().any(|(member, _)| is_wanted(member))
        {
            selected.insert(name.clone(), *number);
        }
    }
    selected
}

/// The generation to use of each copy, unless the daemon manages a cluster that has the volume.
pub async fn stranded(
    snapshots: &dyn Snapshots,
    membership: &dyn Membership,
    project: &Project,
) -> Result<BTreeMap<String, i64>> {
    let all = snapshots.standby_generations().await?;
    let mut copies = select(&all, |name| belongs_to(project, name));
    if !copies.is_empty() && is_manager(membership).await? {
        for known in membership.volume_copies().await? {
            copies.remove(&known.name);
        }
    }
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_comes_back_from_one_snapshot() {
        for (a, b, expected) in [(1..3, 1..2, 1), (1..3, 1..3, 2), (2..3, 1..3, 2)] {
            let all = [("a", a), ("b", b), ("other", 7..8)];
            let all =
                Generations::from(all.map(|(name, numbers)| (name.to_owned(), numbers.collect())));
            let selected = select(&all, |name| name == "a");
            assert_eq!(Vec::from_iter(selected.into_values()), [expected; 2]);
        }
    }
}
