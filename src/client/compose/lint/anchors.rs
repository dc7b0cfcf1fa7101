//! Lints unused anchors and keys that shadow values merged with `<<`.
//!
//! `yaml.rs` expands aliases, so this module scans the parser events again. The text has already been loaded,
//! so it is within the limits that `yaml.rs` enforces.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use granit_parser::{Event, Marker, Parser, StrInput};

use crate::lint::warning::{Report, Rule};
use crate::yaml::node::Span;
use crate::yaml::repair::repaired;
use crate::yaml::source::Source;

/// Checks the anchors and merge keys of one file.
pub(crate) fn check(report: &mut Report, name: &str, text: &str) {
    let mut options = granit_parser::options! {};
    options.emit_anchor_events = true;
    options.set_emit_comments(false);
    let text = repaired(text);
    let mut scanner = Scanner {
        parser: Parser::new_from_str_with_options(&text, options),
        file: Arc::new(Source::new(name, "")),
        anchors: BTreeMap::new(),
        used: BTreeSet::new(),
    };
    let mut documents = Vec::new();
    while let Some(event) = scanner.next() {
        match event {
            (Event::StreamEnd { .. }, _) => break,
            (Event::DocumentStart { .. }, _) => match scanner.next() {
                Some((event, _)) => documents.extend(scanner.parse_node(event)),
                None => break,
            },
            _ => {}
        }
    }
    for (id, (name, span)) in &scanner.anchors {
        if !scanner.used.contains(id) {
            report.add(
                Rule::UnusedAnchor,
                span,
                format!("&{name}"),
                "anchor is never referenced",
                format!("remove `&{name}`, or reference it with `*{name}`"),
            );
        }
    }
    for document in &documents {
        let mut anchored = HashMap::new();
        collect_anchors(document, &mut anchored);
        check_merges(report, document, &mut Vec::new(), &anchored);
    }
}

/// A YAML node whose aliases are not expanded.
struct RawNode {
    anchor: usize,
    value: RawValue,
}

enum RawValue {
    Scalar(String),
    List(Vec<RawNode>),
    Map(Vec<(String, Span, RawNode)>),
    Alias(usize),
}

struct Scanner<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: Arc<Source>,
    anchors: BTreeMap<usize, (String, Span)>,
    used: BTreeSet<usize>,
}

impl<'a> Scanner<'a> {
    /// Returns the next event, recording and skipping anchors. Returns `None` at the end, or on a syntax
    /// error, which the loader has already reported.
    fn next(&mut self) -> Option<(Event<'a>, Span)> {
        loop {
            let (event, range) = self.parser.next_event()?.ok()?;
            let span = self.span(&range.start);
            match event {
                Event::Anchor {
                    anchor_id: id,
                    name,
                    ..
                } => {
                    self.anchors.insert(id, (name.into_owned(), span));
                }
                event => return Some((event, span)),
            }
        }
    }

    fn span(&self, marker: &Marker) -> Span {
        Span {
            file: Some(Arc::clone(&self.file)),
            line: u32::try_from(marker.line()).unwrap_or(u32::MAX),
            column: u32::try_from(marker.col() + 1).unwrap_or(u32::MAX),
        }
    }

    fn parse_node(&mut self, event: Event<'a>) -> Option<RawNode> {
        let (anchor, value) = match event {
            Event::Alias { anchor_id: id, .. } => {
                self.used.insert(id);
                (0, RawValue::Alias(id))
            }
            Event::Scalar {
                value: text,
                anchor_id: anchor,
                ..
            } => (anchor, RawValue::Scalar(text.into_owned())),
            Event::SequenceStart {
                anchor_id: anchor, ..
            } => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd { .. }, _) => break,
                        (event, _) => items.push(self.parse_node(event)?),
                    }
                }
                (anchor, RawValue::List(items))
            }
            Event::MappingStart {
                anchor_id: anchor, ..
            } => {
                let mut entries = Vec::new();
                loop {
                    let (event, key_span) = match self.next()? {
                        (Event::MappingEnd { .. }, _) => break,
                        event => event,
                    };
                    let key = match self.parse_node(event)?.value {
                        RawValue::Scalar(key) => key,
                        _ => String::new(),
                    };
                    let (event, _) = self.next()?;
                    entries.push((key, key_span, self.parse_node(event)?));
                }
                (anchor, RawValue::Map(entries))
            }
            _ => return None,
        };
        Some(RawNode { anchor, value })
    }
}

/// Maps each anchor ID to its node.
fn collect_anchors<'r>(raw: &'r RawNode, anchored: &mut HashMap<usize, &'r RawNode>) {
    if raw.anchor != 0 {
        anchored.insert(raw.anchor, raw);
    }
    match &raw.value {
        RawValue::List(items) => items
            .iter()
            .for_each(|item| collect_anchors(item, anchored)),
        RawValue::Map(entries) => entries
            .iter()
            .for_each(|(_, _, raw)| collect_anchors(raw, anchored)),
        RawValue::Scalar(_) | RawValue::Alias(_) => {}
    }
}

