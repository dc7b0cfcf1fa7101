//! Checks an object's fields and types against the schema of its kind.
//!
//! It behaves like kube-apiserver's decoder: `null` counts as absent, unknown fields are pruned with a
//! warning, type errors do not quote the value, and quantities are canonicalized.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::Time;
use serde_json::{Map, Value};

use crate::field::Cause;
use crate::kind::ObjectKind;
use crate::object::Object;
use crate::objects::FieldValidation;
use crate::quantity::Quantity;
use crate::schema::shape::{Definition, Leaf, Shape, Shapes};
use crate::schema::shapes;
use crate::status::{Result, Status};

/// The message of a cause that reports an unknown field.
pub const UNKNOWN_FIELD: &str = "unknown field";

/// The maximum number of unknown fields that are reported.
const MAX_UNKNOWN_FIELDS: usize = 50;

/// Checks an object, prunes its unknown fields and returns warnings. Fails with 400 for a wrong type, or for
/// an unknown field under strict validation; the causes name the fields.
pub fn check(
    kind: &ObjectKind,
    object: &mut Object,
    validation: FieldValidation,
) -> Result<Vec<String>> {
    check_with_shape(
        kind,
        &shapes().kind_shape(kind),
        object,
        Vec::new(),
        validation,
    )
}

/// Like [`check`], for a custom object, where only the metadata has a known shape. `pruned` are the unknown
/// fields that its own schema has already removed.
pub fn check_with_shape(
    kind: &ObjectKind,
    shape: &Shape,
    object: &mut Object,
    pruned: Vec<String>,
    validation: FieldValidation,
) -> Result<Vec<String>> {
    let mut decoder = Decoder {
        shapes: shapes(),
        unknown: pruned,
    };
    let mut value = Value::Object(std::mem::take(object.as_map_mut()));
    let outcome = decoder.decode_value(shape, &mut value, &FieldPosition::root(kind.kind));
    if let Value::Object(map) = value {
        *object.as_map_mut() = map;
    }
    let bad_request = |message: &str| {
        Status::bad_request(format!(
            "{} in version {:?} cannot be handled as a {}: {message}",
            kind.kind, kind.version, kind.kind
        ))
    };
    let cause = |field: &str, message: &str| Cause {
        reason: "FieldValueInvalid",
        field: field.to_owned(),
        message: message.to_owned(),
    };
    outcome.map_err(|error| {
        let field_cause = cause(
            &error.field,
            error.plain_message.as_ref().unwrap_or(&error.go_message),
        );
        bad_request(&error.go_message).with_causes(vec![field_cause])
    })?;
    let unknown: Vec<String> = decoder
        .unknown
        .iter()
        .map(|field| format!("unknown field {field:?}"))
        .collect();
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(unknown),
        FieldValidation::Strict if unknown.is_empty() => Ok(unknown),
        FieldValidation::Strict => {
            let message = format!("strict decoding error: {}", unknown.join(", "));
            let fields = decoder.unknown.iter();
            let causes = fields.map(|field| cause(field, UNKNOWN_FIELD)).collect();
            Err(bad_request(&message).with_causes(causes))
        }
    }
}

/// A value that is not valid for its field.
struct DecodeError {
    field: String,
    /// Worded like the error of Go's JSON decoder.
    go_message: String,
    /// The same error without Go's terminology.
    plain_message: Option<String>,
}

/// The decoder's position, for error messages.
struct FieldPosition {
    /// The Go type that has this field.
    owner: String,
    path: String,
}

impl FieldPosition {
    fn root(kind: &str) -> Self {
        Self {
            owner: kind.to_owned(),
            path: String::new(),
        }
    }

    fn field(&self, owner: &str, name: &str) -> Self {
        Self {
            owner: owner.to_owned(),
            path: match self.path.as_str() {
                "" => name.to_owned(),
                path => format!("{path}.{name}"),
            },
        }
    }

    fn item(&self, index: usize) -> Self {
        Self {
            owner: self.owner.clone(),
            path: format!("{}[{index}]", self.path),
        }
    }

    fn error(&self, message: String) -> DecodeError {
        DecodeError {
            field: self.path.clone(),
            go_message: message,
            plain_message: None,
        }
    }

