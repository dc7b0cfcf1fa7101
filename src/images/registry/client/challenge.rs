//! Parses the `WWW-Authenticate` headers of a 401 response (RFC 9110, 11.6.1).
//!
//! Strict about size, lenient about whitespace and order. `redirects` and `auth` decide whether the `realm`
//! may be contacted and whether it receives credentials.

/// Longer headers are ignored.
const MAX_HEADER_BYTES: usize = 8 << 10;

/// An authentication challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Challenge {
    /// Send the username and password with each request.
    Basic,
    /// Send a token obtained from `realm`.
    Bearer {
        /// URL of the token service.
        realm: String,
        service: Option<String>,
        /// The scope that the request requires.
        scope: Option<String>,
        /// Why the presented token was rejected.
        error: Option<String>,
    },
}

/// Returns the preferred challenge: Bearer over Basic.
pub(crate) fn parse<'a>(headers: impl Iterator<Item = &'a str>) -> Option<Challenge> {
    let mut basic = None;
    for header in headers.filter(|header| header.len() <= MAX_HEADER_BYTES) {
        for (scheme, parameters) in split(header) {
            if scheme.eq_ignore_ascii_case("basic") {
                basic = Some(Challenge::Basic);
            }
            if scheme.eq_ignore_ascii_case("bearer")
                && let Some(bearer) = parse_bearer(&parameters)
            {
                return Some(bearer);
            }
        }
    }
    basic
}

fn parse_bearer(parameters: &[(String, String)]) -> Option<Challenge> {
    let get = |name: &str| {
        parameters
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.clone())
            .filter(|value| !value.is_empty())
    };
    Some(Challenge::Bearer {
        realm: get("realm")?,
        service: get("service"),
        scope: get("scope"),
        error: get("error"),
    })
}

/// A scheme and its parameters.
type RawChallenge = (String, Vec<(String, String)>);

/// Splits `Bearer a="b", c=d, Basic realm="x"` into schemes and their parameters. A token that is not
/// followed by `=` starts the next scheme.
fn split(header: &str) -> Vec<RawChallenge> {
    let mut challenges: Vec<RawChallenge> = Vec::new();
    let mut rest = header.trim_start_matches([' ', '\t', ',']);
    while !rest.is_empty() {
        let end = rest.find([' ', '\t', ',', '=']).unwrap_or(rest.len());
        let (token, after) = rest.split_at(end);
        match after.trim_start_matches([' ', '\t']).strip_prefix('=') {
            Some(value) => {
                let (value, after) = parse_value(value.trim_start_matches([' ', '\t']));
                if let Some((_, parameters)) = challenges.last_mut() {
                    parameters.push((token.to_owned(), value));
                }
                rest = after;
            }
            None => {
                challenges.push((token.to_owned(), Vec::new()));
                rest = after;
            }
        }
        rest = rest.trim_start_matches([' ', '\t', ',']);
    }
    challenges
}

/// Parses the quoted or unquoted value at the start of `text`. Returns it and the remainder.
fn parse_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find([' ', '\t', ',']).unwrap_or(text.len());
        return (text[..end].to_owned(), &text[end..]);
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '"' => return (value, &quoted[index + 1..]),
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            other => value.push(other),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(headers: &[&str], expected: &str) {
        let found = match parse(headers.iter().copied()) {
            None => "none".to_owned(),
            Some(Challenge::Basic) => "basic".to_owned(),
            Some(Challenge::Bearer {
                realm,
                service,
                scope,
                error,
            }) => {
                let part = |text: Option<String>| text.unwrap_or("-".into());
                format!("{realm} {} {} {}", part(service), part(scope), part(error))
            }
        };
        assert_eq!(found, expected, "{headers:?}");
    }

    #[test]
    fn parses_basic_and_bearer_challenges() {
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:library/busybox:pull",error="invalid_token""#;
        check(
            &[hub],
            "https://auth.docker.io/token registry.docker.io repository:library/busybox:pull invalid_token",
        );
        for (header, expected) in [
            ("Basic realm=\"Registry\"", "basic"),
            ("basic", "basic"),
            ("BASIC realm=x , charset=utf-8", "basic"),
            ("bearer realm=https://a/t", "https://a/t - - -"),
            (
                "Bearer  realm = \"https://a/t\" ,service= \"s\"",
                "https://a/t s - -",
            ),
            (
                "Bearer REALM=\"https://a/t?x=1,2&y=\\\"q\\\"\"",
                "https://a/t?x=1,2&y=\"q\" - - -",
            ),
            (
                "Basic realm=\"a\", Bearer realm=\"https://a/t\"",
                "https://a/t - - -",
            ),
            ("Negotiate, Basic realm=\"a\"", "basic"),
            (
                "Bearer scope=\"a,b\",realm=\"https://a/t\"",
                "https://a/t - a,b -",
            ),
        ] {
            check(&[header], expected);
        }
        check(
            &["Basic realm=x", "Bearer realm=\"https://a/t\""],
            "https://a/t - - -",
        );
    }

    #[test]
    fn ignores_malformed_challenges() {
        let long = format!("Bearer realm=\"{}\"", "x".repeat(1 << 20));
        for bad in [
            "",
            " ",
            ",,,",
            "=",
            "Bearer",
            "Bearer realm",
            "Bearer realm=",
            "Bearer realm=\"\"",
            "Digest realm=\"x\"",
            &long,
        ] {
            check(&[bad], "none");
        }
        check(&["Bearer realm=\"unclosed"], "unclosed - - -");
    }
}
