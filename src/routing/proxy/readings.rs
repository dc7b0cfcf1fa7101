//! The ways in which servers read a path. Express and ASP.NET ignore case, Tomcat drops `;parameters`, and IIS takes
//! `\` for `/` and drops trailing dots and spaces. Some decode `%2F`, or decode twice, and others do not.
//!
//! A request is routed by its literal path, but must pass the checks of each route that any reading leads to.

use std::borrow::Cow;

use orc_host::ingress::table::PathMatch;
use percent_encoding::percent_decode_str;
use regex_lite::Regex;

use crate::path::{Path, strip_segments};

/// These end a segment's name on some server.
const TERMINATORS: [char; 4] = [';', '?', '#', '\0'];

/// A path without anything that some server ignores, so that all its readings have the same form.
pub(crate) struct Folded {
    /// Without a trailing slash.
    text: String,
    /// Unknown segments follow `text`: servers disagree on where a parameter such as `;a%2Fb` ends.
    is_partial: bool,
}

impl Folded {
    /// `None` if some reading has a `..` segment.
    pub(crate) fn new(path: &Path<'_>) -> Option<Self> {
        let (mut text, mut is_partial) = (String::with_capacity(path.normalized.len()), false);
        for raw in path.normalized.split('/') {
            let once = decode(raw);
            let mut has_parameter = false;
            for segment in decode(&once).split(['/', '\\']) {
                is_partial |= has_parameter;
                let end = segment.find(TERMINATORS);
                has_parameter = end.is_some();
                let name = segment[..end.unwrap_or(segment.len())].trim_matches(is_blank);
                if name == ".." {
                    return None;
                }
                let name = name.trim_end_matches(|last| last == '.' || is_blank(last));
                if !name.is_empty() && !is_partial {
                    text.push('/');
                    text.extend(name.chars().filter_map(fold_case));
                }
            }
        }
        Some(Self { text, is_partial })
    }
}

fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() || character.is_control() || character == char::REPLACEMENT_CHARACTER
}

/// As Java's `equalsIgnoreCase`, for which `ı` and `İ` equal `i`.
fn fold_case(character: char) -> Option<char> {
    character.to_uppercase().next()?.to_lowercase().next()
}

/// A route's path condition, for [`Folded`] paths.
pub(crate) enum FoldedPattern {
    Exact(String),
    Prefix(String),
    Regex(Regex),
}

impl FoldedPattern {
    pub(crate) fn new(condition: &PathMatch) -> Option<Self> {
        let fold = |path: &str| Some(Folded::new(&Path::new(path)?)?.text);
        match condition {
            PathMatch::Exact(path) => fold(path).map(Self::Exact),
            PathMatch::Prefix(path) if path.is_empty() => Some(Self::Prefix(String::new())),
            PathMatch::Prefix(path) => fold(path).map(Self::Prefix),
            PathMatch::Regex(source) => Regex::new(&format!("(?is)^(?:{source})$"))
                .ok()
                .map(Self::Regex),
        }
    }

    /// Whether it matches, whatever follows a partial path.
    pub(crate) fn matches(&self, path: &Folded) -> bool {
        let text = &path.text;
        match self {
            Self::Prefix(prefix) => strip_segments(text, prefix).is_some(),
            _ if path.is_partial => false,
            Self::Exact(exact) => text == exact,
            Self::Regex(regex) => regex.is_match(text) || regex.is_match(&format!("{text}/")),
        }
    }

    /// Whether some reading of the path matches.
    pub(crate) fn may_match(&self, path: &Path<'_>, folded: &Folded) -> bool {
        self.matches(folded)
            || match self {
                Self::Exact(own) | Self::Prefix(own) => {
                    folded.is_partial && strip_segments(own, &folded.text).is_some()
                }
                // The expression may spell out an escape, or something else that folding removes.
                Self::Regex(regex) => {
                    folded.is_partial
                        || regex.is_match(&path.normalized)
                        || regex.is_match(path.for_matching())
                }
            }
    }
}
