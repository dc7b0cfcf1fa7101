//! Variable interpolation: `$NAME`, `${NAME}`, and the operators `:-`, `-`, `:?`, `?`, `:+` and `+`.
//!
//! Only values are interpolated, never keys, and substituted text is not expanded again. An unset variable
//! expands to the empty string, with one warning. No command is ever executed. A value that fails is reported
//! and marked, and the others are still interpolated.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result, spelling};

use crate::load::context::LoadContext;
use crate::yaml::node::{FieldPath, MergeMode, Node, Span, Value};

/// The warning about a variable, after its name.
pub const UNSET_VARIABLE: &str = "variable is not set. Defaulting to a blank string.";
/// Maximum nesting depth of `${…}` expressions.
const MAX_DEPTH: usize = 64;
/// Maximum size of one value after interpolation.
const MAX_VALUE_BYTES: usize = 4 << 20;

/// Shorter names have too many near matches for a useful suggestion.
const MIN_LEN_FOR_SUGGESTION: usize = 5;
/// Only this many warnings get a spelling suggestion.
const MAX_SUGGESTIONS: usize = 20;
/// Maximum number of unset-variable warnings per document.
const MAX_WARNINGS: usize = 100;

/// Interpolates values and tracks unset variables.
#[derive(Debug)]
pub(crate) struct Interpolation<'a> {
    variables: &'a BTreeMap<String, String>,
    unset: BTreeSet<String>,
    /// Unset variables first seen in the current value.
    newly_unset: Vec<String>,
    /// One warning per unset variable, located at its first use.
    pub(crate) warnings: Vec<String>,
}

impl<'a> Interpolation<'a> {
    pub(crate) fn new(variables: &'a BTreeMap<String, String>) -> Self {
        Self {
            variables,
            unset: BTreeSet::new(),
            newly_unset: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Interpolates every string under `node`.
    ///
    /// # Errors
    ///
    /// If loading must stop. Other errors are recorded as diagnostics.
    pub(crate) fn apply(
        &mut self,
        node: &mut Node,
        field_path: &FieldPath<'_>,
        context: &mut LoadContext,
    ) -> Result<()> {
        match &mut node.value {
            Value::Text(text) if text.contains('$') => {
                let result = self.interpolate(text).and_then(|expanded| {
                    context.budget.add_bytes(expanded.len())?;
                    Ok(expanded)
                });
                self.flush_warnings(&node.span, field_path);
                match result {
                    Ok(expanded) => {
                        *text = expanded;
                        Ok(())
                    }
                    Err(error) => {
                        node.merge_mode = MergeMode::Invalid;
                        let kind = error.kind();
                        let error = field_path.error(&node.span, error).with_kind(kind);
                        context.diagnostics.add(&node.span, error)
                    }
                }
            }
            Value::List(items) => items
                .iter_mut()
                .enumerate()
                .try_for_each(|(index, item)| self.apply(item, &field_path.index(index), context)),
            Value::Map(map) => map.iter_mut().try_for_each(|(key, entry)| {
                self.apply(&mut entry.node, &field_path.key(key), context)
            }),
            _ => Ok(()),
        }
    }

    /// Interpolates one string.
    pub(crate) fn interpolate(&mut self, text: &str) -> Result<String> {
        let mut out = String::with_capacity(text.len());
        self.expand(text, &mut out, 0)?;
        Ok(out)
    }

    /// Appends the expansion of `text` to `out`.
    fn expand(&mut self, text: &str, out: &mut String, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(Error::exhausted(format!(
                "variable interpolation is nested more than {MAX_DEPTH} levels deep"
            )));
        }
        let mut rest = text;
        while let Some(at) = rest.find('$') {
            out.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            if let Some(after) = rest.strip_prefix('$') {
                out.push('$');
                rest = after;
            } else if let Some(inner) = rest.strip_prefix('{') {
                let end = closing_brace(inner)
                    .or_else(|| inner.rfind('}'))
                    .ok_or_else(|| invalid_format(text))?;
                self.expand_braced(&inner[..end], text, out, depth)?;
                rest = &inner[end + 1..];
            } else {
                let name = leading_name(rest);
                match name.is_empty() {
                    true => out.push('$'),
                    false => self.push_value(name, out),
                }
                rest = &rest[name.len()..];
            }
            if out.len() > MAX_VALUE_BYTES {
                return Err(Error::exhausted(format!(
                    "interpolated value exceeds {} MiB",
                    MAX_VALUE_BYTES >> 20
                )));
            }
        }
        out.push_str(rest);
        Ok(())
    }

    /// Appends the expansion of `${inner}`.
    fn expand_braced(
        &mut self,
        inner: &str,
        original: &str,
        out: &mut String,
        depth: usize,
    ) -> Result<()> {
        let name = leading_name(inner);
        let rest = &inner[name.len()..];
        if name.is_empty() {
            return Err(invalid_format(original));
        }
        if rest.is_empty() {
            self.push_value(name, out);
            return Ok(());
        }
        let (ignore_empty, operator) = match rest.strip_prefix(':') {
            Some(operator) => (true, operator),
            None => (false, rest),
        };
        let value = self
            .variables
            .get(name)
            .filter(|value| !ignore_empty || !value.is_empty());
        let word = operator.get(1..).unwrap_or_default();
        match (operator.as_bytes().first(), value) {
            (Some(b'-' | b'?'), Some(value)) => out.push_str(value),
            (Some(b'-'), None) => self.expand(word, out, depth + 1)?,
            (Some(b'+'), Some(_)) => self.expand(word, out, depth + 1)?,
            (Some(b'+'), None) => {}
            (Some(b'?'), None) => {
                let mut message = String::new();
                self.expand(word, &mut message, depth + 1)?;
                let colon = if message.is_empty() { "" } else { ": " };
                let hint = self.suggestion(name, ": did");
                return Err(Error::invalid(format!(
                    "required variable {name} is missing a value{colon}{message}{hint}"
                )));
            }
            _ => return Err(invalid_format(original)),
        }
        Ok(())
    }

    /// Emits warnings for the unset variables of the current value.
    fn flush_warnings(&mut self, span: &Span, field_path: &FieldPath<'_>) {
        for name in std::mem::take(&mut self.newly_unset) {
            if self.warnings.len() == MAX_WARNINGS {
                let text = "further warnings about unset variables are omitted".to_owned();
                self.warnings.push(field_path.message(span, text));
            }
            if self.warnings.len() > MAX_WARNINGS {
                return;
            }
            let hint = match self.warnings.len() < MAX_SUGGESTIONS {
                true => self.suggestion(&name, " Did"),
                false => String::new(),
            };
            let text = format!("The \"{name}\" {UNSET_VARIABLE}{hint}");
            self.warnings.push(field_path.message(span, text));
        }
    }

    /// Suggests a set variable with a similar name. `prefix` starts the question. Empty if there is no match.
    fn suggestion(&self, name: &str, prefix: &str) -> String {
        let known = self.variables.keys().map(String::as_str);
        let nearest = spelling::nearest(name, known.filter(|other| *other != name));
        match nearest.filter(|_| name.len() >= MIN_LEN_FOR_SUGGESTION) {
            Some(nearest) => format!("{prefix} you mean `{nearest}`?"),
            None => String::new(),
        }
    }

    fn push_value(&mut self, name: &str, out: &mut String) {
        match self.variables.get(name) {
            Some(value) => out.push_str(value),
            None => {
                if self.unset.insert(name.to_owned()) {
                    self.newly_unset.push(name.to_owned());
                }
            }
        }
    }
}

/// Returns the longest variable name at the start of `text`.
pub(crate) fn leading_name(text: &str) -> &str {
    let end = text
        .find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))
        .unwrap_or(text.len());
    match text.as_bytes().first() {
        Some(first) if !first.is_ascii_digit() => &text[..end],
        _ => "",
    }
}

