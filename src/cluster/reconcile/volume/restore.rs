//! Reconciles volume records after a restore, when they show where the volumes were at the time of the
//! backup.
//!
//! No node may create a bound volume until it has reported. If it no longer has one, the tasks wait, or
//! follow the data if its new location is unambiguous. They also wait if the volume now exists on two nodes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use orc_host::swarm::volumes::VolumeState;
use orc_kube::annotation::Key;

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::volume::inventory::{ANNOTATION, Inventory, is_unconfirmed};
use crate::volume::record::{RESTORED, RETAINED, VolumeRecord};

/// The annotation of a Node that holds its [`Conflicts`].
pub const CONFLICTS: Key<Conflicts> = Key::json("orc.dev/volume-conflicts");
/// The volumes on which no pod may start, each with the result of [`newer_copy`].
pub type Conflicts = BTreeMap<String, String>;

/// The node whose copy replaces a lost one.
pub fn successor<'w>(cache: &'w Cache, lost: VolumeRecord<'_>) -> Option<&'w Node> {
    let mut nodes = Vec::new();
    for node in cache.nodes.all().filter(|node| node.name() != lost.node) {
        let state = VolumeRecord::find(cache, lost.volume, node.name()).map(VolumeRecord::state);
        // In release 0.2.0, `volume import` bound a copy without changing the claim's PersistentVolume.
        if lost.is_provisioned && state == Some(VolumeState::Bound) {
            return Some(&**node);
        }
        if has_new_copy(node, lost) {
            nodes.push(&**node);
        }
    }
    let is_certain = nodes.len() == 1
        && !cache
            .nodes
            .all()
            .any(|node| is_unconfirmed(node) || ANNOTATION.get(&**node).is_err());
    nodes.pop().filter(|_| is_certain)
}

/// Whether a node acquired its copy after the backup. A copy that already existed alongside the bound one has
/// different data.
fn has_new_copy(node: &Node, bound: VolumeRecord<'_>) -> bool {
    bound.is_restored()
        && bound
            .annotation(RESTORED)
            .split(',')
            .all(|known| known != node.name())
        && Inventory::current(node)
            .is_some_and(|inventory| inventory.volumes.contains_key(bound.volume))
}

/// A node that acquired a copy between the backup and the restore, while the bound copy also still exists. A
/// move or an import may have left either one stale, and only the user knows which.
pub fn newer_copy<'w>(cache: &'w Cache, bound: VolumeRecord<'_>) -> Option<&'w str> {
    if !bound.is_restored() || bound.state() != VolumeState::Bound || bound.is_lost(cache) {
        return None;
    }
    let node = cache.nodes.all().find(|node| {
        let is_restoring = node.annotations().contains_key(RETAINED);
        let is_unused =
            VolumeRecord::find(cache, bound.volume, node.name()).map_or(is_restoring, |copy| {
                copy.state() == VolumeState::Available
                    && (is_restoring || !copy.annotation(RETAINED).is_empty())
            });
        is_unused && has_new_copy(node, bound)
    })?;
    Some(node.name())
}

pub fn describe_conflict(volume: &str, node: &str, newer: &str) -> String {
    format!(
        "volume {volume} was on node {node} at the time of the backup, and is now also on node {newer}: remove the outdated copy with `orc volume rm` on its node"
    )
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PersistentVolume;
    use serde_json::json;

    use super::*;
    use crate::informer;
    use crate::reference::Kind;

    #[test]
    fn successor_needs_single_new_copy_and_all_reports() {
        let stored =
            include_str!("../../../../tests/fixtures/optional-members/restored-volume.json");
        let stored: serde_json::Value = stored.parse().unwrap();
        let conflicts = stored["node"]["metadata"]["annotations"][CONFLICTS.name].as_str();
        assert_eq!(
            serde_json::from_str::<Conflicts>(conflicts.unwrap()).unwrap()["db"],
            "n2"
        );
        for (holders, has_unreported_node, expected) in [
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
            if has_unreported_node {
                cache.set(Kind::of::<Node>(), &stored["node"]).unwrap();
            }
            let lost = VolumeRecord::provisioned(&cache, "pvc-1").unwrap();
            assert_eq!(
                successor(&cache, lost).map(ResourceExt::name),
                expected,
                "{holders:?}"
            );
        }
    }
}
