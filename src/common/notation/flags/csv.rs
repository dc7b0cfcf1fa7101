//! The `key=value,key=value` notation of `--mount`, `--network`, `--secret` and others: one line of CSV
//! (RFC 4180).

use orc_base::Result;

/// Splits a row into fields, each with a key and an optional value. As in Go's `encoding/csv`, a stray quote
/// is an error, which the `csv` crate would accept.
pub fn parse_options(text: &str) -> Result<Vec<(String, Option<String>)>, &'static str> {
    let (mut options, mut field, mut quoted) = (Vec::new(), String::new(), false);
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if quoted && characters.next_if_eq(&'"').is_some() => field.push('"'),
            '"' if quoted => {
                quoted = false;
                if !matches!(characters.peek(), None | Some(',')) {
                    return Err("unexpected character after a closing quote");
                }
            }
            '"' if field.is_empty() => quoted = true,
            '"' => {
                return Err("quote inside an unquoted field: quote the whole field");
            }
            ',' if !quoted => options.push(split_key_value(&std::mem::take(&mut field))),
            other => field.push(other),
        }
    }
    if quoted {
        return Err("unterminated quote");
    }
    options.push(split_key_value(&field));
    Ok(options)
}

/// Splits `KEY[=VALUE]`.
pub(super) fn split_key_value(text: &str) -> (String, Option<String>) {
    match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
        None => (text.to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes() {
        let pair = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
        let parsed = parse_options(r#""a=1,""2""",b"#).unwrap();
        assert_eq!(parsed, [pair("a", r#"1,"2""#), ("b".into(), None)]);
        for invalid in [r#""a=1"#, r#"a="1""#, r#""a"=1"#] {
            assert!(parse_options(invalid).is_err(), "{invalid}");
        }
    }
}
