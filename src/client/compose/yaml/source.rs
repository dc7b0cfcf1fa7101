//! The name and text of a Compose file, for source excerpts in messages.
//!
//! An excerpt shows a line with carets under a token. A span records only where a value starts, so the end of
//! the token is estimated from the text.

use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::load::remote::Origin;

/// Maximum number of characters shown from a line.
const MAX_WIDTH: usize = 160;
/// Number of characters shown before the token when a long line is truncated.
const LEADING_CONTEXT: usize = 20;
const SECRET_SUFFIXES: [&str; 4] = ["password", "token", "_secret", "_key"];

pub(crate) struct Source {
    /// The name shown in messages.
    name: String,
    text: String,
    /// Byte offset of each line, computed on first use.
    line_starts: OnceLock<Vec<usize>>,
    /// The remote origin. `None` for a local file.
    origin: Option<Arc<Origin>>,
}

impl Source {
    pub(crate) fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            text: text.into(),
            line_starts: OnceLock::new(),
            origin: None,
        }
    }

    pub(crate) fn with_origin(self, origin: Option<Arc<Origin>>) -> Self {
        Self { origin, ..self }
    }

    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.origin.as_deref()
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The source line and a line of carets under the token at `column`, each preceded by a newline. `line`
    /// and `column` are 1-based. Empty if the line does not exist.
    pub(crate) fn excerpt(&self, line: u32, column: u32) -> String {
        let Some(text) = self.line(line) else {
            return String::new();
        };
        let start = column.saturating_sub(1) as usize;
        let rest: String = text.chars().skip(start).take(MAX_WIDTH + 1).collect();
        let width = token_width(&rest).clamp(1, MAX_WIDTH);
        let skip = match start + width > MAX_WIDTH {
            true => start.saturating_sub(LEADING_CONTEXT),
            false => 0,
        };
        let shown: String = mask_secrets(text)
            .chars()
            .skip(skip)
            .take(MAX_WIDTH)
            .map(sanitize)
            .collect();
        let (indent, carets) = (" ".repeat(start - skip), "^".repeat(width));
        format!(
            "\n{line:4} | {}\n     | {indent}{}",
            shown.trim_end(),
            carets
        )
    }

    fn line(&self, number: u32) -> Option<&str> {
        let starts = self.line_starts.get_or_init(|| {
            let after = self.text.match_indices('\n').map(|(at, _)| at + 1);
            std::iter::once(0).chain(after).collect()
        });
        let index = (number as usize).checked_sub(1)?;
        let start = *starts.get(index)?;
        let line = self.text[start..].lines().next()?;
        Some(line)
    }
}

/// Hides the literal values of keys and variables that are named like secrets, because errors end up in the
/// logs of CI. Every character keeps its column.
fn mask_secrets(line: &str) -> String {
    let (mut shown, mut rest) = (String::new(), line);
    while let Some(separator) = rest.find([':', '=']) {
        let name = rest[..separator]
            .trim_end_matches(['"', '\''])
            .to_lowercase();
        let value = rest[separator + 1..].trim_start();
        shown.push_str(&rest[..rest.len() - value.len()]);
        let is_literal = !name.contains("${")
            && !value.starts_with(['[', '{'])
            && !value.trim_start_matches('"').starts_with("${");
        rest = value;
        if is_literal && SECRET_SUFFIXES.iter().any(|end| name.ends_with(end)) {
            let width = token_width(&value[..byte_offset(value, MAX_WIDTH)]);
            shown.push_str(&"*".repeat(width));
            rest = &value[byte_offset(value, width)..];
        } else if is_literal && name.ends_with("image") {
            let word = value.split(char::is_whitespace).next().unwrap_or_default();
            let login = orc_base::redact::image_login(word).unwrap_or_default();
            shown.extend(login.chars().map(|_| '*'));
            rest = &value[login.len()..];
        }
    }
    shown + rest
}

/// The width in characters of the first token of `text`: a quoted string, a bracket or a plain scalar.
fn token_width(text: &str) -> usize {
    let mut chars = text.chars();
    match chars.next() {
        Some(quote @ ('"' | '\'')) => {
            let end = chars.position(|c| c == quote);
            return end.map_or(text.chars().count(), |end| end + 2);
        }
        Some('[' | '{') => return 1,
        _ => {}
    }
    let mut depth = 0_usize;
    let mut end = 0;
    let mut previous = ' ';
    for (at, c) in text.chars().enumerate() {
        let next = text[byte_offset(text, at + 1)..]
            .chars()
            .next()
            .unwrap_or(' ');
        match c {
            '{' if previous == '$' || depth > 0 => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ']' | '}' => break,
            ',' | ':' if depth == 0 && next.is_whitespace() => break,
            '#' if previous.is_whitespace() => break,
            _ => {}
        }
        if !c.is_whitespace() {
            end = at + 1;
        }
        previous = c;
    }
    end
}

/// The byte offset of the character at index `at`.
fn byte_offset(text: &str, at: usize) -> usize {
    text.char_indices()
        .nth(at)
        .map_or(text.len(), |(byte, _)| byte)
}

/// Replaces tabs and control characters, so that each character takes one column and cannot form a terminal
/// escape sequence.
fn sanitize(c: char) -> char {
    match c {
        '\t' => ' ',
        c if c.is_control() => '\u{fffd}',
        c => c,
    }
}

/// Sources are compared by name only.
impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Source {}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_underlines_the_token() {
        let source = Source::new("c", "a: 1\nports: [\"80:80\", x:80] # two\n");
        assert_eq!(
            source.excerpt(2, 1),
            "\n   2 | ports: [\"80:80\", x:80] # two\n     | ^^^^^"
        );
        let carets = |column| {
            let text = source.excerpt(2, column);
            text.lines().last().unwrap()[7..].to_owned()
        };
        assert_eq!(carets(9), "        ^^^^^^^");
        assert_eq!(carets(18), "                 ^^^^");
        assert_eq!(carets(8), "       ^");
        assert_eq!(source.excerpt(9, 1), "");
        assert_eq!(source.excerpt(0, 0), "");
    }

    #[test]
    fn token_width_follows_yaml_syntax() {
        for (text, width) in [
            ("key: value", 3),
            ("a b c  # d", 5),
            ("${A:-{x: y}}-z", 14),
            ("x}", 1),
            ("10:20", 5),
            ("", 0),
        ] {
            assert_eq!(token_width(text), width, "{text}");
        }
    }

    #[test]
    fn long_lines_are_truncated_and_sanitized() {
        let source = Source::new("c", format!("{}\u{1b}[2J bad", "x".repeat(5_000)));
        let text = source.excerpt(1, 5_006);
        assert!(text.len() < 400 && !text.contains('\u{1b}'), "{text}");
        assert!(text.contains("[2J bad") && text.ends_with("^^^"));
    }
}

#[test]
fn an_excerpt_hides_literal_secrets() {
    for (line, expected) in [
        ("x: {password: aü, b: c}", "x: {password: **, b: c}"),
        ("- API_TOKEN=a=b", "- API_TOKEN=***"),
        ("'S3_KEY': 'a, b' # c", "'S3_KEY': ****** # c"),
        ("PASSWORD: ${PASSWORD:?a}", "PASSWORD: ${PASSWORD:?a}"),
        ("password: {file: a}", "password: {file: a}"),
        ("password_file: a", "password_file: a"),
        ("{image: a:b/c@h/d, x: y}", "{image: *****@h/d, x: y}"),
        ("password:", "password:"),
    ] {
        assert_eq!(mask_secrets(line), expected);
    }
}
