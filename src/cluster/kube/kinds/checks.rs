//! Validation helpers shared by many kinds.

use serde_json::Value;

use crate::field::{Causes, Path};
use crate::object::Object;
use crate::selector::LabelSelector;

/// Checks that the field, if set, is one of `supported`.
pub(crate) fn one_of(value: &Value, supported: &[&str], path: &Path, causes: &mut Causes) {
    if let Some(text) = value.as_str().filter(|text| !supported.contains(text)) {
        causes.unsupported(path, text, supported);
    }
}

/// Checks that an update leaves the field at `path` unchanged.
pub(crate) fn immutable(new: &Object, old: &Object, path: &[&str], causes: &mut Causes) {
    let (value, old_value) = (new.at(path), old.at(path));
    if value.filter(|value| !value.is_null()) != old_value.filter(|value| !value.is_null()) {
        let field = Path::new(&path.join("."));
        causes.invalid(
            &field,
            value.cloned().unwrap_or_default(),
            "field is immutable",
        );
    }
}

/// Checks that `spec.selector` is valid, is not empty and matches the pod template's labels.
pub(crate) fn validate_workload_selector(object: &Object, causes: &mut Causes) {
    let path = Path::new("spec").child("selector");
    let given = object.at(&["spec", "selector"]);
    let parsed = match LabelSelector::from_json(given) {
        Ok(parsed) => parsed,
        Err(error) => {
            let value = given.cloned().unwrap_or_default();
            return causes.invalid(&path, value, &error.to_string());
        }
    };
    let Some(selector) = parsed else {
        return causes.required(&path, "");
    };
    if selector.is_empty() {
        let message = "empty selector is invalid for deployment";
        return causes.invalid(&path, given.cloned().unwrap_or_default(), message);
    }
    validate_template_labels(object, &selector, causes);
}

/// Checks that the selector matches the pod template's labels.
pub(crate) fn validate_template_labels(
    object: &Object,
    selector: &LabelSelector,
    causes: &mut Causes,
) {
    let labels = object.string_map(&["spec", "template", "metadata", "labels"]);
    if !selector.matches(&labels) {
        let path = Path::new("spec")
            .child("template")
            .child("metadata")
            .child("labels");
        let value = object.at(&["spec", "template", "metadata", "labels"]);
        let message = "`selector` does not match template `labels`";
        causes.invalid(&path, value.cloned().unwrap_or(Value::Null), message);
    }
}

pub(crate) fn validate_ip(text: &str, path: &Path, causes: &mut Causes) {
    if text.parse::<std::net::IpAddr>().is_err() {
        causes.invalid(
            path,
            text,
            "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)",
        );
    }
}

/// Checks an optional label selector.
pub(crate) fn validate_label_selector(selector: &Value, path: &Path, causes: &mut Causes) {
    if let Err(error) = LabelSelector::from_json(Some(selector)) {
        causes.invalid(path, selector.clone(), &error.to_string());
    }
}

/// Checks that these string fields are not empty.
pub(crate) fn required(value: &Value, fields: &[&str], path: &Path, causes: &mut Causes) {
    for field in fields {
        if value[field].as_str().is_none_or(str::is_empty) {
            causes.required(&path.child(field), "");
        }
    }
}
