//! Lists what an administrator has set up to restrict a project on a cluster.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_host::backup::ProjectDefinition;
use orc_kube::kinds::{
    DAEMON_SET, DEPLOYMENT, JOB, LIMIT_RANGE, NAMESPACE, NETWORK_POLICY, RESOURCE_QUOTA,
};
use orc_kube::{ListOptions, Object, Reason, Scope, Target};
use orc_records::Daemon;
use orc_swarm::keys::SCOPED_WRITER;
use orc_swarm::names::service_name;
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

/// The project's services for which a scoped user has named an image or a volume.
pub(crate) async fn scoped_services(daemon: &Daemon, project: &str) -> Result<BTreeSet<String>> {
    let (objects, namespace) = ((daemon.objects)().await?, orc_swarm::names::label(project));
    let mut names = BTreeSet::new();
    for kind in [&DEPLOYMENT, &DAEMON_SET, &JOB] {
        let scope = Scope::namespaced(kind, &namespace);
        let mut all = objects.list(&scope, &ListOptions::default()).await?.items;
        all.retain(|workload| workload.annotation(SCOPED_WRITER).is_some());
        names.extend(all.iter().map(service_name));
    }
    Ok(names)
}
