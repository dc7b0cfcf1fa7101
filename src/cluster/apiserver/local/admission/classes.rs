//! Resolves the storage, ingress, priority and runtime classes that an object names, and applies the default
//! class if it names none.

use async_trait::async_trait;
use orc_kube::json::{fields, items};
use orc_kube::kinds::{
    INGRESS, INGRESS_CLASS, PERSISTENT_VOLUME_CLAIM, POD, PRIORITY_CLASS, RUNTIME_CLASS,
    STORAGE_CLASS,
};
use orc_kube::pod_rules::RUNTIME_HANDLER;
use orc_kube::volume_keys::IS_DEFAULT_CLASS;
use orc_kube::{Object, ObjectKind, Reason, Result, Target};
use orc_store::Consistency;
use serde_json::Value;

use crate::local::admission::request::{Plugin, Request};

async fn get_class(
    request: &Request<'_>,
    kind: &'static ObjectKind,
    name: &str,
) -> Result<Option<Object>> {
    match request.objects.get(&Target::new(kind, "", name), "").await {
        Err(status) if status.reason() == Reason::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Sets the newest default class on a PersistentVolumeClaim or Ingress. An empty class name opts out.
pub(super) struct DefaultClass;

#[async_trait]
impl Plugin for DefaultClass {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&PERSISTENT_VOLUME_CLAIM) || request.creates(&INGRESS)
    }

    async fn mutate(&self, request: &Request<'_>, object: &mut Object) -> Result<()> {
        let (kind, field, marker) = if request.kind == &INGRESS {
            (
                &INGRESS_CLASS,
                "ingressClassName",
                "ingressclass.kubernetes.io/is-default-class",
            )
        } else {
            (&STORAGE_CLASS, "storageClassName", IS_DEFAULT_CLASS)
        };
        if object.get(&["spec", field]).is_string()
            || object.annotation("kubernetes.io/ingress.class").is_some()
        {
            return Ok(());
        }
        let classes = request
            .cluster
            .list_stored(kind, "", Consistency::Latest)
            .await?;
        let defaults = classes
            .iter()
            .filter(|class| class.annotation(marker) == Some("true"));
        if let Some(class) = defaults.rev().max_by_key(|class| class.creation_time()) {
            object.set(&["spec", field], class.name());
        }
        Ok(())
    }
}

pub(super) struct Priority;

#[async_trait]
impl Plugin for Priority {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD) || request.kind == &PRIORITY_CLASS
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        if request.kind != &POD {
            return Ok(());
        }
        let class = match pod.text(&["spec", "priorityClassName"]) {
            "" => default_priority(request).await?.unwrap_or_default(),
            name => match get_class(request, &PRIORITY_CLASS, name).await? {
                Some(class) => class,
                None => {
                    return request
                        .forbid(pod, &format!("no PriorityClass with name {name} was found"));
                }
            },
        };
        let value = class.number(&["value"]).unwrap_or_default();
        // Zero may be left from the first admission pass, if a webhook then set a class.
        if let Some(existing) = pod
            .number(&["spec", "priority"])
            .filter(|existing| ![0, value].contains(existing))
        {
            let message = format!(
                "the integer value of priority ({existing}) must not be provided in pod spec; priority admission controller computed {value} from the given PriorityClass name"
            );
            return request.forbid(pod, &message);
        }
        if !class.name().is_empty() {
            pod.set(&["spec", "priorityClassName"], class.name());
            pod.set(
                &["spec", "preemptionPolicy"],
                class.text(&["preemptionPolicy"]),
            );
        }
        pod.set(&["spec", "priority"], value);
        pod.set_default(&["spec", "preemptionPolicy"], "PreemptLowerPriority");
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, class: &Object) -> Result<()> {
        if request.kind == &PRIORITY_CLASS
            && class.flag(&["globalDefault"])
            && let Some(other) = default_priority(request)
                .await?
                .filter(|other| other.name() != class.name())
        {
            let message = format!(
                "PriorityClass {} is already marked as default. Only one default can exist",
                other.name()
            );
            return request.forbid(class, &message);
        }
        Ok(())
    }
}

async fn default_priority(request: &Request<'_>) -> Result<Option<Object>> {
    let classes = request
        .cluster
        .list_stored(&PRIORITY_CLASS, "", Consistency::Local)
        .await?;
    Ok(classes
        .into_iter()
        .find(|class| class.flag(&["globalDefault"])))
}

fn set_handler(pod: &mut Object, handler: Option<&str>) {
    let path = ["metadata", "annotations", RUNTIME_HANDLER];
    match handler {
        _ if pod.annotation(RUNTIME_HANDLER) == handler => {}
        Some(handler) => pod.set(&path, handler),
        None => drop(pod.remove(&path)),
    }
}

pub(super) struct RuntimeClass;

#[async_trait]
impl Plugin for RuntimeClass {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &POD
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        let old_handler = request.old.and_then(|old| old.annotation(RUNTIME_HANDLER));
        set_handler(pod, old_handler);
        let name = pod.text(&["spec", "runtimeClassName"]);
        if name.is_empty() || !request.creates(&POD) {
            return Ok(());
        }
        let Some(class) = get_class(request, &RUNTIME_CLASS, name).await? else {
            return request.forbid(
                pod,
                &format!("pod rejected: RuntimeClass {name:?} not found"),
            );
        };
        let handler = class.text(&["handler"]);
        let aliases = &request.cluster.settings.config.runtime_handlers;
        set_handler(
            pod,
            (!aliases.iter().any(|alias| alias == handler)).then_some(handler),
        );
        if let Some(overhead) = class.at(&["overhead", "podFixed"]) {
            pod.set(&["spec", "overhead"], overhead.clone());
        }
        let scheduling = class.get(&["scheduling"]);
        for (key, value) in fields(scheduling, "nodeSelector") {
            if pod
                .at(&["spec", "nodeSelector", key])
                .is_some_and(|existing| existing != value)
            {
                return request.forbid(
                    pod,
                    &format!("conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}"),
                );
            }
            pod.set(&["spec", "nodeSelector", key], value.clone());
        }
        let existing = pod.list(&["spec", "tolerations"]);
        let added = items(scheduling, "tolerations")
            .iter()
            .filter(|toleration| !existing.contains(toleration));
        let all: Vec<Value> = existing.iter().chain(added).cloned().collect();
        if !all.is_empty() {
            pod.set(&["spec", "tolerations"], all);
        }
        Ok(())
    }
}
