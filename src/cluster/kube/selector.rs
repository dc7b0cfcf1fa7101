//! Label selectors (set-based) and field selectors, for lists and watches.
//!
//! Syntax: <https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#api> and
//! `k8s.io/apimachinery/pkg/{labels,fields}`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use memchr::memmem;
use orc_base::{Error, Result};
use serde_json::Value;

use crate::kind::ObjectKind;
use crate::names;
use crate::object::Object;

/// The maximum length of a selector.
const MAX_BYTES: usize = 64 << 10;
/// The maximum number of requirements in a selector.
const MAX_TERMS: usize = 1000;

/// The labels or annotations of a typed object.
pub type Labels = BTreeMap<String, String>;

/// The requirement on one label.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition<'a> {
    In(Cow<'a, [String]>),
    /// Also matches if the label is absent.
    NotIn(Cow<'a, [String]>),
    Exists,
    DoesNotExist,
    Greater(i64),
    Less(i64),
}

impl<'a> Condition<'a> {
    /// `None` for an unknown operator, or a comparison with something that is not a number.
    fn new(operator: &str, values: Cow<'a, [String]>) -> Option<Self> {
        Some(match operator {
            "In" => Self::In(values),
            "NotIn" => Self::NotIn(values),
            "Exists" => Self::Exists,
            "DoesNotExist" => Self::DoesNotExist,
            "Gt" => Self::Greater(values.first()?.parse().ok()?),
            "Lt" => Self::Less(values.first()?.parse().ok()?),
            _ => return None,
        })
    }

    fn matches(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|v| v.parse::<i64>().ok());
        match self {
            Self::In(values) => {
                value.is_some_and(|v| values.iter().any(|candidate| candidate == v))
            }
            Self::NotIn(values) => {
                value.is_none_or(|v| values.iter().all(|candidate| candidate != v))
            }
            Self::Exists => value.is_some(),
            Self::DoesNotExist => value.is_none(),
            Self::Greater(bound) => number().is_some_and(|n| n > *bound),
            Self::Less(bound) => number().is_some_and(|n| n < *bound),
        }
    }
}

/// Whether `value` satisfies one requirement of a label or node selector. An invalid requirement matches nothing.
pub fn holds(operator: &str, value: Option<&str>, values: &[String]) -> bool {
    Condition::new(operator, values.into()).is_some_and(|condition| condition.matches(value))
}

/// Whether the selector of a typed object matches `labels`. Does not allocate: the scheduler calls it per pod.
pub fn matches(selector: &meta::LabelSelector, labels: &Labels) -> bool {
    let mut pairs = selector.match_labels.iter().flatten();
    let mut expressions = selector.match_expressions.iter().flatten();
    pairs.all(|(key, value)| labels.get(key) == Some(value))
        && expressions.all(|expression| {
            let value = labels.get(&expression.key).map(String::as_str);
            let values = expression.values.as_deref().unwrap_or_default();
            holds(&expression.operator, value, values)
        })
}

/// Whether the selector of a typed object has no requirements, and so matches everything.
pub fn is_empty(selector: &meta::LabelSelector) -> bool {
    selector.match_labels.iter().all(BTreeMap::is_empty)
        && selector.match_expressions.iter().all(Vec::is_empty)
}

/// A conjunction of label requirements.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LabelSelector(Vec<(String, Condition<'static>)>);

