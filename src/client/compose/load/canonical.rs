//! Validates a tree against the schema in `spec.rs` and rewrites it to long syntax.
//!
//! Afterwards every value has exactly the type that the schema declares, so later stages need no type checks.
//! Unknown keys are rejected with a suggestion. Values tagged `!reset` are left alone. An invalid value is
//! reported and marked, and its siblings are still processed.

use std::collections::BTreeSet;

use orc_base::{Kind, Result, spelling, units, words};
use orc_notation::git::is_remote_context;

use crate::load::context::LoadContext;
use crate::spec::{BareName, Field, PathResolver, Shape, find, is_extension};
use crate::spec::{command, short};
use crate::yaml::node::{Entry, FieldPath, Map, MergeMode, Node, Span, Value};

/// Options and state for rewriting one document.
pub(crate) struct Canonicalizer<'a> {
    pub(crate) paths: PathResolver<'a>,
    /// Accept strings that contain `$` in place of any type, because interpolation is disabled.
    pub(crate) lenient: bool,
    /// Commands are split as `docker stack` splits them.
    pub(crate) stack_syntax: bool,
    pub(crate) context: &'a mut LoadContext,
    pub(crate) warnings: &'a mut BTreeSet<String>,
}

impl Canonicalizer<'_> {
    /// Returns `node` in long syntax.
    ///
    /// # Errors
    ///
    /// If `node` itself is invalid. Errors in its children are recorded as diagnostics instead.
    pub(crate) fn apply(
        &mut self,
        node: Node,
        shape: &'static Shape,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        if matches!(node.merge_mode, MergeMode::Reset | MergeMode::Invalid) {
            return Ok(node);
        }
        if self.lenient && node.text().is_some_and(|text| text.contains('$')) {
            return Ok(self
                .apply_shape(node.clone(), shape, field_path)
                .unwrap_or(node));
        }
        self.apply_shape(node, shape, field_path)
    }

    /// Like [`Canonicalizer::apply`] for a child node: an error is recorded and the node is marked invalid.
    fn apply_nested(
        &mut self,
        node: Node,
        shape: &'static Shape,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        let span = node.span.clone();
        match self.apply(node, shape, field_path) {
            Err(error) => {
                self.context.diagnostics.add(&span, error)?;
                Ok(invalid_node(span))
            }
            result => result,
        }
    }

    fn apply_shape(
        &mut self,
        node: Node,
        shape: &'static Shape,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        match shape {
            Shape::Any => Ok(node),
            Shape::Text => expect_text(node, field_path),
            Shape::Scalar => match node.scalar() {
                Some(text) => Ok(node.with_value(text)),
                None => Err(type_mismatch(
                    &node,
                    "a string, number or boolean",
                    field_path,
                )),
            },
            Shape::Bool => short::parse_bool(&node, field_path).map(|value| node.with_value(value)),
            Shape::Int => short::parse_int(&node, field_path).map(|value| node.with_value(value)),
            Shape::Float => float(node, field_path),
            Shape::Bytes => bytes(node, 0, field_path),
            Shape::BytesOrUnlimited => bytes(node, -1, field_path),
            Shape::Duration => duration(node, field_path),
            Shape::Enum(words) => keyword(node, words, field_path),
            Shape::Mode => mode(node, field_path),
            Shape::Path => {
                let node = expect_text(node, field_path)?;
                let path = self.paths.resolve(node.text().unwrap_or_default());
                Ok(node.with_value(path))
            }
            Shape::PathOrUrl => {
                let node = expect_text(node, field_path)?;
                let text = node.text().unwrap_or_default();
                match is_remote_context(text) {
                    true => Ok(node),
                    false => {
                        let path = self.paths.resolve(text);
                        Ok(node.with_value(path))
                    }
                }
            }
            Shape::Command => self.command(node, field_path),
            Shape::StringOrList => {
                let node = short::one_or_many(node, field_path)?;
                self.list(node, &Shape::Text, field_path)
            }
            Shape::Pairs(bare) => self.pairs(node, *bare, field_path),
            Shape::List(item) => self.list(node, item, field_path),
            Shape::Expand(expand, item) => self.expand_list(node, *expand, item, field_path),
            Shape::Dict(value) => self.dict(node, value, field_path, false),
            Shape::Named(value) => self.dict(node, value, field_path, true),
            Shape::Object(fields) => self.object(node, fields, field_path),
            Shape::NullOr(shape) => match node.is_null() {
                true => Ok(node),
                false => self.apply_shape(node, shape, field_path),
            },
            Shape::Shorthand(rewrite, shape) => {
                self.apply_shape(rewrite(node, field_path)?, shape, field_path)
            }
            Shape::Checked(shape, finish) => {
                let before = self.context.diagnostics.count();
                let mut node = self.apply_shape(node, shape, field_path)?;
                if self.context.diagnostics.count() == before {
                    finish(&mut node, &self.paths, field_path)?;
                }
                Ok(node)
            }
        }
    }

    fn command(&mut self, node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
        let Some(line) = node.text() else {
            return arguments(node, field_path);
        };
        // A variable that is not interpolated may contain operators.
        let split = if self.stack_syntax || self.lenient {
            words::split(line).map(|words| (words, ""))
        } else {
            command::split(line)
        };
        let (words, discarded) = split.map_err(|error| field_path.error(&node.span, error))?;
        if let Some(operator) = discarded.chars().next() {
            let text = format!(
                "the command ends at the unquoted `{operator}`, because no shell runs it: quote it, or use `sh -c`"
            );
            self.warnings.insert(field_path.message(&node.span, text));
        }
        let words = words.into_iter().map(|word| Node::new(word, &node.span));
        let words: Vec<Node> = words.collect();
        Ok(node.with_value(words))
    }

    fn list(
        &mut self,
        node: Node,
        item: &'static Shape,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        let Value::List(items) = node.value else {
            return Err(type_mismatch(&node, "a list", field_path));
        };
        let items = items
            .into_iter()
            .enumerate()
            .map(|(index, node)| self.apply_nested(node, item, &field_path.index(index)))
            .collect::<Result<Vec<_>>>()?;
        Ok(Node {
            value: items.into(),
            span: node.span,
            merge_mode: node.merge_mode,
        })
    }

    fn expand_list(
        &mut self,
        node: Node,
        expand: crate::spec::Expand,
        item: &'static Shape,
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        let Value::List(items) = node.value else {
            return Err(type_mismatch(&node, "a list", field_path));
        };
        let mut all = Vec::with_capacity(items.len());
        for (index, node) in items.into_iter().enumerate() {
            let field_path = field_path.index(index);
            let is_uninterpolated =
                self.lenient && node.text().is_some_and(|text| text.contains('$'));
            if node.merge_mode == MergeMode::Invalid {
                continue;
            }
            let span = node.span.clone();
            let expand = match expand(node.clone(), &field_path) {
                Err(_) if is_uninterpolated => {
                    all.push(node);
                    continue;
                }
                Err(error) => {
                    self.context.diagnostics.add(&span, error)?;
                    continue;
                }
                Ok(expand) => expand,
            };
            for node in expand {
                self.count_item(&node, &field_path)?;
                all.push(self.apply_nested(node, item, &field_path)?);
            }
        }
        Ok(Node {
            value: all.into(),
            span: node.span,
            merge_mode: node.merge_mode,
        })
    }

    /// Charges an expanded item to the size budget.
    fn count_item(&mut self, node: &Node, field_path: &FieldPath<'_>) -> Result<()> {
        let counted = self.context.budget.add_tree(node);
        counted.map_err(|error| {
            field_path
                .error(&node.span, error)
                .with_kind(Kind::Exhausted)
        })
    }

    fn dict(
        &mut self,
        node: Node,
        shape: &'static Shape,
        field_path: &FieldPath<'_>,
        named: bool,
    ) -> Result<Node> {
        let Value::Map(map) = node.value else {
            return Err(type_mismatch(&node, "a mapping", field_path));
        };
        let mut out = Map::default();
        for (key, mut entry) in map {
            let field_path = field_path.key(&key);
            if !named && matches!(shape, Shape::Checked(..)) && is_blank(&entry.node) {
                continue;
            }
            if let (true, Err(error)) = (named, check_name(&key, &entry, &field_path)) {
                self.context.diagnostics.add(&entry.key, error)?;
            }
            if entry.node.is_null() && entry.node.merge_mode != MergeMode::Reset && is_object(shape)
            {
                entry.node.value = Map::default().into();
            }
            entry.node = self.apply_nested(entry.node, shape, &field_path)?;
            out.put(key, entry);
        }
        Ok(Node {
            value: out.into(),
            span: node.span,
            merge_mode: node.merge_mode,
        })
    }

    fn object(
        &mut self,
        node: Node,
        fields: &'static [Field],
        field_path: &FieldPath<'_>,
    ) -> Result<Node> {
        let Value::Map(map) = node.value else {
            return Err(type_mismatch(&node, "a mapping", field_path));
        };
        let mut out = Map::default();
        for (key, mut entry) in map {
            match find(fields, &key) {
                Some(field) if is_blank(&entry.node) && !allows_blank(field) => continue,
                Some(field) => {
                    drop_blank_items(&mut entry.node, field);
                    entry.node =
                        self.apply_nested(entry.node, &field.shape, &field_path.key(&key))?;
                }
                None if is_extension(&key) => {}
                None => {
                    let error = unknown_key_error(&key, &entry, fields, field_path);
                    self.context.diagnostics.add(&entry.key, error)?;
                }
            }
            out.put(key, entry);
        }
        Ok(Node {
            value: out.into(),
            span: node.span,
            merge_mode: node.merge_mode,
        })
    }

    /// Converts a list of `name=value` items or a mapping to a mapping of strings.
    fn pairs(&mut self, node: Node, bare: BareName, field_path: &FieldPath<'_>) -> Result<Node> {
        let mut out = Map::default();
        let (span, mark) = (node.span.clone(), node.merge_mode);
        match node.value {
            Value::Map(map) => {
                for (key, mut entry) in map {
                    match pair_value(&entry.node, bare, &field_path.key(&key)) {
                        Ok(value) => entry.node.value = value,
                        Err(error) => self.context.diagnostics.add(&entry.node.span, error)?,
                    }
                    out.put(key, entry);
                }
            }
            Value::List(items) => {
                for (index, item) in items.into_iter().enumerate() {
                    match pair(&item, bare, &field_path.index(index)) {
                        Ok((name, value)) => out.set(name, item.with_value(value)),
                        Err(error) => self.context.diagnostics.add(&item.span, error)?,
                    }
                }
            }
            value => {
                let node = Node {
                    value,
                    span,
                    merge_mode: mark,
                };
                return Err(type_mismatch(
                    &node,
                    "a mapping or a list of `name=value`",
                    field_path,
                ));
            }
        }
        Ok(Node {
            value: out.into(),
            span,
            merge_mode: mark,
        })
    }
}

