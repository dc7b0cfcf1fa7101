//! Validation of names, label keys and label values, with the messages of
//! `k8s.io/apimachinery/pkg/util/validation`.
//!
//! Every function returns a list of errors, which is empty if the input is valid.

const SUBDOMAIN_ERROR: &str = r"a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const LABEL_ERROR: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const LABEL_1035_ERROR: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
const QUALIFIED_NAME_ERROR: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const LABEL_VALUE_ERROR: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
const CONFIG_KEY_ERROR: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
const ENV_NAME_ERROR: &str = "a valid environment variable name must consist only of printable ASCII characters other than '='";

/// The syntax that the names of a kind's objects must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// `a.b-c`, up to 253 bytes.
    Subdomain,
    /// `a-b`, up to 63 bytes.
    Label,
    /// A label that begins with a letter.
    Label1035,
    /// Anything that can be a segment of a path, such as `system:basic-user`.
    PathSegment,
}

impl NameRule {
    /// Returns the reasons why `name` is invalid.
    pub fn check(self, name: &str) -> Vec<String> {
        match self {
            Self::Subdomain => subdomain(name),
            Self::Label => label(name),
            Self::Label1035 => label_1035(name),
            Self::PathSegment => path_segment(name),
        }
    }
}

/// A DNS-1123 subdomain.
pub fn subdomain(name: &str) -> Vec<String> {
    let mut errors = check_length(name, 253);
    if !name.split('.').all(is_label) {
        errors.push(SUBDOMAIN_ERROR.to_owned());
    }
    errors
}

/// A DNS-1123 label.
pub fn label(name: &str) -> Vec<String> {
    let mut errors = check_length(name, 63);
    if !is_label(name) {
        errors.push(LABEL_ERROR.to_owned());
    }
    errors
}

/// A DNS-1035 label: it begins with a letter.
pub fn label_1035(name: &str) -> Vec<String> {
    let mut errors = check_length(name, 63);
    if !is_label(name) || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
        errors.push(LABEL_1035_ERROR.to_owned());
    }
    errors
}

/// The key of a label or annotation: `[prefix/]name`.
pub fn qualified(key: &str) -> Vec<String> {
    let (prefix, name) = match key.split_once('/') {
        Some((prefix, name)) => (Some(prefix), name),
        None => (None, key),
    };
    let mut errors = Vec::new();
    match prefix {
        Some("") => errors.push("prefix part must be non-empty".to_owned()),
        Some(prefix) => errors.extend(
            subdomain(prefix)
                .into_iter()
                .map(|error| format!("prefix part {error}")),
        ),
        None => {}
    }
    match name {
        "" => errors.push("name part must be non-empty".to_owned()),
        _ => errors.extend(
            check_length(name, 63)
                .into_iter()
                .map(|error| format!("name part {error}")),
        ),
    }
    if !is_name_part(name) {
        errors.push(QUALIFIED_NAME_ERROR.to_owned());
    }
    errors
}

/// The value of a label.
pub fn label_value(value: &str) -> Vec<String> {
    let mut errors = check_length(value, 63);
    if !value.is_empty() && !is_name_part(value) {
        errors.push(LABEL_VALUE_ERROR.to_owned());
    }
    errors
}

/// A key of a ConfigMap or Secret, which is also used as a file name.
pub fn config_key(key: &str) -> Vec<String> {
    let mut errors = check_length(key, 253);
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if key.is_empty() || !key.bytes().all(allowed) {
        errors.push(CONFIG_KEY_ERROR.to_owned());
    }
    match key {
        "." => errors.push("must not be '.'".to_owned()),
        ".." => errors.push("must not be '..'".to_owned()),
        _ if key.starts_with("..") => errors.push("must not start with '..'".to_owned()),
        _ => {}
    }
    errors
}

/// The name of an environment variable, as of Kubernetes 1.34: any printable ASCII but `=`.
pub fn env_name(name: &str) -> Vec<String> {
    let printable = |b: u8| (b' '..=b'~').contains(&b) && b != b'=';
    match !name.is_empty() && name.bytes().all(printable) {
        true => Vec::new(),
        false => vec![ENV_NAME_ERROR.to_owned()],
    }
}

/// A port name: up to 15 of `a-z`, `0-9` and non-consecutive `-`, with at least one letter.
pub fn port_name(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if name.len() > 15 {
        errors.push("must be no more than 15 characters".to_owned());
    }
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    if !name.bytes().all(allowed) {
        errors.push(
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned(),
        );
    }
    if !name.bytes().any(|b| b.is_ascii_lowercase()) {
        errors.push("must contain at least one letter (a-z)".to_owned());
    }
    if name.contains("--") {
        errors.push("must not contain consecutive hyphens".to_owned());
    }
    if name.starts_with('-') || name.ends_with('-') {
        errors.push("must not begin or end with a hyphen".to_owned());
    }
    errors
}

/// A name that is safe as one segment of a URL path.
pub fn path_segment(name: &str) -> Vec<String> {
    if matches!(name, "." | "..") {
        return vec![format!("may not be '{name}'")];
    }
    ["/", "%"]
        .into_iter()
        .filter(|bad| name.contains(bad))
        .map(|bad| format!("may not contain '{bad}'"))
        .collect()
}

fn check_length(text: &str, max: usize) -> Vec<String> {
    match text.len() > max {
        true => vec![format!("must be no more than {max} bytes")],
        false => Vec::new(),
    }
}

fn is_label(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    !text.is_empty() && text.bytes().all(allowed) && !text.starts_with('-') && !text.ends_with('-')
}

fn is_name_part(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let edge = |b: Option<u8>| b.is_some_and(|b| b.is_ascii_alphanumeric());
    text.bytes().all(allowed) && edge(text.bytes().next()) && edge(text.bytes().next_back())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_valid_and_rejects_invalid_names() {
        for good in ["a", "a-b.c", "1", &"a".repeat(63)] {
            assert!(subdomain(good).is_empty(), "{good}");
        }
        for bad in [
            "",
            "A",
            "-a",
            "a-",
            "a..b",
            ".a",
            "a_b",
            "a/b",
            &"a".repeat(254),
        ] {
            assert!(!subdomain(bad).is_empty(), "{bad}");
        }
        assert!(label("a.b").len() == 1 && label_1035("1a").len() == 1);
        for good in ["app", "example.com/app", "a_B.c", &"x".repeat(63)] {
            assert!(qualified(good).is_empty(), "{good}");
        }
        for bad in ["", "/a", "a/", "a/b/c", "-a", "A.b/c d"] {
            assert!(!qualified(bad).is_empty(), "{bad}");
        }
        assert!(label_value("").is_empty() && !label_value("a b").is_empty());
        assert!(config_key("a.b_C").is_empty());
        for bad in ["", ".", "..", "..data", "a/b"] {
            assert!(!config_key(bad).is_empty(), "{bad}");
        }
        assert!(port_name("http-8080").is_empty() && !port_name("80").is_empty());
        assert_eq!(path_segment(".."), ["may not be '..'"]);
        assert_eq!(path_segment("a/%2f").len(), 2);
    }
}
