//! Path patterns: `*?[a-z]\` as in Go's `filepath.Match`, and `**` as in ignore files.
//!
//! `*` and `?` do not match `/`. Matching simulates an NFA without backtracking, so it takes time
//! proportional to the pattern length times the path length.

use orc_base::{Error, Result};

pub const MAX_PATTERN_CHARS: usize = 4096;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Char(char),
    /// `?`: any one character except `/`.
    AnyChar,
    /// `*`: any number of characters except `/`.
    Star,
    /// The start of `**/`, which may match no directories at all.
    DirsStart,
    /// The body of `**/`: any text that ends in `/`.
    DirsBody,
    /// A trailing `**`: any text, including `/`.
    AnyPath,
    /// `[a-z]`, `[^a-z]`.
    Class {
        negated: bool,
        ranges: Vec<(char, char)>,
    },
}

/// A compiled pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob(Vec<Token>);

struct MatchResult {
    /// The whole path matches.
    full: bool,
    /// An ancestor directory matches.
    parent: bool,
    /// A descendant may match.
    descendant: bool,
}

impl Glob {
    /// Parses a `COPY` or `ADD` pattern, where `**` is the same as `*`. Fails on an unterminated character
    /// class or escape.
    pub fn parse(pattern: &str) -> Result<Self> {
        compile(pattern, false)
    }

    /// Parses a pattern of an ignore file, `--exclude` or `--parents`, where `**` matches any number of
    /// directories.
    pub fn parse_recursive(pattern: &str) -> Result<Self> {
        compile(pattern, true)
    }

    /// Whether all of `path` matches.
    pub fn matches(&self, path: &str) -> bool {
        self.run(path).full
    }

    /// Whether `path` or one of its ancestors matches.
    pub fn matches_or_parent(&self, path: &str) -> bool {
        let progress = self.run(path);
        progress.full || progress.parent
    }

    /// Whether a descendant of the directory `path` may match.
    pub fn may_match_below(&self, path: &str) -> bool {
        self.run(path).descendant
    }

    fn run(&self, path: &str) -> MatchResult {
        let mut progress = MatchResult {
            full: false,
            parent: false,
            descendant: false,
        };
        let mut states = vec![false; self.0.len() + 1];
        let mut next = states.clone();
        states[0] = true;
        self.epsilon_closure(&mut states);
        for c in path.chars() {
            if c == '/' && states[self.0.len()] {
                progress.parent = true;
            }
            self.step(&states, &mut next, c);
            std::mem::swap(&mut states, &mut next);
            if !states.contains(&true) {
                return progress;
            }
        }
        progress.full = states[self.0.len()];
        self.step(&states, &mut next, '/');
        progress.descendant = next.contains(&true);
        progress
    }

    fn step(&self, states: &[bool], next: &mut [bool], c: char) {
        next.fill(false);
        for (index, token) in self.0.iter().enumerate() {
            if !states[index] {
                continue;
            }
            match token {
                Token::Char(expected) => next[index + 1] |= *expected == c,
                Token::AnyChar => next[index + 1] |= c != '/',
                Token::Star => next[index] |= c != '/',
                Token::AnyPath => next[index] = true,
                Token::DirsStart => {}
                Token::DirsBody => {
                    next[index] = true;
                    next[index + 1] |= c == '/';
                }
                Token::Class { negated, ranges } => {
                    let in_class = ranges.iter().any(|(from, to)| (*from..=*to).contains(&c));
                    next[index + 1] |= in_class != *negated;
                }
            }
        }
        self.epsilon_closure(next);
    }

    /// Follows the epsilon transitions of tokens that can match the empty string.
    fn epsilon_closure(&self, states: &mut [bool]) {
        for (index, token) in self.0.iter().enumerate() {
            if !states[index] {
                continue;
            }
            match token {
                Token::Star | Token::AnyPath => states[index + 1] = true,
                Token::DirsStart => {
                    states[index + 1] = true;
                    states[index + 2] = true;
                }
                _ => {}
            }
        }
    }
}

