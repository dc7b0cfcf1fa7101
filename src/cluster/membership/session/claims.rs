//! Checks new volumes of a storage class against the namespace's quotas and limits.
//!
//! A controller creates their claims once a task exists. If it is refused then, the task only reports a missing claim.

use std::collections::BTreeMap;

use orc_apiserver::server::session::Session;
use orc_base::{Error, Result};
use orc_host::swarm::ServiceSpec;
use orc_host::swarm::claims::{StorageRequest, claim_name, storage_request};
use orc_kube::kinds::PERSISTENT_VOLUME_CLAIM;
use orc_kube::{Object, Objects as _, Reason, Scope, Target, Write, WriteOptions};

/// Creates the missing claims in one dry run, so that their sum counts.
pub(super) async fn admit(session: &Session, services: &[ServiceSpec]) -> Result<()> {
    let (kind, namespace) = (&PERSISTENT_VOLUME_CLAIM, session.namespace());
    let mut requests = BTreeMap::<&str, StorageRequest>::new();
    for mount in services.iter().flat_map(ServiceSpec::mounts) {
        requests.extend(storage_request(mount)?);
    }
    let (mut volumes, mut writes) = (Vec::new(), Vec::new());
    for (volume, request) in requests {
        let target = Target::new(kind, namespace, &claim_name(volume));
        let found = session.get(&target, "").await;
        // Deploying needs no permissions for claims.
        if found.is_err_and(|status| status.reason() == Reason::NotFound)
            && session.require("create", &target).await.is_ok()
        {
            let mut object = Object::new("v1", kind.kind, namespace, &target.name);
            object.set(&["spec", "accessModes"], vec![request.access_mode]);
            object.set(
                &["spec", "resources", "requests", "storage"],
                request.quantity(),
            );
            object.set(&["spec", "storageClassName"], request.class);
            let scope = Scope::namespaced(kind, namespace);
            writes.push(Write::Create { scope, object });
            volumes.push(volume);
        }
    }
    if writes.is_empty() {
        return Ok(());
    }
    let options = WriteOptions {
        dry_run: true,
        ..WriteOptions::by("orc")
    };
    match session.transact(writes, &options).await {
        Err(failure) if failure.status.reason() == Reason::Forbidden => {
            Err(Error::from(failure.status)
                .within(format!("x-orc-storage of {}", volumes.join(", "))))
        }
        _ => Ok(()),
    }
}
