//! The schema of every built-in kind: its fields, their types, and how lists and maps are merged.
//!
//! Types, fields and descriptions come from `k8s_openapi`, and merge rules from `lists`. They are loaded
//! once, on first use. [`definitions`] is the source of the server's OpenAPI documents.

mod check;
mod lists;
mod shape;

use std::sync::OnceLock;

use k8s_openapi::schemars::SchemaGenerator;
use serde_json::{Map, Value};

use crate::kind::ObjectKind;
use crate::kinds::KINDS;

pub use check::{UNKNOWN_FIELD, check, check_with_shape};
pub use lists::{MergeRule, merge_rules};
pub use shape::{Definition, DefinitionId, Field, Leaf, MergeStrategy, Shape, Shapes};

/// The JSON schemas of these kinds and their nested types, with descriptions, keyed by name
/// (`io.k8s.api.core.v1.Pod`). They are not cached, because they are large and rarely needed.
pub fn definitions(kinds: &[&ObjectKind]) -> Map<String, Value> {
    generate(kinds).0
}

/// The name of a kind's OpenAPI definition.
pub fn definition_name(kind: &ObjectKind) -> String {
    if kind.custom {
        let domain: Vec<&str> = kind.group.rsplit('.').collect();
        return format!("{}.{}.{}", domain.join("."), kind.version, kind.kind);
    }
    let shapes = shapes();
    shapes.name(shapes.definition_id(kind)).to_owned()
}

/// The shapes of all built-in kinds.
pub fn shapes() -> &'static Shapes {
    static SHAPES: OnceLock<Shapes> = OnceLock::new();
    SHAPES.get_or_init(|| {
        let (definitions, names) = generate(KINDS);
        let gvks = KINDS
            .iter()
            .map(|kind| (kind.group, kind.version, kind.kind));
        Shapes::from_schemas(&definitions, gvks.zip(names))
    })
}

/// Returns all definitions, and the definition name of each kind.
fn generate(kinds: &[&ObjectKind]) -> (Map<String, Value>, Vec<String>) {
    let mut generator = SchemaGenerator::default();
    let names = kinds
        .iter()
        .map(|kind| {
            let schema = (kind.schema)(&mut generator);
            let reference = schema.as_value()["$ref"].as_str().unwrap_or_default();
            reference.rsplit('/').next().unwrap_or_default().to_owned()
        })
        .collect();
    (generator.take_definitions(false), names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{DEPLOYMENT, POD};

    #[test]
    fn shapes_have_fields_and_merge_strategies() {
        let shapes = shapes();
        let pod = Shape::Named(shapes.definition_id(&POD));
        let spec = shapes.field(&pod, "spec").unwrap();
        let containers = shapes.field(&spec.shape, "containers").unwrap();
        let Shape::List(item, MergeStrategy::Keys(keys)) = &containers.shape else {
            panic!("{containers:?}")
        };
        assert_eq!(keys, &[("name".to_owned(), None)]);
        assert_eq!(containers.patch_key.as_deref(), Some("name"));
        let ports = shapes.field(item, "ports").unwrap();
        assert_eq!(ports.patch_key.as_deref(), Some("containerPort"));
        assert!(shapes.field(item, "nonsense").is_none());
        let deployment = Shape::Named(shapes.definition_id(&DEPLOYMENT));
        let spec = shapes.field(&deployment, "spec").unwrap();
        let strategy = shapes.field(&spec.shape, "strategy").unwrap();
        assert!(strategy.retain_keys);
    }

    #[test]
    fn every_list_rule_names_an_existing_field() {
        let known = definitions(KINDS);
        for rule in merge_rules() {
            let Some(definition) = known.get(rule.definition) else {
                continue;
            };
            assert!(
                rule.field.is_empty() || definition["properties"].get(rule.field).is_some(),
                "{} has no {}",
                rule.definition,
                rule.field
            );
        }
    }
}