/// An empty string, which usually comes from an unset variable and means "not given".
fn is_blank(node: &Node) -> bool {
    node.merge_mode == MergeMode::Merge && node.text() == Some("")
}

/// Whether Compose keeps an empty string there. `effective.rs` drops most of these later.
fn allows_blank(field: &Field) -> bool {
    let is_text = matches!(
        field.shape,
        Shape::Text
            | Shape::StringOrList
            | Shape::Command
            | Shape::Path
            | Shape::PathOrUrl
            | Shape::NullOr(Shape::Text)
    );
    is_text || matches!(field.key, "build" | "test")
}

/// Drops empty items of a list whose items have a short syntax.
fn drop_blank_items(node: &mut Node, field: &Field) {
    let is_short = matches!(
        field.shape,
        Shape::Shorthand(..) | Shape::Expand(..) | Shape::List(Shape::Shorthand(..))
    );
    if let Value::List(items) = &mut node.value
        && is_short
        && !allows_blank(field)
    {
        items.retain(|item| !is_blank(item));
    }
}

/// The placeholder for an invalid value.
fn invalid_node(span: Span) -> Node {
    Node {
        value: Value::Null,
        span,
        merge_mode: MergeMode::Invalid,
    }
}

/// Whether null means an empty mapping for this shape.
fn is_object(shape: &Shape) -> bool {
    match shape {
        Shape::Object(_) => true,
        Shape::Checked(shape, _) | Shape::Shorthand(_, shape) => is_object(shape),
        _ => false,
    }
}

