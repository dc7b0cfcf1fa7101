//! Escapes untrusted text for display on a terminal or in an alert.
//!
//! Names, labels and messages come from images, registries and Compose files. They must not be able to move
//! the cursor, set the title or hide other output, so control characters and bidirectional overrides are
//! printed as escapes such as `\u{1b}`.

use std::borrow::Cow;

/// Escapes all control characters, including newlines and tabs.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// Like [`line()`], but keeps newlines and tabs, for multi-line text.
pub fn text(text: &str) -> Cow<'_, str> {
    escape(text, |c| matches!(c, '\n' | '\t'))
}

fn escape(text: &str, keep: fn(char) -> bool) -> Cow<'_, str> {
    let needs_escape = |c: char| is_control_or_bidi(c) && !keep(c);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match needs_escape(c) {
            true => escaped.extend(c.escape_default()),
            false => escaped.push(c),
        }
    }
    Cow::Owned(escaped)
}

fn is_control_or_bidi(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_control_and_bidi_characters() {
        assert_eq!(line("plain ünïcode"), "plain ünïcode");
        assert_eq!(line("\u{1b}]0;owned\u{7}"), "\\u{1b}]0;owned\\u{7}");
        assert_eq!(line("a\nb\tc\r"), "a\\nb\\tc\\r");
        assert_eq!(
            line("c1 \u{9b}31m rlo \u{202e}"),
            "c1 \\u{9b}31m rlo \\u{202e}"
        );
        assert_eq!(text("a\nb\u{1b}"), "a\nb\\u{1b}");
    }
}
