//! Rewrites text that Compose's YAML parser accepts, but YAML 1.2 forbids, to the valid equivalent.
//!
//! Each edit is made where the parser reports an error, so valid text is never changed. Edits keep
//! all line numbers.

use std::borrow::Cow;
use std::ops::Range;

use granit_parser::{ErrorKind, Parser, ScanError};

/// Each edit costs one more pass over the text. This limits the bytes of all passes together.
const MAX_PARSED_BYTES: usize = 16 << 20;
/// The spaces that one edit adds to a continuation line.
const INDENT: &str = "                ";

/// Corrects all errors up to the first one that Compose reports too.
pub(crate) fn repaired(text: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(text);
    let mut parsed = 0;
    while parsed <= MAX_PARSED_BYTES
        && let Some((range, replacement)) = first_error(&text).and_then(|error| edit(&text, &error))
    {
        parsed += range.end;
        text.to_mut().replace_range(range, replacement);
    }
    text
}

fn first_error(text: &str) -> Option<ScanError> {
    let mut options = granit_parser::options! { emit_unresolved_aliases: true };
    options.set_emit_comments(false);
    Parser::new_from_str_with_options(text, options).find_map(Result::err)
}

fn edit(text: &str, error: &ScanError) -> Option<(Range<usize>, &'static str)> {
    let at = error.marker().byte_offset()?;
    let (before, rest) = text.split_at_checked(at)?;
    match error.kind() {
        ErrorKind::InvalidQuotedScalarIndent | ErrorKind::TabInIndentation => {
            Some((at..at, INDENT))
        }
        ErrorKind::TabInBlockIndentation => {
            let line = before.rfind('\n')? + 1;
            let in_flow = matches!(
                first_error(&text[..line])?.kind(),
                ErrorKind::UnclosedFlowCollection { .. }
            );
            in_flow.then_some((line..line, INDENT))
        }
        ErrorKind::PlainScalarStartsWithDashFlowIndicator if rest.starts_with('-') => {
            Some((at..at + 1, "'-'"))
        }
        ErrorKind::CommentNotSeparated if rest.starts_with('#') => Some((at..at, " ")),
        ErrorKind::UnknownQuotedScalarEscape => {
            let backslash = at + escaped_apostrophe(rest)?;
            Some((backslash..backslash + 1, ""))
        }
        _ => {
            let line_end = at + rest.find('\n').unwrap_or(rest.len());
            alias_key(&text[..line_end]).map(|colon| (colon..colon, " "))
        }
    }
}

/// The offset of the colon of the last `*alias:` that starts a line. In YAML 1.2 it is part of the name.
fn alias_key(text: &str) -> Option<usize> {
    text.rmatch_indices('*').find_map(|(star, _)| {
        let indent = text[..star].rsplit('\n').next()?;
        let word = text[star..].split_whitespace().next()?;
        let starts_line = indent.trim_matches([' ', '-']).is_empty();
        (starts_line && word.ends_with(':')).then(|| star + word.len() - 1)
    })
}

/// The offset of the first `\'` in the double-quoted scalar that `text` starts with.
fn escaped_apostrophe(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        if byte == b'"' {
            break;
        }
        if byte == b'\\' && bytes.next()?.1 == b'\'' {
            return Some(at);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaves_valid_text_and_real_errors_alone() {
        for text in ["a: [b, -c] # d\n", "a:\n\tb: c\n", "a: \"\\q\"\nb: \\'\n"] {
            assert!(matches!(repaired(text), Cow::Borrowed(_)), "{text}");
        }
    }
}
