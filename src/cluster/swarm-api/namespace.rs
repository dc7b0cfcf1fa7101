//! Creates a stack's namespace on demand. The stack controller deletes it again.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Object, Objects, Patch, Reason, Scope, Target, WriteOptions};
use orc_reconcile::commit::FIELD_MANAGER;
use orc_swarm::keys::{CREATED_FOR, EMPTY_SINCE};
use orc_swarm::names::DEFAULT_NAMESPACE;
use serde_json::json;

/// How long to wait for a terminating namespace to disappear.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Ensures that a namespace exists and is not about to be deleted. Fails with `Unavailable` if one of that
/// name is stuck terminating.
pub(crate) async fn ensure_exists(objects: &dyn Objects, namespace: &str) -> Result<()> {
    if namespace == DEFAULT_NAMESPACE {
        return Ok(());
    }
    let target = Target::new(&NAMESPACE, "", namespace);
    let max_polls = TERMINATION_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis();
    for _ in 0..max_polls {
        match objects.get(&target, "").await {
            Ok(found) if !found.is_being_deleted() => {
                return cancel_deletion(objects, &found).await;
            }
            Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(status) if status.reason() == Reason::NotFound => {
                create(objects, namespace).await?;
            }
            Err(status) => return Err(status.into()),
        }
    }
    Err(Error::unavailable(format!(
        "namespace {namespace} is stuck terminating: run `kubectl describe namespace {namespace}` for details"
    )))
}

/// Clears the empty marker. This changes the resource version, so a pending deletion fails.
async fn cancel_deletion(objects: &dyn Objects, namespace: &Object) -> Result<()> {
    if !EMPTY_SINCE.is_set(namespace) {
        return Ok(());
    }
    let target = Target::for_object(&NAMESPACE, namespace);
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { EMPTY_SINCE: null } } }));
    let result = objects
        .patch(&target, &patch, &WriteOptions::by(FIELD_MANAGER))
        .await;
    result.map(drop).map_err(Error::from)
}

async fn create(objects: &dyn Objects, name: &str) -> Result<()> {
    let mut namespace = Object::new("v1", "Namespace", "", name);
    namespace.set(&["metadata", "annotations", CREATED_FOR], "stack");
    let result = objects
        .create(
            &Scope::all(&NAMESPACE),
            namespace,
            &WriteOptions::by(FIELD_MANAGER),
        )
        .await;
    match result {
        Ok(_) => Ok(()),
        // Another client created it first.
        Err(status) if status.reason() == Reason::AlreadyExists => Ok(()),
        Err(status) => Err(status.into()),
    }
}
