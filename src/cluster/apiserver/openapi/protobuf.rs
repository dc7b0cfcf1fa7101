//! Encodes an OpenAPI v2 document as the message `openapi.v2.Document` of Google's gnostic, in which kubectl reads it.

use orc_kube::json::{fields, text};
use serde_json::Value;

use crate::protobuf::wire::FieldWriter;

/// The keywords of the message `Schema`, whose field numbers count from 1 in this order.
const KEYWORDS: &str = "$ref format title description default multipleOf maximum exclusiveMaximum minimum \
    exclusiveMinimum maxLength minLength pattern maxItems minItems uniqueItems maxProperties minProperties required \
    enum additionalProperties type items allOf properties discriminator readOnly xml externalDocs example";
/// The field of `Schema` for keywords that begin with `x-`.
const VENDOR_EXTENSION: u32 = 31;

pub(crate) fn encode(document: &Value) -> Vec<u8> {
    let (info, mut message) = (&document["info"], FieldWriter::default());
    message
        .bytes(1, text(document, "swagger"))
        .bytes(
            2,
            named(text(info, "title"), text(info, "version").as_bytes()),
        )
        .bytes(8, b"")
        .bytes(9, named_schemas(document, "definitions"));
    message.0
}

/// A message with one field.
fn wrapped(number: u32, value: &[u8]) -> Vec<u8> {
    let mut message = FieldWriter::default();
    message.bytes(number, value);
    message.0
}

/// A message with a text and one more field.
fn named(name: &str, value: &[u8]) -> Vec<u8> {
    [wrapped(1, name.as_bytes()), wrapped(2, value)].concat()
}

/// The message `Any`, which holds YAML.
fn any(value: &Value) -> Vec<u8> {
    wrapped(2, value.to_string().as_bytes())
}

fn named_schemas(parent: &Value, field: &str) -> Vec<u8> {
    let schemas = fields(parent, field);
    schemas
        .flat_map(|(name, value)| wrapped(1, &named(name, &schema(value))))
        .collect()
}

fn schema(node: &Value) -> Vec<u8> {
    let mut message = FieldWriter::default();
    for (keyword, value) in node.as_object().into_iter().flatten() {
        let Some((number, _)) = (1..)
            .zip(KEYWORDS.split(' '))
            .find(|(_, known)| known == keyword)
        else {
            if keyword.starts_with("x-") {
                message.bytes(VENDOR_EXTENSION, named(keyword, &any(value)));
            }
            continue;
        };
        match (keyword.as_str(), value) {
            ("default" | "example", _) => message.bytes(number, any(value)),
            ("properties", _) => message.bytes(number, named_schemas(node, keyword)),
            ("items" | "additionalProperties", Value::Object(_)) => {
                message.bytes(number, wrapped(1, &schema(value)))
            }
            ("additionalProperties", _) => message.bytes(
                number,
                &FieldWriter::default().integer(2, (*value == true).into()).0,
            ),
            ("externalDocs", _) => message.bytes(
                number,
                named(text(value, "description"), text(value, "url").as_bytes()),
            ),
            ("type", Value::String(name)) => message.bytes(number, wrapped(1, name.as_bytes())),
            ("multipleOf" | "maximum" | "minimum", _) => {
                message.double(number, value.as_f64().unwrap_or_default())
            }
            ("enum", Value::Array(values)) => values.iter().fold(&mut message, |message, value| {
                message.bytes(number, any(value))
            }),
            ("required", Value::Array(names)) => names
                .iter()
                .filter_map(Value::as_str)
                .fold(&mut message, |message, name| message.bytes(number, name)),
            (_, Value::String(text)) => message.bytes(number, text),
            (_, Value::Bool(flag)) => message.integer(number, (*flag).into()),
            (_, Value::Number(count)) => {
                message.integer(number, count.as_i64().unwrap_or_default())
            }
            _ => continue,
        };
    }
    message.0
}
