//! Formats an instruction for progress output: one line, with an uppercase keyword and variables expanded.

use crate::syntax::ast::{Command, Location, Run};
use crate::syntax::environment::Environment;
use crate::syntax::heredoc;
use crate::syntax::lexer::{Lexer, Quotes};

/// Text that cannot be expanded, such as shell syntax that the lexer rejects, is kept as written.
pub(crate) fn format_instruction(
    location: &Location,
    environment: &Environment,
    escape: char,
    is_trigger: bool,
) -> String {
    let rest = location.text[location.keyword.len()..].trim_start();
    let lexer = Lexer {
        quotes: Quotes::Keep,
        keep_escapes: true,
        keep_unset: true,
        ..Lexer::new(escape)
    };
    let expanded = lexer.expand(rest, environment);
    let rest = expanded.map_or_else(|_| rest.to_owned(), |expanded| expanded.text);
    let prefix = if is_trigger { "ONBUILD " } else { "" };
    format!("{prefix}{} {rest}", location.keyword.to_ascii_uppercase())
}

/// Appends the first line of a heredoc script to `text`.
pub(crate) fn with_script(text: String, run: &Run) -> String {
    let (Command::Shell(line), Some(first)) = (&run.command, run.heredocs.first()) else {
        return text;
    };
    if !matches!(heredoc::parse(line), Ok(Some(_))) {
        return text;
    }
    let content = first.text.trim();
    let line = content.lines().next().unwrap_or_default();
    let ellipsis = match content.lines().nth(1) {
        Some(_) => "...",
        None => "",
    };
    format!("{text} ({line}{ellipsis})")
}
