//! The LimitRanger admission plugin: applies a namespace's LimitRanges to its pods and
//! PersistentVolumeClaims.

use async_trait::async_trait;
use orc_kube::json::{fields, items, items_mut, set_default};
use orc_kube::kinds::{LIMIT_RANGE, PERSISTENT_VOLUME_CLAIM, POD};
use orc_kube::resources::{ResourceList, parse_list, pod_total};
use orc_kube::{Object, Result};
use orc_store::Consistency;
use serde_json::{Value, json};

use crate::local::admission::request::{Plugin, Request};

const CONTAINER_LISTS: [&str; 2] = ["containers", "initContainers"];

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
            || request.creates(&PERSISTENT_VOLUME_CLAIM)
            || request.subresource == "resize"
    }

    async fn mutate(&self, request: &Request<'_>, pod: &mut Object) -> Result<()> {
        if !request.creates(&POD) {
            return Ok(());
        }
        for limit in limits(request, pod)
            .await?
            .iter()
            .filter(|limit| limit["type"] == "Container")
        {
            for list in CONTAINER_LISTS {
                for container in pod
                    .field_mut("spec")
                    .into_iter()
                    .flat_map(|spec| items_mut(spec, list))
                {
                    for (from, to) in [("default", "limits"), ("defaultRequest", "requests")] {
                        for (name, amount) in fields(limit, from) {
                            set_default(&mut container["resources"], to, json!({}));
                            set_default(&mut container["resources"][to], name, amount.clone());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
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
                    vec![["requests", "limits"].map(|list| pod_total(spec, list))]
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

fn collect_violations(
    limit: &Value,
    requests: &ResourceList,
    limits: &ResourceList,
    errors: &mut Vec<String>,
) {
    let subject = limit["type"].as_str().unwrap_or_default();
    for (name, min) in parse_list(limit, "min") {
        let rule = format!("minimum {name} usage per {subject} is {min}");
        match requests.get(&name) {
            None => errors.push(format!("{rule}.  No request is specified")),
            Some(request) if *request < min => {
                errors.push(format!("{rule}, but request is {request}"));
            }
            Some(_) => {}
        }
    }
    let (field, upper) = if subject == "PersistentVolumeClaim" {
        ("request", requests)
    } else {
        ("limit", limits)
    };
    for (name, max) in parse_list(limit, "max") {
        let rule = format!("maximum {name} usage per {subject} is {max}");
        match upper.get(&name) {
            None => errors.push(format!("{rule}.  No {field} is specified")),
            Some(amount) if *amount > max => {
                errors.push(format!("{rule}, but {field} is {amount}"));
            }
            Some(_) => {}
        }
    }
    for (name, max) in parse_list(limit, "maxLimitRequestRatio") {
        let rule = format!("{name} max limit to request ratio per {subject} is {max}");
        let [request, limit] = [requests, limits].map(|amounts| {
            amounts
                .get(&name)
                .map_or(0.0, |amount| amount.nanos() as f64)
        });
        if request == 0.0 || limit == 0.0 {
            errors.push(format!("{rule}, but no request or limit is specified"));
        } else if limit / request > max.nanos() as f64 / 1e9 {
            errors.push(format!(
                "{rule}, but provided ratio is {:.6}",
                limit / request
            ));
        }
    }
}