/// Returns the offset of the `}` that closes a brace opened just before `text`, skipping nested pairs.
pub(crate) fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0;
    text.bytes().position(|byte| match byte {
        b'}' if open == 0 => true,
        b'}' => {
            open -= 1;
            false
        }
        b'{' => {
            open += 1;
            false
        }
        _ => false,
    })
}

fn invalid_format(text: &str) -> Error {
    let shown: String = text.chars().take(120).collect();
    Error::invalid(format!(
        "invalid interpolation format: \"{shown}\": escape a literal `$` as `$$`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(text: &str) -> Result<String> {
        let variables = [("FOO", "first"), ("BAR", ""), ("Q", "a$b")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        Interpolation::new(&variables).interpolate(text)
    }

    #[test]
    fn expands_every_operator() {
        for (text, expanded) in [
            ("$FOO ${FOO}", "first first"),
            ("${BAR:-d} ${BAR-d} ${NO:-d} ${NO-d}", "d  d d"),
            ("${FOO:+r} ${BAR:+r} ${BAR+r} ${NO+r}", "r  r "),
            ("${FOO:?e} ${BAR?e}", "first "),
            ("$$FOO $${FOO} $$$FOO", "$FOO ${FOO} $first"),
            ("${NO:-${NOPE:-$FOO}}", "first"),
            ("${NO:-a:-b}", "a:-b"),
            ("${NO:-}", ""),
            ("$NO.", "."),
            ("${NO:-${FOO}-x}y", "first-xy"),
            ("$Q", "a$b"),
            ("${NO:-$(id)} `id`", "$(id) `id`"),
            ("a $ b $} $1 ^x$", "a $ b $} $1 ^x$"),
            (r#"${NO:-{"a":1}}"#, r#"{"a":1}"#),
        ] {
            assert_eq!(run(text).unwrap(), expanded, "{text}");
        }
    }

    #[test]
    fn rejects_missing_required_and_malformed() {
        for (text, expected) in [
            ("${NO:?why}", "required variable NO is missing a value: why"),
            ("${BAR:?}", "required variable BAR is missing a value"),
            (
                "${NO?$FOO}",
                "required variable NO is missing a value: first",
            ),
            ("${}", "invalid interpolation format"),
            ("${FOO", "invalid interpolation format"),
            ("${ FOO}", "invalid interpolation format"),
            ("${FOO!x}", "invalid interpolation format"),
        ] {
            let error = run(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn deep_nesting_is_bounded() {
        let deep = format!("{}x{}", "${A:-".repeat(10_000), "}".repeat(10_000));
        assert!(run(&deep).unwrap_err().to_string().contains("nested"));
    }

    #[test]
    fn records_unset_variables() {
        let variables = BTreeMap::new();
        let mut interpolation = Interpolation::new(&variables);
        interpolation.interpolate("$A ${B} ${C:-x} $A").unwrap();
        assert_eq!(
            interpolation.unset.into_iter().collect::<Vec<_>>(),
            ["A", "B"]
        );
    }
}
