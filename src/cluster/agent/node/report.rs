//! Tells the cluster what the node is and has, as soon as it changes here or someone says otherwise there.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use orc_base::{Context as _, Error, Kind as Failure, Result};
use orc_kube::kinds::NODE;
use orc_kube::{FieldSelector, Patch, Subresource, Target, WriteOptions};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::agent::node::limits::Resource;
use crate::agent::node::status::{self, Seen};
use crate::agent::shared::Shared;
use crate::informer::{CacheUpdate, Followed, Informers, plain, version_of};
use crate::reference::Kind;
use crate::volume::inventory::{self, Inventory};

/// How long to wait before the cluster is asked again that did not answer.
const AGAIN: Duration = Duration::from_millis(500);
/// What happens on the machine within this time is told at once: images come with several events.
const TOGETHER: Duration = Duration::from_millis(20);

/// Reports for good. `changed` says that something is new on the machine.
pub(crate) async fn report(shared: Arc<Shared>, changed: Arc<Notify>) {
    let mut is_first = true;
    loop {
        if let Err(error) = follow(&shared, &changed, &mut is_first).await {
            tracing::debug!(%error, "failed to report node status");
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn follow(shared: &Shared, changed: &Notify, is_first: &mut bool) -> Result<()> {
    let objects = &*shared.parts.objects;
    let own = Followed {
        row: &NODE,
        fields: FieldSelector::equal("metadata.name", &shared.parts.node),
    };
    let mut node = None;
    let mut informers = Informers::open(objects, vec![own], |_, found| node = Some(found)).await?;
    loop {
        let seen = observe(shared).await?;
        if let Some(known) = &mut node {
            tell(shared, &seen, known, *is_first).await?;
            *is_first = false;
        }
        tokio::select! {
            event = informers.wait() => {
                for news in informers.read(objects, event).await? {
                    learn(&mut node, news);
                }
            }
            () = changed.notified() => tokio::time::sleep(TOGETHER).await,
            () = tokio::time::sleep(shared.parts.settings.status) => {}
        }
    }
}

fn learn(node: &mut Option<Value>, news: CacheUpdate) {
    match news {
        CacheUpdate::Is(kind, object) if kind == Kind::of::<Node>() => {
            let old = node.as_ref().map_or(0, version_of);
            if version_of(&object) > old {
                *node = Some(object);
            }
        }
        CacheUpdate::Is(..) => {}
        CacheUpdate::Gone { .. } => *node = None,
    }
}

/// Looks at the machine.
pub(crate) async fn observe(shared: &Shared) -> Result<Seen> {
    let (host, settings) = (&shared.parts.host, &shared.parts.settings);
    let mut info = host.info().await.context(|| "get host info")?;
    info.pressure.memory = shared.has_pressure(Resource::Memory, &info);
    info.pressure.disk = shared.has_pressure(Resource::Disk, &info);
    shared.measured.send_replace(info.clone());
    shared.set_capacity(status::capacity(&info));
    let network = match host.inspect_network(&settings.network).await {
        Ok(_) => true,
        Err(error) if error.kind() == Failure::NotFound => false,
        Err(error) => return Err(error),
    };
    let listed = shared.now();
    let images = host.list_images().await?;
    shared.images.ledger.retain(&images, listed);
    Ok(Seen {
        info,
        images,
        network,
    })
}

/// Writes what the cluster does not know, and takes over what it says then.
async fn tell(shared: &Shared, seen: &Seen, node: &mut Value, is_first: bool) -> Result<()> {
    let parts = &shared.parts;
    let target = Target::new(&NODE, "", &parts.node);
    // Before the status: a node that is ready has reported its volumes.
    let previous = node["metadata"]["annotations"][inventory::ANNOTATION].as_str();
    let previous = previous.and_then(Inventory::parse).unwrap_or_default();
    let volumes = previous
        .next(&parts.host.list_known_volumes().await?, is_first)
        .to_text();
    let labels = labels(shared, seen, node);
    if labels.is_some() || node["metadata"]["annotations"][inventory::ANNOTATION] != volumes {
        let patch = Patch::Merge(json!({ "metadata": {
            "labels": labels.unwrap_or_else(|| json!({})),
            "annotations": { inventory::ANNOTATION: volumes },
        } }));
        *node = write(shared, &target, &patch).await?;
    }
    let wanted = status::status(seen, parts, &node["status"], shared.now());
    if let Some(changed) = status::patch(&node["status"], &wanted) {
        let target = target.below(Subresource::Status);
        *node = write(
            shared,
            &target,
            &Patch::Strategic(json!({ "status": changed })),
        )
        .await?;
    }
    Ok(())
}

async fn write(shared: &Shared, target: &Target, patch: &Patch) -> Result<Value> {
    let options = WriteOptions::by("kubelet");
    let write = shared.parts.objects.patch(target, patch, &options);
    let written = tokio::time::timeout(Duration::from_secs(10), write).await;
    let written = written.map_err(|_| Error::timeout("the API server did not respond"))?;
    let written = written.context(|| format!("update the status of node {}", target.name))?;
    Ok(plain(written.object))
}

/// The labels by which pods choose a kind of machine, where they are missing.
fn labels(shared: &Shared, seen: &Seen, node: &Value) -> Option<Value> {
    let wanted = [
        (
            "kubernetes.io/arch",
            orc_host::platform::architecture(&seen.info.architecture),
        ),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/hostname", &shared.parts.node),
    ];
    let own = &node["metadata"]["labels"];
    let missing = wanted
        .into_iter()
        .filter(|(key, value)| own[*key] != *value);
    let missing: serde_json::Map<String, Value> = missing
        .map(|(key, value)| (key.to_owned(), json!(value)))
        .collect();
    (!missing.is_empty()).then_some(missing.into())
}
