//! Names that people give to containers, networks and volumes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// A name from outside that is safe in paths, firewall comments and DNS tables.
///
/// It matches `[a-zA-Z0-9_][a-zA-Z0-9_.-]*` and has 1 to 255 bytes. Docker allows a leading `_` only for
/// networks, where `${PREFIX}_name` produces one. It never
/// contains a slash and is never `.` or `..`, nor taken for an option.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(Box<str>);

impl Name {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut bytes = text.bytes();
        let first = bytes
            .next()
            .is_some_and(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let rest =
            bytes.all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-'));
        if first && rest && text.len() <= 255 {
            return Ok(Self(text.into()));
        }
        let shown: String = text
            .chars()
            .take(80)
            .flat_map(char::escape_default)
            .collect();
        Err(Error::invalid(format!(
            "invalid name `{shown}`: use at most 255 letters, digits, `_`, `.` and `-`, not starting with `.` or `-`"
        )))
    }
}

impl TryFrom<String> for Name {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.0.into()
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::ops::Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &*self.0)
    }
}

/// The nearest RFC 1123 label: lower-case letters, digits and inner hyphens. It may be empty.
pub fn dns_label(text: &str) -> String {
    const MAX_LABEL: usize = 63;
    let plain = text.to_ascii_lowercase();
    let plain = plain.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let cut: String = plain.trim_matches('-').chars().take(MAX_LABEL).collect();
    cut.trim_end_matches('-').to_owned()
}

/// The nearest RFC 1035 label, which starts with a letter and is a valid name for every kind.
pub fn rfc1035_label(text: &str) -> String {
    let plain = dns_label(text);
    if plain.starts_with(|c: char| c.is_ascii_digit()) {
        return dns_label(&format!("n{plain}"));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_dockers_names_and_nothing_else() {
        for good in ["web", "demo-web-1", "a", "9.x_y"] {
            assert_eq!(good.parse::<Name>().unwrap().as_str(), good);
        }
        for bad in [
            "",
            ".",
            "..",
            "../x",
            "-rf",
            "a/b",
            "a b",
            "naïve",
            &"x".repeat(256),
            "a\n",
        ] {
            assert!(bad.parse::<Name>().is_err(), "{bad:?}");
        }
    }
}
