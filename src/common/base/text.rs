//! Decodes the text files that users write, such as Compose files, `.env`, Dockerfiles and manifests.
//!
//! Windows PowerShell writes UTF-16, and older editors leave Latin-1 bytes in comments. Any other
//! invalid byte is an error, because a guess could silently change a password or a path.

use std::borrow::Cow;

use encoding_rs::UTF_8;

use crate::{Error, Result};

/// Stands for invalid bytes in what looks like a comment. Unlike U+FFFD, this private-use character is in no real file.
const STRAY: &str = "\u{10fffd}";

/// Decodes UTF-8, or the encoding that a byte order mark names. `name` identifies the file in errors.
pub fn decode(name: &str, bytes: &[u8]) -> Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // With CR alone as the line ending, a first line that is a comment would hide the whole file.
    let text = if text.contains('\n') {
        text.into_owned()
    } else {
        text.replace('\r', "\n")
    };
    for (line, number) in text.lines().zip(1..) {
        // PowerShell's `>>` appends UTF-16 to a file in any encoding.
        let problem = if line.contains('\0') {
            "unexpected NUL byte".to_owned()
        } else if is_malformed && before_comment(line).contains(char::REPLACEMENT_CHARACTER) {
            format!("invalid {}", encoding.name())
        } else {
            continue;
        };
        return Err(Error::invalid(format!(
            "{name}:{number}: {problem}: save the file as UTF-8"
        )));
    }
    Ok(if is_malformed {
        text.replace(char::REPLACEMENT_CHARACTER, STRAY)
    } else {
        text
    })
}

/// Fails if a value has invalid bytes that [`decode`] took for a comment, as in a YAML block scalar.
pub fn check_value(value: &str) -> Result<()> {
    if value.contains(STRAY) {
        return Err(Error::invalid("invalid UTF-8: save the file as UTF-8"));
    }
    Ok(())
}

/// Like [`decode`], for a format whose own parser rejects or skips what is invalid, such as PEM.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// A comment starts with a `#` at the start of a word, outside quotes.
fn before_comment(line: &str) -> &str {
    let mut quote = None;
    let mut previous = ' ';
    let mut characters = line.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (Some('"'), '\\') => drop(characters.next()),
            (None, '#') if previous.is_whitespace() => return &line[..at],
            (None, '"' | '\'') if !previous.is_alphanumeric() => quote = Some(character),
            (Some(open), _) if character == open => quote = None,
            _ => {}
        }
        previous = character;
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_a_byte_order_mark() {
        let text = "A=é🦀\r\n";
        let marked = format!("\u{feff}{text}");
        assert_eq!(decode("f", text.as_bytes()).unwrap(), text);
        assert_eq!(decode("f", marked.as_bytes()).unwrap(), text);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = marked.encode_utf16().flat_map(order).collect();
            assert_eq!(decode("f", &bytes).unwrap(), text);
        }
    }

    #[test]
    fn comments_may_have_stray_bytes() {
        let text = decode("f", b"#\xe9\nA='\xc3\xa9' # \xfc\nB=it's\t# \xfc\n").unwrap();
        assert_eq!(text.replace(STRAY, "?"), "#?\nA='é' # ?\nB=it's\t# ?\n");
        decode("f", b"A=\"\\\\\" # \xfc\n").unwrap();
        assert!(check_value(&text).is_err());
        check_value(&decode("f", "\u{fffd}".as_bytes()).unwrap()).unwrap();
    }

    #[test]
    fn converts_only_pure_cr_line_endings() {
        assert_eq!(decode("f", b"# c\rA=1\r").unwrap(), "# c\nA=1\n");
        assert_eq!(decode("f", b"A=\"\r\"\n").unwrap(), "A=\"\r\"\n");
    }

    #[test]
    fn errors_name_the_line() {
        for (bytes, expected) in [
            (&b"# c\nA=x#\xe9\n"[..], "f:2: invalid UTF-8"),
            (b"A=\"x #\xe9\"\n", "f:1: invalid UTF-8"),
            (b"# c\rA=\xe9\r", "f:2: invalid UTF-8"),
            (b"A\0=\0b\0", "f:1: unexpected NUL byte"),
            (b"a\nb\0\r\0\n\0", "f:2: unexpected NUL byte"),
            (b"\xff\xfea\0\n\0b", "f:2: invalid UTF-16LE"),
            (b"\xff\xfe\x00\xd8a\0", "f:1: invalid UTF-16LE"),
        ] {
            let error = decode("f", bytes).unwrap_err().to_string();
            assert_eq!(error, format!("{expected}: save the file as UTF-8"));
        }
    }
}
