//! What a project leaves behind when its namespace is deleted, and a new namespace of that name inherits.
//!
//! `down` deletes an empty namespace too, so nothing tells whether the next kubeconfig is for the same team.

use orc_base::Result;
use orc_kube::kinds::{NAMESPACE, SECRET};
use orc_kube::{ListOptions, Objects, Scope, Target};
use orc_swarm::keys::NAME;
use orc_swarm::ownership::{is_stack_of, namespaces_of};

use crate::connection::Connection;

/// Describes what the namespace would inherit, unless it exists. Only a `manager` of the cluster knows backup policies
/// and volumes.
pub async fn describe(
    objects: &dyn Objects,
    manager: Option<&dyn Connection>,
    namespace: &str,
) -> Option<String> {
    let target = Target::new(&NAMESPACE, "", namespace);
    if namespace.is_empty() || objects.get(&target, "").await.is_ok() {
        return None;
    }
    let mut results = vec![histories(objects, namespace).await];
    if let Some(manager) = manager {
        results.push(policies(manager, namespace).await);
        results.push(volumes(manager, namespace).await);
    }
    let unknown = |error| vec![format!("data that cannot be listed ({error})")];
    let found = results.into_iter();
    let found = Vec::from_iter(found.flat_map(|result| result.unwrap_or_else(unknown)));
    (!found.is_empty()).then(|| format!(
        "the new namespace {namespace} inherits from an earlier project: {}. For another team, remove these first or choose another --scope. The same team can keep them",
        found.join(", ")
    ))
}

async fn histories(objects: &dyn Objects, namespace: &str) -> Result<Vec<String>> {
    let scope = Scope::namespaced(&SECRET, "kube-system");
    let mut secrets = objects.list(&scope, &ListOptions::default()).await?.items;
    secrets.retain(|secret| {
        secret.name().starts_with("compose-")
            && secret
                .annotation(NAME)
                .is_some_and(|project| is_stack_of(namespace, project))
    });
    Ok(secrets
        .iter()
        .map(|secret| format!("revision history (Secret kube-system/{})", secret.name()))
        .collect())
}

async fn policies(manager: &dyn Connection, namespace: &str) -> Result<Vec<String>> {
    let prefix = orc_host::backup::Scope::project_subject("");
    let mut policies = manager.backups().await?.policies().await?;
    policies.retain(|policy| {
        let project = policy.subject.strip_prefix(&prefix);
        policy.cluster && project.is_some_and(|project| is_stack_of(namespace, project))
    });
    Ok(policies
        .iter()
        .map(|policy| format!("backup policy {}", policy.subject))
        .collect())
}

async fn volumes(manager: &dyn Connection, namespace: &str) -> Result<Vec<String>> {
    let cluster = manager.membership().await?.volumes().await?;
    let mut volumes = cluster.cluster_volumes().await?;
    volumes.retain(|volume| match volume.project.as_str() {
        "" => namespaces_of(&volume.name)
            .iter()
            .any(|owner| owner == namespace),
        project => is_stack_of(namespace, project),
    });
    Ok(volumes
        .iter()
        .map(|volume| format!("volume {}", volume.name))
        .collect())
}
