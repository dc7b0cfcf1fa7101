//! Builds the OpenAPI documents and their hashes. Clients cache a document by its hash, so it is rarely
//! requested and is not cached here.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::id::hex;
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};

use crate::custom::Definition;
use crate::openapi::schemas::Version;
use crate::openapi::{paths, schemas};
use orc_kube::kind::ObjectKind;
use orc_kube::kinds::KINDS;

/// The media type with which kubectl requests `/openapi/v2`.
pub const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

/// The documents for the built-in kinds and these CRDs.
#[derive(Default)]
pub(crate) struct Documents(pub(crate) Vec<Arc<Definition>>);

impl Documents {
    /// `/openapi/v3`.
    pub(crate) fn index(&self) -> Value {
        let entry = |path: String| {
            let url = format!("/openapi/v3/{path}?hash={}", self.hash(&path));
            (path, json!({ "serverRelativeURL": url }))
        };
        json!({ "paths": self.paths().into_iter().map(entry).collect::<Map<_, _>>() })
    }

    /// A hash of a document's inputs: orc's version, the built-in kinds and the CRDs.
    pub(crate) fn hash(&self, path: &str) -> String {
        let built_in: Vec<_> = KINDS
            .iter()
            .filter(|kind| paths::group_version_path(kind) == path)
            .map(|kind| (kind.kind, kind.subresources))
            .collect();
        let mut inputs =
            format!("{} {} {built_in:?}", env!("CARGO_PKG_VERSION"), info()).into_bytes();
        for definition in &self.0 {
            if definition
                .served_versions()
                .any(|version| paths::group_version_path(version.kind) == path)
            {
                inputs.extend(definition.digest.as_ref());
            }
        }
        hex(digest(&SHA256, &inputs).as_ref()).to_uppercase()
    }

    /// The document of a group version, such as `apis/apps/v1`.
    pub(crate) fn v3(&self, path: &str) -> Option<Vec<u8>> {
        let built_in: Vec<&ObjectKind> = KINDS
            .iter()
            .copied()
            .filter(|kind| paths::group_version_path(kind) == path)
            .collect();
        let custom: Vec<_> = self
            .custom()
            .filter(|version| paths::group_version_path(version.kind) == path)
            .collect();
        let kinds: Vec<&ObjectKind> = built_in
            .iter()
            .copied()
            .chain(custom.iter().map(|version| version.kind))
            .collect();
        let document = json!({
            "openapi": "3.0.0",
            "info": info(),
            "paths": paths::build(&kinds),
            "components": { "schemas": schemas::reachable(&kinds, &schemas::build_all(Version::V3, &built_in, &custom)) },
        });
        (!kinds.is_empty()).then(|| document.to_string().into_bytes())
    }

    /// `/openapi/v2`.
    pub(crate) fn v2(&self) -> Value {
        let definitions =
            schemas::build_all(Version::V2, KINDS, &self.custom().collect::<Vec<_>>());
        json!({ "swagger": "2.0", "info": info(), "paths": {}, "definitions": definitions })
    }

    fn custom(&self) -> impl Iterator<Item = Arc<crate::custom::Version>> {
        self.0
            .iter()
            .flat_map(|definition| definition.served_versions())
            .cloned()
    }

    fn paths(&self) -> BTreeSet<String> {
        KINDS
            .iter()
            .copied()
            .chain(self.custom().map(|version| version.kind))
            .map(paths::group_version_path)
            .collect()
    }
}

fn info() -> Value {
    json!({ "title": "Kubernetes", "version": "v1.36.0" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(path: &str) -> Value {
        serde_json::from_slice(&Documents::default().v3(path).unwrap()).unwrap()
    }

    #[test]
    fn has_a_document_for_each_group() {
        let documents = Documents::default();
        let index = documents.index();
        let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"]
            .as_str()
            .unwrap();
        let hash = documents.hash("apis/apps/v1");
        assert_eq!(url, format!("/openapi/v3/apis/apps/v1?hash={hash}"));
        assert!(documents.v3("apis/nope/v1").is_none());
    }

    /// Go's types drop an empty list, so a client that reads and writes the document would change it.
    #[test]
    fn operations_have_no_empty_list_of_parameters() {
        let paths = document("apis/apps/v1")["paths"].to_string();
        assert!(paths.contains(r#""parameters":[{"#) && !paths.contains("[]"));
    }

    #[test]
    fn includes_list_merge_extensions() {
        let schemas = &document("apis/apps/v1")["components"]["schemas"];
        let spec = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
        assert_eq!(spec["x-kubernetes-list-type"], "map");
        assert_eq!(spec["x-kubernetes-list-map-keys"], json!(["name"]));
        assert_eq!(spec["x-kubernetes-patch-merge-key"], "name");
        assert_eq!(spec["x-kubernetes-patch-strategy"], "merge");
        let deployment = &schemas["io.k8s.api.apps.v1.Deployment"];
        let kind = &deployment["x-kubernetes-group-version-kind"][0];
        assert_eq!(
            kind,
            &json!({ "group": "apps", "version": "v1", "kind": "Deployment" })
        );
        let metadata = &deployment["properties"]["metadata"]["allOf"][0]["$ref"];
        let meta = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
        assert_eq!(metadata, &format!("#/components/schemas/{meta}"));
        assert!(schemas[meta]["description"].as_str().is_some());
    }

    #[test]
    fn every_reference_resolves() {
        fn references(value: &Value, found: &mut Vec<String>) {
            match value {
                Value::Object(map) => {
                    if let Some(Value::String(to)) = map.get("$ref") {
                        found.push(to.clone());
                    }
                    map.values().for_each(|child| references(child, found));
                }
                Value::Array(items) => items.iter().for_each(|item| references(item, found)),
                _ => {}
            }
        }
        let documents = Documents::default();
        for path in &documents.paths() {
            let document = document(path);
            let mut found = Vec::new();
            references(&document, &mut found);
            assert!(!found.is_empty(), "{path}");
            for reference in found {
                let pointer = reference.strip_prefix('#').unwrap();
                assert!(document.pointer(pointer).is_some(), "{path}: {reference}");
            }
        }
    }

    #[test]
    fn patches_take_the_parameters_kubectl_looks_for() {
        let document = document("apis/apps/v1");
        let path = "/apis/apps/v1/namespaces/{namespace}/deployments/{name}";
        let patch = &document["paths"][path]["patch"];
        let parameters = patch["parameters"].to_string();
        assert!(parameters.contains("fieldValidation") && parameters.contains("dryRun"));
        assert_eq!(
            patch["x-kubernetes-group-version-kind"]["kind"],
            "Deployment"
        );
    }
}
