//! Edits a canonical Compose file in its JSON form.

use serde_json::Value;

/// The items of a list in a Compose document.
pub fn items_mut<'v>(
    parent: &'v mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'v mut Value> + use<'v> {
    parent
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

pub fn members_mut<'v>(
    parent: &'v mut Value,
    pointer: &str,
) -> impl Iterator<Item = (&'v String, &'v mut Value)> + use<'v> {
    parent
        .pointer_mut(pointer)
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten()
}

/// Returns whether any of the keys was present.
pub fn remove(parent: &mut Value, keys: &[&str]) -> bool {
    parent
        .as_object_mut()
        .is_some_and(|members| keys.iter().filter_map(|key| members.remove(*key)).count() > 0)
}
