//! Enforces ResourceQuotas. A write that changes usage recomputes it and updates the quota in the same
//! transaction, so a quota is never exceeded and needs no controller.

use std::collections::BTreeSet;
use std::time::Duration;

use orc_base::Time;
use orc_kube::json::{has, is_non_empty, items, strings, text};
use orc_kube::kinds::{PERSISTENT_VOLUME_CLAIM, POD, RESOURCE_QUOTA, SERVICE, qos_class};
use orc_kube::resources::{self, ResourceList, parse_list};
use orc_kube::{Object, ObjectKind, Quantity, Result, Status, TransactionError, selector};
use orc_store::{Change, Consistency, Precondition};
use serde_json::{Value, json};

use crate::local::context::Context;
use crate::local::keys;

const COMPUTE_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// The kinds that a quota can count without the prefix `count/`.
const LEGACY_COUNTS: [&str; 7] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];
const DEVICES_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// What a request for all devices of a class counts as: the most that one claim can be given.
const ALL_DEVICES: i64 = 32;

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

    fn amounts(&self, quota: &Object, now: Time) -> [ResourceList; 2] {
        [self.before, self.after].map(|object| {
            object
                .map(|object| used_by(quota, self.kind, object, now))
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
    let (mut charge, now) = (Charge::default(), context.clock.now());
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
                // The status may still include a pod that has stopped counting since.
                let [before, after] = write.amounts(quota, Time::EPOCH);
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
            let mut used = current_usage(context, &quota, now)
                .await
                .map_err(transaction_error)?;
            for (index, write) in affecting {
                consume(&quota, &mut used, write, now).map_err(|status| TransactionError {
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
    let now = context.clock.now();
    let mut used = current_usage(context, quota, now).await?;
    if is_new {
        resources::add(&mut used, used_by(quota, &RESOURCE_QUOTA, quota, now));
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

/// The current usage of each resource that a quota limits. A resource that no kind counts towards is left out.
async fn current_usage(context: &Context, quota: &Object, now: Time) -> Result<ResourceList> {
    let hard = parse_list(quota.get(&["spec"]), "hard");
    let (mut used, mut counted) = (ResourceList::new(), BTreeSet::new());
    for kind in context.kinds().await? {
        let names = hard.keys().filter(|name| counts_towards(kind, name));
        let zeros: ResourceList = names.map(|name| (name.clone(), Quantity::ZERO)).collect();
        if kind.namespaced && !zeros.is_empty() && counted.insert(kind.storage()) {
            resources::add(&mut used, zeros);
            for object in context
                .list_stored(kind, quota.namespace(), Consistency::Latest)
                .await?
            {
                resources::add(&mut used, used_by(quota, kind, &object, now));
            }
        }
    }
    Ok(used)
}

/// Whether objects of `kind` count towards `resource`.
fn counts_towards(kind: &ObjectKind, resource: &str) -> bool {
    let compute = resource.strip_prefix("limits.").unwrap_or(resource);
    match resource.strip_prefix("count/") {
        Some(counted) => counted == kind.group_resource(),
        None if resource == "requests.storage" || resource.contains(".storageclass.") => {
            kind == &PERSISTENT_VOLUME_CLAIM
        }
        None if resource.ends_with(DEVICES_SUFFIX) => is_resource_claim(kind),
        None if resource.starts_with("services.") => kind == &SERVICE,
        None if LEGACY_COUNTS.contains(&resource) => {
            kind.group.is_empty() && kind.plural == resource
        }
        // Huge pages and extended resources cannot be overcommitted, so only their requests count.
        None => {
            kind == &POD
                && (COMPUTE_RESOURCES.contains(&compute)
                    || resource.starts_with("requests.")
                    || resource.starts_with("hugepages-"))
        }
    }
}

fn is_resource_claim(kind: &ObjectKind) -> bool {
    (kind.group, kind.plural) == ("resource.k8s.io", "resourceclaims")
}

fn consume(quota: &Object, used: &mut ResourceList, write: &Usage<'_>, now: Time) -> Result<()> {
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
    let [before, after] = write.amounts(quota, now);
    let amount_of =
        |amounts: &ResourceList, name: &str| amounts.get(name).copied().unwrap_or(Quantity::ZERO);
    let delta: ResourceList = used
        .keys()
        .map(|name| {
            (
                name.clone(),
                amount_of(&after, name) - amount_of(&before, name),
            )
        })
        .collect();
    let exceeded: Vec<&String> = delta
        .keys()
        .filter(|name| {
            delta[*name] > Quantity::ZERO && amount_of(used, name) + delta[*name] > hard[*name]
        })
        .collect();
    // A status reports what has happened, so it is never refused.
    let is_status = write
        .before
        .is_some_and(|before| before.get(&["spec"]) == write.object().get(&["spec"]));
    if !exceeded.is_empty() && !is_status {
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

/// With a CPU or memory quota, every container must specify that resource, unless the pod has resources of
/// its own. Describes the containers that do not.
fn unspecified(pod: &Object, resource: &str) -> Option<String> {
    let (list, name) = resource.split_once('.').unwrap_or(("requests", resource));
    let own = pod.get(&["spec", "resources"]);
    let has_own = is_non_empty(own, "requests") || is_non_empty(own, "limits");
    if !matches!(name, "cpu" | "memory") || has_own {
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

/// Whether a pod has ended, or is stuck a whole grace period beyond its deletion, as on a lost node.
fn has_ended(pod: &Object, now: Time) -> bool {
    let grace = pod.number(&["metadata", "deletionGracePeriodSeconds"]);
    let is_overdue = |(deadline, grace): (Time, i64)| {
        now > deadline.plus(Duration::from_secs(grace.unsigned_abs()))
    };
    matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
        || pod.deletion_time().zip(grace).is_some_and(is_overdue)
}

/// The devices that a ResourceClaim can get, by class. Of alternatives, each class counts with its largest.
fn devices(spec: &Value) -> ResourceList {
    let mut total = ResourceList::new();
    for request in items(&spec["devices"], "requests") {
        let mut most = ResourceList::new();
        for option in items(request, "firstAvailable")
            .iter()
            .chain(request.get("exactly"))
        {
            let count = match text(option, "allocationMode") {
                "All" => ALL_DEVICES,
                _ => option["count"].as_i64().unwrap_or(1),
            };
            let name = format!("{}{DEVICES_SUFFIX}", text(option, "deviceClassName"));
            let entry = most.entry(name).or_insert(Quantity::ZERO);
            *entry = Quantity::from_int(count).max(*entry);
        }
        resources::add(&mut total, most);
    }
    total
}

/// An object's usage of the resources that a quota limits.
fn used_by(quota: &Object, kind: &ObjectKind, object: &Object, now: Time) -> ResourceList {
    let hard = quota.get(&["spec", "hard"]);
    let is_limited = hard
        .as_object()
        .is_some_and(|hard| hard.keys().any(|name| counts_towards(kind, name)));
    if !is_limited || !is_in_scope(quota, kind, object) {
        return ResourceList::new();
    }
    let (spec, one) = (object.get(&["spec"]), Quantity::from_int(1));
    let mut used = vec![(format!("count/{}", kind.group_resource()), one)];
    if kind != &POD || !has_ended(object, now) {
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
        // The request can be lowered while an expansion is still under way.
        let allocated = object.get(&["status", "allocatedResources", "storage"]);
        let size = Quantity::from_json(&spec["resources"]["requests"]["storage"])
            .max(Quantity::from_json(allocated))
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
    if is_resource_claim(kind) {
        used.extend(devices(spec));
    }
    used.into_iter()
        .filter(|(name, _)| has(hard, name) && counts_towards(kind, name))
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
            let matches = |name: &str| {
                let values: Vec<String> = strings(&scope, "values").map(str::to_owned).collect();
                let name = Some(name).filter(|name| !name.is_empty());
                selector::holds(text(&scope, "operator"), name, &values)
            };
            match text(&scope, "scopeName") {
                "VolumeAttributesClass" => {
                    kind == &PERSISTENT_VOLUME_CLAIM
                        && attributes_classes(object).into_iter().any(matches)
                }
                _ if kind != &POD => false,
                "Terminating" => has(spec, "activeDeadlineSeconds"),
                "NotTerminating" => !has(spec, "activeDeadlineSeconds"),
                "BestEffort" => qos_class(object) == "BestEffort",
                "NotBestEffort" => qos_class(object) != "BestEffort",
                "PriorityClass" => matches(text(spec, "priorityClassName")),
                _ => crosses_namespaces(&spec["affinity"]),
            }
        })
}

/// The classes that a claim has or is changing to. If there is none, the only name is empty.
fn attributes_classes(claim: &Object) -> Vec<&str> {
    let status = claim.get(&["status"]);
    let mut names = vec![
        claim.text(&["spec", "volumeAttributesClassName"]),
        text(status, "currentVolumeAttributesClassName"),
        text(
            &status["modifyVolumeStatus"],
            "targetVolumeAttributesClassName",
        ),
    ];
    names.retain(|name| !name.is_empty());
    if names.is_empty() { vec![""] } else { names }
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
