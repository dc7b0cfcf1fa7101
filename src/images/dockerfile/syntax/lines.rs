//! Splits a Dockerfile into statements: logical lines with one instruction each.
//!
//! Strips comments, joins continuation lines, reads parser directives and collects heredoc bodies. Each
//! statement keeps a mapping back to file positions, for error messages.

use std::ops::Range;

use orc_base::{Error, Result};

use crate::syntax::ast::{Directives, Heredoc};
use crate::syntax::checks::{Checks, Rule, Warning};
use crate::syntax::heredoc;
use crate::syntax::source::Diagnostic;

/// One instruction, with its continuation lines joined.
#[derive(Debug, Clone, Default)]
pub(crate) struct Statement {
    /// The 1-based number of its first line.
    pub(crate) line: usize,
    /// The number of its last line, which may end a heredoc.
    pub(crate) last_line: usize,
    pub(crate) text: String,
    pub(crate) heredocs: Vec<Heredoc>,
    /// The comments directly above it.
    pub(crate) comments: Vec<String>,
    /// For each physical line, its byte offset in `text` and its position in the file.
    segments: Vec<Segment>,
}

#[derive(Debug, Clone, Copy)]
struct Segment {
    start: usize,
    line: usize,
    column: usize,
}

impl Statement {
    /// An error that points at the byte range `span` of `text`.
    pub(crate) fn error_at(&self, span: Range<usize>, message: impl Into<String>) -> Diagnostic {
        let before = |segment: &&Segment| segment.start <= span.start;
        let segment = self.segments.iter().rev().find(before).copied();
        let segment = segment.unwrap_or(Segment {
            start: 0,
            line: self.line,
            column: 0,
        });
        let end = self.segments.iter().map(|segment| segment.start);
        let end = end.filter(|start| *start > span.start).min();
        let end = span.end.min(end.unwrap_or(self.text.len()));
        let columns = self
            .text
            .get(segment.start..span.start)
            .zip(self.text.get(span.start..end));
        let columns = columns.map(|(before, marked)| {
            let start = segment.column + before.chars().count();
            start..start + marked.trim_end().chars().count()
        });
        Diagnostic {
            line: segment.line,
            columns: columns.filter(|columns| !columns.is_empty()),
            message: message.into(),
        }
    }

    /// The first word.
    pub(crate) fn keyword(&self) -> &str {
        let end = self.text.find(char::is_whitespace);
        &self.text[..end.unwrap_or(self.text.len())]
    }

    /// The statement for the trigger of an `ONBUILD`.
    pub(crate) fn onbuild_trigger(&self, text: &str) -> Self {
        Self {
            line: self.line,
            text: text.into(),
            heredocs: self.heredocs.clone(),
            ..Self::default()
        }
    }

    /// An error about the whole statement.
    pub(crate) fn error(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            line: self.line,
            columns: None,
            message: message.into(),
        }
    }
}

/// The result of splitting a file.
#[derive(Debug)]
pub(crate) struct Statements {
    pub(crate) directives: Directives,
    pub(crate) statements: Vec<Statement>,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) errors: Vec<Diagnostic>,
}

/// Splits a file into statements.
pub(crate) fn split(text: &str) -> Statements {
    let mut reader = Reader {
        lines: text.split_inclusive('\n').collect(),
        next_line: 0,
        result: Statements {
            directives: Directives {
                syntax: None,
                escape: '\\',
                check: Checks::default(),
            },
            statements: Vec::new(),
            warnings: Vec::new(),
            errors: Vec::new(),
        },
    };
    let first = reader.directives();
    reader.next_line = first;
    reader.statements();
    reader.result
}

struct Reader<'a> {
    lines: Vec<&'a str>,
    /// The 0-based index of the next line.
    next_line: usize,
    result: Statements,
}

impl<'a> Reader<'a> {
    fn add_error(&mut self, line: usize, message: impl Into<String>) {
        self.result.errors.push(Diagnostic {
            line,
            columns: None,
            message: message.into(),
        });
    }

    /// Reads the leading `# name=value` lines. Returns the index of the first line that is not a directive.
    fn directives(&mut self) -> usize {
        let mut seen: Vec<String> = Vec::new();
        for (index, line) in self.lines.clone().into_iter().enumerate() {
            let Some((name, value)) = directive(line) else {
                return index;
            };
            if seen.contains(&name) {
                let message = format!("duplicate `{name}` parser directive");
                self.add_error(index + 1, message);
            }
            if let Err(error) = self.set_directive(&name, value) {
                self.add_error(index + 1, error.to_string());
            }
            seen.push(name);
        }
        self.lines.len()
    }

    fn set_directive(&mut self, name: &str, value: &str) -> Result<()> {
        let directives = &mut self.result.directives;
        match (name, value) {
            ("syntax", value) => directives.syntax = Some(value.into()),
            ("check", value) => directives.check = Checks::parse(value)?,
            (_, "\\") => directives.escape = '\\',
            (_, "`") => directives.escape = '`',
            (_, value) => {
                return Err(Error::invalid(format!(
                    "invalid escape character `{value}`: expected \\ or `"
                )));
            }
        }
        Ok(())
    }

