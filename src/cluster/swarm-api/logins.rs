//! Stores the registry logins of services in `kube-system`, where the editors of their namespaces cannot read them.
//!
//! A tenant cannot write there, so a login is not part of its service's transaction. It is stored before the service
//! and deleted after it, and [`reconcile`] collects what a failure leaves.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::release::{self, Release};
use orc_base::{Context as _, Error, Kind, Result, Time};
use orc_host::swarm::ServiceSpec;
use orc_kube::kinds::{NODE, SECRET};
use orc_kube::{DeleteOptions, Object, Objects, Patch, Reason, Target, WriteOptions};
use orc_reconcile::commit::FIELD_MANAGER;
use orc_swarm::identity::Identity;
use orc_swarm::keys::PREVIOUS;
use orc_swarm::registry;
use serde_json::Value;

use crate::read::{self, ignore_reasons};
use crate::tenant::Tenant;
use crate::view::WORKLOAD_KINDS;

/// How long a login may wait for its service.
const UNUSED_TTL: Duration = Duration::from_secs(600);

/// The stored logins, as one user may change them.
pub(crate) struct Logins<'a> {
    cluster: &'a dyn Objects,
    tenant: Option<&'a Tenant>,
}

impl<'a> Logins<'a> {
    pub(crate) fn new(objects: &'a dyn Objects, tenant: Option<&'a Tenant>) -> Self {
        let cluster = match tenant {
            Some(tenant) => &*tenant.cluster,
            None => objects,
        };
        Self { cluster, tenant }
    }

    /// Stores the credentials of `spec`, if it has any. A tenant must be allowed to create Secrets.
    pub(crate) async fn store(&self, spec: &ServiceSpec, identity: &Identity) -> Result<()> {
        let Some(credentials) = &spec.task.credentials else {
            return Ok(());
        };
        let name = registry::secret_name(identity);
        let in_namespace = Target::new(&SECRET, &identity.key.namespace, &name);
        if let Some(tenant) = self.tenant {
            (tenant.authorize)("create", in_namespace.clone()).await?;
        }
        check_nodes(self.cluster).await?;
        let secret = registry::pull_secret(identity, &spec.task.container.image, credentials)?;
        write(self.cluster, secret).await?;
        // `reconcile` would replace the new login with this one.
        let outdated = get(self.cluster, &in_namespace).await?;
        self.delete(outdated.filter(|secret| registry::login(secret).is_some()))
            .await
    }

    /// The login of a service.
    pub(crate) async fn find(&self, identity: &Identity) -> Result<Option<Object>> {
        let name = registry::secret_name(identity);
        match registry::stored(&identity.key.namespace, &name) {
            Some(target) if identity.pull_secret == Some(name) => get(self.cluster, &target).await,
            _ => Ok(None),
        }
    }

    /// Deletes a login, unless it has changed since it was read.
    pub(crate) async fn delete(&self, secret: Option<Object>) -> Result<()> {
        let Some(secret) = secret else {
            return Ok(());
        };
        let unchanged = DeleteOptions {
            version: Some(secret.resource_version().to_owned()),
            ..DeleteOptions::default()
        };
        let target = Target::for_object(&SECRET, &secret);
        let deleted = self.cluster.delete(&target, &unchanged).await;
        ignore_reasons(&[Reason::NotFound, Reason::Conflict], deleted).map(drop)
    }
}

/// Moves the logins that an earlier release or a restore has put into a service's namespace, and deletes those that
/// no service uses.
pub async fn reconcile(objects: &dyn Objects, now: Time) -> Result<()> {
    let all = registry::list(objects).await?;
    if all.is_empty() {
        return Ok(());
    }
    match check_nodes(objects).await {
        Err(error) if error.kind() == Kind::Unsupported => return Ok(()),
        checked => checked?,
    }
    let mut by_namespace = BTreeMap::<String, Vec<Object>>::new();
    for secret in all {
        let namespace = registry::used_as(&secret).0.to_owned();
        by_namespace.entry(namespace).or_default().push(secret);
    }
    let mut errors = Vec::new();
    for (namespace, secrets) in by_namespace {
        let result = reconcile_namespace(objects, &namespace, secrets, now).await;
        errors.extend(
            result
                .context(|| format!("update the registry logins of namespace {namespace}"))
                .err(),
        );
    }
    Error::all(errors)
}

async fn reconcile_namespace(
    objects: &dyn Objects,
    namespace: &str,
    secrets: Vec<Object>,
    now: Time,
) -> Result<()> {
    let mut workloads = Vec::new();
    for kind in WORKLOAD_KINDS {
        workloads.extend(read::list_in(objects, kind, Some(namespace)).await?);
    }
    for secret in secrets {
        let name = registry::used_as(&secret).1;
        let Some(target) =
            registry::stored(namespace, name).filter(|_| registry::login(&secret).is_some())
        else {
            continue;
        };
        let is_obsolete = if !workloads.iter().any(|workload| uses(workload, name)) {
            secret
                .creation_time()
                .is_some_and(|created| now.since(created) > UNUSED_TTL)
        } else if target == Target::for_object(&SECRET, &secret) {
            false
        } else {
            let mut moved = registry::empty_secret(namespace, name);
            moved.set(&["data"], secret.get(&["data"]).clone());
            write(objects, moved).await?;
            true
        };
        let obsolete = is_obsolete.then_some(secret);
        Logins::new(objects, None).delete(obsolete).await?;
    }
    Ok(())
}

/// Fails with `Unsupported` while a ready node would look for a login only in its pod's namespace.
async fn check_nodes(objects: &dyn Objects) -> Result<()> {
    let is_ready =
        |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    let mut nodes = read::list(objects, &NODE).await?;
    nodes.retain(|node| node.list(&["status", "conditions"]).iter().any(is_ready));
    let version = ["status", "nodeInfo", "containerRuntimeVersion"];
    let versions = nodes.iter().map(|node| (node.name(), node.text(&version)));
    release::require("storing a registry login", Release(0, 5), versions)
}

/// Whether the workload names a pull Secret, now or after a rollback.
fn uses(workload: &Object, name: &str) -> bool {
    let current = workload.list(&["spec", "template", "spec", "imagePullSecrets"]);
    current.iter().any(|secret| secret["name"] == name)
        || workload
            .annotation(PREVIOUS)
            .is_some_and(|revision| revision.contains(&format!("{name:?}")))
}

async fn get(objects: &dyn Objects, target: &Target) -> Result<Option<Object>> {
    ignore_reasons(&[Reason::NotFound], objects.get(target, "").await)
}

async fn write(objects: &dyn Objects, secret: Object) -> Result<()> {
    let options = WriteOptions {
        force: true,
        ..WriteOptions::by(FIELD_MANAGER)
    };
    let target = Target::for_object(&SECRET, &secret);
    let patch = Patch::Apply(secret.into_value());
    objects.patch(&target, &patch, &options).await?;
    Ok(())
}
