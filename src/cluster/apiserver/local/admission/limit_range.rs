//! The LimitRanger admission plugin: applies a namespace's LimitRanges to its pods and
//! PersistentVolumeClaims.

use std::cmp::Ordering;

use async_trait::async_trait;
use orc_kube::json::{fields, has, items, items_mut, set_default, text};
use orc_kube::kinds::{LIMIT_RANGE, PERSISTENT_VOLUME_CLAIM, POD};
use orc_kube::resources::{ResourceList, parse_list, pod_total};
use orc_kube::{Object, Result};
use orc_store::Consistency;
use serde_json::{Value, json};

use crate::local::admission::request::{Plugin, Request};

const CONTAINER_LISTS: [&str; 2] = ["containers", "initContainers"];
/// The annotation that lists the defaults that a pod was given.
const APPLIED: &str = "kubernetes.io/limit-ranger";

pub(super) struct LimitRanger;

async fn limits(request: &Request<'_>, object: &Object) -> Result<Vec<Value>> {
    let ranges = request
        .cluster
        .list_stored(&LIMIT_RANGE, object.namespace(), Consistency::Local)
        .await?;
    Ok(ranges
        .iter()
        .flat_map(|range| range.list(&["spec", "limits"]))
        .cloned()
        .collect())
}

#[async_trait]
impl Plugin for LimitRanger {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.creates(&POD)
            || request.kind == &PERSISTENT_VOLUME_CLAIM && request.subresource.is_empty()
            || request.subresource == "resize"
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        if !request.creates(&POD) {
            return Ok(());
        }
        let mut applied = Vec::new();
        for limit in limits(request, pod).await? {
            if let Some(spec) = pod
                .field_mut("spec")
                .filter(|_| limit["type"] == "Container")
            {
                applied.extend(apply_defaults(&limit, spec));
            }
        }
        if !applied.is_empty() {
            let summary = format!("LimitRanger plugin set: {}", applied.join("; "));
            pod.set(&["metadata", "annotations", APPLIED], summary);
        }
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        // A claim that is older than the range can still be bound and deleted.
        let is_same_size =
            |old: &Object| old.get(&["spec", "resources"]) == object.get(&["spec", "resources"]);
        if request.kind != &POD && request.old.is_some_and(is_same_size) {
            return Ok(());
        }
        let (spec, mut errors) = (object.get(&["spec"]), Vec::new());
        let resources_of = |spec_or_container: &Value| {
            ["requests", "limits"].map(|list| parse_list(&spec_or_container["resources"], list))
        };
        for limit in limits(request, object).await? {
            let subjects = match (limit["type"].as_str(), request.kind == &POD) {
                (Some("Container"), true) => CONTAINER_LISTS
                    .iter()
                    .flat_map(|list| items(spec, list))
                    .map(resources_of)
                    .collect(),
                (Some("Pod"), true) => {
                    let mut own = spec.clone();
                    own["overhead"] = Value::Null;
                    vec![["requests", "limits"].map(|list| pod_total(&own, list))]
                }
                (Some("PersistentVolumeClaim"), false) => vec![resources_of(spec)],
                _ => Vec::new(),
            };
            for [requests, limits] in &subjects {
                collect_violations(&limit, requests, limits, &mut errors);
            }
        }
        errors.dedup();
        match &errors[..] {
            [] => Ok(()),
            [error] => request.forbid(object, error),
            all_errors => request.forbid(object, &format!("[{}]", all_errors.join(", "))),
        }
    }
}

/// Fills in what the containers of a pod lack, and describes it.
fn apply_defaults(limit: &Value, spec: &mut Value) -> Vec<String> {
    let mut applied = Vec::new();
    for (list, role) in CONTAINER_LISTS
        .into_iter()
        .zip(["container", "init container"])
    {
        for container in items_mut(spec, list) {
            for (from, to, noun) in [
                ("defaultRequest", "requests", "request"),
                ("default", "limits", "limit"),
            ] {
                let mut names = Vec::new();
                for (name, amount) in fields(limit, from) {
                    if !has(&container["resources"][to], name) {
                        set_default(&mut container["resources"], to, json!({}));
                        container["resources"][to][name] = amount.clone();
                        names.push(name.as_str());
                    }
                }
                if !names.is_empty() {
                    names.sort_unstable();
                    let owner = text(container, "name");
                    applied.push(format!("{} {noun} for {role} {owner}", names.join(", ")));
                }
            }
        }
    }
    applied
}

fn collect_violations(
    limit: &Value,
    requests: &ResourceList,
    limits: &ResourceList,
    errors: &mut Vec<String>,
) {
    let subject = limit["type"].as_str().unwrap_or_default();
    let is_claim = subject == "PersistentVolumeClaim";
    let both = [("request", requests), ("limit", limits)];
    // The first list must have the resource.
    let (lower, upper) = if is_claim {
        (&both[..1], vec![both[0]])
    } else {
        (&both[..], vec![both[1], both[0]])
    };
    for (key, word, beyond, lists) in [
        ("min", "minimum", Ordering::Less, lower),
        ("max", "maximum", Ordering::Greater, &upper[..]),
    ] {
        for (name, bound) in parse_list(limit, key) {
            let rule = format!("{word} {name} usage per {subject} is {bound}");
            let mut amounts = lists
                .iter()
                .filter_map(|(field, list)| Some((field, list.get(&name)?)));
            let (required, list) = lists[0];
            if !list.contains_key(&name) {
                errors.push(format!("{rule}.  No {required} is specified"));
            } else if let Some((field, amount)) =
                amounts.find(|(_, amount)| (*amount).cmp(&bound) == beyond)
            {
                errors.push(format!("{rule}, but {field} is {amount}"));
            }
        }
    }
    if is_claim {
        return;
    }
    for (name, max) in parse_list(limit, "maxLimitRequestRatio") {
        let rule = format!("{name} max limit to request ratio per {subject} is {max}");
        let [request, limit] = [requests, limits].map(|amounts| {
            amounts
                .get(&name)
                .map_or(0.0, |amount| amount.nanos() as f64)
        });
        if request == 0.0 || limit == 0.0 {
            let field = if request == 0.0 { "request" } else { "limit" };
            errors.push(format!(
                "{rule}, but no {field} is specified or {field} is 0"
            ));
        } else if limit / request > max.nanos() as f64 / 1e9 {
            errors.push(format!(
                "{rule}, but provided ratio is {:.6}",
                limit / request
            ));
        }
    }
}
