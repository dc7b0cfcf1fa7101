//! The Go types of Kubernetes' objects, as protobuf messages. The table is parsed once from `messages.txt`, which `tools/kube-tables` generates.
//!
//! Each line is one message: its name, then `number:name:type` for each field. The types are `s` (string),
//! `i` (integer), `b` (bool), `f` (double), `bytes`, `@name` (another message), and those in `scalar`. `[t]`
//! is a list and `{t}` a map with string keys. `t?` is a pointer in Kubernetes' Go types, so an explicit zero
//! is kept. `t!` is in the JSON even if it has its zero value. The name `+` marks a message whose fields are inlined into its parent in JSON.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use orc_base::{Error, Result};

static TABLE: LazyLock<HashMap<&'static str, Message>> = LazyLock::new(parse_messages);

/// Looks up a message by name, such as `core.v1.Pod`.
pub fn message(name: &str) -> Option<&'static Message> {
    TABLE.get(name)
}

/// The names of all messages.
pub fn names() -> impl Iterator<Item = &'static str> {
    TABLE.keys().copied()
}

/// Looks up a message that a field refers to.
pub fn known_message(name: &str) -> &'static Message {
    message(name).expect("a test checks that every referenced message exists")
}

/// Finds `apps.v1.Deployment` for `apps/v1` and `Deployment`. Kinds such as `DeleteOptions` and `Status` belong to
/// every group.
pub fn message_of_kind(api_version: &str, kind: &str) -> Result<&'static Message> {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let group = group.split('.').next().unwrap_or_default();
    let found = message(&format!("{group}.{version}.{kind}"))
        .or_else(|| message(&format!("meta.v1.{kind}")));
    found.ok_or_else(|| {
        Error::unsupported(format!(
            "protobuf is not supported for apiVersion {api_version:?}, kind {kind:?}: use JSON"
        ))
    })
}

/// The fields of a message, by number.
#[derive(Debug)]
pub struct Message {
    pub fields: BTreeMap<u32, Field>,
}

#[derive(Debug)]
pub struct Field {
    /// The JSON name, or `None` if the field is inlined.
    pub name: Option<&'static str>,
    pub cardinality: Cardinality,
    pub value: Type,
    /// Whether the Go field is a pointer, in which case a zero value is kept.
    pub pointer: bool,
    /// Whether Go's JSON has the field even if it was never set.
    pub always_present: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cardinality {
    Single,
    List,
    Map,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Text,
    Integer,
    Boolean,
    Double,
    Bytes,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    /// Embedded JSON.
    Raw,
    /// A message that only wraps a list of strings.
    StringList,
    Message(&'static str),
}

fn parse_messages() -> HashMap<&'static str, Message> {
    let lines = include_str!("messages.txt").lines();
    lines
        .map(|line| {
            let mut words = line.split(' ');
            let name = words.next().expect("each line starts with a message name");
            let fields = words.map(parse_field).collect();
            (name, Message { fields })
        })
        .collect()
}

fn parse_field(text: &'static str) -> (u32, Field) {
    let mut parts = text.splitn(3, ':');
    let mut part = || parts.next().expect("a field has the form number:name:type");
    let number = part().parse().expect("parse the field number");
    let name = Some(part()).filter(|name| *name != "+");
    let typ = part();
    let always_present = typ.ends_with('!');
    let typ = typ.trim_end_matches('!');
    let pointer = typ.ends_with('?');
    let typ = typ.trim_end_matches('?');
    let inside = |open, close| typ.strip_prefix(open)?.strip_suffix(close);
    let (cardinality, typ) = match (inside('[', ']'), inside('{', '}')) {
        (Some(inner), _) => (Cardinality::List, inner),
        (_, Some(inner)) => (Cardinality::Map, inner),
        _ => (Cardinality::Single, typ),
    };
    let value = parse_type(typ);
    let field = Field {
        name,
        cardinality,
        value,
        pointer,
        always_present,
    };
    (number, field)
}

fn parse_type(text: &'static str) -> Type {
    match text {
        "s" => Type::Text,
        "i" => Type::Integer,
        "b" => Type::Boolean,
        "f" => Type::Double,
        "bytes" => Type::Bytes,
        "time" => Type::Time,
        "micro" => Type::MicroTime,
        "quantity" => Type::Quantity,
        "intstr" => Type::IntOrString,
        "raw" => Type::Raw,

        "items" => Type::StringList,
        _ => Type::Message(text.strip_prefix('@').expect("unknown field type")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_referenced_message_exists() {
        for (name, found) in parse_messages() {
            for field in found.fields.values() {
                if let Type::Message(inner) = field.value {
                    assert!(
                        message(inner).is_some(),
                        "{name} refers to the missing message {inner}"
                    );
                }
                assert!(field.name.is_some() || matches!(field.value, Type::Message(_)));
            }
        }
    }

    #[test]
    fn field_names_are_unique() {
        for (name, found) in parse_messages() {
            let mut names: Vec<_> = found.fields.values().filter_map(|f| f.name).collect();
            names.sort_unstable();
            let all = names.len();
            names.dedup();
            assert_eq!(names.len(), all, "{name}");
        }
    }

    #[test]
    fn reads_lists_maps_and_pointers() {
        let spec = &message("core.v1.PodSpec").unwrap().fields;
        assert_eq!(spec[&2].name, Some("containers"));
        assert_eq!(spec[&2].cardinality, Cardinality::List);
        assert_eq!(spec[&2].value, Type::Message("core.v1.Container"));
        assert_eq!(spec[&7].cardinality, Cardinality::Map);
        assert!(spec[&4].pointer && !spec[&11].pointer);
        assert!(spec[&2].always_present && !spec[&7].always_present);
        assert_eq!(message("core.v1.Volume").unwrap().fields[&2].name, None);
    }
}
