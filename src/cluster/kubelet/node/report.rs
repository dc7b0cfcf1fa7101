//! Keeps the Node's status, labels and volume inventory up to date, whenever the host changes or another
//! writer modifies the Node.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use orc_base::duty::Duty;
use orc_base::{Context as _, Error, Kind as Failure, Result};
use orc_kube::json::text;
use orc_kube::kinds::NODE;
use orc_kube::{FieldSelector, Patch, Subresource, Target, WriteOptions};
use orc_reconcile::events::EventQueue;
use orc_reconcile::informer;
use orc_reconcile::informer::{CacheUpdate, Informers, WatchSpec, into_cached_value, version_of};
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::volume::inventory::{self, Inventory};
use orc_reconcile::volume::record::VolumeRecord;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::node::limits::Resource;
use crate::node::status::{self, HostSnapshot};
use crate::shared::Shared;

/// The delay before retrying after an API error.
const RETRY_DELAY: Duration = Duration::from_millis(500);
const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Informational fields of a node's status that older clients lack.
const RECENT_FIELDS: [&str; 3] = ["/features", "/runtimeHandlers", "/nodeInfo/swap"];
/// Engine events within this time are reported together: one image causes several events.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Never returns. `changed` signals a change on the host.
pub(crate) async fn report(shared: Arc<Shared>, changed: Arc<Notify>) {
    let (mut duty, mut is_first) = (Duty::new("node-status", RETRY_DELAY).urgent(), true);
    loop {
        duty.tick(watch_and_report(&shared, &changed, &mut is_first))
            .await;
    }
}

async fn watch_and_report(shared: &Shared, changed: &Notify, is_first: &mut bool) -> Result<()> {
    let objects = &*shared.deps.objects;
    let watched = WatchSpec {
        object_kind: &NODE,
        fields: FieldSelector::equal("metadata.name", &shared.deps.node),
    };
    let mut node = None;
    let mut informers =
        Informers::open(objects, vec![watched], |_, found| node = Some(found)).await?;
    let (mut events, mut was_cordoned) = (EventQueue::default(), None);
    let mut was_edited = false;
    loop {
        let observed = observe(shared).await?;
        if let Some(current) = &mut node {
            let mut reasons = sync_node(shared, &observed, current, *is_first, was_edited).await?;
            *is_first = false;
            let is_cordoned = current["spec"]["unschedulable"] == true;
            if was_cordoned.replace(is_cordoned) == Some(!is_cordoned) {
                reasons.push(
                    if is_cordoned {
                        "NodeNotSchedulable"
                    } else {
                        "NodeSchedulable"
                    }
                    .to_owned(),
                );
            }
            for reason in reasons {
                events.push(
                    "kubelet",
                    status_event(&shared.deps.node, reason),
                    shared.now(),
                );
            }
            let _ = tokio::time::timeout(API_TIMEOUT, events.flush(objects)).await;
        }
        was_edited = false;
        tokio::select! {
            event = informers.wait() => {
                was_edited = true;
                for update in informers.read(objects, event).await? {
                    apply_update(&mut node, update);
                }
            }
            () = changed.notified() => tokio::time::sleep(DEBOUNCE).await,
            () = tokio::time::sleep(shared.deps.settings.status_interval) => {}
        }
    }
}

fn status_event(node: &str, reason: String) -> EventSpec {
    EventSpec {
        involved: Ref::new::<Node>("", node),
        uid: node.to_owned(),
        warning: false,
        message: format!("Node {node} status is now: {reason}"),
        reason,
    }
}

fn apply_update(node: &mut Option<Value>, update: CacheUpdate) {
    match update {
        CacheUpdate::Upsert(kind, object) if kind == Kind::of::<Node>() => {
            let old = node.as_ref().map_or(0, version_of);
            if version_of(&object) > old {
                *node = Some(object);
            }
        }
        CacheUpdate::Upsert(..) => {}
        CacheUpdate::Deleted { .. } => *node = None,
    }
}

/// Measures the host, and publishes the measurement to the rest of the agent.
pub(crate) async fn observe(shared: &Shared) -> Result<HostSnapshot> {
    let (host, settings) = (&shared.deps.host, &shared.deps.settings);
    let mut info = host.info().await.context(|| "get host info")?;
    info.pressure.memory = shared.has_pressure(Resource::Memory, &info);
    info.pressure.disk = shared.has_pressure(Resource::Disk, &info);
    shared.host_info.send_replace(info.clone());
    shared.set_capacity(status::capacity(&info));
    let network = match host.inspect_network(&settings.network).await {
        Ok(_) => true,
        Err(error) if error.kind() == Failure::NotFound => false,
        Err(error) => return Err(error),
    };
    let listed = shared.now();
    let images = host.list_images().await?;
    shared.images.ledger.retain(&images, listed);
    Ok(HostSnapshot {
        info,
        images,
        has_pod_network: network,
    })
}

