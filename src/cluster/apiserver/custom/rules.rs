//! Evaluates the CEL rules in a schema.

use orc_base::Result;
use orc_kube::field::{Causes, Path};
use orc_kube::json::{items, text};
use serde_json::Value;

use crate::cel::{self, Scope};
use crate::custom::schema::{self, LIST_TYPE};

pub(super) const KEYWORD: &str = "x-kubernetes-validations";

pub(super) fn check(
    schema: &Value,
    value: &Value,
    old: Option<&Value>,
    causes: &mut Causes,
) -> Result<()> {
    cel::run(|scope| RuleVisitor { scope, causes }.visit(schema, value, old, &Path::new("")))
}

struct RuleVisitor<'w> {
    scope: &'w mut Scope,
    causes: &'w mut Causes,
}

impl RuleVisitor<'_> {
    fn visit(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &Path) {
        if value.is_null() {
            return;
        }
        let rules = items(schema, KEYWORD);
        if !rules.is_empty() {
            self.scope.set("self", cel::from_json(value, schema));
        }
        for rule in rules {
            self.check_rule(rule, schema, value, old, path);
        }
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    if let Some(field) = schema::field_schema(schema, name) {
                        let path = if schema["properties"].is_object() {
                            path.child(name)
                        } else {
                            path.key(name)
                        };
                        self.visit(field, value, old.and_then(|old| old.get(name)), &path);
                    }
                }
            }
            // Items of other list types have no identity, so they cannot have transition rules.
            Value::Array(_) if old == Some(value) && schema[LIST_TYPE] != "map" => {}
            Value::Array(elements) => {
                for (index, item) in elements.iter().enumerate() {
                    let old = schema::old_item(schema, item, old);
                    self.visit(&schema["items"], item, old, &path.index(index));
                }
            }
            _ => {}
        }
    }

    fn check_rule(
        &mut self,
        rule: &Value,
        schema: &Value,
        value: &Value,
        old: Option<&Value>,
        path: &Path,
    ) {
        let source = text(rule, "rule");
        if self.scope.uses(source, "oldSelf") == Ok(true) {
            match old.map(|old| cel::from_json(old, schema)) {
                old if rule["optionalOldSelf"] == true => {
                    self.scope.set("oldSelf", cel::optional(old));
                }
                Some(old) => self.scope.set("oldSelf", old),
                None => return,
            }
        } else if old == Some(value) {
            return;
        }
        let (message, path) = match self.scope.eval_bool(source) {
            Ok(true) => return,
            Ok(false) => {
                let message = self
                    .scope
                    .message(rule)
                    .unwrap_or_else(|| format!("failed rule: {}", source.trim()));
                let field = schema::resolve(schema, text(rule, "fieldPath"), path);
                (
                    message,
                    field.map_or_else(|| path.clone(), |(path, _)| path),
                )
            }
            Err(error) => (
                format!(
                    "{error} evaluating rule: {}",
                    rule["message"].as_str().unwrap_or(source)
                ),
                path.clone(),
            ),
        };
        let path = if path == Path::new("") {
            Path::new("<nil>")
        } else {
            path
        };
        let is_structure = value.is_object() || value.is_array();
        match text(rule, "reason") {
            "FieldValueForbidden" => self.causes.forbidden(&path, &message),
            "FieldValueRequired" => self.causes.required(&path, &message),
            "FieldValueDuplicate" => {
                let reported = if is_structure { &schema["type"] } else { value };
                self.causes.duplicate(&path, reported.clone());
            }
            _ if is_structure => self.causes.invalid_structure(&path, &message),
            _ => self.causes.invalid(&path, value.clone(), &message),
        }
    }
}