fn unknown_key_error(
    key: &str,
    entry: &Entry,
    fields: &'static [Field],
    field_path: &FieldPath<'_>,
) -> orc_base::Error {
    let known = fields.iter().map(|field| field.key);
    let is_service = entry
        .node
        .get("image")
        .or(entry.node.get("build"))
        .is_some();
    let hint = match (spelling::nearest(key, known), parent_key_of(key, fields)) {
        (Some(suggestion), _) => format!("did you mean `{suggestion}`?"),
        (None, Some(field)) => format!("it belongs under `{field}`"),
        (None, None) if field_path.is_root() && is_service => {
            "services must be defined under `services:`".to_owned()
        }
        (None, None) => "extension keys must start with `x-`".to_owned(),
    };
    field_path.error(
        &entry.key,
        format!("additional properties '{key}' not allowed: {hint}"),
    )
}

/// Returns the field whose nested mapping accepts `key`, to hint at a misplaced key.
fn parent_key_of(key: &str, fields: &'static [Field]) -> Option<&'static str> {
    fields
        .iter()
        .find(|field| object_fields(&field.shape).is_some_and(|keys| find(keys, key).is_some()))
        .map(|field| field.key)
}

fn object_fields(shape: &'static Shape) -> Option<&'static [Field]> {
    match shape {
        Shape::Object(fields) => Some(fields),
        Shape::NullOr(shape) | Shape::Shorthand(_, shape) | Shape::Checked(shape, _) => {
            object_fields(shape)
        }
        _ => None,
    }
}

/// Keys of services and resources become part of object names, so only letters, digits, `.`, `_` and `-` are
/// allowed.
fn check_name(key: &str, entry: &Entry, field_path: &FieldPath<'_>) -> Result<()> {
    let valid = key
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'));
    let safe = !key.is_empty() && key.len() <= 200 && key != "." && key != "..";
    if valid && safe {
        return Ok(());
    }
    let shown: String = key
        .chars()
        .take(80)
        .flat_map(char::escape_default)
        .collect();
    Err(field_path.error(
        &entry.key,
        format!("invalid name `{shown}`: use at most 200 letters, digits, `.`, `_` or `-`"),
    ))
}

fn type_mismatch(node: &Node, expected: &str, field_path: &FieldPath<'_>) -> orc_base::Error {
    let found = match node.is_null() {
        true => "null: set a value or remove the key",
        false => node.kind(),
    };
    if field_path.is_root() {
        return field_path.error(&node.span, "top-level object must be a mapping");
    }
    let hint = match (expected, &node.value) {
        ("a string", Value::Int(_) | Value::Float(_) | Value::Bool(_)) => ": quote the value",
        ("a list", Value::Text(_)) => ": start each item with `- `",
        _ => "",
    };
    field_path.error(&node.span, format!("must be {expected}, not {found}{hint}"))
}

fn expect_text(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    match node.value {
        Value::Text(_) => Ok(node),
        _ => Err(type_mismatch(&node, "a string", field_path)),
    }
}

fn float(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let value = match &node.value {
        Value::Int(value) => Some(*value as f64),
        Value::Float(value) => Some(*value),
        Value::Text(text) => text.trim().parse().ok(),
        _ => None,
    };
    match value.filter(|value| value.is_finite()) {
        Some(value) => Ok(node.with_value(Value::Float(value))),
        None => Err(type_mismatch(&node, "a number", field_path)),
    }
}

fn bytes(node: Node, min: i128, field_path: &FieldPath<'_>) -> Result<Node> {
    let bytes = match &node.value {
        Value::Text(text) if text.trim() == "-1" => -1,
        Value::Text(text) => {
            let bytes =
                units::parse_bytes(text).map_err(|error| field_path.error(&node.span, error))?;
            i128::from(bytes)
        }
        _ => short::parse_int(&node, field_path)?,
    };
    match (min..=i128::from(i64::MAX)).contains(&bytes) {
        true => Ok(node.with_value(bytes.to_string())),
        false => Err(field_path.error(
            &node.span,
            format!("must be greater than or equal to {min} and fit in a signed 64-bit integer"),
        )),
    }
}

fn duration(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    if node.text().is_none() {
        return Err(type_mismatch(
            &node,
            "a duration such as 10s or 1m30s",
            field_path,
        ));
    }
    let duration = units::parse_duration(node.text().unwrap_or_default())
        .map_err(|error| field_path.error(&node.span, error))?;
    Ok(node.with_value(units::format_duration(duration)))
}

fn keyword(node: Node, words: &'static [&'static str], field_path: &FieldPath<'_>) -> Result<Node> {
    let node = expect_text(node, field_path)?;
    let found = node.text().unwrap_or_default();
    if words.contains(&found) {
        return Ok(node);
    }
    let hint = match spelling::nearest(found, words.iter().copied()) {
        Some(suggestion) => format!(": did you mean `{suggestion}`?"),
        None => String::new(),
    };
    let words = words.join(", ");
    Err(field_path.error(
        &node.span,
        format!("must be one of {words}, not `{found}`{hint}"),
    ))
}

/// Parses file permissions. A number is used as is; a string is parsed as octal.
fn mode(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    let mode = match &node.value {
        Value::Int(value) => u32::try_from(*value).ok(),
        Value::Text(text) => u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok(),
        _ => None,
    };
    match mode {
        Some(mode) => Ok(node.with_value(format!("0{mode:o}"))),
        None => Err(type_mismatch(
            &node,
            "octal permissions such as 0440",
            field_path,
        )),
    }
}

fn arguments(node: Node, field_path: &FieldPath<'_>) -> Result<Node> {
    match &node.value {
        Value::Null => Ok(node),
        Value::List(items) => {
            let words = items
                .iter()
                .enumerate()
                .map(|(index, item)| match item.scalar() {
                    Some(text) => Ok(Node::new(text, &item.span)),
                    None => Err(type_mismatch(item, "a string", &field_path.index(index))),
                })
                .collect::<Result<Vec<_>>>()?;
            Ok(node.with_value(words))
        }
        _ => Err(type_mismatch(&node, "a string or a list", field_path)),
    }
}

/// Converts the value of a mapping entry to a string.
fn pair_value(node: &Node, bare: BareName, field_path: &FieldPath<'_>) -> Result<Value> {
    match (&node.value, node.scalar()) {
        _ if matches!(node.merge_mode, MergeMode::Reset | MergeMode::Invalid) => Ok(Value::Null),
        (_, Some(text)) => Ok(Value::Text(text)),
        (Value::Null, None) => Ok(bare_value(bare)),
        _ => Err(type_mismatch(
            node,
            "a boolean, null, number or string",
            field_path,
        )),
    }
}

/// Parses `name=value` or a bare name.
fn pair(item: &Node, bare: BareName, field_path: &FieldPath<'_>) -> Result<(String, Value)> {
    let Some(text) = item.text() else {
        let hint = match &item.value {
            Value::Map(_) => ": use `name=value`, or remove the hyphens to make it a mapping",
            _ => "",
        };
        let text = format!("must be a string, not {}{hint}", item.kind());
        return Err(field_path.error(&item.span, text));
    };
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Value::Text(value.into())),
        None => (text, bare_value(bare)),
    };
    if bare == BareName::Null && name.ends_with(char::is_whitespace) {
        let text = format!("`{}` is declared with a trailing space", name.trim_end());
        return Err(field_path.error(&item.span, text));
    }
    Ok((name.to_owned(), value))
}