    fn mismatch(&self, value: &Value, expected: &str) -> DecodeError {
        let found = match value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        let quotes = match (expected, value) {
            ("string", Value::Number(_) | Value::Bool(_)) => ": quote the value",
            _ => "",
        };
        let mut error = self.error(format!(
            "json: cannot unmarshal {found} into Go struct field {}.{} of type {expected}",
            self.owner, self.path
        ));
        error.plain_message = Some(format!("expected {expected}, got {found}{quotes}"));
        error
    }
}

struct Decoder {
    shapes: &'static Shapes,
    unknown: Vec<String>,
}

impl Decoder {
    fn decode_value(
        &mut self,
        shape: &Shape,
        value: &mut Value,
        position: &FieldPosition,
    ) -> Result<(), DecodeError> {
        match self.shapes.resolve(shape) {
            Shape::Named(name) => {
                let shapes = self.shapes;
                let Definition::Object { fields, .. } = shapes.definition(*name) else {
                    return Ok(());
                };
                let owner = shapes.short_name(*name);
                let Value::Object(map) = value else {
                    return Err(position.mismatch(value, &format!("v1.{owner}")));
                };
                map.retain(|_, value| !value.is_null());
                let all = std::mem::take(map);
                for (name, mut value) in all {
                    let child = position.field(owner, &name);
                    match fields.get(&name) {
                        Some(field) => {
                            self.decode_value(&field.shape, &mut value, &child)?;
                            map.insert(name, value);
                        }
                        None if self.unknown.len() < MAX_UNKNOWN_FIELDS => {
                            self.unknown.push(child.path);
                        }
                        None => {}
                    }
                }
                Ok(())
            }
            Shape::Map(item, _) => {
                let Value::Object(map) = value else {
                    return Err(position.mismatch(value, "map[string]string"));
                };
                self.decode_map(item, map, position)
            }
            Shape::List(item, _) => {
                let Value::Array(items) = value else {
                    return Err(position.mismatch(value, "[]"));
                };
                for (index, value) in items.iter_mut().enumerate() {
                    self.decode_value(item, value, &position.item(index))?;
                }
                Ok(())
            }
            Shape::Fields(fields) => match (fields.get("metadata"), value.get_mut("metadata")) {
                (Some(field), Some(metadata)) => self.decode_value(
                    &field.shape,
                    metadata,
                    &position.field(&position.owner, "metadata"),
                ),
                _ => Ok(()),
            },
            Shape::Untyped => Ok(()),
            Shape::Leaf(leaf) => self::decode_leaf(*leaf, value, position),
        }
    }

    fn decode_map(
        &mut self,
        item: &Shape,
        map: &mut Map<String, Value>,
        position: &FieldPosition,
    ) -> Result<(), DecodeError> {
        for (name, value) in map {
            // Go decodes `null` as the type's zero value.
            match self.shapes.resolve(item) {
                Shape::Leaf(Leaf::String | Leaf::Bytes) if value.is_null() => *value = "".into(),
                Shape::Leaf(Leaf::Quantity) if value.is_null() => *value = "0".into(),
                _ => {}
            }
            self.decode_value(item, value, &position.field(&position.owner, name))?;
        }
        Ok(())
    }
}

fn decode_leaf(leaf: Leaf, value: &mut Value, position: &FieldPosition) -> Result<(), DecodeError> {
    match leaf {
        Leaf::Any => Ok(()),
        Leaf::String if value.is_string() => Ok(()),
        Leaf::String => Err(position.mismatch(value, "string")),
        Leaf::Bool if value.is_boolean() => Ok(()),
        Leaf::Bool => Err(position.mismatch(value, "bool")),
        Leaf::Number if value.is_number() => Ok(()),
        Leaf::Number => Err(position.mismatch(value, "float64")),
        Leaf::Integer(bits) => decode_integer(bits, value, position),
        Leaf::IntOrString => match value {
            Value::String(_) => Ok(()),
            Value::Number(_) => decode_integer(32, value, position),
            _ => Err(position.mismatch(value, "intstr.IntOrString")),
        },
        Leaf::Bytes => match value {
            Value::String(text) => {
                text.retain(|letter| !matches!(letter, '\n' | '\r'));
                let illegal =
                    |_| position.error(format!("illegal base64 data at {}", position.path));
                BASE64_STANDARD.decode(text).map(drop).map_err(illegal)
            }
            _ => Err(position.mismatch(value, "[]uint8")),
        },
        Leaf::Time => match value {
            Value::String(text) => match text.parse::<Time>() {
                Ok(_) => Ok(()),
                // Valid RFC 3339, but with a year outside the range of `Time`.
                Err(_) if chrono::DateTime::parse_from_rfc3339(text).is_ok() => Ok(()),
                Err(error) => {
                    Err(position.error(format!("parsing time at {}: {error}", position.path)))
                }
            },
            _ => Err(position.mismatch(value, "v1.Time")),
        },
        Leaf::Quantity => decode_quantity(value, position),
    }
}

