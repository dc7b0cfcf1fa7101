//! Creates a cluster's initial objects: the system namespaces, default roles, storage class and the
//! Services `kubernetes` and `kube-dns`.
//!
//! Safe to run at every start and on every manager: existing objects are kept, and default roles regain
//! missing rules. The Service's endpoints and the contents of new namespaces are maintained elsewhere.

use orc_base::Time;
use serde_json::json;

use crate::auth::default_roles::{self, CLUSTER_ADMIN};
use crate::local::Settings;
use orc_kube::kinds::{
    self, CLUSTER_ROLE, LEASE, NAMESPACE, PRIORITY_CLASS, STORAGE_CLASS, SYSTEM_PRIORITIES,
};
use orc_kube::volume_keys::{IS_DEFAULT_CLASS, LOCAL_PROVISIONER};
use orc_kube::{Object, format_micro_time};
use orc_kube::{Objects, Patch, Scope, Target, WriteOptions};
use orc_kube::{Reason, Result};

const SYSTEM_NAMESPACE: &str = "kube-system";
const LEADER_LEASE: &str = "orc-leader";

/// Creates any missing initial objects. `port` is the API server's port.
pub async fn ensure_defaults(objects: &dyn Objects, settings: &Settings, port: u16) -> Result<()> {
    if !exists(objects, &Target::new(&CLUSTER_ROLE, "", CLUSTER_ADMIN)).await? {
        create_one_time_defaults(objects).await?;
    }
    ensure_namespaces(objects).await?;
    for object in default_roles::defaults()
        .into_iter()
        .chain([default_roles::cluster_admin()])
    {
        reconcile(objects, object).await?;
    }
    for (name, value) in SYSTEM_PRIORITIES {
        let mut class = Object::new(&PRIORITY_CLASS.api_version(), PRIORITY_CLASS.kind, "", name);
        class.set(&["value"], value);
        create_if_missing(objects, class).await?;
    }
    let mut range = Object::new("networking.k8s.io/v1", "ServiceCIDR", "", "kubernetes");
    range.set(
        &["spec", "cidrs"],
        vec![settings.service_network.to_string()],
    );
    create_if_missing(objects, range).await?;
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
    create_if_missing(objects, service).await?;
    // A quota or an admission webhook that rejects this must not keep the controllers from starting.
    if let Err(status) = ensure_dns_service(objects, settings).await {
        tracing::debug!(
            error = status.message(),
            "cannot create the Service kube-dns"
        );
    }
    Ok(())
}

pub async fn ensure_namespaces(objects: &dyn Objects) -> Result<()> {
    for name in NAMESPACE.undeletable_names {
        create_if_missing(objects, Object::new("v1", "Namespace", "", name)).await?;
    }
    Ok(())
}

/// The Service has no selector. Each node sends its traffic to its own DNS server.
async fn ensure_dns_service(objects: &dyn Objects, settings: &Settings) -> Result<()> {
    let mut service = Object::new("v1", "Service", SYSTEM_NAMESPACE, "kube-dns");
    service.set(&["metadata", "labels"], json!({ "k8s-app": "kube-dns" }));
    service.set(&["spec", "ports"], json!([{ "name": "dns", "port": 53, "protocol": "UDP" }, { "name": "dns-tcp", "port": 53 }]));
    // By convention it has the tenth address, which an older cluster may have given away.
    let mut conventional = service.clone();
    let tenth = std::net::Ipv4Addr::from_bits(settings.service_network.address().to_bits() + 10);
    conventional.set(&["spec", "clusterIP"], tenth.to_string());
    match create_if_missing(objects, conventional).await {
        Err(status) if status.reason() == Reason::Invalid => {
            create_if_missing(objects, service).await
        }
        result => result,
    }
}

