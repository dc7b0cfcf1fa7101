//! Formats errors that point into the text of a Dockerfile.
//!
//! A message starts with a location such as `Dockerfile:7:` and quotes the line. Independent errors are
//! reported together.

use std::ops::Range;

use orc_base::{Error, Kind, Result, redact};

/// The most diagnostics that one error lists.
const MAX_DIAGNOSTICS: usize = 20;
/// The most characters of a line that are quoted.
const MAX_WIDTH: usize = 160;

/// A Dockerfile's name and lines.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Source {
    /// The file name used in messages.
    pub name: String,
    lines: Vec<String>,
}

/// An error at a position in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Diagnostic {
    /// 1-based.
    pub(crate) line: usize,
    /// The 0-based character range in the line.
    pub(crate) columns: Option<Range<usize>>,
    pub(crate) message: String,
}

impl Source {
    pub(crate) fn new(name: &str, text: &str) -> Self {
        Self {
            name: name.into(),
            lines: hide_logins(text).lines().map(str::to_owned).collect(),
        }
    }

    /// Attributes `error` to a line, which the message quotes. The error's kind is preserved.
    pub fn error_at(&self, line: usize, error: &Error) -> Error {
        let diagnostic = Diagnostic {
            line,
            columns: None,
            message: error.to_string(),
        };
        Error::new(error.kind(), self.render(&diagnostic))
    }

    /// Combines the diagnostics into one error. Succeeds if there are none.
    pub(crate) fn fail_if_any(&self, diagnostics: &[Diagnostic]) -> Result<()> {
        if diagnostics.is_empty() {
            return Ok(());
        }
        let listed = diagnostics.iter().take(MAX_DIAGNOSTICS);
        let mut texts: Vec<String> = listed.map(|diagnostic| self.render(diagnostic)).collect();
        if diagnostics.len() > MAX_DIAGNOSTICS {
            texts.push(format!("and {} more", diagnostics.len() - MAX_DIAGNOSTICS));
        }
        Err(Error::new(Kind::Invalid, texts.join("\n")))
    }

    /// Renders `Dockerfile:7: message`, the source line, and carets under the offending part.
    fn render(&self, diagnostic: &Diagnostic) -> String {
        let mut text = format!("{}:{}: {}", self.name, diagnostic.line, diagnostic.message);
        let Some(line) = self.lines.get(diagnostic.line.wrapping_sub(1)) else {
            return text;
        };
        let characters = line.chars().count();
        let columns = diagnostic.columns.clone().unwrap_or(0..0);
        // Quote a long line from shortly before the offending part.
        let skip = match columns.end > MAX_WIDTH {
            true => columns.start.saturating_sub(20).min(characters),
            false => 0,
        };
        let excerpt: String = line
            .chars()
            .skip(skip)
            .take(MAX_WIDTH)
            .map(sanitize)
            .collect();
        let number = format!("{:4}", diagnostic.line);
        text.push_str(&format!("\n{number} | {}", excerpt.trim_end()));
        if diagnostic.columns.is_some() {
            let width = columns.len().clamp(1, MAX_WIDTH);
            let indent = " ".repeat(columns.start - skip);
            text.push_str(&format!("\n     | {indent}{}", "^".repeat(width)));
        }
        text
    }
}

/// A Dockerfile as messages may quote it: without the logins of the images after `FROM` and `from=`, and of the
/// defaults of the arguments that `FROM` can use. Every character keeps its column.
pub fn hide_logins(text: &str) -> String {
    let (mut shown, mut is_in_stage) = (String::with_capacity(text.len()), false);
    for line in text.split_inclusive('\n') {
        let keyword = line.split_whitespace().next().unwrap_or_default();
        let is_from = keyword.eq_ignore_ascii_case("FROM");
        is_in_stage |= is_from;
        for word in line.split_inclusive([' ', '\t', ',']) {
            let reference = match word.split_once("from=") {
                Some((_, reference)) => reference,
                None if is_from => word,
                None if is_in_stage || word.contains("://") => "",
                None => word.split_once('=').unwrap_or_default().1,
            };
            let login = redact::image_login(reference).unwrap_or_default();
            shown.push_str(&word[..word.len() - reference.len()]);
            shown.extend(login.chars().map(|_| '*'));
            shown.push_str(&reference[login.len()..]);
        }
    }
    shown
}

/// Maps tabs and control characters to one printable column, so that the carets line up and no escape
/// sequence reaches the terminal.
fn sanitize(c: char) -> char {
    match c {
        '\t' => ' ',
        c if c.is_control() => '\u{fffd}',
        c => c,
    }
}
