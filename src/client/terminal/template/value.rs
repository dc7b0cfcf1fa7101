//! The values of a template, which print and encode as their Go counterparts do.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gotmpl::Value as Plain;
use orc_base::units;
use serde_json::Value as Json;

/// Go's zero `time.Time`.
pub(super) const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

#[derive(Debug, Clone)]
pub(super) enum Value {
    /// A key that a map does not have, or JSON's `null`. An action prints it as `<no value>`.
    Missing,
    /// A boolean, a number, a string or a nil pointer.
    Scalar(Plain),
    /// RFC 3339.
    Time(Rc<str>),
    /// Nanoseconds.
    Duration(i64),
    FileMode(i64),
    /// A key of a port map, such as `80/tcp`.
    Port(Rc<str>),
    Bytes(Rc<[u8]>),
    /// `None` is a nil slice.
    List(Option<Rc<[Value]>>),
    Map {
        /// `None` is a nil map.
        entries: Option<Rc<BTreeMap<String, Value>>>,
        /// What `index` returns for a missing key.
        zero: Option<Rc<Value>>,
        /// Its keys are ports, so `index` does not take a string, and Docker falls back to the JSON.
        has_ports: bool,
    },
    Struct(Rc<[Field]>),
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: &'static str,
    /// Its key in JSON; `None` if it is omitted there.
    pub(super) key: Option<&'static str>,
    /// Its own fields count as those of the enclosing struct.
    pub(super) is_embedded: bool,
    pub(super) value: Value,
}

impl Field {
    pub(super) fn new(name: &'static str, value: Value) -> Self {
        Self {
            name,
            key: Some(name),
            is_embedded: false,
            value,
        }
    }

    /// Each field of a struct, followed by its promoted fields if it is embedded.
    pub(super) fn flatten(fields: &[Self]) -> Vec<&Self> {
        let mut all = Vec::new();
        for field in fields {
            all.push(field);
            if let (true, Value::Struct(inner)) = (field.is_embedded, &field.value) {
                all.extend(Self::flatten(inner));
            }
        }
        all
    }
}

impl Value {
    pub(super) const NIL: Self = Self::Scalar(Plain::Nil);

    pub(super) fn text(text: &str) -> Self {
        Self::Scalar(text.into())
    }

    pub(super) fn int(number: i64) -> Self {
        Self::Scalar(Plain::Int(number))
    }

    pub(super) fn bool(value: bool) -> Self {
        Self::Scalar(Plain::Bool(value))
    }

    /// JSON as Go decodes it without a type.
    pub(super) fn from_json(json: &Json) -> Self {
        match json {
            Json::Null => Self::Missing,
            Json::Bool(value) => Self::bool(*value),
            Json::Number(number) => Self::Scalar(match (number.as_i64(), number.as_u64()) {
                (Some(number), _) => Plain::Int(number),
                (None, Some(number)) => Plain::Uint(number),
                (None, None) => Plain::Float(number.as_f64().unwrap_or_default()),
            }),
            Json::String(text) => Self::text(text),
            Json::Array(items) => Self::List(Some(items.iter().map(Self::from_json).collect())),
            Json::Object(members) => {
                let entry = |(key, json): (&String, &Json)| (key.clone(), Self::from_json(json));
                Self::Map {
                    entries: Some(Rc::new(members.iter().map(entry).collect())),
                    zero: None,
                    has_ports: false,
                }
            }
        }
    }

    /// The length of a string, a slice or a map.
    pub(super) fn length(&self) -> Option<usize> {
        match self {
            Self::Scalar(plain) => plain.len(),
            Self::Bytes(bytes) => Some(bytes.len()),
            Self::List(items) => Some(items.as_ref().map_or(0, |items| items.len())),
            Self::Map { entries, .. } => Some(entries.as_ref().map_or(0, |map| map.len())),
            _ => None,
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Missing => false,
            Self::Scalar(plain) => plain.is_truthy(),
            Self::Duration(number) | Self::FileMode(number) => *number != 0,
            other => other.length() != Some(0),
        }
    }

