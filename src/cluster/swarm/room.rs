//! The namespace of a stack: made when it is missing. The rule `control::stack` takes it away again.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Object, Objects, Patch, Reason, Scope, Target, WriteOptions};
use serde_json::json;

use crate::swarm::commit::BY;
use orc_swarm::keys::{EMPTY, MADE};
use orc_swarm::names::DEFAULT;

/// How long to wait for one that is on its way out, and how often to look.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(100);

/// Sees to it that a namespace is there and stays for now. `Unavailable` when one of that name does not go.
pub(crate) async fn enter(objects: &dyn Objects, namespace: &str) -> Result<()> {
    if namespace == DEFAULT {
        return Ok(());
    }
    let target = Target::new(&NAMESPACE, "", namespace);
    let looks = PATIENCE.as_millis() / LOOK.as_millis();
    for _ in 0..looks {
        match objects.get(&target, "").await {
            Ok(found) if !found.is_being_deleted() => return keep(objects, &found).await,
            Ok(_) => tokio::time::sleep(LOOK).await,
            Err(status) if status.reason() == Reason::NotFound => make(objects, namespace).await?,
            Err(status) => return Err(status.into()),
        }
    }
    Err(Error::unavailable(format!(
        "namespace {namespace} is stuck terminating: run `kubectl describe namespace {namespace}` for details"
    )))
}

/// Whoever was about to take it away is refused, since it has changed.
async fn keep(objects: &dyn Objects, namespace: &Object) -> Result<()> {
    if namespace.annotation(EMPTY).is_none() {
        return Ok(());
    }
    let target = Target::of(&NAMESPACE, namespace);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { EMPTY: null } } }));
    let kept = objects.patch(&target, &patch, &WriteOptions::by(BY)).await;
    kept.map(drop).map_err(Error::from)
}

async fn make(objects: &dyn Objects, name: &str) -> Result<()> {
    let mut namespace = Object::new("v1", "Namespace", "", name);
    namespace.set(&["metadata", "annotations", MADE], "stack");
    let made = objects
        .create(&Scope::all(&NAMESPACE), namespace, &WriteOptions::by(BY))
        .await;
    match made {
        Ok(_) => Ok(()),
        // Another was faster.
        Err(status) if status.reason() == Reason::AlreadyExists => Ok(()),
        Err(status) => Err(status.into()),
    }
}
