//! Decides whether a node needs an image, and so may fetch it from another node.
//!
//! Nothing that the node writes itself counts: neither its mirror pods nor the images that it reports.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_kube::kinds::{NODE, POD};
use orc_kube::pod_rules::MIRROR_ANNOTATION;
use orc_kube::{FieldSelector, ListOptions, Object, Objects, Scope};
use orc_notation::reference::normalize;
use serde_json::Value;

use crate::in_use::pod_images;

/// Whether a pod of `node` uses the image with these `names`, or it is among those that the node was told to fetch.
/// Reads this manager's copy of the store, so that a pod can restart without a quorum.
pub async fn is_needed(
    objects: &dyn Objects,
    node: &str,
    names: &[String],
    prefetched: Vec<String>,
) -> Result<bool> {
    let mut options = ListOptions {
        version: "0".into(),
        fields: FieldSelector::equal("spec.nodeName", node),
        ..ListOptions::default()
    };
    let pods = objects.list(&Scope::all(&POD), &options).await?.items;
    let wanted = wanted(&pods, prefetched);
    if names.iter().any(|name| wanted.contains(&key(name))) {
        return Ok(true);
    }
    // A copy has neither the tag nor the digest of its original.
    options.fields = FieldSelector::default();
    let nodes = objects.list(&Scope::all(&NODE), &options).await?.items;
    Ok(aliases(&nodes, node, names).any(|name| wanted.contains(&key(name))))
}

/// A digest identifies an image in any repository.
fn key(name: &str) -> String {
    name.find('@')
        .map_or_else(|| normalize(name), |start| name[start..].to_owned())
}

fn wanted(pods: &[Object], prefetched: Vec<String>) -> BTreeSet<String> {
    let assigned = pods
        .iter()
        .filter(|pod| pod.annotation(MIRROR_ANNOTATION).is_none());
    let images = assigned.flat_map(pod_images).chain(prefetched);
    images.map(|name| key(&name)).collect()
}

/// The names that the image has on the other nodes.
fn aliases<'a>(
    nodes: &'a [Object],
    node: &'a str,
    names: &'a [String],
) -> impl Iterator<Item = &'a str> {
    let id = names.iter().find(|name| name.starts_with("sha256:"));
    let others = nodes.iter().filter(move |other| other.name() != node);
    others
        .flat_map(|other| other.list(&["status", "images"]))
        .filter_map(|image| image["names"].as_array())
        .filter(move |reported| id.is_some_and(|id| reported.iter().any(|name| name == id)))
        .flatten()
        .filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_cannot_give_itself_a_reason() {
        let pod = |image: &str, annotations| {
            let spec = json!({ "containers": [{ "image": image }] });
            Object::from_value(json!({ "metadata": { "annotations": annotations }, "spec": spec }))
        };
        let pods = [
            pod("web:1@sha256:34", json!({})).unwrap(),
            pod("bank", json!({ MIRROR_ANNOTATION: "x" })).unwrap(),
        ];
        assert_eq!(Vec::from_iter(wanted(&pods, Vec::new())), ["@sha256:34"]);

        let nodes = [("n1", "bank"), ("n2", "web")].map(|(node, tag)| {
            let images = json!([{ "names": [tag, "sha256:72"] }, { "names": ["db", "sha256:9"] }]);
            let status = json!({ "images": images });
            Object::from_value(json!({ "metadata": { "name": node }, "status": status })).unwrap()
        });
        assert_eq!(
            Vec::from_iter(aliases(&nodes, "n2", &["sha256:72".to_owned()])),
            ["bank", "sha256:72"]
        );
    }
}