/// Patches whatever differs, and updates `node` from the responses. Returns the reasons of the changed conditions.
async fn sync_node(
    shared: &Shared,
    observed: &HostSnapshot,
    node: &mut Value,
    is_first: bool,
    was_edited: bool,
) -> Result<Vec<String>> {
    let deps = &shared.deps;
    let target = Target::new(&NODE, "", &deps.node);
    // Written before the status, so that a ready node has always reported its volumes.
    let previous = node["metadata"]["annotations"][inventory::ANNOTATION.name].as_str();
    let previous = match inventory::ANNOTATION.parse(previous) {
        Ok(previous) => previous.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "rebuilding the node's list of volumes");
            recorded_volumes(shared).await?
        }
    };
    let known = deps.host.list_known_volumes().await?;
    let volumes = inventory::ANNOTATION.encode(&previous.next(&known, is_first));
    let labels = missing_labels(shared, observed, node);
    if labels.is_some() || node["metadata"]["annotations"][inventory::ANNOTATION.name] != volumes {
        let patch = Patch::Merge(json!({ "metadata": {
            "labels": labels.unwrap_or_else(|| json!({})),
            "annotations": { inventory::ANNOTATION: volumes },
        } }));
        *node = patch_node(shared, &target, &patch).await?;
    }
    let mut wanted = status::status(observed, deps, &node["status"], shared.now());
    wanted["volumesInUse"] = status::volumes_in_use(&known);
    // As with the kubelet, the node's own addresses serve only until the cloud provider sets others.
    if node["metadata"]["annotations"][orc_kube::node_keys::CLOUD_PROVIDER].is_string()
        && orc_kube::json::is_non_empty(&node["status"], "addresses")
        && let Some(status) = wanted.as_object_mut()
    {
        status.remove("addresses");
    }
    // An old client drops the fields that it does not know. Restoring them at once would conflict with its next write.
    for field in RECENT_FIELDS.into_iter().filter(|_| was_edited) {
        if let Some(value) = wanted.pointer_mut(field) {
            *value = node["status"].pointer(field).cloned().unwrap_or_default();
        }
    }
    let reasons = status::transitions(&node["status"], &wanted);
    let [old_boot, boot] =
        [&node["status"], &wanted].map(|status| text(&status["nodeInfo"], "bootID").to_owned());
    if let Some(changed) = status::patch(&node["status"], &wanted) {
        let target = target.with_subresource(Subresource::Status);
        *node = patch_node(
            shared,
            &target,
            &Patch::Strategic(json!({ "status": changed })),
        )
        .await?;
    }
    if !old_boot.is_empty() && old_boot != boot {
        let message = format!("Node {} has been rebooted, boot id: {boot}", deps.node);
        shared.record_node_warning("Rebooted", message);
    }
    Ok(reasons)
}

async fn patch_node(shared: &Shared, target: &Target, patch: &Patch) -> Result<Value> {
    let options = WriteOptions::by("kubelet");
    let write = shared.deps.objects.patch(target, patch, &options);
    let written = tokio::time::timeout(API_TIMEOUT, write).await;
    let written = written.map_err(|_| Error::timeout("the API server did not respond"))?;
    let written = written.context(|| format!("update the status of node {}", target.name))?;
    Ok(into_cached_value(written.object))
}

/// The well-known node labels that are missing or wrong.
fn missing_labels(shared: &Shared, observed: &HostSnapshot, node: &Value) -> Option<Value> {
    let wanted = [
        (
            "kubernetes.io/arch",
            orc_host::image::platform::architecture(&observed.info.architecture),
        ),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/hostname", &shared.deps.node),
    ];
    let current = &node["metadata"]["labels"];
    let missing = wanted
        .into_iter()
        .filter(|(key, value)| current[*key] != *value);
    let missing: serde_json::Map<String, Value> = missing
        .map(|(key, value)| (key.to_owned(), json!(value)))
        .collect();
    (!missing.is_empty()).then_some(missing.into())
}

/// Stands in for an unreadable report. A recorded volume that the node lacks then counts as missing, not as removed.
async fn recorded_volumes(shared: &Shared) -> Result<Inventory> {
    let cache = informer::read(
        &*shared.deps.objects,
        &[&orc_kube::kinds::PERSISTENT_VOLUME],
    )
    .await?;
    let own = VolumeRecord::all(&cache)
        .filter(|copy| copy.node == shared.deps.node && copy.is_reported());
    let mut inventory = Inventory::default();
    inventory
        .missing
        .extend(own.map(|copy| copy.volume.to_owned()));
    Ok(inventory)
}
