//! Adapts a service to its namespace's Pod Security level, and checks it against admission before a
//! deployment starts.

use orc_base::{Error, Kind, Result, Time};
use orc_host::ingress::settings::ROUTE;
use orc_host::swarm::ServiceSpec;
use orc_kube::kinds::NAMESPACE;
use orc_kube::{Object, Objects, Reason, Target, WriteOptions};
use orc_reconcile::commit::FIELD_MANAGER;
use orc_reconcile::write::write;
use orc_swarm::identity::Identity;
use orc_swarm::lower::check::placeholder_references;
use orc_swarm::lower::lower;
use serde_json::json;

use crate::applied::Applied;
use crate::plan::plan_changes;
use crate::read;

/// Adds the two fields that the `restricted` level requires and that a service spec cannot express.
pub(super) async fn apply_pod_security(objects: &dyn Objects, workload: &mut Object) -> Result<()> {
    let namespace = match objects
        .get(&Target::new(&NAMESPACE, "", workload.namespace()), "")
        .await
    {
        Err(status) if status.reason() == Reason::NotFound => return Ok(()),
        found => found?,
    };
    if namespace.label("pod-security.kubernetes.io/enforce") == Some("restricted") {
        for (field, value) in [
            ("runAsNonRoot", json!(true)),
            ("seccompProfile", json!({ "type": "RuntimeDefault" })),
        ] {
            workload.set(
                &["spec", "template", "spec", "securityContext", field],
                value,
            );
        }
    }
    Ok(())
}

/// A dry run of the service's creation or update. Its networks, secrets and configs need not exist yet.
pub(super) async fn dry_run(objects: &dyn Objects, spec: &ServiceSpec, now: Time) -> Result<()> {
    let groups = read::service_groups(objects).await?;
    let group = groups.iter().find(|candidate| {
        candidate.service.spec.name == spec.name && candidate.container.is_none()
    });
    let mut identity = match group {
        Some(group) => Identity::from_workload(&group.workload),
        None => crate::naming::new_identity(spec, &groups)?.0,
    };
    identity.iteration += u64::from(spec.mode.is_job());
    let (mut spec, mut references) = (spec.clone(), placeholder_references(spec));
    spec.labels.remove(ROUTE);
    let existing = read::references(objects).await?;
    references
        .networks
        .retain(|name, _| existing.network(name).is_err());
    references.networks.extend(existing.networks);
    let mut desired = lower(&spec, &identity, &references)?.objects;
    apply_pod_security(objects, &mut desired[0]).await?;
    let live = Vec::from_iter(
        group
            .into_iter()
            .flat_map(|group| group.service_objects.iter().chain([&group.workload])),
    );
    let mut before = group
        .map_or(Ok(None), |group| group.applied())?
        .map(|applied| applied.objects)
        .unwrap_or_default();
    // `plan_changes` would skip a deleted object whose desired state has not changed.
    before.retain(|old| {
        live.iter().any(|candidate| {
            old["kind"] == candidate.kind() && old["metadata"]["name"] == candidate.name()
        })
    });
    let options = WriteOptions {
        dry_run: true,
        ..WriteOptions::by(FIELD_MANAGER)
    };
    for action in plan_changes(
        &live,
        &before,
        &Applied::new(0, now, &spec, &desired).objects,
    )? {
        let write = write(&action).filter(|write| !matches!(write, orc_kube::Write::Delete { .. }));
        let Some(write) = write else { continue };
        if let Err(failure) = objects.transact(vec![write], &options).await {
            let error = Error::from(failure.status);
            // Another service may release a port during the deployment.
            let is_service =
                action.target().kind == orc_reconcile::informer::kind_of(&orc_kube::kinds::SERVICE);
            if !is_service || error.kind() == Kind::Denied {
                return Err(error);
            }
        }
    }
    Ok(())
}
