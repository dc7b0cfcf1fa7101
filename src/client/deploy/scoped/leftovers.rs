//! What a project leaves behind when its namespace is deleted, and a new namespace of that name inherits.
//!
//! `down` deletes an empty namespace too, so nothing tells whether the next kubeconfig is for the same team.

use orc_base::Result;
use orc_kube::kinds::{NAMESPACE, SECRET};
use orc_kube::{ListOptions, Objects, Scope, Target};
use orc_swarm::keys::NAME;
use orc_swarm::ownership::{is_stack_of, namespaces_of};
use orc_terminal::out;

use crate::connection::Connection;

/// Does nothing if the namespace exists. Only a `manager` of the cluster knows backup policies and volumes.
pub async fn warn(objects: &dyn Objects, manager: Option<&dyn Connection>, namespace: &str) {
    let target = Target::new(&NAMESPACE, "", namespace);
    if namespace.is_empty() || objects.get(&target, "").await.is_ok() {
        return;
    }
    let mut results = vec![histories(objects, namespace).await];
    if let Some(manager) = manager {
        results.push(policies(manager, namespace).await);
        results.push(volumes(manager, namespace).await);
    }
    let mut found = Vec::new();
    for result in results {
        match result {
            Ok(names) => found.extend(names),
            Err(error) => out::warning(&format!(
                "cannot check what namespace {namespace} inherits: {error}"
            )),
        }
    }
    if !found.is_empty() {
        out::warning(&format!(
            "the new namespace {namespace} inherits from an earlier project: {}. If this file is for another team, remove these first, or revoke it and choose another --scope",
            found.join(", ")
        ));
    }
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
        .map(|secret| format!("release history (Secret kube-system/{})", secret.name()))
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
