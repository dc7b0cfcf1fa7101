//! Validates the objects that a custom resource embeds with `x-kubernetes-embedded-resource`.

use orc_kube::field::{Causes, Path};
use orc_kube::json::text;
use orc_kube::names::{self, NameRule};
use orc_kube::{Object, ObjectKind, meta};
use serde_json::Value;

use crate::custom::schema::{self, EMBEDDED};

pub(super) fn errors(schema: &Value, object: &Value) -> Causes {
    let mut causes = Causes::default();
    schema::walk(
        schema,
        object,
        &Path::new(""),
        &mut |schema, value, path| {
            if schema[EMBEDDED] == true && value.is_object() {
                causes.nest(path, resource_errors(value));
            }
        },
    );
    causes
}

fn resource_errors(value: &Value) -> Causes {
    let mut causes = Causes::default();
    for field in ["apiVersion", "kind"] {
        let (path, name) = (Path::new(field), text(value, field));
        if value.get(field).is_none() {
            causes.required(&path, "");
        } else if name.is_empty() {
            causes.invalid(
                &path,
                value[field].clone(),
                "must be a string that is not empty",
            );
        } else if field == "kind" {
            causes.check(&path, name, names::label_1035(&name.to_lowercase()));
        } else if name.matches('/').count() > 1 {
            causes.invalid(&path, name, "must be VERSION or GROUP/VERSION");
        }
    }
    let mut object = Object::default();
    if value["metadata"].is_object() {
        object.set(&["metadata"], value["metadata"].clone());
    }
    // A template needs no name.
    if object.name().is_empty() {
        object.set(&["metadata", "name"], "unnamed");
    }
    let kind = ObjectKind {
        custom: true,
        namespaced: !object.namespace().is_empty(),
        name_rule: NameRule::PathSegment,
        ..ObjectKind::BASE
    };
    meta::validate(&kind, &object, &mut causes);
    causes
}
