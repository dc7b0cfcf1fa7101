//! Sets the status of a ValidatingAdmissionPolicy: the type errors of its expressions for the kinds that it matches.

use async_trait::async_trait;
use orc_kube::json::{items, strings};
use orc_kube::kinds::VALIDATING_POLICY;
use orc_kube::schema::{Definition, DefinitionId, Leaf, Shape, shapes};
use orc_kube::{Object, ObjectKind, Result};
use serde_json::{Map, Value, json};

use crate::cel;
use crate::local::admission::request::{Plugin, Request};

/// The same limit as in Kubernetes.
const MAX_KINDS: usize = 10;

pub(super) struct TypeChecking;

#[async_trait]
impl Plugin for TypeChecking {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.kind == &VALIDATING_POLICY && request.subresource.is_empty()
    }

    async fn mutate(&self, request: &Request<'_>, policy: &mut Object) -> Result<()> {
        if policy.number(&["status", "observedGeneration"]) >= Some(policy.generation()) {
            return Ok(());
        }
        let mut kinds = request.cluster.kinds().await?;
        kinds.retain(|kind| is_named(policy, kind));
        kinds.sort();
        let mut schemas = Vec::new();
        for kind in kinds.into_iter().take(MAX_KINDS) {
            let strategy = request.cluster.strategy(kind).await?;
            let schema = match strategy.version() {
                Some(version) => version.schema(),
                None => schema_of(&strategy.shape(), &mut Vec::new()),
            };
            schemas.push((
                format!("{}/{}, Kind={}", kind.group, kind.version, kind.kind),
                schema,
            ));
        }
        let warnings = cel::run(|scope| {
            let mut warnings = Vec::new();
            for (index, validation) in policy.list(&["spec", "validations"]).iter().enumerate() {
                for field in ["expression", "messageExpression"] {
                    // Validation reports an expression that does not compile.
                    let source = validation[field]
                        .as_str()
                        .filter(|source| scope.uses(source, "object").is_ok());
                    let errors = Vec::from_iter(schemas.iter().filter_map(|(kind, schema)| {
                        let error = cel::check_admission(source?, schema).err()?;
                        Some(format!("{kind}: ERROR: {error}\n"))
                    }));
                    if !errors.is_empty() {
                        let field = format!("spec.validations[{index}].{field}");
                        warnings.push(json!({ "fieldRef": field, "warning": errors.join("\n") }));
                    }
                }
            }
            warnings
        })?;
        let result = if warnings.is_empty() {
            json!({})
        } else {
            json!({ "expressionWarnings": warnings })
        };
        policy.set(&["status", "typeChecking"], result);
        policy.set(&["status", "observedGeneration"], policy.generation());
        Ok(())
    }
}

/// Whether a rule names the kind without a wildcard.
fn is_named(policy: &Object, kind: &ObjectKind) -> bool {
    let wanted = [
        ("apiGroups", kind.group),
        ("apiVersions", kind.version),
        ("resources", kind.plural),
    ];
    let mut rules = items(policy.get(&["spec", "matchConstraints"]), "resourceRules").iter();
    rules.any(|rule| {
        wanted
            .iter()
            .all(|(field, name)| strings(rule, field).any(|own| own == *name))
    })
}

/// The OpenAPI schema of a built-in type. Where a type contains itself, it has none.
fn schema_of(shape: &Shape, parents: &mut Vec<DefinitionId>) -> Value {
    match shapes().resolve(shape) {
        Shape::Named(id) if !parents.contains(id) => {
            let Definition::Object { fields, .. } = shapes().definition(*id) else {
                return Value::Null;
            };
            parents.push(*id);
            let properties = fields
                .iter()
                .map(|(name, field)| (name.clone(), schema_of(&field.shape, parents)));
            let properties = Map::from_iter(properties);
            parents.pop();
            json!({ "type": "object", "properties": properties })
        }
        Shape::Map(value, _) => match schema_of(value, parents) {
            Value::Null => Value::Null,
            value => json!({ "type": "object", "additionalProperties": value }),
        },
        Shape::List(item, _) => json!({ "type": "array", "items": schema_of(item, parents) }),
        Shape::Leaf(Leaf::String) => json!({ "type": "string" }),
        Shape::Leaf(Leaf::Integer(_)) => json!({ "type": "integer" }),
        Shape::Leaf(Leaf::Bool) => json!({ "type": "boolean" }),
        _ => Value::Null,
    }
}
