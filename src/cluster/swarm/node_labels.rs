//! Swarm's node labels are free text. A key or value that Kubernetes would reject is stored as its hash, and an
//! annotation has the text.

use std::collections::BTreeMap;

use orc_kube::annotation::{Key, or_warn};
use orc_kube::{Object, names};
use serde_json::{Map, Value, json};

use crate::id;

/// A JSON object of the labels that are stored hashed.
const TEXT: Key<Labels> = Key::json("orc.dev/label-text");

type Labels = BTreeMap<String, String>;

pub fn encode(key: &str, value: &str) -> (String, String) {
    let or_hash = |text: &str, errors: Vec<String>| {
        if errors.is_empty() {
            text.to_owned()
        } else {
            format!("text-{:016x}", id::hash(text))
        }
    };
    (
        or_hash(key, names::qualified(key)),
        or_hash(value, names::label_value(value)),
    )
}

pub fn read(node: &Object) -> Labels {
    let texts = or_warn(TEXT.get(node)).unwrap_or_default();
    let mut texts = BTreeMap::from_iter(
        texts
            .into_iter()
            .map(|label| (encode(&label.0, &label.1), label)),
    );
    let stored = node
        .labels()
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    stored
        .map(|label| texts.remove(&label).unwrap_or(label))
        .collect()
}

/// The merge patch that replaces the `old` labels of a Node.
pub fn patch(old: &Labels, new: &Labels) -> Value {
    let mut labels = Map::from_iter(old.keys().map(|key| (encode(key, "").0, Value::Null)));
    let mut texts = BTreeMap::new();
    for (key, value) in new {
        let stored = encode(key, value);
        texts.extend(((&stored.0, &stored.1) != (key, value)).then_some((key, value)));
        labels.insert(stored.0, stored.1.into());
    }
    let texts = (!texts.is_empty()).then(|| json!(texts).to_string());
    json!({ "metadata": { "labels": labels, "annotations": { TEXT: texts } } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_stored_form_and_ignores_outdated_text() {
        let text = r#"{"_x":"1","disk":"/mnt/ssd","room":"a b"}"#;
        let labels = json!({ "text-09534e07b5e0b3c2": "1", "disk": "text-24b981b06c06b6e2", "room": "relabelled" });
        let node = Object::from_value(
            json!({ "metadata": { "labels": labels, "annotations": { "orc.dev/label-text": text } } }),
        );
        assert_eq!(
            json!(read(&node.unwrap())),
            json!({ "_x": "1", "disk": "/mnt/ssd", "room": "relabelled" })
        );
    }
}
