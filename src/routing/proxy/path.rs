//! Path normalization (RFC 3986, section 6.2.2), so that the proxy and a backend agree on which resource a
//! request addresses.

use std::borrow::Cow;
use std::fmt::Write as _;

pub(crate) struct Path<'a> {
    raw: &'a str,
    pub(crate) normalized: Cow<'a, str>,
    /// The path with `%2F` treated as a separator, if it contains one. Many backends decode it before they
    /// route.
    decoded: Option<String>,
}

impl<'a> Path<'a> {
    /// `None` for a relative path, a malformed escape, or a `..` that only some backends would resolve.
    pub(crate) fn new(raw: &'a str) -> Option<Self> {
        let bytes = raw.as_bytes();
        if bytes.first() != Some(&b'/') {
            return None;
        }
        let is_plain =
            |pair: &[u8]| !matches!(pair, [b'/', b'/' | b'.'] | [_, b'%' | b'\\' | 0x80..]);
        if bytes.windows(2).all(is_plain) {
            let (normal, decoded) = (raw.into(), None);
            return Some(Self {
                raw,
                normalized: normal,
                decoded,
            });
        }
        let normal = resolve_segments(&normalize_escapes(raw)?);
        let separated = normal.replace("%2F", "/");
        let is_parent = |segment: &str| segment == ".." || segment.starts_with("..;");
        if separated
            .replace("%5C", "/")
            .split(['/', '\\'])
            .any(is_parent)
        {
            return None;
        }
        Some(Self {
            decoded: (separated != normal).then(|| resolve_segments(&separated)),
            normalized: normal.into(),
            raw,
        })
    }

    /// The form that routes are matched against.
    pub(crate) fn for_matching(&self) -> &str {
        self.decoded.as_deref().unwrap_or(&self.normalized)
    }

    /// The path as the client sent it, which signatures and object keys depend on. It is normalized only if a
    /// backend could mistake it for another route's path: with dot segments, or a leading `//`, which reads
    /// as a host.
    pub(crate) fn original(&self) -> &str {
        if matches!(self.normalized, Cow::Borrowed(_)) {
            return self.raw;
        }
        let has_dots = |path: String| path.split('/').any(|segment| matches!(segment, "." | ".."));
        if self.raw.starts_with("//") || normalize_escapes(self.raw).is_none_or(has_dots) {
            &self.normalized
        } else {
            self.raw
        }
    }

    /// The remainder of the path after a matching prefix.
    pub(crate) fn strip_prefix(&self, prefix: &str) -> &str {
        if let Some(rest) = strip_segments(self.original(), prefix)
            && !rest.starts_with("//")
        {
            return rest;
        }
        let rest = strip_segments(&self.normalized, prefix);
        rest.or_else(|| strip_segments(self.for_matching(), prefix))
            .unwrap_or_default()
    }
}

/// Strips `prefix`, which has no trailing slash, at a segment boundary.
pub(crate) fn strip_segments<'a>(path: &'a str, prefix: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Decodes unreserved characters, encodes non-ASCII bytes, and uppercases all escapes.
fn normalize_escapes(raw: &str) -> Option<String> {
    let mut text = String::with_capacity(raw.len());
    let mut bytes = raw.bytes();
    while let Some(mut byte) = bytes.next() {
        let mut is_literal = byte.is_ascii_graphic();
        if byte == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            byte = (digit()? * 16 + digit()?) as u8;
            is_literal = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        }
        if is_literal {
            text.push(byte.into());
        } else {
            write!(text, "%{byte:02X}").ok()?;
        }
    }
    Some(text)
}

/// Removes empty and dot segments.
fn resolve_segments(path: &str) -> String {
    let mut resolved = String::with_capacity(path.len());
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => resolved.truncate(resolved.rfind('/').unwrap_or(0)),
            _ => resolved.extend(["/", segment]),
        }
    }
    if matches!(path.rsplit('/').next(), Some("" | "." | "..")) {
        resolved.push('/');
    }
    resolved
}