    /// The value as an argument of `gotmpl`'s print functions.
    pub(super) fn printable(&self) -> Plain {
        match self {
            Self::Missing => Plain::Nil,
            Self::Scalar(plain) => plain.clone(),
            Self::Bytes(bytes) => Plain::from(&*String::from_utf8_lossy(bytes)),
            Self::List(Some(items)) => Plain::List(items.iter().map(Self::printable).collect()),
            other => other.to_string().into(),
        }
    }

    /// The value as an argument of `gotmpl`'s comparisons.
    pub(super) fn comparable(&self) -> Plain {
        match self {
            Self::List(None) | Self::Map { entries: None, .. } => Plain::Nil,
            Self::Duration(number) | Self::FileMode(number) => Plain::Int(*number),
            other => other.printable(),
        }
    }

    /// Compact JSON, with the fields of a struct in their order.
    pub(super) fn to_json(&self) -> String {
        let quote = |text: &str| Json::from(text).to_string();
        let member = |key: &str, value: &Self| format!("{}:{}", quote(key), value.to_json());
        let object = |members: Vec<String>| format!("{{{}}}", members.join(","));
        match self {
            Self::Missing
            | Self::Scalar(Plain::Nil)
            | Self::List(None)
            | Self::Map { entries: None, .. } => "null".into(),
            Self::Scalar(Plain::String(text)) => quote(text),
            Self::Scalar(plain) => plain.to_string(),
            Self::Time(text) | Self::Port(text) => quote(text),
            Self::Duration(number) | Self::FileMode(number) => number.to_string(),
            Self::Bytes(bytes) => quote(&STANDARD.encode(bytes)),
            Self::List(Some(items)) => {
                format!(
                    "[{}]",
                    Vec::from_iter(items.iter().map(Self::to_json)).join(",")
                )
            }
            Self::Map {
                entries: Some(entries),
                ..
            } => object(
                entries
                    .iter()
                    .map(|(key, value)| member(key, value))
                    .collect(),
            ),
            Self::Struct(fields) => {
                let fields = Field::flatten(fields).into_iter();
                let members = fields.filter_map(|field| Some(member(field.key?, &field.value)));
                object(members.collect())
            }
        }
    }
}

/// Go's `%v`.
impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("<nil>"),
            Self::Scalar(plain) => Display::fmt(plain, f),
            Self::Port(port) => f.write_str(port),
            Self::Time(time) => f.write_str(&go_time(time)),
            Self::Duration(nanos) => {
                let sign = if *nanos < 0 { "-" } else { "" };
                let duration = Duration::from_nanos(nanos.unsigned_abs());
                write!(f, "{sign}{}", units::format_duration(duration))
            }
            Self::FileMode(mode) => {
                let letter = |(index, letter): (usize, char)| {
                    if *mode & (0o400_i64 >> index) == 0 {
                        '-'
                    } else {
                        letter
                    }
                };
                write!(
                    f,
                    "-{}",
                    String::from_iter("rwxrwxrwx".char_indices().map(letter))
                )
            }
            Self::Bytes(bytes) => write!(f, "[{}]", join_with_spaces(bytes.iter())),
            Self::List(items) => write!(
                f,
                "[{}]",
                join_with_spaces(items.iter().flat_map(|all| all.iter()))
            ),
            Self::Map { entries, .. } => {
                let entries = entries.iter().flat_map(|map| map.iter());
                let entries = entries.map(|(key, value)| format!("{key}:{value}"));
                write!(f, "map[{}]", join_with_spaces(entries))
            }
            Self::Struct(fields) => {
                write!(
                    f,
                    "{{{}}}",
                    join_with_spaces(fields.iter().map(|field| &field.value))
                )
            }
        }
    }
}

fn join_with_spaces(items: impl Iterator<Item = impl Display>) -> String {
    Vec::from_iter(items.map(|item| item.to_string())).join(" ")
}

/// An RFC 3339 time in UTC as Go prints it: `2024-01-01 00:00:00 +0000 UTC`.
pub fn go_time(rfc3339: &str) -> String {
    rfc3339.replacen('T', " ", 1).replace('Z', " +0000 UTC")
}
