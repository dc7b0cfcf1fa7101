//! Parses the flags of an instruction: the `--name=value` words before its arguments.

use std::ops::Range;

use orc_base::spelling;

use crate::syntax::lines::Statement;
use crate::syntax::source::Diagnostic;

/// The most errors that are recorded for one instruction.
const MAX_ERRORS: usize = 100;

#[derive(Debug, Clone)]
struct Flag {
    name: String,
    value: Option<String>,
    span: Range<usize>,
}

/// The flags of one instruction. The parser takes out those that it knows, and the rest are errors.
#[derive(Debug)]
pub(crate) struct Flags<'a> {
    statement: &'a Statement,
    instruction: &'static str,
    flags: Vec<Flag>,
    known: Vec<&'static str>,
    pub(crate) errors: Vec<Diagnostic>,
}

/// Parses the flags at offset `start` of a statement. Also returns the offset of the arguments.
pub(crate) fn split<'a>(
    statement: &'a Statement,
    instruction: &'static str,
    start: usize,
    escape: char,
) -> (Flags<'a>, usize) {
    let text = &statement.text;
    let mut flags = Vec::new();
    let mut at = skip_spaces(text, start);
    while text[at..].starts_with("--") {
        let (word, end) = read_word(text, at, escape);
        let span = at..end;
        at = skip_spaces(text, end);
        if word == "--" {
            break;
        }
        let (name, value) = match word[2..].split_once('=') {
            Some((name, value)) => (name.into(), Some(value.into())),
            None => (word[2..].into(), None),
        };
        flags.push(Flag { name, value, span });
    }
    let flags = Flags {
        statement,
        instruction,
        flags,
        known: Vec::new(),
        errors: Vec::new(),
    };
    (flags, at)
}

fn skip_spaces(text: &str, at: usize) -> usize {
    text.len() - text[at..].trim_start().len()
}

/// Reads a word, removing quotes and escapes. Also returns its end offset.
fn read_word(text: &str, start: usize, escape: char) -> (String, usize) {
    let mut word = String::new();
    let mut quote = None;
    let mut chars = text[start..].char_indices();
    while let Some((index, c)) = chars.next() {
        match c {
            c if c == escape => word.extend(chars.next().map(|(_, c)| c)),
            c if quote == Some(c) => quote = None,
            '\'' | '"' if quote.is_none() => quote = Some(c),
            c if quote.is_none() && c.is_whitespace() => return (word, start + index),
            c => word.push(c),
        }
    }
    (word, text.len())
}

impl Flags<'_> {
    /// Takes a flag that requires a value.
    pub(crate) fn text(&mut self, name: &'static str) -> Option<String> {
        self.take_with_value(name)?.1
    }

    /// Like [`Self::text`], but also returns the flag's byte range.
    pub(crate) fn spanned_text(&mut self, name: &'static str) -> Option<(Range<usize>, String)> {
        let (span, value) = self.take_with_value(name)?;
        Some((span, value?))
    }

    fn take_with_value(&mut self, name: &'static str) -> Option<(Range<usize>, Option<String>)> {
        let flag = self.take_once(name)?;
        if flag.value.is_none() {
            self.add_error(
                flag.span.clone(),
                format!("--{name} requires a value: --{name}=…"),
            );
        }
        Some((flag.span, flag.value))
    }

    /// Takes all values of a repeatable flag.
    pub(crate) fn texts(&mut self, name: &'static str) -> Vec<(Range<usize>, String)> {
        let mut values = Vec::new();
        for flag in self.take(name) {
            match flag.value {
                Some(value) => values.push((flag.span, value)),
                None => self.add_error(flag.span, format!("--{name} requires a value: --{name}=…")),
            }
        }
        values
    }

    /// Takes a boolean flag, which is true unless written as `--name=false`.
    pub(crate) fn boolean(&mut self, name: &'static str) -> Option<bool> {
        let flag = self.take_once(name)?;
        match flag
            .value
            .as_deref()
            .map(str::to_ascii_lowercase)
            .as_deref()
        {
            None | Some("true") => Some(true),
            Some("false") => Some(false),
            Some(other) => {
                self.add_error(
                    flag.span,
                    format!("invalid value `{other}` for --{name}: expected true or false"),
                );
                None
            }
        }
    }

    fn take(&mut self, name: &'static str) -> Vec<Flag> {
        self.known.push(name);
        let (found, rest) = std::mem::take(&mut self.flags)
            .into_iter()
            .partition(|flag| flag.name == name);
        self.flags = rest;
        found
    }

    /// The first flag called `name`. Repetitions are errors.
    fn take_once(&mut self, name: &'static str) -> Option<Flag> {
        let mut found = self.take(name).into_iter();
        let first = found.next();
        for duplicate in found {
            self.add_error(duplicate.span, format!("duplicate flag --{name}"));
        }
        first
    }

    pub(crate) fn add_error(&mut self, span: Range<usize>, message: String) {
        if !self.is_full() {
            self.errors.push(self.statement.error_at(span, message));
        }
    }

    /// Whether the error limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.errors.len() >= MAX_ERRORS
    }

    /// Reports the remaining flags as unknown, and returns all errors.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        for flag in std::mem::take(&mut self.flags).into_iter().take(MAX_ERRORS) {
            let suggestion = spelling::nearest(&flag.name, self.known.iter().copied());
            let hint = match (suggestion, self.known.is_empty()) {
                (Some(suggestion), _) => format!(", did you mean --{suggestion}?"),
                (None, true) => format!("; {} takes no flags", self.instruction),
                (None, false) => {
                    // `--device` is recognized only to be rejected, so do not list it.
                    let known = self.known.iter().filter(|name| **name != "device");
                    let known: Vec<String> = known.map(|name| format!("--{name}")).collect();
                    format!("; valid flags: {}", known.join(" "))
                }
            };
            let message = format!(
                "unknown flag --{} for {}{hint}",
                flag.name, self.instruction
            );
            let end = flag.span.start + 2 + flag.name.len();
            let end = end.min(flag.span.end);
            self.add_error(flag.span.start..end, message);
        }
        self.errors
    }
}
