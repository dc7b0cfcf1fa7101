//! Messages that are a single value in JSON: times, quantities, `IntOrString` and raw JSON.

use chrono::{DateTime, Datelike as _, SecondsFormat, Utc};
use orc_base::{Error, Result};
use serde_json::Value;

use crate::protobuf::wire::{FieldReader, WireValue};

/// Go's zero time, the start of year 1, as a Unix timestamp.
const GO_ZERO: i64 = -62_135_596_800;

/// Nesting of the JSON inside `raw` is bounded by serde_json (128).
/// `reserve` may refuse its number of values before they are parsed.
pub(super) fn raw(bytes: &[u8], reserve: impl FnOnce(usize) -> Result<()>) -> Result<Value> {
    match field_bytes(bytes, 1)? {
        None | Some([]) => Ok(Value::Null),
        Some(json) => {
            reserve(orc_base::route::count_items(json).1)?;
            Ok(serde_json::from_slice(json)?)
        }
    }
}

/// `metav1.Time`, in whole seconds. Returns `None` for the zero time, which Go encodes as an empty message.
pub(super) fn time(bytes: &[u8]) -> Result<Option<String>> {
    Ok(timestamp(bytes)?.map(|time| time.to_rfc3339_opts(SecondsFormat::Secs, true)))
}

/// `metav1.MicroTime`: always six digits of fraction.
pub(super) fn micro_time(bytes: &[u8]) -> Result<Option<String>> {
    Ok(timestamp(bytes)?.map(|time| time.to_rfc3339_opts(SecondsFormat::Micros, true)))
}

/// `resource.Quantity`, as a string.
pub(super) fn quantity(bytes: &[u8]) -> Result<String> {
    let text = field_bytes(bytes, 1)?.unwrap_or(b"0");
    utf8(text)
}

/// `intstr.IntOrString`.
pub(super) fn int_or_string(bytes: &[u8]) -> Result<Value> {
    let (mut is_text, mut number, mut text) = (false, 0_i64, String::new());
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = fields.next()? {
        match field {
            (1, WireValue::Varint(kind)) => is_text = kind != 0,
            (2, WireValue::Varint(value)) => number = integer(value),
            (3, WireValue::Bytes(value)) => text = utf8(value)?,
            _ => {}
        }
    }
    Ok(if is_text { text.into() } else { number.into() })
}

/// A message that only wraps a list of strings.
pub(super) fn string_list(bytes: &[u8]) -> Result<Value> {
    let mut items = Vec::new();
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = fields.next()? {
        if let (1, WireValue::Bytes(value)) = field {
            items.push(utf8(value)?.into());
        }
    }
    Ok(Value::Array(items))
}

/// Protobuf writes negative numbers as their two's complement in 64 bits.
pub(super) fn integer(value: u64) -> i64 {
    value.cast_signed()
}

pub(super) fn utf8(bytes: &[u8]) -> Result<String> {
    let text = std::str::from_utf8(bytes)
        .map_err(|_| Error::invalid("protobuf: string is not valid UTF-8"))?;
    Ok(text.to_owned())
}

/// Returns `None` for the zero time.
fn timestamp(bytes: &[u8]) -> Result<Option<DateTime<Utc>>> {
    let (mut secs, mut nanos) = (0, 0);
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = fields.next()? {
        match field {
            (1, WireValue::Varint(value)) => secs = integer(value),
            (2, WireValue::Varint(value)) => nanos = integer(value),
            _ => {}
        }
    }
    let time = u32::try_from(nanos)
        .ok()
        .filter(|nanos| *nanos < 1_000_000_000);
    let time = time.and_then(|nanos| DateTime::from_timestamp(secs, nanos));
    match time.filter(|time| (1..=9999).contains(&time.year())) {
        Some(_) if nanos == 0 && [0, GO_ZERO].contains(&secs) => Ok(None),
        Some(time) => Ok(Some(time)),
        None => Err(Error::invalid(format!(
            "protobuf: timestamp out of range: {secs} seconds, {nanos} nanoseconds"
        ))),
    }
}

fn field_bytes(bytes: &[u8], field_number: u32) -> Result<Option<&[u8]>> {
    let mut found = None;
    let mut fields = FieldReader::new(bytes);
    while let Some(field) = fields.next()? {
        if let (number, WireValue::Bytes(value)) = field
            && number == field_number
        {
            found = Some(value);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_times_as_kubernetes_does() {
        let bytes = [0x08, 0x80, 0xde, 0x91, 0xc9, 0x06, 0x10, 0xc0, 0x84, 0x3d];
        assert_eq!(time(&bytes).unwrap().unwrap(), "2025-11-24T14:43:12Z");
        let micro = micro_time(&bytes).unwrap().unwrap();
        assert_eq!(micro, "2025-11-24T14:43:12.001000Z");
        assert_eq!(time(&[]).unwrap(), None);
        let year_one = [
            0x08, 0x82, 0x92, 0xb8, 0xc3, 0x98, 0xfe, 0xff, 0xff, 0xff, 0x01,
        ];
        assert_eq!(time(&year_one).unwrap().unwrap(), "0001-01-01T00:00:02Z");
        let far = [0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
        assert!(time(&far).is_err());
    }

    #[test]
    fn decodes_int_or_string() {
        assert_eq!(int_or_string(&[0x08, 0, 0x10, 80]).unwrap(), 80);
        let text = [0x08, 1, 0x10, 0, 0x1a, 3, b'2', b'5', b'%'];
        assert_eq!(int_or_string(&text).unwrap(), "25%");
    }
}
