//! Enforces ResourceQuotas. A write that changes usage recomputes it and updates the quota in the same
//! transaction, so a quota is never exceeded and needs no controller.

use std::collections::BTreeSet;

use orc_kube::json::{has, is_non_empty, items, strings, text};
use orc_kube::kinds::{PERSISTENT_VOLUME_CLAIM, POD, RESOURCE_QUOTA, SERVICE, qos_class};
use orc_kube::resources::{self, ResourceList, parse_list};
use orc_kube::{Object, ObjectKind, Quantity, Result, Status, TransactionError, selector};
use orc_store::{Change, Consistency, Precondition};
use serde_json::{Value, json};

use crate::local::context::Context;
use crate::local::keys;

const COMPUTE_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// An object before and after a write.
pub(crate) struct Usage<'u> {
    pub(crate) kind: &'static ObjectKind,
    pub(crate) before: Option<&'u Object>,
    pub(crate) after: Option<&'u Object>,
}

impl Usage<'_> {
    fn object(&self) -> &Object {
        self.after.or(self.before).expect("a write has an object")
    }

    fn amounts(&self, quota: &Object) -> [ResourceList; 2] {
        [self.before, self.after].map(|object| {
            object
                .map(|object| used_by(quota, self.kind, object))
                .unwrap_or_default()
        })
    }
}

/// The quota updates to commit with a transaction.
#[derive(Default)]
pub(super) struct Charge<'c> {
    pub(super) preconditions: Vec<Precondition>,
    pub(super) changes: Vec<Change>,
    lock: Option<tokio::sync::MutexGuard<'c, ()>>,
}

/// Fails with 403 for the first write that exceeds a quota.
pub(super) async fn charge<'c>(
    context: &'c Context,
    writes: &[Usage<'_>],
) -> std::result::Result<Charge<'c>, TransactionError> {
    let transaction_error = |status| TransactionError {
        index: None,
        status,
    };
    let mut charge = Charge::default();
    let namespaces: BTreeSet<&str> = writes
        .iter()
        .map(|write| write.object().namespace())
        .collect();
    for namespace in namespaces
        .into_iter()
        .filter(|namespace| !namespace.is_empty())
    {
        let affects = |quota: &Object, write: &Usage<'_>| {
            let is_itself = write.kind == &RESOURCE_QUOTA && write.object().name() == quota.name();
            write.object().namespace() == namespace && !is_itself && {
                let [before, after] = write.amounts(quota);
                before != after || write.before.is_none() && write.kind == &POD
            }
        };
        let cached = context
            .list_stored(&RESOURCE_QUOTA, namespace, Consistency::Local)
            .await
            .map_err(transaction_error)?;
        if !cached
            .iter()
            .any(|quota| writes.iter().any(|write| affects(quota, write)))
        {
            continue;
        }
        if charge.lock.is_none() {
            charge.lock = Some(context.quota_lock.lock().await);
        }
        for mut quota in context
            .list_stored(&RESOURCE_QUOTA, namespace, Consistency::Latest)
            .await
            .map_err(transaction_error)?
        {
            let affecting: Vec<_> = writes
                .iter()
                .enumerate()
                .filter(|(_, write)| affects(&quota, write))
                .collect();
            let is_written = |write: &Usage<'_>| {
                write.kind == &RESOURCE_QUOTA && write.object().uid() == quota.uid()
            };
            if affecting.is_empty() || writes.iter().any(is_written) {
                continue;
            }
            let mut used = current_usage(context, &quota)
                .await
                .map_err(transaction_error)?;
            for (index, write) in affecting {
                consume(&quota, &mut used, write).map_err(|status| TransactionError {
                    index: Some(index),
                    status,
                })?;
            }
            set_status(&mut quota, &used);
            let (precondition, change) =
                keys::replace(&RESOURCE_QUOTA, &quota).map_err(transaction_error)?;
            charge.preconditions.push(precondition);
            charge.changes.push(change);
        }
    }
    Ok(charge)
}

/// Sets the status of a quota that is being written.
pub(super) async fn initialize(context: &Context, quota: &mut Object, is_new: bool) -> Result<()> {
    let mut used = current_usage(context, quota).await?;
    if is_new {
        resources::add(&mut used, used_by(quota, &RESOURCE_QUOTA, quota));
    }
    set_status(quota, &used);
    Ok(())
}

