//! Percent-encoding and query strings, as Go's `net/url` handles them.

use std::fmt::Display;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::error::{Error, Result};

/// Everything except the unreserved characters of RFC 3986, section 2.3.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes a path segment, or the name or value of a parameter.
pub fn encode(text: &str) -> impl Display {
    utf8_percent_encode(text, ESCAPED)
}

/// Decodes a path or a path segment.
pub fn decode(text: &str) -> Result<String> {
    // `percent_decode_str` passes malformed escapes through; Go's `net/url` rejects them.
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err(Error::invalid("invalid percent-encoding in URL"));
    }
    String::from_utf8(percent_decode_str(text).collect())
        .map_err(|_| Error::invalid("URL is not valid UTF-8"))
}

/// Appends a parameter to a request target.
pub fn append_parameter(target: &mut String, name: &str, value: &str) {
    let separator = if target.contains('?') { '&' } else { '?' };
    *target += &format!("{separator}{}={}", encode(name), encode(value));
}

/// Decodes the parameters of a query string, in order.
pub fn parameters(query: &str) -> impl Iterator<Item = Result<(String, String)>> {
    let decode = |text: &str| decode(&text.replace('+', " "));
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(move |pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok((decode(name)?, decode(value)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_round_trip() {
        let mut target = format!("/{}", encode("a/b?"));
        append_parameter(&mut target, "x y", "1&2=3+ü");
        append_parameter(&mut target, "e", "");
        assert_eq!(target, "/a%2Fb%3F?x%20y=1%262%3D3%2B%C3%BC&e=");
        let decoded: Result<Vec<_>> = parameters(target.split_once('?').unwrap().1).collect();
        let expected = [
            ("x y".into(), "1&2=3+ü".into()),
            ("e".into(), String::new()),
        ];
        assert_eq!(decoded.unwrap(), expected);
    }

    #[test]
    fn a_malformed_escape_fails_only_its_parameter() {
        for bad in ["%", "%1", "%zz", "%ff", "a%"] {
            assert!(decode(bad).is_err(), "{bad}");
        }
        let valid: Vec<_> = parameters("a=%zz&&b=c+d").flatten().collect();
        assert_eq!(valid, [("b".into(), "c d".into())]);
    }
}
