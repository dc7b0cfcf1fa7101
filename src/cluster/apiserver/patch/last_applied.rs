//! The change from kubectl's client-side apply to its server-side apply, and back.

use orc_kube::Object;
use orc_kube::schema::Shape;
use serde_json::Value;

use crate::patch::fields::FieldSet;
use crate::patch::typed;

/// The field manager of `kubectl apply --server-side`.
pub(crate) const KUBECTL: &str = "kubectl";
const ANNOTATION: &[&str] = &[
    "metadata",
    "annotations",
    "kubectl.kubernetes.io/last-applied-configuration",
];
/// The limit for all annotations of an object.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

/// The fields that a client-side apply set and that nobody has changed since. kubectl takes them without force.
pub(crate) fn unchanged_fields(shape: &Shape, live: &Value) -> FieldSet {
    let annotation = ANNOTATION.iter().fold(live, |value, name| &value[name]);
    let applied = annotation
        .as_str()
        .and_then(|text| text.parse::<Value>().ok());
    let Some(applied) = applied.filter(|applied| applied["apiVersion"] == live["apiVersion"])
    else {
        return FieldSet::default();
    };
    let difference = typed::compare(shape, &applied, live);
    typed::fields(shape, &applied)
        .difference(&difference.changed)
        .difference(&difference.removed)
}

/// If the object has the annotation, sets it to `config`, so that a client-side apply can follow.
pub(crate) fn refresh(object: &mut Object, config: &Value) {
    if object.text(ANNOTATION).is_empty() {
        return;
    }
    let mut config = config.clone();
    if let Some(Value::Object(annotations)) = config.pointer_mut("/metadata/annotations") {
        annotations.remove(ANNOTATION[2]);
    }
    // As Go writes JSON.
    let mut text = format!("{config}\n");
    for letter in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
    }
    object.set(ANNOTATION, text);
    let sizes = object
        .annotations()
        .into_iter()
        .map(|(key, value)| key.len() + value.len());
    if sizes.sum::<usize>() > MAX_ANNOTATION_BYTES {
        object.remove(ANNOTATION);
    }
}