fn set_status(quota: &mut Object, used: &ResourceList) {
    let hard = quota.at(&["spec", "hard"]).cloned().unwrap_or(json!({}));
    let used: serde_json::Map<_, _> = used
        .iter()
        .map(|(name, amount)| (name.clone(), amount.to_string().into()))
        .collect();
    quota.set(&["status"], json!({ "hard": hard, "used": used }));
}

/// The current usage of each resource that a quota limits.
async fn current_usage(context: &Context, quota: &Object) -> Result<ResourceList> {
    let mut used = parse_list(quota.get(&["spec"]), "hard");
    used.values_mut()
        .for_each(|amount| *amount = Quantity::ZERO);
    let mut counted = BTreeSet::new();
    for kind in context.kinds().await? {
        if kind.namespaced
            && used.keys().any(|name| counts_towards(kind, name))
            && counted.insert(kind.storage())
        {
            for object in context
                .list_stored(kind, quota.namespace(), Consistency::Latest)
                .await?
            {
                resources::add(&mut used, used_by(quota, kind, &object));
            }
        }
    }
    Ok(used)
}

/// Whether objects of `kind` count towards `resource`.
fn counts_towards(kind: &ObjectKind, resource: &str) -> bool {
    match resource.strip_prefix("count/") {
        Some(counted) => counted == kind.group_resource(),
        None if resource == "requests.storage" || resource.contains(".storageclass.") => {
            kind == &PERSISTENT_VOLUME_CLAIM
        }
        None if resource.starts_with("services.") => kind == &SERVICE,
        None if resource.contains(['.', '-']) || COMPUTE_RESOURCES.contains(&resource) => {
            kind == &POD
        }
        None => kind.group.is_empty() && kind.plural == resource,
    }
}

fn consume(quota: &Object, used: &mut ResourceList, write: &Usage<'_>) -> Result<()> {
    let forbid = |message: String| {
        Err(Status::forbidden(
            write.kind,
            write.object().name(),
            &message,
        ))
    };
    let hard = parse_list(quota.get(&["spec"]), "hard");
    if write.kind == &POD && write.before.is_none() && is_in_scope(quota, &POD, write.object()) {
        let missing = hard
            .keys()
            .filter_map(|resource| unspecified(write.object(), resource));
        let missing: Vec<String> = missing.collect();
        if !missing.is_empty() {
            return forbid(format!(
                "failed quota: {}: must specify {}",
                quota.name(),
                missing.join("; ")
            ));
        }
    }
    let [before, after] = write.amounts(quota);
    let amount_of =
        |amounts: &ResourceList, name: &str| amounts.get(name).copied().unwrap_or(Quantity::ZERO);
    let delta: ResourceList = hard
        .keys()
        .map(|name| {
            (
                name.clone(),
                amount_of(&after, name) - amount_of(&before, name),
            )
        })
        .collect();
    let exceeded: Vec<&String> = hard
        .keys()
        .filter(|name| {
            delta[*name] > Quantity::ZERO && amount_of(used, name) + delta[*name] > hard[*name]
        })
        .collect();
    if !exceeded.is_empty() {
        let show = |amounts: &ResourceList| {
            exceeded
                .iter()
                .map(|name| format!("{name}={}", amount_of(amounts, name)))
                .collect::<Vec<_>>()
                .join(",")
        };
        let (name, requested, used, limited) =
            (quota.name(), show(&delta), show(used), show(&hard));
        return forbid(format!(
            "exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}"
        ));
    }
    resources::add(used, delta);
    Ok(())
}

/// With a CPU or memory quota, every container must specify that resource. Describes the containers that do
/// not.
fn unspecified(pod: &Object, resource: &str) -> Option<String> {
    let (list, name) = resource.split_once('.').unwrap_or(("requests", resource));
    if !matches!(name, "cpu" | "memory") || has(&pod.get(&["spec", "resources"])[list], name) {
        return None;
    }
    let containers = ["containers", "initContainers"]
        .into_iter()
        .flat_map(|field| pod.list(&["spec", field]));
    let lacking: BTreeSet<&str> = containers
        .filter(|container| !has(&container["resources"][list], name))
        .map(|container| text(container, "name"))
        .collect();
    (!lacking.is_empty()).then(|| format!("{resource} for: {}", Vec::from_iter(lacking).join(",")))
}