impl LabelSelector {
    /// Parses `a=b,c in (d,e),!f`. Fails with `Invalid` on a syntax error.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_BYTES {
            return Err(Error::invalid(format!(
                "selector too long: {} bytes (limit {MAX_BYTES})",
                text.len()
            )));
        }
        let mut terms = Vec::new();
        for term in split(text, true) {
            if terms.len() == MAX_TERMS {
                return Err(Error::invalid(format!(
                    "a selector may have at most {MAX_TERMS} requirements"
                )));
            }
            if !term.trim().is_empty() {
                terms.push(parse_requirement(term.trim())?);
            }
        }
        Ok(Self(terms))
    }

    /// Parses `matchLabels` and `matchExpressions`. An empty selector matches everything; a missing one is
    /// `None` and matches nothing. Fails with `Invalid` for a malformed expression.
    pub fn from_json(selector: Option<&Value>) -> Result<Option<Self>> {
        let Some(Value::Object(selector)) = selector else {
            return Ok(None);
        };
        let mut terms = Vec::new();
        if let Some(Value::Object(labels)) = selector.get("matchLabels") {
            for (key, value) in labels {
                let value = value.as_str().unwrap_or_default().to_owned();
                terms.push((key.clone(), Condition::In(vec![value].into())));
            }
        }
        if let Some(Value::Array(expressions)) = selector.get("matchExpressions") {
            for expression in expressions {
                terms.push(parse_expression(expression)?);
            }
        }
        Ok(Some(Self(terms)))
    }

    /// An equality selector from a label map, as in a Service.
    pub fn from_labels(labels: &BTreeMap<&str, &str>) -> Self {
        let term = |(key, value): (&&str, &&str)| {
            let value = Condition::In(vec![(*value).to_owned()].into());
            ((*key).to_owned(), value)
        };
        Self(labels.iter().map(term).collect())
    }

    /// Parses an object's `spec.selector`.
    pub(crate) fn from_spec(object: &Object) -> Result<Option<Self>> {
        Self::from_json(object.at(&["spec", "selector"]))
    }

    /// Parses a `spec.selector` that is a plain label map.
    pub(crate) fn from_spec_map(object: &Object) -> Self {
        Self::from_labels(&object.string_map(&["spec", "selector"]))
    }

    /// Whether it has no requirements, and so matches everything.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, labels: &BTreeMap<&str, &str>) -> bool {
        self.0
            .iter()
            .all(|(key, condition)| condition.matches(labels.get(key.as_str()).copied()))
    }

    /// A substring prefilter: `false` means that the serialized object cannot match, so it need not be
    /// parsed. This works because label keys and values contain no characters that JSON escapes.
    pub fn could_match(&self, json: &[u8]) -> bool {
        self.0.iter().all(|(key, condition)| match condition {
            Condition::In(values) => {
                // With its quotes, because a value such as `kubernetes` is also a part of many keys.
                contains(json, key)
                    && values
                        .iter()
                        .any(|value| contains(json, &format!("\"{value}\"")))
            }
            Condition::Exists | Condition::Greater(_) | Condition::Less(_) => contains(json, key),
            Condition::NotIn(_) | Condition::DoesNotExist => true,
        })
    }
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (key, condition)) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            match condition {
                Condition::In(values) if values.len() == 1 => write!(f, "{key}={}", values[0])?,
                Condition::In(values) => write!(f, "{key} in ({})", values.join(","))?,
                Condition::NotIn(values) if values.len() == 1 => write!(f, "{key}!={}", values[0])?,
                Condition::NotIn(values) => write!(f, "{key} notin ({})", values.join(","))?,
                Condition::Exists => f.write_str(key)?,
                Condition::DoesNotExist => write!(f, "!{key}")?,
                Condition::Greater(bound) => write!(f, "{key}>{bound}")?,
                Condition::Less(bound) => write!(f, "{key}<{bound}")?,
            }
        }
        Ok(())
    }
}

fn contains(json: &[u8], needle: &str) -> bool {
    memmem::find(json, needle.as_bytes()).is_some()
}