/// Creates the objects that stay deleted if an administrator removes them. `cluster-admin` is created last
/// and marks this step as done.
async fn create_one_time_defaults(objects: &dyn Objects) -> Result<()> {
    // A new cluster has no namespaces yet.
    if exists(objects, &Target::new(&NAMESPACE, "", "default")).await? {
        for object in default_roles::legacy_role_and_binding() {
            create_if_missing(objects, object).await?;
        }
    }
    let mut class = Object::new(
        &STORAGE_CLASS.api_version(),
        STORAGE_CLASS.kind,
        "",
        "local",
    );
    class.set(&["metadata", "annotations", IS_DEFAULT_CLASS], "true");
    class.set(&["provisioner"], LOCAL_PROVISIONER);
    class.set(&["volumeBindingMode"], "WaitForFirstConsumer");
    create_if_missing(objects, class).await?;
    create_if_missing(objects, default_roles::cluster_admin()).await
}

/// Creates a default role or binding, or adds what the stored one lacks.
async fn reconcile(objects: &dyn Objects, default: Object) -> Result<()> {
    let kind = kinds::by_kind(default.api_version(), default.kind())
        .expect("default roles and bindings are built-in kinds");
    let target = Target::for_object(kind, &default);
    let stored = match objects.get(&target, "").await {
        Err(status) if status.reason() == Reason::NotFound => {
            return create_if_missing(objects, default).await;
        }
        found => found?,
    };
    let merged = default_roles::merge(stored.clone(), &default);
    // An admission webhook that rejects this must not keep the controllers from starting.
    if merged != stored
        && let Err(status) = objects
            .update(&target, merged, &WriteOptions::by("orc"))
            .await
    {
        tracing::warn!(
            name = default.name(),
            error = status.message(),
            "cannot restore a default role"
        );
    }
    Ok(())
}

