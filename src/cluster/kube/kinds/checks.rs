//! Validation helpers shared by many kinds.

use serde_json::Value;

use crate::field::{Causes, Path};
use crate::meta;
use crate::names;
use crate::object::Object;
use crate::selector::LabelSelector;

pub(crate) fn validate_non_negative(value: &Value, path: &Path, causes: &mut Causes) {
    if let Some(number) = value.as_i64().filter(|number| *number < 0) {
        causes.invalid(path, number, "must be greater than or equal to 0");
    }
}

/// Checks that the field, if set, is one of `supported`.
pub(crate) fn one_of(value: &Value, supported: &[&str], path: &Path, causes: &mut Causes) {
    if let Some(text) = value.as_str().filter(|text| !supported.contains(text)) {
        causes.unsupported(path, text, supported);
    }
}

pub(crate) fn validate_port(number: i64, path: &Path, causes: &mut Causes) {
    if !(1..=65_535).contains(&number) {
        causes.invalid(path, number, "must be between 1 and 65535, inclusive");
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
    meta::validate_labels(
        object.at(&["spec", "selector", "matchLabels"]),
        &path.child("matchLabels"),
        causes,
    );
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

/// Checks for a non-negative integer or a percentage of at most 100.
pub(crate) fn validate_int_or_percent(value: Option<&Value>, path: &Path, causes: &mut Causes) {
    match value {
        Some(Value::Number(number)) if number.as_i64().is_some_and(|number| number < 0) => {
            causes.invalid(path, number.clone(), "must be greater than or equal to 0");
        }
        Some(Value::String(text)) => {
            let percent = text
                .strip_suffix('%')
                .and_then(|number| number.parse::<u32>().ok());
            match percent {
                None => causes.invalid(
                    path,
                    text.as_str(),
                    "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')",
                ),
                Some(percent) if percent > 100 => {
                    causes.invalid(path, text.as_str(), "must not be greater than 100%");
                }
                Some(_) => {}
            }
        }
        _ => {}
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

/// Checks for a valid port number or port name.
pub(crate) fn validate_port_num_or_name(value: &Value, path: &Path, causes: &mut Causes) {
    match value {
        Value::Number(number) => validate_port(number.as_i64().unwrap_or_default(), path, causes),
        Value::String(name) => {
            causes.check(path, name, names::port_name(name));
        }
        _ => causes.required(path, ""),
    }
}

/// Checks an optional label selector.
pub(crate) fn validate_label_selector(selector: &Value, path: &Path, causes: &mut Causes) {
    meta::validate_labels(
        selector.get("matchLabels"),
        &path.child("matchLabels"),
        causes,
    );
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
