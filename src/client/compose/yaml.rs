//! Parses YAML text into one `Node` per document.
//!
//! Scalars resolve as in Go's yaml.v3, which Compose files are written against: YAML 1.2 booleans (`yes` and
//! `on` are strings), `0644` is octal, `22:22` is a string. This is the only place that expands aliases and
//! merges `<<`. Nesting depth, value count and text size are limited, including what aliases add. A duplicate
//! key is recorded as an error, and parsing continues with the first value.

pub mod documents;
pub(crate) mod node;
pub(crate) mod repair;
pub(crate) mod source;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use granit_parser::{Event, Marker, Options, Parser, ScalarStyle, Tag};
use orc_base::{Error, Kind, Result};

use crate::load::budget::Budget;
use crate::load::context::LoadContext;
use crate::yaml::node::{Entry, FieldPath, Map, MergeMode, Node, Span, Value};
use crate::yaml::source::Source;

const MAX_DOCUMENTS: usize = 1_000;
const MAX_DEPTH: usize = 200;

const UNKNOWN_ANCHOR: &str =
    "invalid YAML: unknown anchor: `*` starts an alias: define `&name` first, or quote the value";

/// Parses all documents of a file. Recoverable errors are recorded in `context`.
pub(crate) fn parse(source: &Arc<Source>, context: &mut LoadContext) -> Result<Vec<Node>> {
    let budget = context.budget;
    let documents = compose(source, source.text(), context);
    if documents
        .as_ref()
        .is_err_and(|error| error.kind() != Kind::Exhausted)
        && let Cow::Owned(text) = repair::repaired(source.text())
    {
        context.budget = budget;
        return compose(source, &text, context);
    }
    documents
}

/// Parses `text`, whose lines correspond to those of `source`.
fn compose(source: &Arc<Source>, text: &str, context: &mut LoadContext) -> Result<Vec<Node>> {
    let mut composer = Composer {
        parser: Parser::new_from_str_with_options(text, options()),
        file: source,
        anchors: HashMap::new(),
        anchor_ids: HashMap::new(),
        context,
    };
    composer.documents()
}

fn options() -> Options {
    let mut options = granit_parser::options! {
        flow_nesting_limit: MAX_DEPTH,
        block_nesting_limit: MAX_DEPTH,
        emit_anchor_events: true,
        emit_unresolved_aliases: true,
    };
    options.set_emit_comments(false);
    options
}

struct Composer<'a> {
    parser: Parser<'a, granit_parser::StrInput<'a>>,
    file: &'a Arc<Source>,
    /// Each anchor's node, with the budget before and after it was parsed. `None` while it is being parsed.
    anchors: HashMap<usize, Option<(Node, Budget, Budget)>>,
    /// Anchors by name. In Compose, an alias may refer to an anchor of an earlier document.
    anchor_ids: HashMap<Cow<'a, str>, usize>,
    context: &'a mut LoadContext,
}

impl<'a> Composer<'a> {
    fn documents(&mut self) -> Result<Vec<Node>> {
        let mut documents = Vec::new();
        loop {
            let (event, span) = self.next()?;
            match event {
                Event::StreamEnd { .. } => return Ok(documents),
                Event::DocumentStart { .. } => {
                    if documents.len() == MAX_DOCUMENTS {
                        let text =
                            format!("too many YAML documents in one file (limit {MAX_DOCUMENTS})");
                        let error = FieldPath::ROOT.error(&span, text);
                        return Err(error.with_kind(Kind::Exhausted));
                    }
                    let (event, span) = self.next()?;
                    documents.push(self.node(event, span, &FieldPath::ROOT)?);
                }
                Event::StreamStart { .. } | Event::DocumentEnd { .. } => {}
                other => return Err(self.unexpected_event(&span, &other)),
            }
        }
    }

    /// Returns the next data event and its position.
    fn next(&mut self) -> Result<(Event<'a>, Span)> {
        match self.parser.next_event() {
            // The next event is a node's, so this recurses only once.
            Some(Ok((
                Event::Anchor {
                    anchor_id: id,
                    name,
                    ..
                },
                _,
            ))) => {
                self.anchor_ids.insert(name, id);
                self.next()
            }
            Some(Ok((Event::UnresolvedAlias { name, .. }, span))) => {
                let span = self.span(&span.start);
                match self.anchor_ids.get(&name) {
                    Some(id) => Ok((Event::alias(*id), span)),
                    None => Err(FieldPath::ROOT.error(&span, UNKNOWN_ANCHOR)),
                }
            }
            Some(Ok((event, span))) => Ok((event, self.span(&span.start))),
            Some(Err(error)) => {
                let span = self.span(error.marker());
                if let Some(span) = self.no_break_space(&span) {
                    return Err(FieldPath::ROOT.error(
                        &span,
                        "invalid YAML: replace the no-break space (U+00A0) with an ordinary space",
                    ));
                }
                let (info, hint) = (error.info(), hint(&error.info()));
                Err(FieldPath::ROOT.error(&span, format!("invalid YAML: {info}{hint}")))
            }
            None => Ok((Event::stream_end(), Span::default())),
        }
    }