async fn exists(objects: &dyn Objects, target: &Target) -> Result<bool> {
    match objects.get(target, "").await {
        Err(status) if status.reason() == Reason::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Publishes the current leader in a Lease, where Kubernetes users expect it. The Lease is informational:
/// raft elects the leader.
pub async fn record_leader(objects: &dyn Objects, node: &str, now: Time) -> Result<()> {
    let lease = Object::new(
        "coordination.k8s.io/v1",
        "Lease",
        SYSTEM_NAMESPACE,
        LEADER_LEASE,
    );
    create_if_missing(objects, lease).await?;
    let target = Target::new(&LEASE, SYSTEM_NAMESPACE, LEADER_LEASE);
    let before = objects.get(&target, "").await?;
    if before.text(&["spec", "holderIdentity"]) == node {
        return Ok(());
    }
    let transitions = before.number(&["spec", "leaseTransitions"]);
    let spec = json!({
        "holderIdentity": node,
        "acquireTime": format_micro_time(now),
        "leaseTransitions": transitions.map_or(0, |transitions| transitions + 1),
    });
    let patch = Patch::Merge(json!({ "spec": spec }));
    let options = WriteOptions::by("orc");
    objects.patch(&target, &patch, &options).await?;
    Ok(())
}

async fn create_if_missing(objects: &dyn Objects, object: Object) -> Result<()> {
    let kind = kinds::by_kind(object.api_version(), object.kind())
        .expect("default roles and bindings are built-in kinds");
    if exists(objects, &Target::for_object(kind, &object)).await? {
        return Ok(());
    }
    let scope = Scope::namespaced(kind, object.namespace());
    let result = objects
        .create(&scope, object, &WriteOptions::by("orc"))
        .await;
    match result {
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
    use crate::auth::decision::Attributes;
    use crate::auth::rbac::Policy;
    use crate::local::LocalObjects;
    use orc_kube::kinds::{CLUSTER_ROLE_BINDING, SERVICE};
    use orc_kube::user::User;
    use orc_kube::{DeleteOptions, ListOptions};

    #[tokio::test]
    async fn is_idempotent() {
        let settings = Settings::default();
        let store = Arc::new(MemoryStore::default());
        let clock = Arc::new(FakeClock::default());
        let objects = LocalObjects::new(store, clock, settings.clone());
        ensure_defaults(&objects, &settings, 6443).await.unwrap();
        let all = ListOptions::default();
        let first = objects.list(&Scope::all(&NAMESPACE), &all).await.unwrap();
        assert_eq!(first.items.len(), 4);
        ensure_defaults(&objects, &settings, 6443).await.unwrap();
        let again = objects.list(&Scope::all(&NAMESPACE), &all).await.unwrap();
        assert_eq!(again, first);
        let target = Target::new(&SERVICE, "default", "kubernetes");
        let service = objects.get(&target, "").await.unwrap();
        assert_eq!(service.text(&["spec", "clusterIP"]), "10.96.0.1");
    }

    #[tokio::test]
    async fn default_roles_regain_their_rules_unless_they_opt_out() {
        let settings = Settings::default();
        let (store, clock) = (MemoryStore::default(), FakeClock::default());
        let objects = LocalObjects::new(Arc::new(store), Arc::new(clock), settings.clone());
        ensure_defaults(&objects, &settings, 6443).await.unwrap();
        let rule = json!({ "verbs": ["get"], "apiGroups": [""], "resources": ["nodes"] });
        let subject =
            json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann" });
        for (kind, name, field, custom) in [
            (&CLUSTER_ROLE, "system:aggregate-to-view", "rules", rule),
            (&CLUSTER_ROLE_BINDING, "cluster-admin", "subjects", subject),
        ] {
            let target = Target::new(kind, "", name);
            let read = async || {
                objects
                    .get(&target, "")
                    .await
                    .unwrap()
                    .list(&[field])
                    .to_vec()
            };
            for (autoupdate, restored) in [("true", read().await), ("false", vec![])] {
                let annotations =
                    json!({ "rbac.authorization.kubernetes.io/autoupdate": autoupdate });
                let edit = Patch::Merge(
                    json!({ "metadata": { "annotations": annotations }, field: [custom] }),
                );
                objects
                    .patch(&target, &edit, &WriteOptions::by("test"))
                    .await
                    .unwrap();
                ensure_defaults(&objects, &settings, 6443).await.unwrap();
                assert_eq!(read().await, [vec![custom.clone()], restored].concat());
            }
        }
    }

    #[tokio::test]
    async fn only_an_upgraded_cluster_lets_service_accounts_read_their_namespace() {
        let settings = Settings::default();
        let cluster = || {
            LocalObjects::new(
                Arc::new(MemoryStore::default()),
                Arc::new(FakeClock::default()),
                settings.clone(),
            )
        };
        let may_list = async |objects: &LocalObjects, resource: &str, namespace: &str| {
            let wanted = Attributes {
                verb: "list".into(),
                resource: resource.into(),
                namespace: namespace.into(),
                ..Attributes::default()
            };
            let robot = User::service_account("default", "robot", "1");
            Policy::local(objects)
                .allows(&robot, &wanted)
                .await
                .unwrap()
        };
        let new = cluster();
        ensure_defaults(&new, &settings, 6443).await.unwrap();
        assert!(!may_list(&new, "pods", "default").await);

        let old = cluster();
        create_if_missing(&old, Object::new("v1", "Namespace", "", "default"))
            .await
            .unwrap();
        ensure_defaults(&old, &settings, 6443).await.unwrap();
        assert!(may_list(&old, "pods", "default").await);
        for (resource, namespace) in [
            ("secrets", "default"),
            ("pods", "kube-system"),
            ("pods", ""),
        ] {
            assert!(
                !may_list(&old, resource, namespace).await,
                "{resource} in {namespace:?}"
            );
        }
        let binding = Target::new(
            &CLUSTER_ROLE_BINDING,
            "",
            "orc:service-accounts-read-own-namespace",
        );
        old.delete(&binding, &DeleteOptions::default())
            .await
            .unwrap();
        ensure_defaults(&old, &settings, 6443).await.unwrap();
        assert!(!may_list(&old, "pods", "default").await);
    }
}