    fn statements(&mut self) {
        let mut comments = Vec::new();
        while let Some(line) = self.lines.get(self.next_line) {
            if let Some(comment) = comment(line) {
                // An empty comment ends the preceding comment block.
                match comment.is_empty() {
                    true => comments.clear(),
                    false => comments.push(comment.into()),
                }
                self.next_line += 1;
                continue;
            }
            if line.trim().is_empty() {
                comments.clear();
                self.next_line += 1;
                continue;
            }
            let mut statement = self.statement();
            if statement.text.trim().is_empty() {
                continue;
            }
            statement.comments = std::mem::take(&mut comments);
            self.heredocs(&mut statement);
            statement.last_line = self.next_line;
            self.result.statements.push(statement);
        }
    }

    /// Reads one statement, joining its continuation lines.
    fn statement(&mut self) -> Statement {
        let mut statement = Statement {
            line: self.next_line + 1,
            ..Statement::default()
        };
        let mut empty = None;
        let mut continued = true;
        while continued && self.next_line < self.lines.len() {
            let line = trim_newline(self.lines[self.next_line]);
            self.next_line += 1;
            let first = statement.segments.is_empty();
            if !first && comment(line).is_some() {
                continue;
            }
            if !first && line.trim().is_empty() {
                empty = empty.or(Some(self.next_line));
                continue;
            }
            let body = if first { line.trim_start() } else { line };
            statement.segments.push(Segment {
                start: statement.text.len(),
                line: self.next_line,
                column: line.chars().count() - body.chars().count(),
            });
            let stripped = without_continuation(body, self.result.directives.escape);
            statement.text.push_str(stripped.unwrap_or(body));
            continued = stripped.is_some();
        }
        if let Some(line) = empty {
            self.result.warnings.push(Warning::new(
                line,
                Rule::NoEmptyContinuation,
                "Empty continuation line",
            ));
        }
        statement
    }

    /// Reads the bodies of a statement's heredocs.
    fn heredocs(&mut self, statement: &mut Statement) {
        if !takes_heredocs(&statement.text) {
            return;
        }
        let opened = match heredoc::find_all(&statement.text) {
            Ok(opened) => opened,
            Err(error) => {
                self.result.errors.push(statement.error(error.to_string()));
                return;
            }
        };
        for mut heredoc in opened {
            if let Err(error) = self.body(&mut heredoc, statement) {
                self.result.errors.push(error);
                return;
            }
            statement.heredocs.push(heredoc);
        }
    }

    fn body(
        &mut self,
        heredoc: &mut Heredoc,
        statement: &Statement,
    ) -> std::result::Result<(), Diagnostic> {
        while let Some(line) = self.lines.get(self.next_line) {
            self.next_line += 1;
            let mut end = trim_newline(line);
            if heredoc.chomp {
                end = end.trim_start_matches('\t');
            }
            if end == heredoc.name {
                return Ok(());
            }
            heredoc.text.push_str(line);
        }
        let start = statement.text.find("<<").unwrap_or(0);
        let message = format!("unterminated heredoc: missing closing `{}`", heredoc.name);
        Err(statement.error_at(start..statement.text.len(), message))
    }
}

/// Whether `text` is a `RUN`, `COPY` or `ADD` that is not in JSON form, possibly after `ONBUILD`.
fn takes_heredocs(text: &str) -> bool {
    if !text.contains("<<") {
        return false;
    }
    let (mut word, mut rest) = first_word(text);
    if word.eq_ignore_ascii_case("onbuild") {
        (word, rest) = first_word(rest);
    }
    let mut arguments = rest;
    while arguments.starts_with("--") {
        arguments = first_word(arguments).1;
    }
    let json = serde_json::from_str::<Vec<String>>(arguments.trim()).is_ok();
    let takes = ["run", "copy", "add"]
        .iter()
        .any(|name| word.eq_ignore_ascii_case(name));
    takes && !json
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn trim_newline(line: &str) -> &str {
    line.trim_end_matches(['\r', '\n'])
}

fn comment(line: &str) -> Option<&str> {
    Some(line.trim_start().strip_prefix('#')?.trim())
}

/// Parses `# name = value` if `name` is a known directive.
fn directive(line: &str) -> Option<(String, &str)> {
    let (name, value) = comment(line)?.split_once('=')?;
    let name = name.trim().to_ascii_lowercase();
    let known = ["syntax", "escape", "check"].contains(&name.as_str());
    let value = value.trim();
    (known && !value.is_empty()).then_some((name, value))
}

/// Strips a trailing line continuation. Returns `None` if there is none, or if it is itself escaped.
fn without_continuation(line: &str, escape: char) -> Option<&str> {
    let body = line.trim_end_matches([' ', '\t']).strip_suffix(escape)?;
    (!body.ends_with(escape)).then_some(body)
}