/// Splits at commas. If `nested`, commas inside parentheses are skipped; otherwise those escaped with a
/// backslash are.
fn split(text: &str, nested: bool) -> Vec<&str> {
    let (mut parts, mut start, mut inside, mut escaped) = (Vec::new(), 0, false, false);
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if !nested => escaped = true,
            '(' if nested => inside = true,
            ')' if nested => inside = false,
            ',' if !inside => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

fn parse_requirement(term: &str) -> Result<(String, Condition<'static>)> {
    let invalid = |reason: String| Error::invalid(format!("unable to parse requirement: {reason}"));
    if let Some(key) = term.strip_prefix('!') {
        return Ok((checked_key(key.trim())?, Condition::DoesNotExist));
    }
    let end = term
        .find(|c: char| c.is_whitespace() || "=!<>(".contains(c))
        .unwrap_or(term.len());
    let (key, rest) = (checked_key(&term[..end])?, term[end..].trim());
    if rest.is_empty() {
        return Ok((key, Condition::Exists));
    }
    for (word, negated) in [("notin", true), ("in", false)] {
        let Some(values) = rest.strip_prefix(word) else {
            continue;
        };
        let values = values
            .trim()
            .strip_prefix('(')
            .and_then(|values| values.strip_suffix(')'))
            .ok_or_else(|| invalid(format!("found '{rest}', expected: {word} (a,b,c)")))?;
        let mut values = values
            .split(',')
            .map(|value| checked_value(value.trim()))
            .collect::<Result<Vec<_>>>()?;
        values.sort();
        values.dedup();
        return Ok((
            key,
            if negated {
                Condition::NotIn(values.into())
            } else {
                Condition::In(values.into())
            },
        ));
    }
    let number = |text: &str| {
        let text = text.trim();
        text.parse::<i64>()
            .map_err(|_| invalid(format!("values[0]: Invalid value: {text:?}: for 'Gt', 'Lt' operators, the value must be an integer")))
    };
    let single = |text: &str| checked_value(text.trim()).map(|value| Cow::from(vec![value]));
    let condition = if let Some(value) = rest.strip_prefix("!=") {
        Condition::NotIn(single(value)?)
    } else if let Some(value) = rest.strip_prefix("==").or(rest.strip_prefix('=')) {
        Condition::In(single(value)?)
    } else if let Some(value) = rest.strip_prefix('>') {
        Condition::Greater(number(value)?)
    } else if let Some(value) = rest.strip_prefix('<') {
        Condition::Less(number(value)?)
    } else {
        return Err(invalid(format!(
            "found '{rest}', expected: in, notin, =, ==, !=, gt, lt"
        )));
    };
    Ok((key, condition))
}

fn parse_expression(expression: &Value) -> Result<(String, Condition<'static>)> {
    let text = |name: &str| expression[name].as_str().unwrap_or_default();
    let key = checked_key(text("key"))?;
    let values = || match &expression["values"] {
        Value::Array(values) => values
            .iter()
            .map(|value| checked_value(value.as_str().unwrap_or_default()))
            .collect::<Result<Vec<_>>>(),
        _ => Ok(Vec::new()),
    };
    let operator = text("operator");
    let values = if matches!(operator, "In" | "NotIn") {
        values()?
    } else {
        Vec::new()
    };
    // Without values this also rejects `Gt` and `Lt`, which only node selectors have.
    let condition = Condition::new(operator, values.into()).ok_or_else(|| {
        Error::invalid(format!(
            "{operator:?} is not a valid label selector operator"
        ))
    })?;
    Ok((key, condition))
}

fn checked_key(key: &str) -> Result<String> {
    match names::qualified(key).first() {
        Some(reason) => Err(Error::invalid(format!(
            "unable to parse requirement: key: Invalid value: {key:?}: {reason}"
        ))),
        None => Ok(key.to_owned()),
    }
}

fn checked_value(value: &str) -> Result<String> {
    match names::label_value(value).first() {
        Some(reason) => Err(Error::invalid(format!(
            "unable to parse requirement: values[0]: Invalid value: {value:?}: {reason}"
        ))),
        None => Ok(value.to_owned()),
    }
}

/// A conjunction of field requirements.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FieldSelector(Vec<FieldTerm>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct FieldTerm {
    field: String,
    value: String,
    negated: bool,
}

