//! The form that an object has in Kubernetes' Go types, which is the one that field managers own.
//!
//! A struct that is no pointer always exists there, so nobody adds or removes it. Most zero values do not exist.

use std::collections::BTreeSet;

use orc_kube::messages::{Cardinality, Field, Message, Type, known_message, message_of_kind};
use orc_kube::rules::is_omitted;
use orc_kube::{Object, ObjectKind};
use serde_json::{Map, Value};

/// Of a custom object, only the metadata has a Go type.
pub(crate) fn convert(kind: &ObjectKind, object: &mut Map<String, Value>) {
    if kind.custom {
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            convert_struct(known_message("meta.v1.ObjectMeta"), metadata);
        }
    } else if let Ok(message) = message_of_kind(&kind.api_version(), kind.kind) {
        convert_struct(message, object);
    }
}

/// Each top-level field keeps its stored form unless it has changed in Go's, so that an added empty struct is no write.
pub(crate) fn keep_equivalent(kind: &ObjectKind, new: &mut Object, old: &Object) {
    let names = BTreeSet::from_iter(old.as_map().keys().chain(new.as_map().keys()).cloned());
    for name in names.iter().filter(|name| *name != "metadata") {
        let form = |value: Option<&Value>| {
            let mut part = Map::from_iter(value.map(|value| (name.clone(), value.clone())));
            convert(kind, &mut part);
            part
        };
        let (value, stored) = (new.at(&[name]), old.at(&[name]));
        if value != stored && form(value) == form(stored) {
            let fields = new.as_map_mut();
            fields.remove(name);
            fields.extend(stored.map(|stored| (name.clone(), stored.clone())));
        }
    }
}

fn convert_struct(message: &Message, map: &mut Map<String, Value>) {
    for field in message.fields.values() {
        let Some(name) = field.name else {
            if let Type::Message(inlined) = field.value {
                convert_struct(known_message(inlined), map);
            }
            continue;
        };
        if map.get(name).is_none_or(|value| is_omitted(field, value)) {
            if field.always_present {
                map.insert(name.to_owned(), zero_value(field));
            } else {
                map.remove(name);
            }
        }
        // A JSON schema has its own encoding, and is replaced as a whole.
        if let Type::Message(inner) = field.value
            && !inner.contains("JSONSchemaProps")
            && let Some(value) = map.get_mut(name)
        {
            let convert = |value: &mut Value| {
                if let Value::Object(map) = value {
                    convert_struct(known_message(inner), map);
                }
            };
            match (field.cardinality, value) {
                (Cardinality::List, Value::Array(items)) => items.iter_mut().for_each(convert),
                (Cardinality::Map, Value::Object(map)) => map.values_mut().for_each(convert),
                (_, value) => convert(value),
            }
        }
    }
}

fn zero_value(field: &Field) -> Value {
    match field.value {
        _ if field.pointer || field.cardinality != Cardinality::Single => Value::Null,
        Type::Text => "".into(),
        Type::Integer | Type::Double | Type::IntOrString => 0.into(),
        Type::Boolean => false.into(),
        Type::Quantity => "0".into(),
        Type::Message(_) => Map::new().into(),
        Type::Bytes | Type::Time | Type::MicroTime | Type::Raw | Type::StringList => Value::Null,
    }
}
