//! Decodes a protobuf body, the magic `k8s\0` followed by a `runtime.Unknown`, to JSON.
//!
//! Unknown field numbers are skipped, as in Kubernetes, because a client may be newer. Zero values are
//! omitted where Kubernetes' JSON omits them. Depth and the number of values are bounded here, and the body
//! size by the caller.

use base64::Engine;
use orc_base::{Context, Error, Result};
use serde_json::{Map, Value};

use crate::protobuf::scalar;
use crate::protobuf::wire::{FieldReader, MAGIC, WireValue};
use orc_kube::messages::{Cardinality, Field, Message, Type, known_message, message_of_kind};

/// The maximum message nesting. Kubernetes' own types stay below 20.
const MAX_DEPTH: usize = 64;
/// The maximum number of values in one object. A value can take two bytes on the wire and a hundred in
/// memory.
const MAX_VALUES: usize = 300_000;

/// Decodes a request body. Fails with `Invalid` if it is malformed or exceeds a limit, and with `Unsupported`
/// for a type that is not in the table.
pub fn object(body: &[u8]) -> Result<Value> {
    let unknown = body.strip_prefix(MAGIC).ok_or_else(|| {
        Error::invalid("invalid protobuf body: missing the magic prefix (`k8s` and a zero byte)")
    })?;
    let Envelope {
        api_version,
        kind,
        raw,
    } = envelope(unknown)?;
    let found = message_of_kind(&api_version, &kind)?;
    let mut object = Map::new();
    object.insert("apiVersion".to_owned(), api_version.into());
    object.insert("kind".to_owned(), kind.clone().into());
    let mut decoder = Decoder {
        values: 0,
        depth: 0,
    };
    decoder
        .decode_fields(&mut object, found, raw)
        .context(|| kind.clone())?;
    Ok(Value::Object(object))
}

struct Envelope<'b> {
    api_version: String,
    kind: String,
    raw: &'b [u8],
}

/// Parses `runtime.Unknown`: the type in field 1, the message in field 2, encodings in 3 and 4.
fn envelope(bytes: &[u8]) -> Result<Envelope<'_>> {
    let mut envelope = Envelope {
        api_version: String::new(),
        kind: String::new(),
        raw: &[],
    };
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = fields.next()? {
        match field {
            (1, WireValue::Bytes(meta)) => {
                let mut meta = FieldReader::new(meta);
                while let Some(field) = meta.next()? {
                    match field {
                        (1, WireValue::Bytes(text)) => envelope.api_version = scalar::utf8(text)?,
                        (2, WireValue::Bytes(text)) => envelope.kind = scalar::utf8(text)?,
                        _ => {}
                    }
                }
            }
            (2, WireValue::Bytes(raw)) => envelope.raw = raw,
            (3, WireValue::Bytes(encoding)) if !encoding.is_empty() => {
                return Err(Error::unsupported(
                    "protobuf: contentEncoding is not supported",
                ));
            }
            _ => {}
        }
    }
    Ok(envelope)
}

struct Decoder {
    values: usize,
    depth: usize,
}