/// Go's `path.Match`, as used by the `reference` filter of images. An invalid pattern matches nothing.
pub fn matches(pattern: &str, text: &str) -> bool {
    Glob::parse(pattern).is_ok_and(|glob| glob.matches(text))
}

/// Whether `text` contains an unescaped wildcard.
pub fn has_wildcards(text: &str) -> bool {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '*' | '?' | '[' => return true,
            '\\' => {
                chars.next();
            }
            _ => {}
        }
    }
    false
}

/// Splits a pattern before the first component that contains a wildcard.
pub fn split_wildcards(pattern: &str) -> (&str, &str) {
    let mut start = 0;
    for part in pattern.split_inclusive('/') {
        if has_wildcards(part) {
            break;
        }
        start += part.len();
    }
    pattern.split_at(start)
}

fn compile(pattern: &str, recursive: bool) -> Result<Glob> {
    if pattern.chars().count() > MAX_PATTERN_CHARS {
        return Err(Error::exhausted(format!(
            "path pattern exceeds {MAX_PATTERN_CHARS} characters"
        )));
    }
    let invalid = |reason: &str| Error::invalid(format!("invalid pattern `{pattern}`: {reason}"));
    let mut tokens = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '*' if recursive && chars.peek() == Some(&'*') => {
                let first = tokens.is_empty();
                while chars.peek() == Some(&'*') {
                    chars.next();
                }
                let slash = chars.next_if_eq(&'/').is_some();
                match chars.peek() {
                    None => tokens.push(Token::AnyPath),
                    // As in Docker, a leading `**name` is a plain suffix match.
                    Some(_) if first && !slash && !has_wildcards(pattern.trim_matches('*')) => {
                        tokens.push(Token::AnyPath);
                    }
                    Some(_) => tokens.extend([Token::DirsStart, Token::DirsBody]),
                }
            }
            '*' => tokens.push(Token::Star),
            '?' => tokens.push(Token::AnyChar),
            '[' => tokens.push(parse_class(&mut chars).map_err(invalid)?),
            '\\' => {
                let escaped = chars.next().ok_or_else(|| invalid("trailing backslash"))?;
                tokens.push(Token::Char(escaped));
            }
            c => tokens.push(Token::Char(c)),
        }
    }
    Ok(Glob(tokens))
}

/// Parses the character class that follows `[`.
fn parse_class(
    chars: &mut std::iter::Peekable<std::str::Chars<'_>>,
) -> std::result::Result<Token, &'static str> {
    let negated = chars.next_if_eq(&'^').is_some();
    let mut ranges = Vec::new();
    loop {
        if !ranges.is_empty() && chars.next_if_eq(&']').is_some() {
            return Ok(Token::Class { negated, ranges });
        }
        let from = class_char(chars)?;
        let to = match chars.next_if_eq(&'-') {
            Some(_) => class_char(chars)?,
            None => from,
        };
        ranges.push((from, to));
    }
}

