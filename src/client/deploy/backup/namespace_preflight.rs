//! Compares the objects of a restore with what its namespace has and allows now, before anything stops.

use orc_apply::send;
use orc_base::{Error, Result};
use orc_compose::document::{items_mut, remove};
use orc_kube::kinds::{
    CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, PERSISTENT_VOLUME_CLAIM, POD, RESOURCE_QUOTA,
    STATEFUL_SET,
};
use orc_kube::{ListOptions, Object, Objects, Quantity, Scope};
use orc_terminal::out;
use serde_json::Value;

use crate::backup::objects::{builtin_target, pod_spec, title, violates_pod_security};

pub(super) async fn workloads(api: &dyn Objects, namespace: &str) -> Result<Vec<Object>> {
    let mut all = Vec::new();
    for kind in [&DEPLOYMENT, &STATEFUL_SET, &DAEMON_SET, &JOB, &CRON_JOB] {
        all.extend(
            api.list(&Scope::namespaced(kind, namespace), &ListOptions::default())
                .await?
                .items,
        );
    }
    Ok(all)
}

/// `claims` are the names of those whose data is restored.
pub(super) async fn check(
    api: &dyn Objects,
    namespace: &str,
    objects: &mut [Value],
    claims: &[Value],
) -> Result<()> {
    let mut errors = Vec::new();
    for live in workloads(api, namespace).await? {
        errors.extend(compare(&live, objects, claims).err());
    }
    for object in objects
        .iter()
        .filter(|object| builtin_target(object).is_some() && object["spec"]["replicas"] != 0)
    {
        if let Some(pod) = sample_pod(object, namespace)
            && let Err(status) = api
                .create(
                    &Scope::namespaced(&POD, namespace),
                    pod,
                    &send::options(true, false),
                )
                .await
            && (violates_pod_security(status.message())
                || status.message().contains("must specify"))
        {
            errors.push(Error::from(status).within(title(object)));
        }
    }
    let restored = objects
        .iter()
        .filter(|object| object["kind"] == PERSISTENT_VOLUME_CLAIM.kind);
    let mut staying = api
        .list(
            &Scope::namespaced(&PERSISTENT_VOLUME_CLAIM, namespace),
            &ListOptions::default(),
        )
        .await?
        .items;
    staying.retain(|claim| {
        restored
            .clone()
            .all(|own| own["metadata"]["name"] != claim.name())
    });
    let size = restored
        .cloned()
        .chain(staying.into_iter().map(Object::into_value))
        .filter_map(|claim| Quantity::from_json(&claim["spec"]["resources"]["requests"]["storage"]))
        .reduce(|sum, size| sum + size);
    for quota in api
        .list(
            &Scope::namespaced(&RESOURCE_QUOTA, namespace),
            &ListOptions::default(),
        )
        .await?
        .items
    {
        if let Some((size, limit)) = size.zip(Quantity::from_json(quota.get(&[
            "spec",
            "hard",
            "requests.storage",
        ]))) && size > limit
        {
            errors.push(Error::denied(format!(
                "the claims need {size}, and resourcequota/{} allows {limit}",
                quota.name()
            )));
        }
    }
    Error::all(errors)
}

/// A pod of a workload that needs no other object of the backup.
fn sample_pod(workload: &Value, namespace: &str) -> Option<Object> {
    let mut spec = workload.pointer(pod_spec(workload)?)?.clone();
    remove(&mut spec, &["serviceAccount", "serviceAccountName"]);
    for list in ["/containers", "/initContainers"] {
        items_mut(&mut spec, list)
            .for_each(|container| _ = remove(container, &["volumeMounts", "volumeDevices"]));
    }
    let mut pod = Object::new("v1", POD.kind, namespace, "restored");
    pod.set(&["spec"], spec);
    Some(pod)
}

/// Refuses a second writer of a restored claim, and keeps the claims of replicas that the backup lacks.
fn compare(live: &Object, objects: &mut [Value], claims: &[Value]) -> Result<()> {
    let replicas = live.get(&["spec", "replicas"]).as_u64();
    if let Some(own) = objects
        .iter_mut()
        .find(|own| own["kind"] == live.kind() && own["metadata"]["name"] == live.name())
    {
        if own["spec"]["replicas"].as_u64() < replicas
            && let Some(policy) = own
                .pointer_mut("/spec/persistentVolumeClaimRetentionPolicy/whenScaled")
                .filter(|policy| **policy == "Delete")
        {
            *policy = "Retain".into();
            out::warning(&format!(
                "{} gets `whenScaled: Retain`, to keep the claims of the replicas that were added after the backup",
                title(own)
            ));
        }
        return Ok(());
    }
    let job = live
        .at(&["spec", "jobTemplate", "spec"])
        .unwrap_or(live.get(&["spec"]));
    let mut volumes = job["template"]["spec"]["volumes"]
        .as_array()
        .into_iter()
        .flatten();
    let is_idle = replicas == Some(0)
        || *live.get(&["spec", "suspend"]) == true
        || ["Complete", "Failed"]
            .iter()
            .any(|name| orc_kube::custom::has_condition(live.get(&["status"]), name));
    if live.controller().is_none()
        && !is_idle
        && volumes.any(|volume| claims.contains(&volume["persistentVolumeClaim"]["claimName"]))
    {
        return Err(Error::conflict(format!(
            "{} {} uses a restored claim, but is not in the backup: delete, suspend or scale it to 0",
            live.kind(),
            live.name()
        )));
    }
    Ok(())
}

#[test]
fn newer_workloads_neither_lose_nor_share_data() {
    use serde_json::json;

    let set = |name: &str, replicas: u64| {
        json!({ "kind": "StatefulSet", "metadata": { "name": name }, "spec": {
        "replicas": replicas,
        "persistentVolumeClaimRetentionPolicy": { "whenScaled": "Delete" },
        "template": { "spec": { "volumes": [{ "persistentVolumeClaim": { "claimName": "d" } }] } },
    } })
    };
    for (name, replicas, is_ok, retains) in [
        ("db", 1, true, false),
        ("db", 2, true, true),
        ("new", 1, false, false),
        ("new", 0, true, false),
    ] {
        let (live, mut objects) = (
            Object::from_value(set(name, replicas)).unwrap(),
            [set("db", 1)],
        );
        assert_eq!(compare(&live, &mut objects, &["d".into()]).is_ok(), is_ok);
        assert_eq!(objects[0].to_string().contains("Retain"), retains);
    }
}