impl Decoder {
    fn decode_fields(
        &mut self,
        object: &mut Map<String, Value>,
        message: &Message,
        bytes: &[u8],
    ) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Error::invalid(format!(
                "protobuf: message exceeds the maximum nesting depth of {MAX_DEPTH}"
            )));
        }
        let mut fields = FieldReader::new(bytes);
        while let Some((number, raw)) = fields.next()? {
            if let Some(field) = message.fields.get(&number) {
                self.decode_field(object, field, raw)
                    .context(|| field.name.unwrap_or("inline"))?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn decode_field(
        &mut self,
        object: &mut Map<String, Value>,
        field: &Field,
        raw: WireValue<'_>,
    ) -> Result<()> {
        let Some(name) = field.name else {
            return match (field.value, raw) {
                (Type::Message(inner), WireValue::Bytes(bytes)) => {
                    self.decode_fields(object, known_message(inner), bytes)
                }
                _ => Err(wire_type_mismatch()),
            };
        };
        match field.cardinality {
            Cardinality::Single => {
                if let Some(value) = self.decode_value(field.value, raw)?
                    && (field.pointer || !is_zero(&value))
                {
                    object.insert(name.to_owned(), value);
                }
            }
            Cardinality::List => {
                let list = object.entry(name).or_insert_with(|| Value::Array(vec![]));
                let Value::Array(list) = list else {
                    return Err(wire_type_mismatch());
                };
                self.decode_items(list, field.value, raw)?;
            }
            Cardinality::Map => {
                let map = object.entry(name).or_insert_with(|| Map::new().into());
                let Value::Object(map) = map else {
                    return Err(wire_type_mismatch());
                };
                let (key, value) = self.decode_map_entry(field.value, raw)?;
                map.insert(key, value);
            }
        }
        Ok(())
    }

    fn decode_items(&mut self, list: &mut Vec<Value>, typ: Type, raw: WireValue<'_>) -> Result<()> {
        // Packed repeated field.
        if let (Type::Integer | Type::Boolean, WireValue::Bytes(packed)) = (typ, raw) {
            let mut packed = FieldReader::new(packed);
            while !packed.is_empty() {
                let number = WireValue::Varint(packed.varint()?);
                list.extend(self.decode_value(typ, number)?);
            }
            return Ok(());
        }
        list.extend(self.decode_value(typ, raw)?);
        Ok(())
    }

    /// Decodes a map entry, which is a message with a key and a value.
    fn decode_map_entry(&mut self, typ: Type, raw: WireValue<'_>) -> Result<(String, Value)> {
        let WireValue::Bytes(bytes) = raw else {
            return Err(wire_type_mismatch());
        };
        let (mut key, mut value) = (String::new(), None);
        let mut fields = FieldReader::new(bytes);
        while let Some((number, raw)) = fields.next()? {
            match (number, raw) {
                (1, WireValue::Bytes(text)) => key = scalar::utf8(text)?,
                (2, raw) => value = self.decode_value(typ, raw)?,
                _ => {}
            }
        }
        let value = match value {
            Some(value) => value,
            None => self
                .decode_value(typ, WireValue::Bytes(&[]))?
                .unwrap_or_default(),
        };
        Ok((key, value))
    }

    fn reserve(&mut self, values: usize) -> Result<()> {
        self.values += values;
        if self.values > MAX_VALUES {
            return Err(Error::invalid(format!(
                "protobuf: message has more than {MAX_VALUES} values"
            )));
        }
        Ok(())
    }

    /// Returns `None` for an unset time.
    fn decode_value(&mut self, typ: Type, raw: WireValue<'_>) -> Result<Option<Value>> {
        self.reserve(1)?;
        let value = match (typ, raw) {
            (Type::Integer, WireValue::Varint(value)) => scalar::integer(value).into(),
            (Type::Boolean, WireValue::Varint(value)) => (value != 0).into(),
            (Type::Double, WireValue::Fixed64(bits)) => f64::from_bits(bits).into(),
            (Type::Text, WireValue::Bytes(bytes)) => scalar::utf8(bytes)?.into(),
            (Type::Bytes, WireValue::Bytes(bytes)) => base64::engine::general_purpose::STANDARD
                .encode(bytes)
                .into(),
            (Type::Time, WireValue::Bytes(bytes)) => {
                return Ok(scalar::time(bytes)?.map(Value::from));
            }
            (Type::MicroTime, WireValue::Bytes(bytes)) => {
                return Ok(scalar::micro_time(bytes)?.map(Value::from));
            }
            (Type::Quantity, WireValue::Bytes(bytes)) => scalar::quantity(bytes)?.into(),
            (Type::IntOrString, WireValue::Bytes(bytes)) => scalar::int_or_string(bytes)?,
            (Type::Raw, WireValue::Bytes(bytes)) => {
                scalar::raw(bytes, |values| self.reserve(values))?
            }
            (Type::StringList, WireValue::Bytes(bytes)) => {
                // An item takes at least two bytes.
                self.reserve(bytes.len() / 2)?;
                scalar::string_list(bytes)?
            }
            (Type::Message(inner), WireValue::Bytes(bytes)) => {
                let mut object = Map::new();
                self.decode_fields(&mut object, known_message(inner), bytes)?;
                // In JSON, a union is just the alternative that is set. If several are, the last is the most
                // specific.
                if inner.contains("JSONSchemaPropsOr") {
                    return Ok(Some(
                        object
                            .into_values()
                            .next_back()
                            .unwrap_or(Value::Bool(false)),
                    ));
                }
                object.into()
            }
            _ => return Err(wire_type_mismatch()),
        };
        Ok(Some(value))
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(value) => value.as_i64() == Some(0),
        Value::String(value) => value.is_empty(),
        _ => false,
    }
}

fn wire_type_mismatch() -> Error {
    Error::invalid("protobuf: the field's wire type does not match the Kubernetes schema")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(number: u8, content: &[u8]) -> Vec<u8> {
        let mut length = content.len();
        let mut field = vec![number << 3 | 2];
        while length >= 0x80 {
            field.push((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        field.push(length as u8);
        field.extend(content);
        field
    }

    fn body(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
        let meta = [bytes(1, api_version.as_bytes()), bytes(2, kind.as_bytes())].concat();
        [MAGIC, &bytes(1, &meta), &bytes(2, raw)].concat()
    }

    /// Bodies captured from kubectl 1.32, and their JSON equivalents.
    #[test]
    fn reads_what_kubectl_sends() {
        for (captured, expected) in [
            (
                // create deployment web --image=busybox:1 --replicas=0 --port=80
                include_str!("testdata/deployment.hex"),
                r#"{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"labels":{"app":"web"},"name":"web"},"spec":{"replicas":0,"selector":{"matchLabels":{"app":"web"}},"strategy":{},"template":{"metadata":{"labels":{"app":"web"}},"spec":{"containers":[{"image":"busybox:1","name":"busybox","ports":[{"containerPort":80}],"resources":{}}]}}},"status":{}}"#,
            ),
            (
                // create secret generic s --from-literal=key=value
                include_str!("testdata/secret.hex"),
                r#"{"apiVersion":"v1","data":{"key":"dmFsdWU="},"kind":"Secret","metadata":{"name":"s"}}"#,
            ),
            (
                // create token default --duration=20m
                include_str!("testdata/token_request.hex"),
                r#"{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest","metadata":{},"spec":{"expirationSeconds":1200},"status":{}}"#,
            ),
        ] {
            let bytes: Vec<u8> = captured
                .split_whitespace()
                .map(|byte| u8::from_str_radix(byte, 16).unwrap())
                .collect();
            assert_eq!(object(&bytes).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn keeps_zeros_only_in_pointer_fields() {
        // spec: replicas (pointer) 0, minReadySeconds 0, paused false
        let spec = [0x08, 0, 0x28, 0, 0x38, 0];
        let object = object(&body("apps/v1", "Deployment", &bytes(2, &spec))).unwrap();
        let expected = r#"{"apiVersion":"apps/v1","kind":"Deployment","spec":{"replicas":0}}"#;
        assert_eq!(object.to_string(), expected);
    }

    #[test]
    fn puts_inline_messages_into_their_parent() {
        let empty_dir = bytes(2, &bytes(2, &[]));
        let volume = [bytes(1, b"v"), empty_dir].concat();
        let pod = bytes(2, &bytes(1, &volume));
        let object = object(&body("v1", "Pod", &pod)).unwrap();
        let volumes = object["spec"]["volumes"].to_string();
        assert_eq!(volumes, r#"[{"emptyDir":{},"name":"v"}]"#);
    }

    #[test]
    fn reads_maps_of_bytes() {
        let entry = [bytes(1, b"key"), bytes(2, b"value")].concat();
        let secret = [bytes(2, &entry), bytes(3, b"Opaque")].concat();
        let object = object(&body("v1", "Secret", &secret)).unwrap();
        assert_eq!(object["data"]["key"], "dmFsdWU=");
        assert_eq!(object["type"], "Opaque");
    }

    #[test]
    fn rejects_excessive_depth_and_size() {
        let mut deep = bytes(1, b"x");
        // `requiredDuringScheduling…` cannot nest, but `raw` JSON and messages can, up to a limit.
        for _ in 0..200 {
            deep = bytes(2, &deep);
        }
        assert!(object(&body("v1", "Pod", &deep)).is_err());
        let many = bytes(1, &[]).repeat(400_000); // empty volumes
        let error = object(&body("v1", "Pod", &bytes(2, &many))).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Pod: spec: volumes: protobuf: message has more than 300000 values"
        );
    }

    #[test]
    fn counts_the_values_of_embedded_json() {
        let json = format!("[{}0]", "0,".repeat(MAX_VALUES));
        let data = bytes(2, &bytes(1, json.as_bytes()));
        let error = object(&body("apps/v1", "ControllerRevision", &data)).unwrap_err();
        assert!(error.to_string().ends_with("300000 values"), "{error}");
    }

    #[test]
    fn reads_an_api_service() {
        let spec = bytes(2, &bytes(2, b"example.com"));
        let api = object(&body("apiregistration.k8s.io/v1", "APIService", &spec)).unwrap();
        assert_eq!(api["spec"]["group"], "example.com");
    }

    #[test]
    fn reports_unknown_kinds_and_wrong_wire_types() {
        let error = object(&body("example.com/v1", "Thing", &[])).unwrap_err();
        assert_eq!(error.kind(), orc_base::Kind::Unsupported);
        assert!(object(b"{}").is_err());
        let error = object(&body("v1", "Pod", &[0x10, 1])).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Pod: spec: protobuf: the field's wire type does not match the Kubernetes schema"
        );
    }

    proptest::proptest! {
        #[test]
        fn never_panics(
            kind in proptest::sample::select(vec!["Pod", "Secret", "Node", "Event", "Service"]),
            raw in proptest::collection::vec(proptest::num::u8::ANY, 0..300),
        ) {
            let _ = object(&body("v1", kind, &raw));
            let _ = object(&[MAGIC, &raw].concat());
        }
    }
}