fn bare_value(bare: BareName) -> Value {
    match bare {
        BareName::Null => Value::Null,
        BareName::Empty => Value::Text(String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::root::ROOT;

    fn run(text: &str) -> Result<Node> {
        let mut context = LoadContext::default();
        let source = std::sync::Arc::new(crate::yaml::source::Source::new("compose.yaml", text));
        let node = crate::yaml::parse(&source, &mut context)?.remove(0);
        let mut canonicalizer = Canonicalizer {
            paths: PathResolver {
                relative_binds: Default::default(),
                base: Some(std::path::Path::new("/p")),
                home: Some("/home/u"),
            },
            lenient: false,
            stack_syntax: false,
            context: &mut context,
            warnings: &mut BTreeSet::new(),
        };
        let node = canonicalizer.apply(node, &ROOT, &FieldPath::ROOT)?;
        context.diagnostics.into_result()?;
        Ok(node)
    }

    fn error_message(text: &str) -> String {
        run(text).unwrap_err().to_string()
    }

    #[test]
    fn expands_short_syntax() {
        let node = run(concat!(
            "services:\n  a:\n    build: ./b\n    command: x 'y z'\n    environment: [A=1, B]\n",
            "    labels: {n: 1}\n    mem_limit: 64m\n    stop_grace_period: 90s\n    init: yes\n",
            "    volumes: [~/x:/y]\n    depends_on: [b]\n    secrets: [{source: s, mode: 0440}]\n",
        ))
        .unwrap();
        let a = node.at(&["services", "a"]).unwrap();
        let text = |path: &[&str]| a.at(path).and_then(Node::scalar).unwrap();
        assert_eq!(text(&["build", "context"]), "/p/b");
        assert_eq!(text(&["labels", "n"]), "1");
        assert_eq!(text(&["mem_limit"]), "67108864");
        assert_eq!(text(&["stop_grace_period"]), "1m30s");
        assert_eq!(text(&["init"]), "true");
        assert_eq!(text(&["depends_on", "b", "condition"]), "service_started");
        assert!(a.at(&["environment", "B"]).unwrap().is_null());
        let mount = &a.get("volumes").unwrap().list().unwrap()[0];
        assert_eq!(mount.get("source").unwrap().text(), Some("/home/u/x"));
        let secret = &a.get("secrets").unwrap().list().unwrap()[0];
        assert_eq!(secret.get("mode").unwrap().text(), Some("0440"));
    }

    #[test]
    fn errors_include_location_and_key_path() {
        for (text, expected) in [
            (
                "services:\n  web:\n    iamge: x\n",
                "compose.yaml:3:5: services.web: additional properties 'iamge' not allowed: did you mean `image`?",
            ),
            (
                "services:\n  web:\n    image: 3\n",
                "compose.yaml:3:12: services.web.image: must be a string, not a number: quote the value\n",
            ),
            (
                "services:\n  web:\n    ports:\n      - a:80\n",
                "compose.yaml:4:9: services.web.ports[0]: invalid containerPort or hostPort: a",
            ),
            (
                "services: [a]\n",
                "compose.yaml:1:11: services: must be a mapping, not a list",
            ),
            (
                "- a\n",
                "compose.yaml:1:1: top-level object must be a mapping",
            ),
            (
                "services:\n  web:\n    ports:\n",
                "compose.yaml:3:5: services.web.ports: must be a list, not null",
            ),
            (
                "services: {../x: {}}\n",
                "compose.yaml:1:12: services.../x: invalid name `../x`",
            ),
            (
                "services:\n  web:\n    volumes: ['/a:/b:ro:x']\n",
                "compose.yaml:3:15: services.web.volumes[0]: invalid spec: /a:/b:ro:x: too many colons",
            ),
        ] {
            let found = error_message(text);
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
