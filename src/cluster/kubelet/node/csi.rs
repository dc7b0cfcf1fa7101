//! Reports the node's CSI drivers in its CSINode, and their topology in its labels.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use orc_base::Result;
use orc_base::duty::Duty;
use orc_host::volume::csi::NodePlugin;
use orc_kube::kinds::{CSI_NODE, NODE};
use orc_kube::{Object, Patch, Reason, Scope, Target, WriteOptions};
use serde_json::json;
use tokio::time::Instant;

use crate::shared::Shared;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Repairs the objects after someone has changed them, or a restore has reverted them.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// Older sidecars read this instead of the CSINode.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";

/// Idle until a pod mounts the kubelet's directory.
pub(crate) async fn run(shared: Arc<Shared>) {
    let Some(csi) = shared.deps.host.csi() else {
        return;
    };
    let (mut reported, mut due, mut is_synced) = (None, Instant::now(), false);
    let mut duty = Duty::new("csi-drivers", SCAN_INTERVAL);
    loop {
        duty.tick(async {
            let plugins = csi.register_plugins().await?;
            if plugins != reported || due <= Instant::now() {
                let result = report(&shared, plugins.as_deref().unwrap_or_default()).await;
                if let (Err(error), Some(_)) = (&result, &plugins) {
                    shared.record_node_warning("CSIRegistrationFailed", error.to_string());
                }
                (reported, is_synced) = (plugins, result.is_ok());
                due = Instant::now()
                    + if is_synced {
                        RESYNC_INTERVAL
                    } else {
                        RETRY_DELAY
                    };
            }
            if reported.is_none() && is_synced {
                shared.kubelet_dir_used.notified().await;
            }
            Ok(())
        })
        .await;
    }
}

async fn report(shared: &Shared, plugins: &[NodePlugin]) -> Result<()> {
    let (objects, name, options) = (
        &shared.deps.objects,
        &shared.deps.node,
        WriteOptions::by("kubelet"),
    );
    let target = Target::new(&CSI_NODE, "", name);
    let current = match objects.get(&target, "").await {
        Err(status) if status.reason() == Reason::NotFound && plugins.is_empty() => return Ok(()),
        Err(status) if status.reason() == Reason::NotFound => None,
        found => Some(found?.to::<CSINode>()?),
    };
    let node = objects.get(&Target::new(&NODE, "", name), "").await?;
    // First, because a provisioner expects the labels that the CSINode lists.
    let labelled = update_node(shared, &node, plugins).await;
    let drivers = plugins.iter().map(|plugin| CSINodeDriver {
        name: plugin.driver.clone(),
        node_id: plugin.node_id.clone(),
        allocatable: plugin
            .max_volumes
            .map(|count| VolumeNodeResources { count: Some(count) }),
        topology_keys: Some(Vec::from_iter(plugin.topology.keys().cloned()))
            .filter(|keys| !keys.is_empty()),
    });
    let spec = CSINodeSpec {
        drivers: drivers.collect(),
    };
    match current {
        Some(current) if current.spec == spec => {}
        Some(_) => drop(
            objects
                .patch(&target, &Patch::Merge(json!({ "spec": spec })), &options)
                .await?,
        ),
        None => {
            let owner = OwnerReference {
                api_version: "v1".into(),
                kind: "Node".into(),
                name: name.clone(),
                uid: node.uid().into(),
                ..OwnerReference::default()
            };
            let metadata = ObjectMeta {
                name: Some(name.clone()),
                owner_references: Some(vec![owner]),
                ..ObjectMeta::default()
            };
            objects
                .create(
                    &Scope::all(&CSI_NODE),
                    Object::from_typed(&CSINode { metadata, spec })?,
                    &options,
                )
                .await?;
        }
    }
    labelled
}

async fn update_node(shared: &Shared, node: &Object, plugins: &[NodePlugin]) -> Result<()> {
    let (objects, target, options) = (
        &shared.deps.objects,
        Target::for_object(&NODE, node),
        WriteOptions::by("kubelet"),
    );
    let ids = BTreeMap::from_iter(
        plugins
            .iter()
            .map(|plugin| (&plugin.driver, &plugin.node_id)),
    );
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    if node.annotation(NODE_IDS) != ids.as_deref() {
        objects
            .patch(
                &target,
                &Patch::Merge(json!({ "metadata": { "annotations": { NODE_IDS: ids } } })),
                &options,
            )
            .await?;
    }
    let mut errors = Vec::new();
    for (key, value) in plugins.iter().flat_map(|plugin| &plugin.topology) {
        let patch = Patch::Merge(json!({ "metadata": { "labels": { key: value } } }));
        let problem = match node.label(key) {
            Some(current) => (current != value).then(|| format!("its value is {current}")),
            None => objects
                .patch(&target, &patch, &options)
                .await
                .err()
                .map(|status| status.to_string()),
        };
        errors.extend(problem.map(|problem| {
            orc_base::Error::conflict(format!("cannot set a CSI driver's topology label ({problem}): run `kubectl label --overwrite node {} {key}={value}`", node.name()))
        }));
    }
    orc_base::Error::all(errors)
}
