//! Field validation errors, worded as in `k8s.io/apimachinery/pkg/util/validation/field`.

use std::fmt;

use serde_json::{Value, json};

/// The maximum number of errors reported for one object.
const MAX_CAUSES: usize = 100;
/// Longer values are truncated in error messages.
const MAX_VALUE_CHARS: usize = 1000;

/// A field path, such as `spec.containers[0].image`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    /// The path of a top-level field.
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// Appends `.name`.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        match self.0.as_str() {
            "" => Self(name.to_owned()),
            parent => Self(format!("{parent}.{name}")),
        }
    }

    /// Appends a list index.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    /// Appends a map key.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        Self(format!("{}[{key}]", self.0))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One field error, corresponding to a `StatusCause`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// Machine-readable, such as `FieldValueRequired`.
    pub reason: &'static str,
    /// The field's path.
    pub field: String,
    /// Human-readable, such as `Required value`.
    pub message: String,
}

/// The possible values of [`Cause::reason`].
const REASONS: [&str; 13] = [
    "FieldValueInvalid",
    "FieldValueTypeInvalid",
    "FieldValueRequired",
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueNotFound",
    "FieldValueNotSupported",
    "FieldValueTooLong",
    "FieldValueTooMany",
    "FieldManagerConflict",
    "NamespaceTerminating",
    "DisruptionBudget",
    "ResourceVersionTooLarge",
];

impl Cause {
    /// Parses an entry of `details.causes`.
    pub fn from_json(cause: &Value) -> Self {
        let text = |key: &str| cause[key].as_str().unwrap_or_default().to_owned();
        let known = REASONS
            .into_iter()
            .find(|reason| cause["reason"] == *reason);
        Self {
            reason: known.unwrap_or(REASONS[0]),
            field: text("field"),
            message: text("message"),
        }
    }

    /// Serializes as an entry of `details.causes`.
    pub fn to_json(&self) -> Value {
        let mut cause = json!({ "reason": self.reason, "message": self.message });
        if !self.field.is_empty() {
            cause["field"] = self.field.as_str().into();
        }
        cause
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.message)
    }
}

/// Collects the field errors of an object, like Go's `field.ErrorList`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Causes(Vec<Cause>);

impl Causes {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an error has one of these reasons.
    pub fn has_reason(&self, reasons: &[&str]) -> bool {
        self.0.iter().any(|cause| reasons.contains(&cause.reason))
    }

    /// The errors in the order they were found.
    pub fn into_list(self) -> Vec<Cause> {
        self.0
    }

    /// Adds the errors of an object that is embedded at `path`.
    pub fn nest(&mut self, path: &Path, inner: Self) {
        for cause in inner.0 {
            let path = if cause.field.is_empty() {
                path.clone()
            } else {
                path.child(&cause.field)
            };
            self.push(cause.reason, &path, cause.message);
        }
    }

    /// Drops the errors that are also in `known`.
    pub fn remove_known(&mut self, known: &Self) {
        self.0.retain(|cause| !known.0.contains(cause));
    }

    fn push(&mut self, reason: &'static str, path: &Path, message: String) {
        if self.0.len() < MAX_CAUSES {
            self.0.push(Cause {
                reason,
                field: path.to_string(),
                message,
            });
        }
    }

    /// Reports a missing field. `explanation` may be empty.
    pub fn required(&mut self, path: &Path, explanation: &str) {
        let explanation = detail_suffix(explanation);
        self.push(
            "FieldValueRequired",
            path,
            format!("Required value{explanation}"),
        );
    }

    /// Reports an invalid value.
    pub fn invalid(&mut self, path: &Path, value: impl Into<Value>, explanation: &str) {
        let (value, explanation) = (format_value(&value.into()), detail_suffix(explanation));
        self.push(
            "FieldValueInvalid",
            path,
            format!("Invalid value: {value}{explanation}"),
        );
    }

