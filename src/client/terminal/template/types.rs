//! Decodes the API's JSON into the Go structs of `types.txt`: a member that is absent or `null`
//! becomes the zero value of its type.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use crate::template::value::{Field, Value, ZERO_TIME};

/// The list of fields of each struct.
static STRUCTS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let lines = include_str!("types.txt").lines();
    lines
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once(':'))
        .collect()
});

pub(super) fn decode(go_type: &'static str, json: &Json) -> Value {
    if let Some(target) = go_type.strip_prefix('*') {
        return if json.is_null() {
            Value::NIL
        } else {
            decode(target, json)
        };
    }
    if let Some(element) = go_type.strip_prefix("[]") {
        let items = |items: &Vec<Json>| items.iter().map(|item| decode(element, item)).collect();
        return Value::List(json.as_array().map(items));
    }
    if let Some((kind, element)) = go_type.split_once(':') {
        let entry = |(key, json): (&String, &Json)| (key.clone(), decode(element, json));
        let members = json.as_object();
        return Value::Map {
            entries: members.map(|members| Rc::new(members.iter().map(entry).collect())),
            zero: Some(Rc::new(decode(element, &Json::Null))),
            has_ports: kind == "ports",
        };
    }
    match (go_type, json) {
        ("string", Json::Null) => Value::text(""),
        ("number", Json::Null) => Value::int(0),
        ("bool", Json::Null) => Value::bool(false),
        ("time", _) => {
            let time = json.as_str().filter(|time| !time.is_empty());
            Value::Time(time.unwrap_or(ZERO_TIME).into())
        }
        ("duration", _) => Value::Duration(json.as_i64().unwrap_or(0)),
        ("mode", _) => Value::FileMode(json.as_i64().unwrap_or(0)),
        ("bytes", _) => {
            let bytes = STANDARD.decode(json.as_str().unwrap_or_default());
            Value::Bytes(bytes.unwrap_or_default().into())
        }
        _ => match STRUCTS.get(go_type).copied() {
            Some(fields) => Value::Struct(
                declarations(fields)
                    .map(|declaration| field(declaration, json))
                    .collect(),
            ),
            None => Value::from_json(json),
        },
    }
}

fn declarations(fields: &'static str) -> impl Iterator<Item = &'static str> {
    fields.split_terminator(',').map(str::trim)
}

fn field(declaration: &'static str, parent: &Json) -> Field {
    let Some((name, go_type)) = declaration.split_once(' ') else {
        let go_type = declaration.trim_start_matches('+');
        return Field {
            name: go_type.rsplit('.').next().unwrap_or(go_type),
            key: None,
            is_embedded: true,
            value: decode(go_type, parent),
        };
    };
    let (omit_empty, name) = (name.ends_with('?'), name.trim_end_matches('?'));
    let (name, key) = name.split_once('=').unwrap_or((name, name));
    let value = decode(go_type, &parent[key]);
    let is_empty = if go_type.starts_with('*') {
        parent[key].is_null()
    } else {
        !value.is_true()
    };
    Field {
        name,
        key: (!(omit_empty && is_empty)).then_some(key),
        is_embedded: false,
        value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_defined() {
        let basic = [
            "string", "number", "bool", "time", "duration", "mode", "bytes", "any",
        ];
        for declaration in STRUCTS.values().copied().flat_map(declarations) {
            let name = declaration
                .rsplit([' ', '+', '*', ']', ':'])
                .next()
                .unwrap();
            assert!(
                basic.contains(&name) || STRUCTS.contains_key(name),
                "{declaration}"
            );
        }
    }
}