    /// Finds one that was meant as indentation or as a separator. The parser may notice it only on the next line.
    fn no_break_space(&self, error: &Span) -> Option<Span> {
        let mut lines = (1..=error.line)
            .zip(self.file.text().lines())
            .filter(|(line, _)| line + 1 >= error.line);
        lines.find_map(|(line, text)| {
            let (before, _) = text.split_once('\u{a0}')?;
            let column = u32::try_from(before.chars().count() + 1).ok()?;
            let is_syntax = matches!(before.trim(), "" | "-")
                || (before.ends_with(':') && !before.contains(": ") && !before.contains('#'));
            is_syntax.then(|| Span {
                line,
                column,
                ..error.clone()
            })
        })
    }

    fn span(&self, marker: &Marker) -> Span {
        Span {
            file: Some(Arc::clone(self.file)),
            line: u32::try_from(marker.line()).unwrap_or(u32::MAX),
            column: u32::try_from(marker.col() + 1).unwrap_or(u32::MAX),
        }
    }

    fn unexpected_event(&self, span: &Span, event: &Event<'_>) -> Error {
        FieldPath::ROOT
            .error(span, format!("unexpected YAML parser event {event:?}"))
            .with_kind(Kind::Internal)
    }

    /// Parses the node that starts with `event`.
    fn node(&mut self, event: Event<'a>, span: Span, field_path: &FieldPath<'_>) -> Result<Node> {
        let before = self.context.budget;
        self.charge_budget(1, 0, &span, field_path)?;
        let (anchor, tag, value) = match event {
            Event::Alias { anchor_id: id, .. } => return self.alias(id, &span, field_path),
            Event::Scalar {
                value: text,
                style,
                anchor_id: anchor,
                tag,
                ..
            } => {
                self.charge_budget(0, text.len(), &span, field_path)?;
                let value = scalar(text.into_owned(), style, tag.as_deref(), &span, field_path)?;
                (anchor, tag, value)
            }
            Event::SequenceStart {
                anchor_id: anchor,
                tag,
                ..
            } => {
                self.begin_anchor(anchor);
                (anchor, tag, self.sequence(field_path)?)
            }
            Event::MappingStart {
                anchor_id: anchor,
                tag,
                ..
            } => {
                self.begin_anchor(anchor);
                (anchor, tag, self.mapping(field_path)?)
            }
            other => return Err(self.unexpected_event(&span, &other)),
        };
        let node = Node {
            value,
            span,
            merge_mode: merge_mode(tag.as_deref()),
        };
        if anchor != 0 {
            let after = self.context.budget;
            self.anchors
                .insert(anchor, Some((node.clone(), before, after)));
        }
        Ok(node)
    }

    fn charge_budget(
        &mut self,
        values: usize,
        bytes: usize,
        span: &Span,
        field_path: &FieldPath<'_>,
    ) -> Result<()> {
        let budget = &mut self.context.budget;
        budget
            .add_values(values)
            .and_then(|()| budget.add_bytes(bytes))
            .map_err(|error| field_path.error(span, error).with_kind(Kind::Exhausted))
    }

    fn begin_anchor(&mut self, anchor: usize) {
        if anchor != 0 {
            self.anchors.insert(anchor, None);
        }
    }

    /// Copies the anchored node and charges its size to the budget again.
    fn alias(&mut self, id: usize, span: &Span, field_path: &FieldPath<'_>) -> Result<Node> {
        match self.anchors.get(&id) {
            Some(Some((node, before, after))) => {
                let counted = self.context.budget.add_repeated(*before, *after);
                counted.map_err(|error| {
                    field_path
                        .error(span, format!("excessive aliasing: {error}"))
                        .with_kind(Kind::Exhausted)
                })?;
                Ok(node.clone())
            }
            Some(None) => {
                Err(field_path.error(span, "cycle detected: alias is used inside its own anchor"))
            }
            None => Err(field_path.error(span, "alias refers to an undefined anchor")),
        }
    }

