//! A YAML tree with source positions.
//!
//! Every stage between parsing and the typed model works on these trees, so that errors can start with
//! `compose.yaml:12:7: services.web.ports[0]: …`. Maps are sorted by key, which makes all later stages and
//! their output deterministic.

use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::sync::Arc;

use orc_base::Error;

use crate::load::remote::Origin;
use crate::yaml::source::Source;

/// A position in a source file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Span {
    /// `None` for values that come from no file (the command line, defaults).
    pub(crate) file: Option<Arc<Source>>,
    /// 1-based.
    pub(crate) line: u32,
    /// 1-based.
    pub(crate) column: u32,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => write!(f, "{}:{}:{}", file.name(), self.line, self.column),
            None => f.write_str("compose"),
        }
    }
}

impl Span {
    pub(crate) fn file_name(&self) -> Option<&str> {
        self.file.as_deref().map(Source::name)
    }

    /// The remote origin of the file. `None` for a local file.
    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.file.as_deref().and_then(Source::origin)
    }

    /// The source line with carets under the token. Empty if the span has no file.
    pub(crate) fn excerpt(&self) -> String {
        match &self.file {
            Some(file) => file.excerpt(self.line, self.column),
            None => String::new(),
        }
    }
}

/// How a node is merged, as selected by its YAML tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum MergeMode {
    /// Merge according to the Compose specification.
    #[default]
    Merge,
    /// `!reset`: remove the existing value.
    Reset,
    /// `!override`: replace the existing value.
    Override,
    /// Not set by a tag: an error was recorded for this value, and later stages skip it.
    Invalid,
}

/// A value and its source position.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Node {
    pub(crate) value: Value,
    pub(crate) span: Span,
    pub(crate) merge_mode: MergeMode,
}

/// The types of the YAML core schema.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) enum Value {
    #[default]
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(String),
    List(Vec<Node>),
    Map(Map),
}

/// A mapping that keeps the position of each key. Clones are copy-on-write. Entries are boxed because most
/// maps are small, and a B-tree node has room for eleven.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Map(Arc<BTreeMap<String, Box<Entry>>>);

/// A value and the position of its key.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) key: Span,
    pub(crate) node: Node,
}

impl Node {
    pub(crate) fn new(value: impl Into<Value>, span: &Span) -> Self {
        Self {
            value: value.into(),
            span: span.clone(),
            merge_mode: MergeMode::Merge,
        }
    }

    /// Replaces the value, keeping the span and the merge mode.
    pub(crate) fn with_value(self, value: impl Into<Value>) -> Self {
        Self {
            value: value.into(),
            ..self
        }
    }

