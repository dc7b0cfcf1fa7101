//! After a restore, the records say where the volumes were at the time of the backup.
//!
//! No node may create a bound volume until it has reported. If it no longer has one, the tasks wait, or
//! follow the data when it is clear where that has gone.

use k8s_openapi::api::core::v1::Node;
use orc_base::Result;
use orc_host::swarm::volumes::VolumeState;
use orc_kube::Objects;
use serde_json::json;

use crate::cache::Cache;
use crate::informer;
use crate::object::Facts;
use crate::operation::Action;
use crate::reference::Ref;
use crate::swarm::commit::commit;
use crate::volume::inventory::{ANNOTATION, Inventory, is_unconfirmed};
use crate::volume::record::{KEPT, RESTORED, Record};
use crate::volume::remote::RECORDS;

/// Marks the bound volumes as unconfirmed. Must run before any node can read the restored objects.
pub async fn mark_restored(objects: &dyn Objects) -> Result<()> {
    let cache = informer::read(objects, RECORDS).await?;
    let bound =
        Vec::from_iter(Record::all(&cache).filter(|copy| copy.state() == VolumeState::Bound));
    let mut actions = Vec::new();
    for copy in &bound {
        let nodes = Vec::from_iter(
            Record::named(&cache, copy.volume)
                .iter()
                .map(|copy| copy.node),
        );
        actions.push(copy.patch(VolumeState::Bound, &[(RESTORED, &nodes.join(","))]));
    }
    for node in cache.nodes.all() {
        let Some(mut inventory) = Inventory::read(node) else {
            continue;
        };
        // The node's next report takes those that it has off the list, also in release 0.2.0.
        for copy in bound.iter().filter(|copy| copy.node == node.name()) {
            inventory.volumes.remove(copy.volume);
            inventory.missing.insert(copy.volume.to_owned());
        }
        inventory.restored = true;
        let patch = json!({ "metadata": { "annotations": { ANNOTATION: inventory.to_text(), KEPT: "true" } } });
        actions.push(Action::patch(
            Ref::to::<Node>("", node.name()),
            &**node,
            patch,
        ));
    }
    for action in actions {
        commit(objects, &[action]).await?;
    }
    Ok(())
}

/// The node whose copy takes the place of a lost one.
pub(crate) fn successor<'w>(cache: &'w Cache, lost: Record<'_>) -> Option<&'w Node> {
    let is_known = |node: &str| {
        lost.annotation(RESTORED)
            .split(',')
            .any(|known| known == node)
    };
    let mut nodes = Vec::new();
    for node in cache.nodes.all().filter(|node| node.name() != lost.node) {
        let state = Record::find(cache, lost.volume, node.name()).map(Record::state);
        // In release 0.2.0, `volume import` bound a copy without changing the claim's PersistentVolume.
        if lost.is_provisioned && state == Some(VolumeState::Bound) {
            return Some(&**node);
        }
        // A copy that existed beside the bound one has other data.
        if lost.is_restored()
            && !is_known(node.name())
            && Inventory::current(node)
                .is_some_and(|inventory| inventory.volumes.contains_key(lost.volume))
        {
            nodes.push(&**node);
        }
    }
    let is_certain = nodes.len() == 1 && !cache.nodes.all().any(|node| is_unconfirmed(node));
    nodes.pop().filter(|_| is_certain)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PersistentVolume;

    use super::*;
    use crate::reference::Kind;

    #[test]
    fn only_a_single_new_copy_is_followed_and_only_when_all_nodes_have_reported() {
        let stored = include_str!("../../../tests/fixtures/optional-members/restored-volume.json");
        let stored: serde_json::Value = stored.parse().unwrap();
        for (holders, is_one_silent, expected) in [
            (&["n2"][..], false, Some("n2")),
            (&["n2", "n4"], false, Some("n2")),
            (&["n2"], true, None),
            (&["n2", "n5"], false, None),
            (&["n4"], false, None),
        ] {
            let mut cache = Cache::new(informer::kinds());
            cache
                .set(Kind::of::<PersistentVolume>(), &stored["volume"])
                .unwrap();
            for name in holders {
                let annotations = json!({ ANNOTATION: r#"{"volumes":{"pvc-1":""}}"# });
                let node = json!({ "metadata": { "name": name, "uid": name, "annotations": annotations } });
                cache.set(Kind::of::<Node>(), &node).unwrap();
            }
            if is_one_silent {
                cache.set(Kind::of::<Node>(), &stored["node"]).unwrap();
            }
            let lost = Record::provisioned(&cache, "pvc-1").unwrap();
            assert_eq!(
                successor(&cache, lost).map(Facts::name),
                expected,
                "{holders:?}"
            );
        }
    }
}
