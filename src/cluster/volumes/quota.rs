//! Checks new volumes of a storage class against the namespace's quotas and limits.
//!
//! A controller creates their claims once a task exists. If it is refused then, the task only reports a missing claim.

use std::collections::BTreeMap;

use orc_base::{Error, Result};
use orc_host::swarm::ServiceSpec;
use orc_host::swarm::claims::{StorageRequest, claim_name, storage_request};
use orc_kube::kinds::{NAMESPACE, PERSISTENT_VOLUME_CLAIM};
use orc_kube::{Object, Objects, Reason, Scope, Target, Write, WriteOptions};
use orc_swarm::names::NamespacedName;

/// Creates the missing claims in one dry run, so that their sum counts.
pub(super) async fn check(objects: &dyn Objects, services: &[ServiceSpec]) -> Result<()> {
    let kind = &PERSISTENT_VOLUME_CLAIM;
    let mut requests = BTreeMap::<(String, String), StorageRequest>::new();
    for spec in services {
        for mount in spec.mounts() {
            // The plan reports an invalid request, with its service.
            if let Ok(Some((volume, request))) = storage_request(mount) {
                let key = NamespacedName::from_docker_name("service", &spec.labels)?;
                requests.insert((key.namespace, volume.to_owned()), request);
            }
        }
    }
    let (mut volumes, mut writes) = (Vec::new(), Vec::new());
    for ((namespace, volume), request) in requests {
        let namespace = namespace.as_str();
        let target = Target::new(kind, namespace, &claim_name(&volume));
        let found = objects.get(&target, "").await;
        // A namespace that is yet to be created, or created again, has no quota.
        let owner = objects
            .get(&Target::new(&NAMESPACE, "", namespace), "")
            .await;
        if found.is_err_and(|status| status.reason() == Reason::NotFound)
            && owner.is_ok_and(|owner| !owner.is_being_deleted())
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
    match objects.transact(writes, &options).await {
        Err(failure) if failure.status.reason() == Reason::Forbidden => {
            Err(Error::from(failure.status)
                .within(format!("x-orc-storage of {}", volumes.join(", "))))
        }
        _ => Ok(()),
    }
}
