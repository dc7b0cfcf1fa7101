//! Keeps a mirror pod of each static pod in the API. Nothing done to a mirror pod affects the static pod.

use std::sync::Arc;
use std::time::Duration;

use orc_base::Context as _;
use orc_base::duty::Duty;
use orc_kube::kinds::{NODE, POD};
use orc_kube::{
    DeleteOptions, Object, Patch, Reason, Result, Scope, Subresource, Target, WriteOptions,
};
use serde_json::json;

use crate::shared::Shared;
use crate::status::patch::patch;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Never returns.
pub(crate) async fn sync(shared: Arc<Shared>) {
    let mut duty = Duty::new("mirror-pods", RETRY_INTERVAL);
    loop {
        duty.attempt(sync_and_wait(&shared)).await;
    }
}

async fn sync_and_wait(shared: &Shared) -> orc_base::Result<()> {
    let state = shared.static_pods.lock().clone();
    let mut results = Vec::new();
    for (name, mirror) in &state.mirrors {
        let pod = state.pods.get(name).filter(|pod| pod.uid() == mirror.uid());
        let result = match pod.filter(|_| !mirror.is_being_deleted()) {
            Some(pod) => copy_status(shared, pod, mirror).await,
            None => delete(shared, mirror).await,
        };
        results.push((mirror, result));
    }
    for (name, pod) in &state.pods {
        if !state.mirrors.contains_key(name) {
            results.push((pod, create(shared, pod).await));
        }
    }
    let mut written = Ok(());
    for (pod, result) in results {
        match result {
            Err(status) if matches!(status.reason(), Reason::Forbidden | Reason::Invalid) => {
                shared.record_node_warning("FailedMirrorPod", format!("{pod}: {status}"));
            }
            result => written = written.and(result.context(|| format!("mirror {pod}"))),
        }
    }
    written?;
    let _ = tokio::time::timeout(RETRY_INTERVAL, shared.static_pods.changed.notified()).await;
    Ok(())
}

async fn create(shared: &Shared, pod: &Object) -> Result<()> {
    let objects = &shared.deps.objects;
    let node = Target::new(&NODE, "", &shared.deps.node);
    let node = objects.get(&node, "").await?;
    let mut mirror = pod.clone();
    mirror.remove(&["metadata", "resourceVersion"]);
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": node.name(), "uid": node.uid(), "controller": true });
    mirror.set(&["metadata", "ownerReferences"], vec![owner]);
    let scope = Scope::namespaced(&POD, pod.namespace());
    let options = WriteOptions::by("kubelet");
    objects.create(&scope, mirror, &options).await.map(drop)
}

async fn copy_status(shared: &Shared, pod: &Object, mirror: &Object) -> Result<()> {
    let Some(status) = patch(mirror.get(&["status"]), pod.get(&["status"])) else {
        return Ok(());
    };
    let target = Target::for_object(&POD, mirror).with_subresource(Subresource::Status);
    let change = Patch::Strategic(json!({ "metadata": { "uid": pod.uid() }, "status": status }));
    let options = WriteOptions::by("kubelet");
    let written = shared.deps.objects.patch(&target, &change, &options);
    written.await.map(drop)
}

async fn delete(shared: &Shared, mirror: &Object) -> Result<()> {
    let options = DeleteOptions {
        grace_period_seconds: Some(0),
        uid: Some(mirror.uid().to_owned()),
        ..DeleteOptions::default()
    };
    let target = Target::for_object(&POD, mirror);
    let deleted = shared.deps.objects.delete(&target, &options);
    deleted.await.map(drop)
}