fn class_char(
    chars: &mut std::iter::Peekable<std::str::Chars<'_>>,
) -> std::result::Result<char, &'static str> {
    const UNCLOSED: &str = "missing closing `]`";
    match chars.next().ok_or(UNCLOSED)? {
        '-' | ']' => Err("unescaped `-` or `]` in a character class"),
        '\\' => chars.next().ok_or(UNCLOSED),
        c => Ok(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_like_go() {
        // Cases from Go's path/filepath/match_test.go.
        for (pattern, path, expected) in [
            ("abc", "abc", true),
            ("*", "abc", true),
            ("*c", "abc", true),
            ("a*", "a", true),
            ("a*", "ab/c", false),
            ("a*/b", "abc/b", true),
            ("a*/b", "a/c/b", false),
            ("a*b*c*d*e*/f", "axbxcxdxe/f", true),
            ("a*b*c*d*e*/f", "axbxcxdxexxx/f", true),
            ("a*b*c*d*e*/f", "axbxcxdxe/xxx/f", false),
            ("a*b?c*x", "abxbbxdbxebxczzx", true),
            ("a*b?c*x", "abxbbxdbxebxczzy", false),
            ("ab[c]", "abc", true),
            ("ab[b-d]", "abc", true),
            ("ab[e-g]", "abc", false),
            ("ab[^c]", "abc", false),
            ("ab[^e-g]", "abc", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "ab", false),
            ("a?b", "a☺b", true),
            ("a[^a]b", "a☺b", true),
            ("a???b", "a☺b", false),
            ("[a-ζ]*", "α", true),
            ("*[a-ζ]", "A", false),
            ("a?b", "a/b", false),
            ("a*b", "a/b", false),
            ("[\\]a]", "]", true),
            ("[\\-]", "-", true),
            ("[x\\-]", "x", true),
            ("[x\\-]", "z", false),
            ("[\\-x]", "a", false),
            ("*x", "xxx", true),
            ("**", "a/b", false),
        ] {
            assert_eq!(
                Glob::parse(pattern).unwrap().matches(path),
                expected,
                "{pattern} {path}"
            );
        }
        for bad in [
            "[]a]", "[-]", "[x-]", "[-x]", "[", "[^", "[^bc", "a[", "[a-b-c]", "a\\",
        ] {
            assert!(Glob::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn image_reference_filters() {
        for (pattern, text, expected) in [
            ("busybox", "busybox:latest", false),
            ("busy*", "busybox:latest", true),
            ("*", "a/b", false),
            ("*/b", "ä/b", true),
            ("b?x:[0-9]*", "box:12", true),
            ("b?x:[^0-9]*", "box:12", false),
            // In Go, only `^` negates a class.
            ("[!a]", "b", false),
            ("", "", true),
            ("", "a", false),
            ("[", "a", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn double_star_matches_any_depth() {
        for (pattern, path, expected) in [
            ("**", "a/b", true),
            ("**/", "a", true),
            ("a/**", "a/b/c", true),
            ("a/**", "a", false),
            ("a**", "ab/c", true),
            ("**/a", "a", true),
            ("**/a", "b/c/a", true),
            ("**/a", "ba", false),
            ("**a", "ba", true),
            ("**/*.go", "x.go", true),
            ("**/*.go", "a/b/x.go", true),
            ("**/*.go", "a/b/x.gone", false),
            ("a/**/b", "a/b", true),
            ("a/**/b", "a/x/y/b", true),
            ("a/**/b", "ab", false),
            ("a**/b", "axx/b", true),
            ("**/**/x", "x", true),
            ("a/***/x", "a/b/x", true),
            ("?/x", "a/x", true),
        ] {
            let glob = Glob::parse_recursive(pattern).unwrap();
            assert_eq!(glob.matches(path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn matches_parents_and_descendants() {
        let glob = |pattern| Glob::parse_recursive(pattern).unwrap();
        assert!(glob("a/b").matches_or_parent("a/b/c/d"));
        assert!(!glob("a/b").matches_or_parent("a/bc"));
        assert!(glob("*").matches_or_parent("x/y"));
        assert!(glob("a/*/c").may_match_below("a/b"));
        assert!(glob("a/*/c").may_match_below("a"));
        assert!(!glob("a/*/c").may_match_below("b"));
        assert!(!glob("a").may_match_below("a"));
        assert!(glob("**/x").may_match_below("deep/down"));
    }

    #[test]
    fn wildcards() {
        for (pattern, expected) in [
            ("a/b", ("a/b", "")),
            ("a/b*/c", ("a/", "b*/c")),
            ("*", ("", "*")),
            ("a\\*/[x]", ("a\\*/", "[x]")),
        ] {
            assert_eq!(split_wildcards(pattern), expected);
        }
    }

    #[test]
    fn pathological_pattern_does_not_backtrack() {
        let pattern = "*a".repeat(1000) + "b";
        let path = "a".repeat(4000);
        assert!(!Glob::parse(&pattern).unwrap().matches(&path));
        assert!(Glob::parse(&"*".repeat(5000)).is_err());
    }
}
