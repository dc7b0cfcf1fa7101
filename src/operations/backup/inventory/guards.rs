//! Lists what an administrator has set up to restrict a project on a cluster.

use orc_base::Result;
use orc_host::backup::ProjectDefinition;
use orc_kube::kinds::{LIMIT_RANGE, NAMESPACE, NETWORK_POLICY, RESOURCE_QUOTA};
use orc_kube::{ListOptions, Object, Reason, Scope, Target};
use orc_records::Daemon;
use serde_json::Value;

/// The namespace comes first.
pub(crate) async fn list(daemon: &Daemon, project: &ProjectDefinition) -> Result<Vec<Value>> {
    if !project.cluster {
        return Ok(Vec::new());
    }
    let (objects, name) = (
        (daemon.objects)().await?,
        orc_swarm::names::label(&project.name),
    );
    let mut all = match objects.get(&Target::new(&NAMESPACE, "", &name), "").await {
        Err(status) if status.reason() == Reason::NotFound => return Ok(Vec::new()),
        namespace => vec![namespace?],
    };
    for kind in [&NETWORK_POLICY, &RESOURCE_QUOTA, &LIMIT_RANGE] {
        all.extend(
            objects
                .list(&Scope::namespaced(kind, &name), &ListOptions::default())
                .await?
                .items,
        );
    }
    Ok(all.into_iter().map(Object::into_value).collect())
}