impl FieldSelector {
    /// Parses `metadata.name=a,spec.nodeName!=b`. Fails with `Invalid` on a syntax error.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_BYTES {
            return Err(Error::invalid(format!(
                "selector too long: {} bytes (limit {MAX_BYTES})",
                text.len()
            )));
        }
        let parts = split(text, false);
        if parts.len() > MAX_TERMS {
            return Err(Error::invalid(format!(
                "a selector may have at most {MAX_TERMS} requirements"
            )));
        }
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .map(parse_field_term)
            .collect::<Result<_>>()
            .map(Self)
    }

    /// A selector that requires `field` to equal `value`.
    pub fn equal(field: &str, value: &str) -> Self {
        Self(vec![FieldTerm {
            field: field.to_owned(),
            value: value.to_owned(),
            negated: false,
        }])
    }

    /// Whether it has no requirements, and so matches everything.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails with `Invalid` if `kind` does not support selecting by one of the fields.
    pub fn check(&self, kind: &ObjectKind) -> Result<()> {
        match self.0.iter().find(|term| !kind.can_select(&term.field)) {
            Some(term) => Err(Error::invalid(format!(
                "field label not supported: {}",
                term.field
            ))),
            None => Ok(()),
        }
    }

    /// The required `metadata.name`, if any.
    pub fn name(&self) -> Option<&str> {
        let term = |term: &&FieldTerm| term.field == "metadata.name" && !term.negated;
        self.0.iter().find(term).map(|term| term.value.as_str())
    }

    /// The fields that must equal a value, with that value.
    pub fn equalities(&self) -> Vec<(String, String)> {
        let equal = self.0.iter().filter(|term| !term.negated);
        equal
            .map(|term| (term.field.clone(), term.value.clone()))
            .collect()
    }

    pub fn matches(&self, kind: &ObjectKind, object: &Object) -> bool {
        self.0.iter().all(|term| {
            let value = kind.field_value(&term.field, object);
            (value == term.value) != term.negated
        })
    }

    /// A substring prefilter like [`LabelSelector::could_match`]. It checks only `spec.nodeName`, by which
    /// every node selects its pods.
    pub fn could_match(&self, json: &[u8]) -> bool {
        let mut nodes = self.0.iter().filter(|term| term.field == "spec.nodeName");
        nodes.all(|term| term.negated || contains(json, &term.value))
    }
}

impl fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, term) in self.0.iter().enumerate() {
            let (comma, sign) = (
                if index > 0 { "," } else { "" },
                if term.negated { "!=" } else { "=" },
            );
            write!(f, "{comma}{}{sign}{}", term.field, escape(&term.value))?;
        }
        Ok(())
    }
}

fn parse_field_term(part: &str) -> Result<FieldTerm> {
    let invalid = || {
        Error::invalid(format!(
            "invalid selector: '{part}'; can't understand '{part}'"
        ))
    };
    let at = part.find('=').ok_or_else(invalid)?;
    let negated = part[..at].ends_with('!');
    let field = part[..at].trim_end_matches('!').trim();
    let value = part[at + 1..].strip_prefix('=').unwrap_or(&part[at + 1..]);
    if field.is_empty() {
        return Err(invalid());
    }
    Ok(FieldTerm {
        field: field.to_owned(),
        value: unescape(value).ok_or_else(invalid)?,
        negated,
    })
}

/// The inverse of [`unescape`], like `fields.EscapeValue` in apimachinery.
fn escape(value: &str) -> String {
    value
        .replace('\\', r"\\")
        .replace(',', r"\,")
        .replace('=', r"\=")
}

