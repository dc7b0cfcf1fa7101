//! What every cluster begins with: its first namespaces, and the service by which pods find the API.
//!
//! Safe to run at every start and on every member: what is there is left as it is. The endpoints of the
//! service are written by whoever knows where the API listens; what new namespaces get is a controller's.

use orc_base::Time;
use serde_json::json;

use crate::local::Settings;
use orc_kube::kinds::{LEASE, NAMESPACE, SERVICE};
use orc_kube::{Object, microseconds};
use orc_kube::{Objects, Patch, Scope, Target, WriteOptions};
use orc_kube::{Reason, Result};

/// Where what the cluster itself needs is.
const SYSTEM: &str = "kube-system";
/// The lease of who leads.
const LEADER: &str = "orc-leader";

/// Makes what is not there yet. `port` is where the API listens.
pub async fn begin(objects: &dyn Objects, settings: &Settings, port: u16) -> Result<()> {
    for name in NAMESPACE.lasting {
        let namespace = Object::new("v1", "Namespace", "", name);
        make(objects, &Scope::all(&NAMESPACE), namespace).await?;
    }
    let mut service = Object::new("v1", "Service", "default", "kubernetes");
    service.set(
        &["metadata", "labels"],
        json!({ "component": "apiserver", "provider": "kubernetes" }),
    );
    service.set(
        &["spec"],
        json!({
            "clusterIP": settings.service_network.first_host().to_string(),
            "ports": [{ "name": "https", "port": 443, "targetPort": port }],
        }),
    );
    make(objects, &Scope::inside(&SERVICE, "default"), service).await
}

/// Says who leads, where Kubernetes' users look. The managers' election decides it, and nobody asks this lease.
pub async fn lead(objects: &dyn Objects, node: &str, now: Time) -> Result<()> {
    let lease = Object::new("coordination.k8s.io/v1", "Lease", SYSTEM, LEADER);
    make(objects, &Scope::inside(&LEASE, SYSTEM), lease).await?;
    let target = Target::new(&LEASE, SYSTEM, LEADER);
    let before = objects.get(&target, "").await?;
    if before.text(&["spec", "holderIdentity"]) == node {
        return Ok(());
    }
    let changes = before.number(&["spec", "leaseTransitions"]);
    let spec = json!({
        "holderIdentity": node,
        "acquireTime": microseconds(now),
        "leaseTransitions": changes.map_or(0, |changes| changes + 1),
    });
    let patch = Patch::Merge(json!({ "spec": spec }));
    let by_orc = WriteOptions::by("orc");
    objects.patch(&target, &patch, &by_orc).await?;
    Ok(())
}

async fn make(objects: &dyn Objects, scope: &Scope, object: Object) -> Result<()> {
    let target = Target::new(scope.kind, &scope.namespace, object.name());
    if objects.get(&target, "").await.is_ok() {
        return Ok(());
    }
    let made = objects
        .create(scope, object, &WriteOptions::by("orc"))
        .await;
    match made {
        Err(status) if status.reason() != Reason::AlreadyExists => Err(status),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::FakeClock;
    use orc_store::MemoryStore;

    use super::*;
    use crate::local::LocalObjects;
    use orc_kube::ListOptions;

    #[tokio::test]
    async fn begins_once() {
        let settings = Settings::default();
        let store = Arc::new(MemoryStore::default());
        let clock = Arc::new(FakeClock::default());
        let objects = LocalObjects::new(store, clock, settings.clone());
        begin(&objects, &settings, 6443).await.unwrap();
        let all = ListOptions::default();
        let first = objects.list(&Scope::all(&NAMESPACE), &all).await.unwrap();
        assert_eq!(first.items.len(), 4);
        begin(&objects, &settings, 6443).await.unwrap();
        let again = objects.list(&Scope::all(&NAMESPACE), &all).await.unwrap();
        assert_eq!(again, first);
        let target = Target::new(&SERVICE, "default", "kubernetes");
        let service = objects.get(&target, "").await.unwrap();
        assert_eq!(service.text(&["spec", "clusterIP"]), "10.96.0.1");
    }
}
