//! Visits the parts of an object together with their Go types.

use serde_json::{Map, Value};

use crate::field::Path;
use crate::messages::{Cardinality, Field, Type, message};
use crate::{Object, ObjectKind};

type Visitor<'a> = &'a mut dyn FnMut(&str, &mut Value, &Path);

/// Whether the rules cover a top-level field. For most kinds, that is only `spec`.
pub fn is_content(key: &str) -> bool {
    !matches!(key, "apiVersion" | "kind" | "metadata" | "status")
}

/// The top-level fields that the rules cover.
pub fn content(object: &Object) -> Value {
    let fields = object.as_map().iter().filter(|(key, _)| is_content(key));
    fields
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// Visits an object's [`content`], parents first, and returns it.
pub fn visit_content(kind: &ObjectKind, object: &Object, visitor: Visitor<'_>) -> Value {
    let mut root = content(object);
    visit(kind, &mut root, visitor);
    root
}

pub(super) fn visit(kind: &ObjectKind, root: &mut Value, visit: Visitor<'_>) {
    let group = kind
        .group
        .split('.')
        .find(|part| !part.is_empty())
        .unwrap_or("core");
    walk(
        &format!("{group}.{}.{}", kind.version, kind.kind),
        root,
        &Path::new(""),
        visit,
    );
}

fn walk(name: &str, value: &mut Value, path: &Path, visit: Visitor<'_>) {
    visit(name, value, path);
    for field in message(name)
        .into_iter()
        .flat_map(|message| message.fields.values())
    {
        if let Type::Message(inner) = field.value
            && field.cardinality != Cardinality::Map
        {
            descend(value, field.name.as_slice(), path, &mut |value, path| {
                walk(inner, value, path, visit);
            });
        }
    }
}

/// Calls `each` for the objects at `fields`, through any lists.
pub fn descend(
    value: &mut Value,
    fields: &[&str],
    path: &Path,
    each: &mut dyn FnMut(&mut Value, &Path),
) {
    match (value, fields) {
        (Value::Array(items), _) => {
            for (index, item) in items.iter_mut().enumerate() {
                // Go reads null as a struct of zero values.
                if item.is_null() {
                    *item = Value::Object(Map::new());
                }
                descend(item, fields, &path.index(index), each);
            }
        }
        (value @ Value::Object(_), []) => each(value, path),
        (Value::Object(map), [field, rest @ ..]) => map
            .get_mut(*field)
            .into_iter()
            .for_each(|value| descend(value, rest, &path.child(field), each)),
        _ => {}
    }
}

/// Removes the fields of a value of the type `name` that Go would omit.
pub fn drop_zero_values(name: &str, value: &mut Value) {
    if let (Some(message), Some(map)) = (message(name), value.as_object_mut()) {
        map.retain(|key, value| {
            let mut fields = message.fields.values();
            !fields.any(|field| field.name == Some(key) && is_omitted(field, value))
        });
    }
}

/// Whether this is the zero value of a field, which means the same as its absence.
pub fn is_omitted(field: &Field, value: &Value) -> bool {
    match (field.cardinality, field.value) {
        _ if value.is_null() => true,
        (Cardinality::List, _) => value.as_array().is_some_and(Vec::is_empty),
        (Cardinality::Map, _) => value.as_object().is_some_and(serde_json::Map::is_empty),
        (_, Type::Bytes | Type::Text | Type::Integer | Type::Boolean) => {
            !field.pointer && (value == "" || value == 0 || value == false)
        }
        _ => false,
    }
}
