//! Splits the arguments of an instruction, which follow its keyword and flags, into words or a JSON array.

use std::ops::Range;

use crate::syntax::ast::Command;
use crate::syntax::lines::Statement;
use crate::syntax::source::Diagnostic;

/// The result of parsing the arguments as a JSON array.
pub(crate) enum Json {
    List(Vec<String>),
    /// An array with elements that are not strings.
    NonStrings,
    Invalid,
}

/// The text after an instruction's keyword and flags.
#[derive(Clone, Copy)]
pub(crate) struct Arguments<'a> {
    pub(crate) statement: &'a Statement,
    pub(crate) name: &'static str,
    pub(crate) start: usize,
    pub(crate) escape: char,
}

pub(crate) type ParseResult<T> = std::result::Result<T, Diagnostic>;

impl<'a> Arguments<'a> {
    /// All arguments as one trimmed string.
    pub(crate) fn rest(self) -> &'a str {
        self.statement.text[self.start..].trim()
    }

    /// An error that points at the arguments, or at the keyword if there are none.
    pub(crate) fn error(self, message: impl Into<String>) -> Diagnostic {
        let span = match self.rest() {
            "" => 0..self.statement.keyword().len(),
            rest => self.start..self.start + rest.len(),
        };
        self.statement.error_at(span, message)
    }

    pub(crate) fn requires_error(self, requirement: &str) -> Diagnostic {
        self.error(format!("{} requires {requirement}", self.name))
    }

    pub(crate) fn required_text(self) -> ParseResult<String> {
        match self.rest() {
            "" => Err(self.requires_error("an argument")),
            rest => Ok(rest.into()),
        }
    }

    /// Splits at whitespace, ignoring quotes. Returns each word with its byte range.
    pub(crate) fn spanned_words(self) -> Vec<(Range<usize>, &'a str)> {
        let text = &self.statement.text;
        let words = text[self.start..].split([' ', '\t', '\r', '\u{b}', '\u{c}']);
        let mut at = self.start;
        let mut spanned = Vec::new();
        for word in words {
            if !word.is_empty() {
                spanned.push((at..at + word.len(), word));
            }
            at += word.len() + 1;
        }
        spanned
    }

    pub(crate) fn required_words(self) -> ParseResult<Vec<String>> {
        let words = self.spanned_words();
        match words.is_empty() {
            true => Err(self.requires_error("at least one argument")),
            false => Ok(words.into_iter().map(|(_, word)| word.into()).collect()),
        }
    }

    /// Splits at whitespace that is neither quoted nor escaped. Quotes and escapes are kept.
    pub(crate) fn quoted_words(self) -> ParseResult<Vec<(Range<usize>, &'a str)>> {
        let text = &self.statement.text;
        let mut words = Vec::new();
        let mut start = None;
        let mut quote: Option<(char, usize)> = None;
        let mut chars = text[self.start..].char_indices();
        while let Some((index, c)) = chars.next() {
            let at = self.start + index;
            match quote {
                None if c.is_whitespace() => {
                    words.extend(start.take().map(|start| start..at));
                    continue;
                }
                None if c == '\'' || c == '"' => quote = Some((c, at)),
                Some((open, _)) if c == open => quote = None,
                _ => {}
            }
            start.get_or_insert(at);
            let literal = matches!(quote, Some(('\'', _)));
            if c == self.escape && !literal {
                chars.next();
            }
        }
        if let Some((open, at)) = quote {
            let kind = if open == '"' { "double" } else { "single" };
            let message = format!("unterminated {kind} quote");
            return Err(self.statement.error_at(at..text.len(), message));
        }
        words.extend(start.map(|start| start..text.trim_end().len().max(start)));
        let word = |range: Range<usize>| (range.clone(), &text[range]);
        Ok(words.into_iter().map(word).collect())
    }

    pub(crate) fn json(self) -> Json {
        let rest = self.rest();
        if !rest.starts_with('[') {
            return Json::Invalid;
        }
        if let Ok(list) = serde_json::from_str(rest) {
            return Json::List(list);
        }
        match serde_json::from_str::<Vec<serde_json::Value>>(rest) {
            Ok(_) => Json::NonStrings,
            Err(_) => Json::Invalid,
        }
    }

    pub(crate) fn non_strings_error(self) -> Diagnostic {
        self.error(format!(
            "the JSON array of {} must contain only strings",
            self.name
        ))
    }

    pub(crate) fn command(self) -> ParseResult<Command> {
        match self.json() {
            Json::List(words) => Ok(Command::Exec(words)),
            Json::NonStrings => Err(self.non_strings_error()),
            Json::Invalid if self.rest().is_empty() => Err(self.requires_error("a command")),
            Json::Invalid => Ok(Command::Shell(self.rest().into())),
        }
    }
}
