//! Matches the patterns of `${name#pattern}`, `${name%pattern}` and `${name/pattern/text}`.
//!
//! `*` matches any string and `?` any character, except for newlines. A backslash escapes the next character.
//! Matching simulates an NFA, so there is no exponential backtracking, and a step budget bounds the total
//! work.

use orc_base::{Error, Result};

/// The step budget of one expansion.
const MAX_STEPS: usize = 1_000_000;
/// How much of a pattern an error message quotes.
const MAX_EXCERPT_CHARS: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token {
    Char(char),
    AnyChar,
    Star,
}

/// Truncates a pattern for an error message. After expansion it can be a megabyte long.
fn excerpt(text: &str) -> String {
    match text.char_indices().nth(MAX_EXCERPT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into(),
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    tokens: Vec<Token>,
    steps: usize,
}

/// Which match to take if there are several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    Shortest,
    Longest,
}

impl Pattern {
    /// Parses a pattern. Fails on an invalid escape.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut tokens = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            tokens.push(match c {
                '*' => Token::Star,
                '?' => Token::AnyChar,
                '\\' => match chars.next() {
                    // `}` and `/` delimit the parts of an expansion, so they can be escaped too.
                    Some(c @ ('*' | '?' | '\\' | '}' | '/')) => Token::Char(c),
                    Some(c) => {
                        return Err(Error::invalid(format!(
                            "invalid escape `\\{c}` in pattern `{}`: only `*`, `?` and `\\` can be escaped",
                            excerpt(text)
                        )));
                    }
                    None => {
                        return Err(Error::invalid(format!(
                            "invalid pattern `{}`: trailing backslash",
                            excerpt(text)
                        )));
                    }
                },
                c => Token::Char(c),
            });
        }
        Ok(Self { tokens, steps: 0 })
    }

    /// Removes the matching prefix of `value`.
    pub(crate) fn trim_start(mut self, value: &str, length: Length) -> Result<String> {
        let value: Vec<char> = value.chars().collect();
        let end = self.find(&value, length)?.unwrap_or(0);
        Ok(value[end..].iter().collect())
    }

    /// Removes the matching suffix of `value`.
    pub(crate) fn trim_end(mut self, value: &str, length: Length) -> Result<String> {
        self.tokens.reverse();
        let value: Vec<char> = value.chars().rev().collect();
        let end = self.find(&value, length)?.unwrap_or(0);
        Ok(value[end..].iter().rev().collect())
    }

    /// Replaces the first match in `value` with `text`, or every match if `all`.
    pub(crate) fn replace(mut self, value: &str, text: &str, all: bool) -> Result<String> {
        let value: Vec<char> = value.chars().collect();
        let mut result = String::new();
        let (mut at, mut end_of_last) = (0, None);
        while at <= value.len() {
            match self.find(&value[at..], Length::Longest)? {
                // Do not replace an empty match directly after the previous match.
                Some(length) if length > 0 || end_of_last != Some(at) => {
                    result.push_str(text);
                    at += length;
                    end_of_last = Some(at);
                    if !all {
                        break;
                    }
                    if length > 0 {
                        continue;
                    }
                }
                _ => {}
            }
            result.extend(value.get(at));
            at += 1;
        }
        result.extend(value.iter().skip(at));
        Ok(result)
    }

    /// The length of the match at the start of `value`.
    fn find(&mut self, value: &[char], length: Length) -> Result<Option<usize>> {
        let mut states = vec![false; self.tokens.len() + 1];
        states[0] = true;
        self.skip_stars(&mut states);
        let mut found = None;
        for at in 0..=value.len() {
            if states[self.tokens.len()] {
                found = Some(at);
                if length == Length::Shortest {
                    break;
                }
            }
            let Some(c) = value.get(at) else { break };
            self.charge(states.len())?;
            states = self.step(&states, *c);
            if !states.contains(&true) {
                break;
            }
        }
        Ok(found)
    }

    fn step(&self, states: &[bool], c: char) -> Vec<bool> {
        let mut next = vec![false; states.len()];
        for (index, token) in self.tokens.iter().enumerate() {
            if !states[index] {
                continue;
            }
            match token {
                Token::Char(expected) if *expected == c => next[index + 1] = true,
                Token::AnyChar if c != '\n' => next[index + 1] = true,
                Token::Star if c != '\n' => next[index] = true,
                _ => {}
            }
        }
        self.skip_stars(&mut next);
        next
    }

    /// Follows the epsilon transitions: `*` can match the empty string.
    fn skip_stars(&self, states: &mut [bool]) {
        for (index, token) in self.tokens.iter().enumerate() {
            if *token == Token::Star && states[index] {
                states[index + 1] = true;
            }
        }
    }

    fn charge(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        match self.steps > MAX_STEPS {
            true => Err(Error::exhausted(format!(
                "pattern matching exceeded {MAX_STEPS} steps; shorten the value or the pattern"
            ))),
            false => Ok(()),
        }
    }
}
