//! Reads and applies the Kubernetes objects of a backup.

use std::time::Duration;

use orc_apply::{custom, send};
use orc_base::{Error, Result};
use orc_kube::kinds::{self, CRD, POD};
use orc_kube::{
    DeleteOptions, ListOptions, Object, Objects, Patch, Reason, Scope, Target, WriteOptions,
};
use orc_terminal::out;
use serde_json::Value;

use crate::connection::Connection;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POD_SPECS: [&str; 3] = [
    "/spec",
    "/spec/template/spec",
    "/spec/jobTemplate/spec/template/spec",
];

/// The Secrets of a project's namespace.
pub(super) async fn secrets(connection: &dyn Connection, project: &str) -> Result<Vec<Object>> {
    let api = connection.objects().await?;
    Ok(orc_swarm::registry::list_for(&*api, &orc_swarm::names::label(project)).await?)
}

pub(super) fn pod_spec(object: &Value) -> Option<&'static str> {
    POD_SPECS.into_iter().find(|pointer| {
        object
            .pointer(pointer)
            .is_some_and(|spec| spec["containers"].is_array())
    })
}

pub(super) fn is_workload(object: &Value) -> bool {
    pod_spec(object).is_some()
}

pub(super) fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(super) fn title(object: &Value) -> String {
    format!(
        "{}/{}",
        text(object, "/kind").to_lowercase(),
        orc_terminal::escape::line(text(object, "/metadata/name"))
    )
}

pub(super) fn builtin_target(object: &Value) -> Option<Target> {
    let kind = kinds::by_kind(text(object, "/apiVersion"), text(object, "/kind"))?;
    Some(Target::new(
        kind,
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name"),
    ))
}

/// `None` if the cluster does not have the object's kind.
pub(super) async fn target(api: &dyn Objects, object: &Value) -> Result<Option<Target>> {
    if let Some(target) = builtin_target(object) {
        return Ok(Some(target));
    }
    let kind = custom::in_cluster(api).await?.into_iter().find(|kind| {
        object["kind"] == kind.kind
            && object["apiVersion"] == format!("{}/{}", kind.group, kind.version)
    });
    Ok(kind.map(|kind| {
        Target::new(
            kind,
            text(object, "/metadata/namespace"),
            text(object, "/metadata/name"),
        )
    }))
}

pub(super) async fn find(api: &dyn Objects, target: &Target) -> Result<Option<Object>> {
    match api.get(target, "").await {
        Err(status) if status.reason() == Reason::NotFound => Ok(None),
        found => Ok(Some(found?)),
    }
}

pub(super) async fn exists(api: &dyn Objects, target: &Target) -> Result<bool> {
    Ok(find(api, target).await?.is_some())
}

pub(super) async fn pods(api: &dyn Objects, namespace: &str) -> Result<Vec<Object>> {
    let scope = Scope::namespaced(&POD, namespace);
    Ok(api.list(&scope, &ListOptions::default()).await?.items)
}

pub(super) async fn merge(api: &dyn Objects, target: &Target, patch: Value) -> Result<()> {
    api.patch(target, &Patch::Merge(patch), &send::options(false, false))
        .await?;
    Ok(())
}

/// The Kubernetes API tells the refusals of its admission plugins apart only by their text.
pub(super) fn violates_pod_security(message: &str) -> bool {
    message.contains("violates PodSecurity")
}

/// Applying a Secret or ConfigMap would keep its newer keys, and fail if it is immutable.
async fn remove_other_data(api: &dyn Objects, target: &Target, object: &Value) -> Result<()> {
    const FIELDS: [&str; 2] = ["data", "binaryData"];
    if !matches!(target.kind.kind, "Secret" | "ConfigMap")
        || object["type"] == "kubernetes.io/service-account-token"
    {
        return Ok(());
    }
    let Some(current) = find(api, target).await? else {
        return Ok(());
    };
    for field in FIELDS
        .into_iter()
        .filter(|field| *current.get(&[field]) != object[field])
    {
        if *current.get(&["immutable"]) == true {
            return Ok(api
                .delete(target, &DeleteOptions::default())
                .await
                .map(drop)?);
        }
        let keys = current.get(&[field]).as_object().into_iter().flatten();
        let data = Value::from_iter(keys.map(|(key, _)| (key.clone(), object[field][key].clone())));
        merge(api, target, Value::from_iter([(field, data)])).await?;
    }
    Ok(())
}

pub(super) async fn create(api: &dyn Objects, object: Value) -> Result<()> {
    let target = target(api, &object)
        .await?
        .ok_or_else(|| Error::not_found("the cluster does not serve this kind and version"))?;
    remove_other_data(api, &target, &object).await?;
    let is_definition = object["kind"] == CRD.kind;
    // Other namespaces depend on the cluster's own definition.
    if !(is_definition && exists(api, &target).await?) {
        let (patch, mut options) = (Patch::Apply(object), send::options(false, true));
        match api.patch(&target, &patch, &options).await {
            Err(status) if status.reason() == Reason::Invalid => {
                options.manager = WriteOptions::RESTORE_MANAGER.into();
                api.patch(&target, &patch, &options).await?;
                out::warning(&format!("restored as it was stored: {}", status.message()));
            }
            result => drop(result?),
        }
    }
    let is_established = |definition: Object| {
        orc_kube::custom::has_condition(definition.get(&["status"]), "Established")
    };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while is_definition
        && !is_established(api.get(&target, "").await?)
        && tokio::time::Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