    /// Reports an invalid object or list, without quoting it.
    pub fn invalid_structure(&mut self, path: &Path, explanation: &str) {
        self.push(
            "FieldValueInvalid",
            path,
            format!("Invalid value: {explanation}"),
        );
    }

    /// Reports a value of the wrong type or format.
    pub fn wrong_type(&mut self, path: &Path, value: impl Into<Value>, explanation: &str) {
        let value = format_value(&value.into());
        self.push(
            "FieldValueTypeInvalid",
            path,
            format!("Invalid value: {value}: {explanation}"),
        );
    }

    /// Adds one [`Causes::invalid`] error for each of `reasons`, as returned by the functions in
    /// [`crate::names`].
    pub fn check(&mut self, path: &Path, value: &str, reasons: Vec<String>) {
        for explanation in reasons {
            self.invalid(path, value, &explanation);
        }
    }

    /// Reports a value that is not among `supported`.
    pub fn unsupported(&mut self, path: &Path, value: &str, supported: &[&str]) {
        let supported: Vec<_> = supported
            .iter()
            .map(|option| format!("{option:?}"))
            .collect();
        let (value, supported) = (format_value(&value.into()), supported.join(", "));
        self.push(
            "FieldValueNotSupported",
            path,
            format!("Unsupported value: {value}: supported values: {supported}"),
        );
    }

    /// Reports a field that may not be set or changed.
    pub fn forbidden(&mut self, path: &Path, explanation: &str) {
        let explanation = detail_suffix(explanation);
        self.push(
            "FieldValueForbidden",
            path,
            format!("Forbidden{explanation}"),
        );
    }

    /// Reports a duplicate value.
    pub fn duplicate(&mut self, path: &Path, value: impl Into<Value>) {
        let value = format_value(&value.into());
        self.push(
            "FieldValueDuplicate",
            path,
            format!("Duplicate value: {value}"),
        );
    }

    /// Reports a reference to something that does not exist.
    pub fn not_found(&mut self, path: &Path, value: impl Into<Value>) {
        let value = format_value(&value.into());
        self.push("FieldValueNotFound", path, format!("Not found: {value}"));
    }

    /// Reports a string that is longer than `max` bytes.
    pub fn too_long(&mut self, path: &Path, max: usize) {
        self.push(
            "FieldValueTooLong",
            path,
            format!("Too long: may not be more than {max} bytes"),
        );
    }

    /// Reports a list with more than `max` items.
    pub fn too_many(&mut self, path: &Path, count: usize, max: usize) {
        self.push(
            "FieldValueTooMany",
            path,
            format!("Too many: {count}: must have at most {max} items"),
        );
    }
}

fn detail_suffix(explanation: &str) -> String {
    match explanation {
        "" => String::new(),
        _ => format!(": {explanation}"),
    }
}

fn format_value(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_kubernetes() {
        let mut causes = Causes::default();
        let containers = Path::new("spec").child("containers");
        causes.required(&containers.index(0).child("image"), "");
        causes.invalid(&Path::new("metadata").child("name"), "A", "must be small");
        causes.unsupported(
            &Path::new("spec").child("restartPolicy"),
            "No",
            &["Always", "Never"],
        );
        causes.invalid(&Path::new("spec").child("replicas"), -1, "must be positive");
        causes.duplicate(&containers.key("a b"), "x");
        let text: Vec<_> = causes.into_list().iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "spec.containers[0].image: Required value",
                "metadata.name: Invalid value: \"A\": must be small",
                "spec.restartPolicy: Unsupported value: \"No\": supported values: \"Always\", \"Never\"",
                "spec.replicas: Invalid value: -1: must be positive",
                "spec.containers[a b]: Duplicate value: \"x\"",
            ]
        );
    }

    #[test]
    fn parses_the_cause_of_a_too_large_resource_version() {
        let cause =
            json!({ "reason": "ResourceVersionTooLarge", "message": "Too large resource version" });
        assert_eq!(Cause::from_json(&cause).to_json(), cause);
    }
}
