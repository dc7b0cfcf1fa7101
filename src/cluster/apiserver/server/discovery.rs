//! Builds the API discovery documents, both per group and aggregated. Does no I/O.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::aggregation::METRICS_GROUP;
use crate::custom::version_priority;
use crate::server::resources::{self, REVIEWS, Review, SubresourceInfo};
use orc_kube::json::text;
use orc_kube::kind::ObjectKind;
use orc_kube::kinds;

/// The Kubernetes version that this API implements.
const VERSION: (&str, &str) = ("1", "36");

/// `/version`.
pub(super) fn version() -> Value {
    let (major, minor) = VERSION;
    json!({
        "major": major,
        "minor": minor,
        "emulationMajor": major,
        "emulationMinor": minor,
        "gitVersion": format!("v{major}.{minor}.0+orc"),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("linux/{}", architecture()),
    })
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// `/api`, in the unaggregated format.
pub(super) fn core_versions() -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [],
    })
}

/// All API groups, in the order in which clients resolve short names.
#[derive(Default)]
pub(super) struct Catalog(Vec<Group>);

struct Group {
    name: String,
    /// The preferred version first. Each has its `APIResource`s, or `None` if its extension server did not
    /// respond.
    versions: Vec<(String, Option<Vec<Value>>)>,
}

impl Catalog {
    /// `stored` are the storage versions of the custom kinds.
    pub(super) fn new(kinds: &[&ObjectKind], stored: &[&'static ObjectKind]) -> Self {
        let mut catalog = Self::default();
        let add = |catalog: &mut Self, kind: &ObjectKind| {
            let sub = resources::subresources(kind);
            let mut storage = stored
                .iter()
                .copied()
                .chain(kinds::stored().filter(|_| !kind.custom));
            let prefix = kind.storage();
            let storage =
                storage.find(|other| other.plural == kind.plural && other.storage() == prefix);
            let all = [resource(kind, storage.unwrap_or(kind))]
                .into_iter()
                .chain(sub.iter().map(|sub| subresource(kind, sub)));
            catalog.add(kind.group, kind.version, Some(all.collect()));
        };
        kinds
            .iter()
            .filter(|kind| !kind.custom)
            .for_each(|kind| add(&mut catalog, kind));
        let bindings = json!({ "name": "bindings", "singularName": "binding", "namespaced": true, "kind": "Binding", "verbs": ["create"] });
        catalog.add("", "v1", Some(vec![bindings]));
        for review in REVIEWS {
            catalog.add(review.group, "v1", Some(vec![review_resource(review)]));
        }
        catalog.0.sort_by(|left, right| left.name.cmp(&right.name));
        kinds
            .iter()
            .filter(|kind| kind.custom)
            .for_each(|kind| add(&mut catalog, kind));
        let metrics = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)].map(|(name, kind, namespaced)| {
            json!({ "name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"] })
        });
        catalog.add(METRICS_GROUP, "v1beta1", Some(metrics.into()));
        catalog
    }

    pub(super) fn add(&mut self, group: &str, version: &str, resources: Option<Vec<Value>>) {
        let position = self
            .0
            .iter()
            .position(|known| known.name == group)
            .unwrap_or_else(|| {
                self.0.push(Group {
                    name: group.to_owned(),
                    versions: Vec::new(),
                });
                self.0.len() - 1
            });
        let versions = &mut self.0[position].versions;
        match versions.iter_mut().find(|(name, _)| name == version) {
            Some((_, known)) => known
                .get_or_insert_default()
                .extend(resources.unwrap_or_default()),
            None => versions.push((version.to_owned(), resources)),
        }
        versions.sort_by_key(|(name, _)| version_priority(name));
    }

    /// `/apis`, in the unaggregated format.
    pub(super) fn groups(&self) -> Value {
        let groups: Vec<Value> = self
            .0
            .iter()
            .filter(|group| !group.name.is_empty())
            .map(Group::summary)
            .collect();
        json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
    }

    /// `/apis/GROUP`.
    pub(super) fn group(&self, name: &str) -> Option<Value> {
        let mut group = self
            .0
            .iter()
            .find(|group| group.name == name && !name.is_empty())?
            .summary();
        group["kind"] = "APIGroup".into();
        group["apiVersion"] = "v1".into();
        Some(group)
    }

    /// `/api/v1` or `/apis/GROUP/VERSION`.
    pub(super) fn resources(&self, group: &str, version: &str) -> Option<Value> {
        let versions = &self.0.iter().find(|known| known.name == group)?.versions;
        let (_, resources) = versions.iter().find(|(name, _)| name == version)?;
        let group_version = format!("{group}/{version}");
        Some(json!({
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": group_version.trim_start_matches('/'),
            "resources": resources,
        }))
    }

    /// `/api` (if `core`) or `/apis` with all resources, as an `APIGroupDiscoveryList`.
    pub(super) fn aggregated(&self, core: bool, version: &str) -> Value {
        let items: Vec<Value> = self
            .0
            .iter()
            .filter(|group| group.name.is_empty() == core)
            .map(Group::aggregated)
            .collect();
        json!({
            "kind": "APIGroupDiscoveryList",
            "apiVersion": format!("apidiscovery.k8s.io/{version}"),
            "metadata": {},
            "items": items,
        })
    }
}

