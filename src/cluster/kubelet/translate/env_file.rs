//! Parses the files that a `fileKeyRef` names: lines of `KEY='value'`, a subset of the shell's syntax.
//!
//! Errors never quote the file, because they appear in Events.

use orc_base::{Error, Result};

const BLANKS: [char; 2] = [' ', '\t'];

/// The first value of `key`, or an empty string. What follows it is not checked.
pub(crate) fn value(text: &str, key: &str) -> Result<String> {
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let invalid = |problem: &str| Error::invalid(format!("line {number}: {problem}"));
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, rest) = line
            .split_once('=')
            .filter(|(name, _)| !name.is_empty() && !name.ends_with(BLANKS))
            .ok_or_else(|| invalid("expected KEY='value'"))?;
        let mut value = String::new();
        // In a shell, a blank after `=` ends the assignment.
        if !rest.starts_with(BLANKS) {
            let mut rest = rest
                .strip_prefix('\'')
                .ok_or_else(|| invalid("the value must be in single quotes"))?;
            let after = loop {
                if let Some((last, after)) = rest.split_once('\'') {
                    value.push_str(last);
                    break after.trim_start_matches(BLANKS);
                }
                value.extend([rest, "\n"]);
                (rest, _) = lines
                    .next()
                    .ok_or_else(|| invalid("the quote is not closed"))?;
            };
            if !after.is_empty() && !after.starts_with('#') {
                return Err(invalid("only a comment may follow the closing quote"));
            }
        }
        if name == key {
            return Ok(value);
        }
    }
    Ok(String::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_single_quoted_assignments() {
        for (text, expected) in [
            ("A='1'", Some("1")),
            (
                "# note\n\n \tB='2'\r\nA='$B \"x\" \\n' # note",
                Some("$B \"x\" \\n"),
            ),
            ("B='x\nA=inside'\nA='one\n#two'", Some("one\n#two")),
            ("A='first'\nA='second'\nnonsense", Some("first")),
            ("A= 'x'", Some("")),
            ("B= x\nC='3'", Some("")),
            ("A=1", None),
            ("A=", None),
            ("A=\"1\"", None),
            ("A ='1'", None),
            ("='1'", None),
            ("nonsense\nA='1'", None),
            ("A='1' x", None),
            ("A='1\n", None),
        ] {
            assert_eq!(value(text, "A").ok().as_deref(), expected, "{text:?}");
        }
    }
}
