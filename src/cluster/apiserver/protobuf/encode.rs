//! Encodes the JSON form of a built-in type as protobuf.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::DateTime;
use orc_base::{Context, Error, Result};
use orc_kube::json::text;
use serde_json::{Value, json};

use crate::protobuf::wire::{FieldWriter, MAGIC};
use orc_kube::messages::{Cardinality, Message, Type, known_message, message_of_kind};

/// Fails with `Unsupported` for a type that is not in the table.
pub(crate) fn object(object: &Value) -> Result<Vec<u8>> {
    let (api_version, kind) = (text(object, "apiVersion"), text(object, "kind"));
    let (mut meta, mut unknown) = (FieldWriter::default(), FieldWriter(MAGIC.to_vec()));
    meta.bytes(1, api_version).bytes(2, kind);
    let raw = fields(message_of_kind(api_version, kind)?, object)?;
    unknown.bytes(1, meta.0).bytes(2, raw.0);
    Ok(unknown.0)
}

/// A frame of a watch: the length, and a `WatchEvent` without an envelope.
pub(crate) fn watch_event(event: &Value) -> Result<Vec<u8>> {
    let (mut raw, mut frame) = (FieldWriter::default(), FieldWriter::default());
    raw.bytes(1, object(&event["object"])?);
    frame.bytes(1, text(event, "type")).bytes(2, raw.0);
    Ok([&(frame.0.len() as u32).to_be_bytes()[..], &frame.0].concat())
}

fn fields(message: &Message, object: &Value) -> Result<FieldWriter> {
    let mut out = FieldWriter::default();
    for (&number, field) in &message.fields {
        let put = |out: &mut FieldWriter, number, value: &Value| {
            put_value(out, number, field.value, value).context(|| field.name.unwrap_or("inline"))
        };
        match (
            field.cardinality,
            field.name.map_or(object, |name| &object[name]),
        ) {
            (_, Value::Null) => {}
            (Cardinality::List, Value::Array(items)) => {
                for item in items {
                    put(&mut out, number, item)?;
                }
            }
            (Cardinality::Map, Value::Object(entries)) => {
                for (key, value) in entries {
                    let mut entry = FieldWriter::default();
                    put(entry.bytes(1, key), 2, value)?;
                    out.bytes(number, entry.0);
                }
            }
            (_, value) => put(&mut out, number, value)?,
        }
    }
    Ok(out)
}

fn put_value(out: &mut FieldWriter, number: u32, typ: Type, value: &Value) -> Result<()> {
    let mismatch = || Error::internal(format!("protobuf: the value is not of the type {typ:?}"));
    let integer = || value.as_i64().ok_or_else(mismatch);
    let mut inner = FieldWriter::default();
    match (typ, value) {
        (Type::Raw, _) => out.bytes(number, &inner.bytes(1, value.to_string()).0),
        (_, Value::Null) => out,
        (Type::Integer, _) => out.integer(number, integer()?),
        (Type::Boolean, Value::Bool(value)) => out.integer(number, i64::from(*value)),
        (Type::Double, _) => out.double(number, value.as_f64().ok_or_else(mismatch)?),
        (Type::Text, Value::String(text)) => out.bytes(number, text),
        (Type::Bytes, Value::String(text)) => {
            // Go's decoder skips line breaks.
            let bytes = STANDARD.decode(text.replace(['\r', '\n'], ""));
            out.bytes(number, bytes.map_err(|_| mismatch())?)
        }
        (Type::Time | Type::MicroTime, Value::String(text)) => {
            let time = DateTime::parse_from_rfc3339(text).map_err(|_| mismatch())?;
            inner
                .integer(1, time.timestamp())
                .integer(2, time.timestamp_subsec_nanos().into());
            out.bytes(number, inner.0)
        }
        (Type::Quantity, Value::String(text)) => out.bytes(number, &inner.bytes(1, text).0),
        (Type::Quantity, Value::Number(amount)) => {
            out.bytes(number, &inner.bytes(1, amount.to_string()).0)
        }
        (Type::IntOrString, Value::String(text)) => {
            out.bytes(number, &inner.integer(1, 1).bytes(3, text).0)
        }
        (Type::IntOrString, _) => out.bytes(number, &inner.integer(2, integer()?).0),
        (Type::StringList, Value::Array(items)) => {
            for item in items {
                put_value(&mut inner, 1, Type::Text, item)?;
            }
            out.bytes(number, inner.0)
        }
        (Type::Message(name), _) => {
            let union = union(name, value);
            out.bytes(
                number,
                fields(known_message(name), union.as_ref().unwrap_or(value))?.0,
            )
        }
        _ => return Err(mismatch()),
    };
    Ok(())
}

/// In JSON, a union is just the alternative that is set. The table names the alternatives by their numbers.
fn union(message: &str, value: &Value) -> Option<Value> {
    Some(match (message.split_once("JSONSchemaPropsOr")?.1, value) {
        ("Bool", Value::Object(_)) => json!({ "1": true, "2": value }),
        (_, Value::Array(_)) => json!({ "2": value }),
        _ => json!({ "1": value }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protobuf::decode;

    #[test]
    fn every_type_of_field_survives_a_round_trip() {
        let objects = orc_kube::json::from_yaml(
            "
- {apiVersion: v1, kind: SecretList, metadata: {continue: a}, items: [{data: {a: AP8=}, immutable: false}]}
- {apiVersion: v1, kind: Status, code: 404, details: {causes: [{field: a}]}}
- {apiVersion: v1, kind: APIResourceList, resources: [{verbs: [get, list]}]}
- {apiVersion: v1, kind: Event, eventTime: '2026-01-02T03:04:05.000006Z', lastTimestamp: '2026-01-02T03:04:05Z'}
- {apiVersion: v1, kind: Pod, spec: {priority: -1, overhead: {cpu: 1m}, volumes: [{name: a, emptyDir: {}}]}}
- {apiVersion: v1, kind: Service, spec: {ports: [{targetPort: 80}, {targetPort: http}]}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  spec: {versions: [{schema: {openAPIV3Schema: {additionalProperties: {minimum: 0.5, default: [1], items: {additionalProperties: true}}}}}]}
",
        );
        for value in objects.unwrap().as_array().unwrap() {
            assert_eq!(&decode::object(&object(value).unwrap()).unwrap(), value);
        }
    }
}