    fn sequence(&mut self, field_path: &FieldPath<'_>) -> Result<Value> {
        let mut items = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                return Ok(Value::List(items));
            }
            let item = self.node(event, span, &field_path.index(items.len()))?;
            items.push(item);
        }
    }

    fn mapping(&mut self, field_path: &FieldPath<'_>) -> Result<Value> {
        let mut map = Map::default();
        let mut merged = None;
        loop {
            let (event, key_span) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let is_merge = is_merge_key(&event);
            let key = self.key(event, &key_span, field_path)?;
            let (event, span) = self.next()?;
            let name = key.as_deref().unwrap_or_default();
            let mut node = self.node(event, span, &field_path.key(name))?;
            if node.is_null() {
                // A null value has no position of its own, so errors point at its key.
                node.span = key_span.clone();
            }
            let Some(key) = key else {
                continue;
            };
            if is_merge {
                if merged.replace(node).is_some() {
                    let text = "mapping key \"<<\" is already defined: use a list, `<<: [*a, *b]`";
                    self.context
                        .diagnostics
                        .report(field_path, &key_span, text)?;
                }
                continue;
            }
            if let Some(first) = map.entry(&key) {
                let line = first.key.line;
                let text = format!("mapping key \"{key}\" is already defined at line {line}");
                self.context
                    .diagnostics
                    .report(field_path, &key_span, text)?;
                continue;
            }
            let key_span = key_span.clone();
            map.put(
                key,
                Entry {
                    key: key_span,
                    node,
                },
            );
        }
        if let Some(merged) = merged {
            merge_into(&mut map, merged, field_path)?;
        }
        Ok(Value::Map(map))
    }

    /// Parses a mapping key. A non-string key records an error and returns `None`.
    fn key(
        &mut self,
        event: Event<'a>,
        span: &Span,
        field_path: &FieldPath<'_>,
    ) -> Result<Option<String>> {
        // Fast path: most keys are strings and need no `Node`.
        if let Event::Scalar {
            value: text,
            style,
            anchor_id: 0,
            tag: None,
            ..
        } = &event
            && (!matches!(style, ScalarStyle::Plain { .. }) || resolve(text).is_none())
        {
            self.charge_budget(0, text.len(), span, field_path)?;
            return Ok(Some(text.to_string()));
        }
        let node = self.node(event, span.clone(), field_path)?;
        if let Value::Text(key) = node.value {
            return Ok(Some(key));
        }
        let shown = node.scalar().unwrap_or_else(|| node.kind().into());
        let location = match field_path.is_root() {
            true => "at top level".to_owned(),
            false => format!("in {field_path}"),
        };
        let hint = match node.scalar() {
            Some(text) => format!(": quote it as \"{text}\""),
            None if node.is_null() => ": quote it".to_owned(),
            None => String::new(),
        };
        let text = format!("non-string key {location}: {shown}{hint}");
        self.context
            .diagnostics
            .report(&FieldPath::ROOT, span, text)?;
        Ok(None)
    }
}

/// The likely fix for a parser error, as a suffix for its message.
fn hint(info: &str) -> &'static str {
    const HINTS: [(&str, &str); 7] = [
        (
            "recursion limit",
            ": values are nested more than 200 levels deep",
        ),
        ("tab", ": indent with spaces"),
        (
            "mapping values are not allowed",
            ": check the indentation and that each colon is followed by a space, or quote values that contain `: `",
        ),
        (
            "did not find expected key",
            ": keys of a mapping must have the same indentation",
        ),
        ("unexpected character", ": quote the value"),
        (
            "illegal placement of ':'",
            ": check for an unclosed bracket above",
        ),
        ("block scalar", ": quote the value"),
    ];
    let found = HINTS.iter().find(|(part, _)| info.contains(part));
    found.map_or("", |(_, hint)| hint)
}

fn is_merge_key(event: &Event<'_>) -> bool {
    // `yq` writes the key as `!!merge <<`.
    matches!(event, Event::Scalar { value: text, style: ScalarStyle::Plain { .. }, tag, .. }
        if text == "<<" && tag.as_ref().is_none_or(|tag| tag.suffix() == "merge"))
}

/// Merges the value of `<<`, a map or a list of maps, into `map`. Existing keys take precedence, then earlier
/// list items.
fn merge_into(map: &mut Map, merged: Node, field_path: &FieldPath<'_>) -> Result<()> {
    let span = merged.span.clone();
    match merged.value {
        Value::Map(other) => {
            for (key, entry) in other {
                if !map.contains(&key) {
                    map.put(key, entry);
                }
            }
            Ok(())
        }
        Value::List(items) if items.iter().all(|item| item.map().is_some()) => items
            .into_iter()
            .try_for_each(|item| merge_into(map, item, field_path)),
        Value::Null => Ok(()),
        _ => Err(field_path.error(&span, "`<<` must be a mapping or a list of mappings")),
    }
}

