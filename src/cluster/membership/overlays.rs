//! Connects the engine to the cluster's attachable overlay networks.
//!
//! The engine looks a network up when a container asks for it, so a new network is usable at once on every node.
//! The other nodes learn the attached containers from an annotation of this node's Node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use orc_base::duty::Duty;
use orc_base::{Error, Result};
use orc_engine::Engine;
use orc_host::network::Network;
use orc_host::network::cluster::{AttachedContainer, ListOverlays};
use orc_kube::kinds::{CONFIG_MAP, NODE};
use orc_kube::node_keys::OVERLAY_SELECTOR;
use orc_kube::{LabelSelector, ListOptions, Objects, Patch, Scope, Target, WriteOptions};
use orc_swarm::keys::ATTACHED;
use serde_json::json;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Holds `objects` weakly: the engine outlives a manager's store.
pub(crate) fn lookup(objects: &Arc<dyn Objects>) -> ListOverlays {
    let objects = Arc::downgrade(objects);
    Arc::new(move || list(objects.upgrade()).boxed())
}

async fn list(objects: Option<Arc<dyn Objects>>) -> Result<Vec<Network>> {
    let objects =
        objects.ok_or_else(|| Error::unavailable("this node is not connected to its cluster"))?;
    let scope = Scope::all(&CONFIG_MAP);
    let options = ListOptions {
        labels: LabelSelector::parse(OVERLAY_SELECTOR)?,
        ..ListOptions::default()
    };
    let listed = tokio::time::timeout(LOOKUP_TIMEOUT, objects.list(&scope, &options)).await;
    let listed = listed
        .map_err(|_| Error::timeout(format!("no manager responded within {LOOKUP_TIMEOUT:?}")))??;
    let maps = listed.items.iter();
    Ok(maps
        .filter_map(orc_swarm::network::from_config_map)
        .collect())
}

/// Keeps the annotation of `node` equal to the engine's attached containers.
pub(crate) async fn advertise(engine: Arc<Engine>, objects: Arc<dyn Objects>, node: String) {
    let sync = || async {
        let mut attached = engine.attached_containers();
        attached.mark_changed();
        while attached.changed().await.is_ok() {
            let containers = attached.borrow_and_update().clone();
            annotate(&*objects, &node, &containers).await?;
        }
        Ok(())
    };
    Duty::new("attached-containers", RETRY_INTERVAL)
        .retry(sync)
        .await;
}

async fn annotate(
    objects: &dyn Objects,
    node: &str,
    containers: &[AttachedContainer],
) -> Result<()> {
    let text = (!containers.is_empty()).then(|| json!(containers).to_string());
    let target = Target::new(&NODE, "", node);
    if objects.get(&target, "").await?.annotation(ATTACHED.name) != text.as_deref() {
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { ATTACHED: text } } }));
        let options = WriteOptions::by("orc-node");
        objects.patch(&target, &patch, &options).await?;
    }
    Ok(())
}
