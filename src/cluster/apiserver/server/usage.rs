//! `metrics.k8s.io`, which `kubectl top` reads. Each request queries the nodes; nothing is stored.

use std::collections::BTreeMap;

use orc_kube::kinds::{NODE, POD};
use orc_kube::usage::{self, NodeUsage, Usage, pod_node};
use orc_kube::{Object, Objects as _, Result, Scope, Status, Target, format_time};
use serde_json::{Value, json};

use crate::server::options;
use crate::server::request::not_found;
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};

const API_VERSION: &str = "metrics.k8s.io/v1beta1";

pub(super) async fn handle(state: &State, call: &Call) -> Result<Reply> {
    let resource = &call.resource;
    let (kind, name) = match (
        resource.version.as_str(),
        resource.plural.as_str(),
        resource.subresource.as_str(),
    ) {
        ("v1beta1", "nodes", "") => (&NODE, "NodeMetrics"),
        ("v1beta1", "pods", "") => (&POD, "PodMetrics"),
        _ => return Err(not_found()),
    };
    let objects = match call.verb {
        "get" => vec![
            state
                .objects()
                .get(&Target::new(kind, &resource.namespace, &resource.name), "")
                .await?,
        ],
        "list" => {
            let options = orc_kube::ListOptions {
                limit: 0,
                ..options::list(kind, &call.query)?
            };
            state
                .objects()
                .list(&Scope::namespaced(kind, &resource.namespace), &options)
                .await?
                .items
        }
        verb => return Err(Status::not_allowed(kind, verb)),
    };
    let node_usage =
        usage::collect_usage(state.usage(), objects.iter().map(node_name).collect()).await;
    let items: Vec<Value> = objects
        .iter()
        .filter_map(|object| metrics(object, name, &node_usage, &format_time(call.now)))
        .collect();
    Ok(match call.verb {
        "get" => response::json(
            200,
            items
                .first()
                .ok_or_else(|| Status::not_found(kind, &resource.name))?,
        ),
        _ => response::json(
            200,
            &json!({ "apiVersion": API_VERSION, "kind": format!("{name}List"), "metadata": {}, "items": items }),
        ),
    })
}

fn node_name(object: &Object) -> &str {
    if object.kind() == NODE.kind {
        object.name()
    } else {
        pod_node(object)
    }
}

fn metrics(
    object: &Object,
    kind: &str,
    node_usage: &BTreeMap<String, NodeUsage>,
    now: &str,
) -> Option<Value> {
    let quantities = |usage: &Usage| json!({ "cpu": format!("{}n", usage.cpu_nanocores), "memory": format!("{}Ki", usage.memory_bytes >> 10) });
    let node_usage = node_usage.get(node_name(object))?;
    let mut metrics = Object::new(API_VERSION, kind, object.namespace(), object.name());
    metrics.set(&["metadata", "labels"], json!(object.labels()));
    metrics.set(&["metadata", "creationTimestamp"], now);
    metrics.set(&["timestamp"], now);
    metrics.set(&["window"], format!("{}ms", node_usage.window_ms));
    if object.kind() == NODE.kind {
        metrics.set(&["usage"], quantities(&node_usage.node));
    } else {
        let containers = node_usage
            .pods
            .get(object.uid())?
            .iter()
            .map(|(name, usage)| json!({ "name": name, "usage": quantities(usage) }));
        metrics.set(&["containers"], containers.collect::<Value>());
    }
    Some(metrics.into_value())
}