fn merge_mode(tag: Option<&Tag>) -> MergeMode {
    match tag.map(|tag| (tag.handle(), tag.suffix())) {
        Some(("!", "reset")) => MergeMode::Reset,
        Some(("!", "override")) => MergeMode::Override,
        _ => MergeMode::Merge,
    }
}

fn scalar(
    text: String,
    style: ScalarStyle,
    tag: Option<&Tag>,
    span: &Span,
    field_path: &FieldPath<'_>,
) -> Result<Value> {
    orc_base::text::check_value(&text).map_err(|error| field_path.error(span, error))?;
    match tag.and_then(Tag::core_suffix) {
        Some("str" | "binary" | "timestamp") => Ok(Value::Text(text)),
        Some(suffix @ ("int" | "float" | "bool" | "null")) => {
            let matches_tag = |value: &Value| match suffix {
                "int" => matches!(value, Value::Int(_)),
                "float" => matches!(value, Value::Int(_) | Value::Float(_)),
                "bool" => matches!(value, Value::Bool(_)),
                _ => matches!(value, Value::Null),
            };
            match resolve(&text).filter(matches_tag) {
                Some(value) => Ok(value),
                None => {
                    Err(field_path.error(span, format!("`{text}` is not a valid YAML !!{suffix}")))
                }
            }
        }
        _ if matches!(style, ScalarStyle::Plain { .. }) => {
            Ok(resolve(&text).unwrap_or(Value::Text(text)))
        }
        _ => Ok(Value::Text(text)),
    }
}

/// Resolves a plain scalar as yaml.v3 does. Returns `None` for a string.
fn resolve(text: &str) -> Option<Value> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Some(Value::Null),
        "true" | "True" | "TRUE" => return Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => return Some(Value::Bool(false)),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => {
            return Some(Value::Float(f64::INFINITY));
        }
        "-.inf" | "-.Inf" | "-.INF" => return Some(Value::Float(f64::NEG_INFINITY)),
        ".nan" | ".NaN" | ".NAN" => return Some(Value::Float(f64::NAN)),
        _ => {}
    }
    let first = text.as_bytes()[0];
    if !matches!(first, b'0'..=b'9' | b'+' | b'-' | b'.') || text.len() > 40 {
        return None;
    }
    let digits = text.replace('_', "");
    match parse_integer(&digits) {
        Some(value) => Some(Value::Int(value)),
        None if looks_like_float(&digits) => digits.parse().ok().map(Value::Float),
        None => None,
    }
}

