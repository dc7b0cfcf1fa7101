//! Decodes the text files that users write, such as Compose files, `.env`, Dockerfiles and manifests.
//!
//! Windows PowerShell writes UTF-16, and older editors leave Latin-1 bytes in comments. Any other
//! invalid byte is an error, because a guess could silently change a password or a path.

use crate::{Error, Result};

/// Decodes UTF-8 or UTF-16, and drops the byte order mark. `name` identifies the file in errors.
pub fn decode(name: &str, bytes: &[u8]) -> Result<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(name, rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(name, rest, u16::from_be_bytes),
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(name, bytes, u16::from_le_bytes),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(name, bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(name, rest),
        _ => utf8(name, bytes),
    }?;
    // PowerShell's `>>` appends UTF-16 to a file in any encoding.
    if let Some(at) = text.find('\0') {
        return Err(invalid(name, &text[..at], "unexpected NUL byte"));
    }
    // With CR alone as the line ending, a first line that is a comment would hide the whole file.
    Ok(if text.contains('\n') {
        text
    } else {
        text.replace('\r', "\n")
    })
}

fn utf16(name: &str, bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = character.map_err(|_| invalid(name, &text, "invalid UTF-16"))?;
        text.push(character);
    }
    if !rest.is_empty() {
        return Err(invalid(name, &text, "invalid UTF-16"));
    }
    Ok(text)
}

fn utf8(name: &str, bytes: &[u8]) -> Result<String> {
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let mut in_comment = false;
        for chunk in line.utf8_chunks() {
            let valid = chunk.valid();
            text.push_str(valid);
            if chunk.invalid().is_empty() {
                continue;
            }
            in_comment |= valid.starts_with('#') || valid.contains(" #") || valid.contains("\t#");
            if !in_comment {
                return Err(invalid(name, &text, "invalid UTF-8"));
            }
            text.extend(chunk.invalid().iter().copied().map(char::from));
        }
    }
    Ok(text)
}

fn invalid(name: &str, before: &str, problem: &str) -> Error {
    let line = 1 + before.matches('\n').count();
    Error::invalid(format!("{name}:{line}: {problem}: save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_utf16_with_and_without_a_byte_order_mark() {
        let text = "A=é🦀\r\n";
        for mark in ["", "\u{feff}"] {
            let marked = format!("{mark}{text}");
            assert_eq!(decode("f", marked.as_bytes()).unwrap(), text);
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<u8> = marked.encode_utf16().flat_map(order).collect();
                assert_eq!(decode("f", &bytes).unwrap(), text);
            }
        }
    }

    #[test]
    fn reads_comments_as_latin_1() {
        let text = decode("f", b"# \xe9t\xe9\nA=\xc3\xa9 # \xfc\n").unwrap();
        assert_eq!(text, "# été\nA=é # ü\n");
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
            (b"a\nb\0\r\0\n\0", "f:2: unexpected NUL byte"),
            (b"\xff\xfea\0\n\0b", "f:2: invalid UTF-16"),
            (b"\xff\xfe\x00\xd8a\0", "f:1: invalid UTF-16"),
        ] {
            let error = decode("f", bytes).unwrap_err().to_string();
            assert_eq!(error, format!("{expected}: save the file as UTF-8"));
        }
    }
}