impl Group {
    fn summary(&self) -> Value {
        let entry = |(version, _): &(String, _)| json!({ "groupVersion": format!("{}/{version}", self.name), "version": version });
        let versions: Vec<Value> = self.versions.iter().map(entry).collect();
        json!({ "name": self.name, "versions": versions, "preferredVersion": versions[0] })
    }

    fn aggregated(&self) -> Value {
        let entry = |(version, all): &(String, Option<Vec<Value>>)| {
            let freshness = if all.is_some() { "Current" } else { "Stale" };
            let all = all.as_deref().unwrap_or_default();
            let parents = all
                .iter()
                .filter(|resource| !text(resource, "name").contains('/'));
            let resources: Vec<Value> = parents
                .map(|parent| self.aggregated_resource(version, parent, all))
                .collect();
            json!({ "version": version, "resources": resources, "freshness": freshness })
        };
        let versions: Vec<Value> = self.versions.iter().map(entry).collect();
        json!({ "metadata": { "name": self.name, "creationTimestamp": null }, "versions": versions })
    }

    fn aggregated_resource(&self, version: &str, resource: &Value, all: &[Value]) -> Value {
        let kind = |entry: &Value| {
            let (group, version) = (
                entry["group"].as_str().unwrap_or(&self.name),
                entry["version"].as_str().unwrap_or(version),
            );
            json!({ "group": group, "version": version, "kind": entry["kind"] })
        };
        let subresources = all.iter().filter_map(|other| {
            let name = text(other, "name").strip_prefix(text(resource, "name"))?.strip_prefix('/')?;
            Some(json!({ "subresource": name, "responseKind": kind(other), "verbs": other["verbs"] }))
        });
        let mut found = json!({
            "resource": resource["name"],
            "responseKind": kind(resource),
            "scope": if resource["namespaced"] == true { "Namespaced" } else { "Cluster" },
            "singularResource": resource["singularName"],
            "verbs": resource["verbs"],
        });
        for (key, value) in [
            ("shortNames", resource["shortNames"].clone()),
            ("categories", resource["categories"].clone()),
            ("subresources", subresources.collect()),
        ] {
            if value.as_array().is_some_and(|values| !values.is_empty()) {
                found[key] = value;
            }
        }
        found
    }
}

fn resource(kind: &ObjectKind, storage: &ObjectKind) -> Value {
    // A storage migrator rewrites the objects when this changes.
    let identity = format!("{}/{}/{}", storage.group, storage.version, storage.kind);
    let hash = BASE64_STANDARD.encode(&digest(&SHA256, identity.as_bytes()).as_ref()[..8]);
    let mut resource = json!({
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.namespaced,
        "kind": kind.kind,
        "verbs": kind.verbs,
        "storageVersionHash": hash,
    });
    if !kind.short_names.is_empty() {
        resource["shortNames"] = json!(kind.short_names);
    }
    if !kind.categories.is_empty() {
        resource["categories"] = json!(kind.categories);
    }
    resource
}

fn subresource(kind: &ObjectKind, sub: &SubresourceInfo) -> Value {
    let mut resource = json!({
        "name": format!("{}/{}", kind.plural, sub.name),
        "singularName": "",
        "namespaced": kind.namespaced,
        "kind": sub.kind,
        "verbs": sub.verbs,
    });
    if sub.group != kind.group {
        resource["group"] = sub.group.into();
        resource["version"] = sub.version.into();
    }
    resource
}

fn review_resource(review: &Review) -> Value {
    json!({
        "name": review.plural,
        "singularName": review.kind.to_lowercase(),
        "namespaced": review.namespaced,
        "kind": review.kind,
        "verbs": ["create"],
    })
}

#[cfg(test)]
mod tests {
    use orc_kube::kinds::KINDS;

    use super::*;

    /// The example from "Versions in CustomResourceDefinitions".
    #[test]
    fn orders_versions_by_priority() {
        let expected = [
            "v10",
            "v2",
            "v1",
            "v11beta2",
            "v10beta3",
            "v3beta1",
            "v12alpha1",
            "v11alpha2",
            "foo1",
            "foo10",
        ];
        let mut versions = expected;
        versions.reverse();
        versions.sort_by_key(|version| version_priority(version));
        assert_eq!(versions, expected);
    }

    #[test]
    fn lists_what_kubectl_needs() {
        let catalog = Catalog::new(KINDS, &[]);
        let (core, aggregated) = (
            catalog.resources("", "v1").unwrap().to_string(),
            catalog.aggregated(true, "v2").to_string(),
        );
        for name in [
            "pods/exec",
            "pods/log",
            "pods/eviction",
            "serviceaccounts/token",
        ] {
            assert!(core.contains(&format!("\"{name}\"")), "{name}");
            assert!(
                aggregated.contains(&format!(
                    "\"subresource\":\"{}\"",
                    name.split_once('/').unwrap().1
                )),
                "{name}"
            );
        }
        assert!(catalog.resources("", "v2").is_none());
        assert!(catalog.resources("example.com", "v1").is_none());
        assert_eq!(
            catalog.group("autoscaling").unwrap()["preferredVersion"]["version"],
            "v2"
        );
        assert!(catalog.group("").is_none());
        assert!(
            catalog
                .groups()
                .to_string()
                .contains("authorization.k8s.io/v1")
        );
    }
}