/// An object's usage of the resources that a quota limits.
fn used_by(quota: &Object, kind: &ObjectKind, object: &Object) -> ResourceList {
    let hard = quota.get(&["spec", "hard"]);
    let is_limited = hard
        .as_object()
        .is_some_and(|hard| hard.keys().any(|name| counts_towards(kind, name)));
    if !is_limited || !is_in_scope(quota, kind, object) {
        return ResourceList::new();
    }
    let (spec, one) = (object.get(&["spec"]), Quantity::from_int(1));
    let mut used = vec![(format!("count/{}", kind.group_resource()), one)];
    if kind != &POD || !matches!(object.text(&["status", "phase"]), "Succeeded" | "Failed") {
        used.push((kind.group_resource(), one));
        if kind == &POD {
            for (name, amount) in resources::pod_total(spec, "requests") {
                used.extend([(format!("requests.{name}"), amount), (name, amount)]);
            }
            used.extend(
                resources::pod_total(spec, "limits")
                    .into_iter()
                    .map(|(name, amount)| (format!("limits.{name}"), amount)),
            );
        }
    }
    if kind == &SERVICE {
        let ports = items(spec, "ports")
            .iter()
            .filter(|port| has(port, "nodePort"))
            .count();
        used.push((
            "services.nodeports".to_owned(),
            Quantity::from_int(ports as i64),
        ));
        used.push((
            "services.loadbalancers".to_owned(),
            Quantity::from_int((spec["type"] == "LoadBalancer").into()),
        ));
    }
    if kind == &PERSISTENT_VOLUME_CLAIM {
        let size = Quantity::from_json(&spec["resources"]["requests"]["storage"])
            .unwrap_or(Quantity::ZERO);
        let class = |name| {
            format!(
                "{}.storageclass.storage.k8s.io/{name}",
                text(spec, "storageClassName")
            )
        };
        used.extend([
            ("requests.storage".to_owned(), size),
            (class("requests.storage"), size),
            (class("persistentvolumeclaims"), one),
        ]);
    }
    used.into_iter()
        .filter(|(name, _)| has(hard, name))
        .collect()
}

fn is_in_scope(quota: &Object, kind: &ObjectKind, object: &Object) -> bool {
    let (quota, spec) = (quota.get(&["spec"]), object.get(&["spec"]));
    let plain =
        strings(quota, "scopes").map(|scope| json!({ "scopeName": scope, "operator": "Exists" }));
    plain
        .chain(
            items(&quota["scopeSelector"], "matchExpressions")
                .iter()
                .cloned(),
        )
        .all(|scope| {
            let matches_field = |field| {
                let values: Vec<String> = strings(&scope, "values").map(str::to_owned).collect();
                selector::holds(
                    text(&scope, "operator"),
                    spec[field].as_str().filter(|name| !name.is_empty()),
                    &values,
                )
            };
            match text(&scope, "scopeName") {
                "VolumeAttributesClass" => {
                    kind == &PERSISTENT_VOLUME_CLAIM && matches_field("volumeAttributesClassName")
                }
                _ if kind != &POD => false,
                "Terminating" => has(spec, "activeDeadlineSeconds"),
                "NotTerminating" => !has(spec, "activeDeadlineSeconds"),
                "BestEffort" => qos_class(object) == "BestEffort",
                "NotBestEffort" => qos_class(object) != "BestEffort",
                "PriorityClass" => matches_field("priorityClassName"),
                _ => crosses_namespaces(&spec["affinity"]),
            }
        })
}

fn crosses_namespaces(affinity: &Value) -> bool {
    match affinity {
        Value::Object(map) => {
            is_non_empty(affinity, "namespaces")
                || has(affinity, "namespaceSelector")
                || map.values().any(crosses_namespaces)
        }
        Value::Array(terms) => terms.iter().any(crosses_namespaces),
        _ => false,
    }
}
