//! The `paths` section of a v3 document: each kind's operations and their parameters. kubectl uses it to find
//! kinds, and to detect support for server-side field validation and dry run.

use serde_json::{Map, Value, json};

use orc_kube::kind::{ObjectKind, Subresource};
use orc_kube::schema::definition_name;

pub(super) fn build(kinds: &[&ObjectKind]) -> Value {
    let mut paths = Map::new();
    for kind in kinds {
        let base = group_version_path(kind);
        let plural = kind.plural;
        let collection_path = match kind.namespaced {
            true => {
                let all = json!({ "get": operation(kind, "list", "") });
                paths.insert(format!("/{base}/{plural}"), all);
                format!("/{base}/namespaces/{{namespace}}/{plural}")
            }
            false => format!("/{base}/{plural}"),
        };
        let object_path = format!("{collection_path}/{{name}}");
        for subresource in [Subresource::Status, Subresource::Scale] {
            if kind.has_subresource(subresource) {
                let path = format!("{object_path}/{}", subresource.name());
                let verbs = [("get", "get"), ("put", "put"), ("patch", "patch")];
                paths.insert(path, path_item(kind, &verbs, subresource.name()));
            }
        }
        let verbs = [
            ("get", "list"),
            ("post", "post"),
            ("delete", "deletecollection"),
        ];
        paths.insert(collection_path, path_item(kind, &verbs, ""));
        let verbs = [
            ("get", "get"),
            ("put", "put"),
            ("patch", "patch"),
            ("delete", "delete"),
        ];
        paths.insert(object_path, path_item(kind, &verbs, ""));
    }
    paths.into()
}

/// `api/v1` or `apis/apps/v1`.
pub(super) fn group_version_path(kind: &ObjectKind) -> String {
    match kind.group {
        "" => format!("api/{}", kind.version),
        group => format!("apis/{group}/{}", kind.version),
    }
}

fn path_item(kind: &ObjectKind, verbs: &[(&str, &str)], subresource: &str) -> Value {
    let operations = verbs
        .iter()
        .map(|(method, action)| ((*method).to_owned(), operation(kind, action, subresource)));
    Value::Object(operations.collect())
}

fn operation(kind: &ObjectKind, action: &str, subresource: &str) -> Value {
    let has_body = matches!(action, "post" | "put" | "patch");
    let names: &[&str] = match action {
        "patch" => &["dryRun", "fieldManager", "fieldValidation", "force"],
        "post" | "put" => &["dryRun", "fieldManager", "fieldValidation"],
        "delete" | "deletecollection" => &["dryRun", "gracePeriodSeconds", "propagationPolicy"],
        "list" => &[
            "continue",
            "fieldSelector",
            "labelSelector",
            "limit",
            "resourceVersion",
            "watch",
        ],
        _ => &[],
    };
    let parameters: Vec<Value> = names
        .iter()
        .map(|name| json!({ "name": name, "in": "query", "schema": { "type": "string", "uniqueItems": true } }))
        .collect();
    let (group, version, name) = match subresource {
        "scale" => ("autoscaling", "v1", "Scale"),
        _ => (kind.group, kind.version, kind.kind),
    };
    let schema = match (subresource, action) {
        ("scale", _) | (_, "list" | "delete" | "deletecollection") => json!({ "type": "object" }),
        _ => json!({ "$ref": format!("#/components/schemas/{}", definition_name(kind)) }),
    };
    let content = json!({ "application/json": { "schema": schema } });
    let mut operation = json!({
        "operationId": format!("{action}{}{}{}", kind.group, kind.kind, subresource),
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": { "group": group, "version": version, "kind": name },
        "responses": { "200": { "description": "OK", "content": content } },
    });
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    if has_body {
        operation["requestBody"] =
            json!({ "content": { "*/*": { "schema": { "type": "object" } } } });
    }
    operation
}