/// Returns the target of an alias, or the node itself. An alias never points to another alias.
fn resolve_alias<'r>(raw: &'r RawNode, anchored: &HashMap<usize, &'r RawNode>) -> &'r RawNode {
    match raw.value {
        RawValue::Alias(id) => anchored.get(&id).copied().unwrap_or(raw),
        _ => raw,
    }
}

/// Looks up a key in a mapping.
fn child<'r>(raw: &'r RawNode, key: &str) -> Option<&'r RawNode> {
    match &raw.value {
        RawValue::Map(entries) => entries
            .iter()
            .find(|(name, _, _)| name == key)
            .map(|(_, _, raw)| raw),
        _ => None,
    }
}

fn check_merges<'r>(
    report: &mut Report,
    raw: &'r RawNode,
    path: &mut Vec<String>,
    anchored: &HashMap<usize, &'r RawNode>,
) {
    match &raw.value {
        RawValue::List(items) => {
            for (index, item) in items.iter().enumerate() {
                path.push(format!("[{index}]"));
                check_merges(report, item, path, anchored);
                path.pop();
            }
        }
        RawValue::Map(entries) => {
            check_mapping(report, raw, entries, path, anchored);
            for (key, _, raw) in entries {
                path.push(key.clone());
                check_merges(report, raw, path, anchored);
                path.pop();
            }
        }
        RawValue::Scalar(_) | RawValue::Alias(_) => {}
    }
}

fn check_mapping<'r>(
    report: &mut Report,
    raw: &'r RawNode,
    entries: &'r [(String, Span, RawNode)],
    path: &[String],
    anchored: &HashMap<usize, &'r RawNode>,
) {
    let Some((_, span, merged)) = entries.iter().find(|(key, _, _)| key == "<<") else {
        return;
    };
    let merged = resolve_alias(merged, anchored);
    let sources: Vec<&RawNode> = match &merged.value {
        RawValue::List(items) => items
            .iter()
            .map(|item| resolve_alias(item, anchored))
            .collect(),
        _ => vec![merged],
    };
    report.service = match path {
        [section, name, ..] if section == "services" => Some(name.clone()),
        _ => None,
    };
    for (key, span, local) in entries.iter().filter(|(key, _, _)| key != "<<") {
        let Some(shadowed) = sources.iter().find_map(|source| child(source, key)) else {
            continue;
        };
        let (local, shadowed) = (
            resolve_alias(local, anchored),
            resolve_alias(shadowed, anchored),
        );
        let count = entry_count(shadowed);
        if count == 0 || entry_count(local) == 0 || child(local, "<<").is_some() {
            continue;
        }
        let fix = match local.value {
            RawValue::Map(_) => "add a nested merge (`<<: *…`)",
            _ => "repeat the entries you need",
        };
        report.add(
            Rule::ShadowedMerge,
            span,
            dotted_path(path, key),
            format!(
                "overrides the {count} {} of `{key}` merged by `<<`",
                if count == 1 { "entry" } else { "entries" }
            ),
            format!("{fix}, or remove `{key}` from the merged mapping"),
        );
    }
    let mut seen: BTreeMap<&str, &RawNode> = BTreeMap::new();
    for source in &sources {
        let RawValue::Map(entries) = &source.value else {
            continue;
        };
        for (key, _, value) in entries.iter().filter(|(key, _, _)| key != "<<") {
            match seen.get(key.as_str()) {
                Some(first) if child(raw, key).is_none() && !is_same_value(first, value) => report
                    .add(
                        Rule::ShadowedMerge,
                        span,
                        dotted_path(path, key),
                        format!("two merged mappings define `{key}`: the first takes precedence"),
                        format!("set `{key}` here, or remove it from one of them"),
                    ),
                Some(_) => {}
                None => {
                    seen.insert(key, value);
                }
            }
        }
    }
    report.service = None;
}

/// Returns 0 for scalars and aliases.
fn entry_count(raw: &RawNode) -> usize {
    match &raw.value {
        RawValue::List(items) => items.len(),
        RawValue::Map(entries) => entries.len(),
        RawValue::Scalar(_) | RawValue::Alias(_) => 0,
    }
}

/// Compares scalars and aliases. Collections always count as different.
fn is_same_value(a: &RawNode, b: &RawNode) -> bool {
    match (&a.value, &b.value) {
        (RawValue::Scalar(a), RawValue::Scalar(b)) => a == b,
        (RawValue::Alias(a), RawValue::Alias(b)) => a == b,
        _ => false,
    }
}

fn dotted_path(path: &[String], key: &str) -> String {
    let mut text = String::new();
    for segment in path.iter().map(String::as_str).chain([key]) {
        if !text.is_empty() && !segment.starts_with('[') {
            text.push('.');
        }
        text.push_str(segment);
    }
    text
}
