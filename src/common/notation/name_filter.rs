//! The `name` filter of container, network and volume lists: unanchored regular expressions.

use orc_base::{Error, Result};
use regex_lite::{Regex, RegexBuilder};

const MAX_PATTERNS: usize = 1024;
const MAX_PATTERN_BYTES: usize = 4096;
/// Enough for `[a-z]{1000}`, the largest repetition that Go allows.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// The values of all `name` filters of a request. A name must match one of them, if there are any.
///
/// As in Docker's `filters.Args.Match`, a pattern that does not compile is not an error: it matches
/// nothing.
#[derive(Debug, Clone, Default)]
pub struct NameFilter(Vec<Option<Regex>>);

impl NameFilter {
    /// Compiles the patterns. Fails if there are too many or one is too long.
    pub fn new(patterns: &[impl AsRef<str>]) -> Result<Self> {
        let patterns = patterns.iter().map(AsRef::as_ref);
        let too_long = |pattern: &str| pattern.len() > MAX_PATTERN_BYTES;
        if patterns.len() > MAX_PATTERNS || patterns.clone().any(too_long) {
            return Err(Error::invalid(format!(
                "invalid filter 'name': the limit is {MAX_PATTERNS} patterns of {MAX_PATTERN_BYTES} bytes each"
            )));
        }
        let compile = |pattern: &str| {
            let mut builder = RegexBuilder::new(pattern);
            builder.size_limit(MAX_COMPILED_BYTES).build().ok()
        };
        Ok(Self(patterns.map(compile).collect()))
    }

    /// Whether there are no patterns, so that every name matches.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the name of a network or volume matches.
    pub fn matches(&self, name: &str) -> bool {
        self.is_empty() || self.0.iter().flatten().any(|regex| regex.is_match(name))
    }

    /// Whether the name of a container matches, with or without Docker's leading slash.
    pub fn matches_container(&self, name: &str) -> bool {
        self.matches(name) || self.matches(&format!("/{name}"))
    }
}

impl PartialEq for NameFilter {
    fn eq(&self, other: &Self) -> bool {
        fn source(regex: &Option<Regex>) -> Option<&str> {
            regex.as_ref().map(Regex::as_str)
        }
        self.0.iter().map(source).eq(other.0.iter().map(source))
    }
}

impl Eq for NameFilter {}

/// Whether matching `pattern` is the same as searching for it as a substring.
pub fn is_literal(pattern: &str) -> bool {
    let literal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    pattern.bytes().all(literal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_container_names() {
        for (pattern, expected) in [
            ("web", true),
            ("^web", false),
            ("^demo-web-1$", true),
            ("^/demo-web-1$", true),
            ("/demo", true),
            ("-1$", true),
            ("^demo$", false),
            ("db|web", true),
            ("db|cache", false),
            (r"^demo.(web|db)-\d+$", true),
            ("(?i)WEB", true),
            ("[a-z]{1000}|web", true),
            ("*web", false),
            ("((a{1000}){1000}){1000}|web", false),
        ] {
            let filter = NameFilter::new(&[pattern]).unwrap();
            assert_eq!(
                filter.matches_container("demo-web-1"),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn patterns_are_alternatives() {
        assert!(NameFilter::default().matches("web"));
        assert!(NameFilter::new(&["(", "db", "web"]).unwrap().matches("web"));
        assert!(!NameFilter::new(&["/web"]).unwrap().matches("web"));
    }

    #[test]
    fn input_is_bounded() {
        assert!(NameFilter::new(&["a"; MAX_PATTERNS + 1]).is_err());
        assert!(NameFilter::new(&["a".repeat(MAX_PATTERN_BYTES + 1)]).is_err());
    }
}