    /// Takes the value of `json`. What was there keeps its position, and what is new gets that of its parent.
    pub(crate) fn update(&mut self, json: serde_json::Value) {
        use serde_json::Value as Json;
        let blank = Self::new(Value::Null, &self.span);
        let updated = |mut node: Self, json| {
            node.update(json);
            node
        };
        self.value = match json {
            Json::Null => Value::Null,
            Json::Bool(value) => Value::Bool(value),
            Json::String(text) => Value::Text(text),
            Json::Number(number) => number.as_i128().map_or_else(
                || Value::Float(number.as_f64().unwrap_or_default()),
                Value::Int,
            ),
            Json::Array(items) => {
                let old = self.list().into_iter().flatten();
                let old = old.chain(std::iter::repeat(&blank)).cloned();
                Value::List(
                    old.zip(items)
                        .map(|(node, item)| updated(node, item))
                        .collect(),
                )
            }
            Json::Object(members) => {
                let mut map = Map::default();
                for (name, member) in members {
                    let old = self.map().and_then(|old| old.entry(&name));
                    let (key, node) =
                        old.map_or((&blank.span, &blank), |old| (&old.key, &old.node));
                    let (key, node) = (key.clone(), updated(node.clone(), member));
                    map.put(name, Entry { key, node });
                }
                Value::Map(map)
            }
        };
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn list(&self) -> Option<&[Node]> {
        match &self.value {
            Value::List(items) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(crate) fn map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        self.map()?.get(key)
    }

    /// The descendant at a path of keys.
    pub(crate) fn at(&self, path: &[&str]) -> Option<&Node> {
        path.iter().try_fold(self, |node, key| node.get(key))
    }

    /// A scalar as Go's `fmt.Sprint` prints it; `None` for null, lists and maps.
    pub(crate) fn scalar(&self) -> Option<String> {
        match &self.value {
            Value::Bool(value) => Some(value.to_string()),
            Value::Int(value) => Some(value.to_string()),
            Value::Float(value) => Some(format_float(*value)),
            Value::Text(text) => Some(text.clone()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The type name for error messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Int(_) | Value::Float(_) => "a number",
            Value::Text(_) => "a string",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }
}

impl Map {
    fn entries_mut(&mut self) -> &mut BTreeMap<String, Box<Entry>> {
        Arc::make_mut(&mut self.0)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        self.0.get(key).map(|entry| &entry.node)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        self.entries_mut().get_mut(key).map(|entry| &mut entry.node)
    }

    pub(crate) fn entry(&self, key: &str) -> Option<&Entry> {
        self.0.get(key).map(|entry| &**entry)
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Entry> {
        self.entries_mut().remove(key).map(|entry| *entry)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Inserts an entry with its own key position.
    pub(crate) fn put(&mut self, key: impl Into<String>, entry: Entry) -> Option<Entry> {
        let old = self.entries_mut().insert(key.into(), Box::new(entry));
        old.map(|entry| *entry)
    }

    /// Inserts a value, using its position for the key too.
    pub(crate) fn set(&mut self, key: impl Into<String>, node: Node) {
        let key_span = node.span.clone();
        self.put(
            key,
            Entry {
                key: key_span,
                node,
            },
        );
    }

    pub(crate) fn set_default(&mut self, key: &str, node: impl FnOnce() -> Node) {
        if !self.contains(key) {
            self.set(key, node());
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Entry)> {
        self.0.iter().map(|(key, entry)| (key, &**entry))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut Entry)> {
        self.entries_mut()
            .iter_mut()
            .map(|(key, entry)| (key, &mut **entry))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&String, &mut Entry) -> bool) {
        self.entries_mut().retain(|key, entry| keep(key, entry));
    }
}

impl IntoIterator for Map {
    type Item = (String, Entry);
    type IntoIter = std::iter::Map<
        btree_map::IntoIter<String, Box<Entry>>,
        fn((String, Box<Entry>)) -> Self::Item,
    >;

    fn into_iter(self) -> Self::IntoIter {
        Arc::unwrap_or_clone(self.0)
            .into_iter()
            .map(|(key, entry)| (key, *entry))
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i128> for Value {
    fn from(value: i128) -> Self {
        Self::Int(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self::Text(value.into())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

impl From<Vec<Node>> for Value {
    fn from(value: Vec<Node>) -> Self {
        Self::List(value)
    }
}

impl From<Map> for Value {
    fn from(value: Map) -> Self {
        Self::Map(value)
    }
}

/// The path to a value (`services.web.ports[0]`), for error messages. It is a chain of borrowed segments and
/// is formatted only when needed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FieldPath<'a> {
    parent: Option<&'a FieldPath<'a>>,
    segment: Segment<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Segment<'a> {
    Root,
    Key(&'a str),
    Index(usize),
}

impl<'a> FieldPath<'a> {
    pub(crate) const ROOT: FieldPath<'static> = FieldPath {
        parent: None,
        segment: Segment::Root,
    };

    pub(crate) fn key(&'a self, key: &'a str) -> FieldPath<'a> {
        FieldPath {
            parent: Some(self),
            segment: Segment::Key(key),
        }
    }

    pub(crate) fn index(&'a self, index: usize) -> FieldPath<'a> {
        FieldPath {
            parent: Some(self),
            segment: Segment::Index(index),
        }
    }

    pub(crate) fn is_root(&self) -> bool {
        matches!(self.segment, Segment::Root)
    }

    /// An error of the form `file:line:column: path: text`, followed by the source line.
    pub(crate) fn error(&self, span: &Span, text: impl fmt::Display) -> Error {
        Error::invalid(self.message_with_excerpt(span, text))
    }

    /// The message of [`FieldPath::error`].
    pub(crate) fn message_with_excerpt(&self, span: &Span, text: impl fmt::Display) -> String {
        self.message(span, text) + &span.excerpt()
    }

    /// Wraps an error about something that is referenced at `span`: `file:line:column: path: subject: error`.
    /// The source line is appended unless the error already has one.
    pub(crate) fn wrap_error(&self, span: &Span, subject: &str, error: &Error) -> Error {
        let text = self.message(span, format!("{subject}: {error}"));
        match text.contains('\n') {
            true => Error::new(error.kind(), text),
            false => Error::new(error.kind(), text + &span.excerpt()),
        }
    }

    /// `file:line:column: path: text`, without the source line.
    pub(crate) fn message(&self, span: &Span, text: impl fmt::Display) -> String {
        if self.is_root() {
            return format!("{span}: {text}");
        }
        format!("{span}: {self}: {text}")
    }
}

impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.segment {
            Segment::Root => Ok(()),
            Segment::Key(key) if self.parent.is_none_or(FieldPath::is_root) => f.write_str(key),
            Segment::Key(key) => write!(f, ".{key}"),
            Segment::Index(index) => write!(f, "[{index}]"),
        }
    }
}

/// Formats a float in the shortest form that round-trips, switching to an exponent where Go does.
fn format_float(value: f64) -> String {
    if value == value.trunc() && value.abs() < 1e21 {
        return format!("{value:.0}");
    }
    if value.is_finite() && (value.abs() < 1e-4 || value.abs() >= 1e21) {
        let text = format!("{value:e}");
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let (sign, digits) = match exponent.strip_prefix('-') {
            Some(digits) => ('-', digits),
            None => ('+', exponent),
        };
        return format!("{mantissa}e{sign}{digits:0>2}");
    }
    value.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_include_the_key_path() {
        let services = FieldPath::ROOT.key("services");
        let web = services.key("web");
        let ports = web.key("ports");
        let first = ports.index(0);
        let span = Span {
            file: Some(Arc::new(Source::new("compose.yaml", ""))),
            line: 12,
            column: 7,
        };
        assert_eq!(
            first.error(&span, "no").to_string(),
            "compose.yaml:12:7: services.web.ports[0]: no"
        );
        assert_eq!(
            FieldPath::ROOT.error(&span, "no").to_string(),
            "compose.yaml:12:7: no"
        );
    }

    #[test]
    fn floats_as_go_prints_them() {
        for (value, text) in [
            (2.5, "2.5"),
            (1.0, "1"),
            (0.00001, "1e-05"),
            (1e21, "1e+21"),
            (0.1, "0.1"),
        ] {
            assert_eq!(format_float(value), text);
        }
    }
}