fn decode_integer(
    bits: u8,
    value: &mut Value,
    position: &FieldPosition,
) -> Result<(), DecodeError> {
    let expected = if bits == 32 { "int32" } else { "int64" };
    let number = match value {
        Value::Number(number) => number.as_i64().or_else(|| {
            // Go's decoder accepts `1.0` and `1e3` as integers.
            let float = number.as_f64()?;
            (float.fract() == 0.0 && float.abs() < 9e15).then_some(float as i64)
        }),
        _ => return Err(position.mismatch(value, expected)),
    };
    match number {
        Some(number) if bits == 64 || i32::try_from(number).is_ok() => {
            *value = number.into();
            Ok(())
        }
        _ => {
            let mut error = position.mismatch(value, expected);
            let with_value = format!("unmarshal number {value}");
            error.go_message = error
                .go_message
                .replacen("unmarshal number", &with_value, 1);
            Err(error)
        }
    }
}

fn decode_quantity(value: &mut Value, position: &FieldPosition) -> Result<(), DecodeError> {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return Err(position.mismatch(value, "resource.Quantity")),
    };
    match text.parse::<Quantity>() {
        Ok(quantity) => {
            *value = quantity.to_string().into();
            Ok(())
        }
        Err(error) => Err(position.error(format!("{}: {error}", position.path))),
    }
}

#[cfg(test)]
mod tests {
    #![expect(
        clippy::needless_pass_by_value,
        reason = "tests pass JSON literals by value"
    )]

    use super::*;
    use crate::kinds::{POD, SECRET};
    use serde_json::json;

    fn pod(container: Value) -> Object {
        Object::from_value(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a", "creationTimestamp": null },
            "spec": { "containers": [container], "nope": 1 }, "status": null,
        }))
        .unwrap()
    }

    #[test]
    fn prunes_unknown_fields_with_warnings() {
        let good = json!({ "name": "c", "imag": "x", "resources": { "limits": { "cpu": 1, "memory": "1024Mi" } } });
        let mut object = pod(good);
        let warnings = check(&POD, &mut object, FieldValidation::Warn).unwrap();
        assert_eq!(
            warnings,
            [
                "unknown field \"spec.containers[0].imag\"",
                "unknown field \"spec.nope\""
            ]
        );
        assert_eq!(
            object.into_value(),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a" },
                "spec": { "containers": [{ "name": "c", "resources": { "limits": { "cpu": "1", "memory": "1Gi" } } }] },
            })
        );
        let error = check(
            &POD,
            &mut pod(json!({ "name": "c" })),
            FieldValidation::Strict,
        );
        let error = error.unwrap_err();
        assert_eq!(
            error.message(),
            "Pod in version \"v1\" cannot be handled as a Pod: strict decoding error: unknown field \"spec.nope\""
        );
        assert_eq!(error.causes()[0].to_string(), "spec.nope: unknown field");
    }

    #[test]
    fn refuses_wrong_types() {
        for (container, expected) in [
            (
                json!({ "name": 5 }),
                "cannot unmarshal number into Go struct field Container.spec.containers[0].name of type string",
            ),
            (
                json!({ "name": "c", "ports": [{ "containerPort": 5_000_000_000_i64 }] }),
                "cannot unmarshal number 5000000000 into Go struct field ContainerPort.spec.containers[0].ports[0].containerPort of type int32",
            ),
            (
                json!({ "name": "c", "resources": { "limits": { "cpu": "lots" } } }),
                "quantities must match",
            ),
            (json!([]), "cannot unmarshal array into"),
        ] {
            let error = check(&POD, &mut pod(container), FieldValidation::Ignore).unwrap_err();
            assert!(error.message().contains(expected), "{error}");
        }
    }

    #[test]
    fn errors_do_not_quote_secret_values() {
        let mut secret = Object::new("v1", "Secret", "a", "b");
        secret.set(&["data", "key"], "hunter2!");
        let error = check(&SECRET, &mut secret, FieldValidation::Strict).unwrap_err();
        assert!(!error.message().contains("hunter2"), "{error}");
    }
}
