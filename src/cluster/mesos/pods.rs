//! Reading, watching and deleting the objects behind tasks.

use orc_kube::{
    DeleteOptions, LabelSelector, ListOptions, Object, ObjectKind, Objects, Result, Scope, Target,
    Watch, WatchOptions, Write,
};
use orc_marathon::container::{CONTAINER, NEVER_FAILS};
use serde_json::Value;

/// A condition of an object, or null.
pub(crate) fn condition<'o>(object: &'o Object, kind: &str) -> &'o Value {
    let mut conditions = object.list(&["status", "conditions"]).iter();
    conditions
        .find(|condition| condition["type"] == kind)
        .unwrap_or(&Value::Null)
}

pub(crate) fn is_ready(object: &Object) -> bool {
    condition(object, "Ready")["status"] == "True"
}

pub(crate) fn is_terminated(pod: &Object) -> bool {
    matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
}

/// Admission may have added other containers.
pub(crate) fn task_container(containers: &[Value]) -> &Value {
    containers
        .iter()
        .find(|container| container["name"] == CONTAINER)
        .unwrap_or(&Value::Null)
}

pub(crate) fn container_status(pod: &Object) -> &Value {
    task_container(pod.list(&["status", "containerStatuses"]))
}

/// `None` if the task has no health check, or has not passed its first one.
pub(crate) fn health(pod: &Object) -> Option<bool> {
    let status = container_status(pod);
    let probe = &task_container(pod.list(&["spec", "containers"]))["readinessProbe"];
    let has_result = status["started"] == true || status["restartCount"].as_u64() > Some(0);
    // Such a probe is Marathon's readiness check, which says nothing about health.
    let is_healthy = if probe["failureThreshold"] == NEVER_FAILS {
        status["started"] == true && condition(pod, "Ready")["reason"] != "NodeNotReady"
    } else {
        is_ready(pod)
    };
    (probe.is_object() && has_result).then_some(is_healthy)
}

pub(crate) fn deletion(
    kind: &'static ObjectKind,
    object: &Object,
    grace_period_seconds: Option<i64>,
) -> Write {
    Write::Delete {
        target: Target::for_object(kind, object),
        options: DeleteOptions {
            uid: Some(object.uid().to_owned()),
            grace_period_seconds,
            ..DeleteOptions::default()
        },
    }
}

pub(crate) async fn list(
    objects: &dyn Objects,
    kind: &'static ObjectKind,
    labels: &str,
) -> Result<orc_kube::List> {
    let options = ListOptions {
        labels: LabelSelector::parse(labels)?,
        ..ListOptions::default()
    };
    objects.list(&Scope::all(kind), &options).await
}

pub(crate) async fn list_and_watch(
    objects: &dyn Objects,
    kind: &'static ObjectKind,
    labels: &str,
) -> Result<(Vec<Object>, Watch)> {
    let list = list(objects, kind, labels).await?;
    let options = WatchOptions {
        labels: LabelSelector::parse(labels)?,
        version: list.version,
        ..WatchOptions::default()
    };
    Ok((
        list.items,
        objects.watch(&Scope::all(kind), &options).await?,
    ))
}
