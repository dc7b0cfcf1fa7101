//! Prepares the volume records of a restored cluster for [`orc_reconcile::volume::restore`].

use k8s_openapi::api::core::v1::Node;
use orc_base::Result;
use orc_host::swarm::volumes::VolumeState;
use orc_kube::Objects;
use orc_reconcile::commit::commit;
use orc_reconcile::informer;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::Action;
use orc_reconcile::reference::Ref;
use orc_reconcile::volume::inventory::{ANNOTATION, Inventory};
use orc_reconcile::volume::record::{RESTORED, RETAINED, VolumeRecord};
use serde_json::json;

use crate::remote::RECORD_KINDS;

/// Marks the bound volumes as unconfirmed. Must run before any node can read the restored objects.
pub async fn mark_restored(objects: &dyn Objects) -> Result<()> {
    let cache = informer::read(objects, RECORD_KINDS).await?;
    let bound =
        Vec::from_iter(VolumeRecord::all(&cache).filter(|copy| copy.state() == VolumeState::Bound));
    let mut actions = Vec::new();
    for copy in &bound {
        let nodes = Vec::from_iter(
            VolumeRecord::copies_of(&cache, copy.volume)
                .iter()
                .map(|copy| copy.node),
        );
        actions.push(copy.patch(VolumeState::Bound, &[(RESTORED, &nodes.join(","))]));
    }
    for node in cache.nodes.all() {
        let mut inventory = match ANNOTATION.get(&**node) {
            Ok(Some(inventory)) => inventory,
            Ok(None) => continue,
            // Its bound volumes need the protection all the same.
            Err(_) => Inventory::default(),
        };
        // The node's next report removes the volumes that it has from `missing`, even in release 0.2.0.
        for copy in bound.iter().filter(|copy| copy.node == node.name()) {
            inventory.volumes.remove(copy.volume);
            inventory.missing.insert(copy.volume.to_owned());
        }
        inventory.restored = true;
        let patch = json!({ "metadata": { "annotations": { ANNOTATION: ANNOTATION.encode(&inventory), RETAINED: "true" } } });
        actions.push(Action::patch(
            Ref::new::<Node>("", node.name()),
            &**node,
            patch,
        ));
    }
    for action in actions {
        commit(objects, &[action]).await?;
    }
    Ok(())
}