/// Parses decimal, `0x`, `0b`, `0o` and legacy octal (`017`).
fn parse_integer(text: &str) -> Option<i128> {
    let (sign, digits) = match text.as_bytes().first()? {
        b'-' => (-1, &text[1..]),
        b'+' => (1, &text[1..]),
        _ => (1, text),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', _, ..] => (16, &digits[2..]),
        [b'0', b'b' | b'B', _, ..] => (2, &digits[2..]),
        [b'0', b'o' | b'O', _, ..] => (8, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }
    let value = u64::from_str_radix(digits, radix).ok()?;
    Some(sign * i128::from(value))
}

/// yaml.v3's own expression: `[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?`.
fn looks_like_float(text: &str) -> bool {
    let text = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match text.find(['e', 'E']) {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    };
    let all_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let is_valid_mantissa = match mantissa.split_once('.') {
        Some(("", fraction)) => !fraction.is_empty() && all_digits(fraction),
        Some((whole, fraction)) => all_digits(whole) && all_digits(fraction),
        None => !mantissa.is_empty() && all_digits(mantissa),
    };
    let is_valid_exponent = exponent.is_none_or(|exponent| {
        let digits = exponent.strip_prefix(['-', '+']).unwrap_or(exponent);
        !digits.is_empty() && all_digits(digits)
    });
    is_valid_mantissa && is_valid_exponent
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_all(text: &str) -> Result<Vec<Node>> {
        let mut context = LoadContext::default();
        let documents = parse(&Arc::new(Source::new("t.yaml", text)), &mut context);
        match documents {
            Err(error) => Err(context.diagnostics.into_error_with(error)),
            Ok(documents) => context.diagnostics.into_result().map(|()| documents),
        }
    }

    fn parse_one(text: &str) -> Node {
        parse_all(text).unwrap().remove(0)
    }

    fn parse_error(text: &str) -> String {
        parse_all(text).unwrap_err().to_string()
    }

    #[test]
    fn scalars_as_yaml_v3() {
        let map = parse_one(
            "a: yes\nb: 0644\nc: 22:22\nd: 1_000\ne: 0x1f\nf: 1.5\ng: ~\nh: True\ni: '1'\nj: 08\nk: 0o17\nl: !!str 5\nm: -3\nn: 1e3\no: .5\np: 2020-01-01\n",
        );
        let value = |key: &str| map.get(key).unwrap().value.clone();
        assert_eq!(value("a"), Value::Text("yes".into()));
        assert_eq!(value("b"), Value::Int(0o644));
        assert_eq!(value("c"), Value::Text("22:22".into()));
        assert_eq!(value("d"), Value::Int(1000));
        assert_eq!(value("e"), Value::Int(31));
        assert_eq!(value("f"), Value::Float(1.5));
        assert_eq!(value("g"), Value::Null);
        assert_eq!(value("h"), Value::Bool(true));
        assert_eq!(value("i"), Value::Text("1".into()));
        assert_eq!(value("j"), Value::Float(8.0));
        assert_eq!(value("k"), Value::Int(15));
        assert_eq!(value("l"), Value::Text("5".into()));
        assert_eq!(value("m"), Value::Int(-3));
        assert_eq!(value("n"), Value::Float(1000.0));
        assert_eq!(value("o"), Value::Float(0.5));
        assert_eq!(value("p"), Value::Text("2020-01-01".into()));
    }

    #[test]
    fn spans_point_at_values_and_keys() {
        let map = parse_one("a:\n  - x\n  - b: y\n");
        let list = map.get("a").unwrap().list().unwrap();
        assert_eq!((list[0].span.line, list[0].span.column), (2, 5));
        let inner = list[1].map().unwrap().entry("b").unwrap();
        assert_eq!((inner.key.line, inner.key.column), (3, 5));
        assert_eq!(inner.node.span.column, 8);
    }

    #[test]
    fn anchors_and_merge_keys() {
        let map = parse_one(
            "x: &a {k: 1, l: 2}\ny: &b {l: 3, m: 4}\nz: {<<: [*a, *b], k: 9}\nw: {<<: *a}\n",
        );
        let z = map.get("z").unwrap();
        for (key, value) in [("k", 9), ("l", 2), ("m", 4)] {
            assert_eq!(z.get(key).unwrap().value, Value::Int(value));
        }
        assert_eq!(map.at(&["w", "l"]).unwrap().value, Value::Int(2));
    }

    #[test]
    fn tags_mark_nodes_even_through_anchors() {
        let map = parse_one("a: !reset []\nb: &x {c: !override [1]}\nd: *x\n");
        assert_eq!(map.get("a").unwrap().merge_mode, MergeMode::Reset);
        assert_eq!(map.at(&["d", "c"]).unwrap().merge_mode, MergeMode::Override);
    }

    #[test]
    fn errors_include_position() {
        let stray = orc_base::text::decode("", b"a: |\n  # \xe9\n").unwrap();
        for (text, expected) in [
            (
                "a: 1\na: 2\n",
                "t.yaml:2:1: mapping key \"a\" is already defined at line 1",
            ),
            (&stray, "t.yaml:2:3: a: invalid UTF-8"),
            ("1: x\n", "t.yaml:1:1: non-string key at top level: 1"),
            ("a: {2: x}\n", "t.yaml:1:5: non-string key in a: 2"),
            ("a: &x [*x]\n", "t.yaml:1:8: a[0]: cycle"),
            ("a: *x\n", "t.yaml:1:4: invalid YAML"),
            ("a: [\n", "t.yaml:1:4: invalid YAML: unclosed bracket"),
            ("a: {<<: 3}\n", "t.yaml:1:9: a: `<<` must be a mapping"),
        ] {
            let text = parse_error(text);
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn alias_and_nesting_bombs_are_rejected() {
        let mut bomb = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x]\n");
        for level in 1..10 {
            let previous = format!("*a{}", level - 1);
            let items = [previous.as_str(); 9].join(",");
            bomb.push_str(&format!("a{level}: &a{level} [{items}]\n"));
        }
        assert!(parse_error(&bomb).contains("excessive aliasing"));
        assert!(parse_error(&"[".repeat(100_000)).contains("invalid YAML"));
        assert_eq!(
            parse_all(&"a: 1\n---\n".repeat(3)).unwrap().len(),
            4,
            "a trailing empty document is counted"
        );
    }
}