/// Removes the backslashes before `\`, `,` and `=`.
fn unescape(value: &str) -> Option<String> {
    let mut text = String::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.push(chars.next().filter(|c| "\\,=".contains(*c))?),
            '=' => return None,
            _ => text.push(c),
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn matches(selector: &str, labels: &[(&str, &str)]) -> bool {
        let labels: BTreeMap<_, _> = labels.iter().copied().collect();
        let selector = LabelSelector::parse(selector).unwrap();
        let matches = selector.matches(&labels);
        let json = json!({ "metadata": { "labels": labels } }).to_string();
        assert!(!matches || selector.could_match(json.as_bytes()));
        matches
    }

    #[test]
    fn selects_by_labels() {
        let web = [("app", "web"), ("tier", "front"), ("n", "5")];
        for (selector, expected) in [
            ("", true),
            ("app=web", true),
            ("app==web,tier=front", true),
            ("app = web , tier != front", false),
            ("app in (db, web)", true),
            ("app notin (db,web)", false),
            ("release notin (canary)", true),
            ("release!=canary", true),
            ("app", true),
            ("!app", false),
            ("!release", true),
            ("n>4", true),
            ("n < 5", false),
            ("tier in (front),release!=canary", true),
        ] {
            assert_eq!(matches(selector, &web), expected, "{selector}");
            let parsed = LabelSelector::parse(selector).unwrap();
            assert_eq!(LabelSelector::parse(&parsed.to_string()).unwrap(), parsed);
        }
        for bad in [
            "a b", "=x", "a in b", "a in (b", "a=b c", "a>x", "a!b", "-a=1", "a=_",
        ] {
            assert!(LabelSelector::parse(bad).is_err(), "{bad}");
        }
        assert!(LabelSelector::parse(&"a,".repeat(2000)).is_err());
    }

    #[test]
    fn parses_object_selectors() {
        let selector = json!({
            "matchLabels": { "app": "web" },
            "matchExpressions": [
                { "key": "tier", "operator": "In", "values": ["a", "b"] },
                { "key": "old", "operator": "DoesNotExist" },
            ],
        });
        let selector = LabelSelector::from_json(Some(&selector)).unwrap().unwrap();
        assert_eq!(selector.to_string(), "app=web,tier in (a,b),!old");
        assert_eq!(LabelSelector::from_json(None).unwrap(), None);
        let unknown_operator = json!({ "matchExpressions": [{ "key": "a", "operator": "Like" }] });
        assert!(LabelSelector::from_json(Some(&unknown_operator)).is_err());
    }

    #[test]
    fn evaluates_typed_requirements() {
        let values = ["a".to_owned(), "b".to_owned()];
        for (operator, value, expected) in [
            ("In", Some("a"), true),
            ("In", Some("c"), false),
            ("In", None, false),
            ("NotIn", Some("a"), false),
            ("NotIn", Some("c"), true),
            ("NotIn", None, true),
            ("Exists", Some("c"), true),
            ("Exists", None, false),
            ("DoesNotExist", None, true),
            ("DoesNotExist", Some("a"), false),
            ("Like", Some("a"), false),
        ] {
            assert_eq!(
                holds(operator, value, &values),
                expected,
                "{operator} {value:?}"
            );
        }
        let five = ["5".to_owned()];
        assert!(holds("Gt", Some("6"), &five) && !holds("Gt", Some("5"), &five));
        assert!(holds("Lt", Some("-1"), &five) && !holds("Lt", Some("many"), &five));
        assert!(is_empty(&meta::LabelSelector::default()));
        assert!(super::matches(
            &meta::LabelSelector::default(),
            &Labels::new()
        ));
    }

    #[test]
    fn parses_field_selectors() {
        let selector = FieldSelector::parse(r"a.b=c,d!=e,f==g\,h").unwrap();
        assert_eq!(selector.to_string(), r"a.b=c,d!=e,f=g\,h");
        for bad in ["a", "=b", "a=b=c", r"a=\x"] {
            assert!(FieldSelector::parse(bad).is_err(), "{bad}");
        }
        let named = FieldSelector::parse("metadata.name=x").unwrap();
        assert_eq!(named.name(), Some("x"));
    }

    #[test]
    fn field_selector_values_are_escaped() {
        let selector = FieldSelector::equal("metadata.name", r"=a,b\c");
        assert_eq!(selector.to_string(), r"metadata.name=\=a\,b\\c");
        assert_eq!(
            FieldSelector::parse(&selector.to_string()).unwrap(),
            selector
        );
    }
}
