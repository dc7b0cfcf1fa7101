//! Hides secret values before they reach the dashboard's page or a webhook.
//!
//! The data of a Secret is always hidden. Elsewhere, a value is recognised by the name of its variable,
//! field or flag, or as a private key or the password of a URL.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::Value;

const HIDDEN: &str = "<hidden>";

/// Which values in a document count as secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Secrets {
    /// Values that are recognized by their name or form.
    ByName,
    /// Also every `data` field, for a document with Secret objects.
    AllData,
}

const SENSITIVE_WORDS: &str = r"pass(?:word|wd|phrase|\b|_)|[_-]pwd?\b|secret|token|credential|auth(?:orization)?\b|cookie\b|(?:api|access|private|[_-])key\b";

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?i-u){text}")).expect("the regex is valid")
}

/// A cheap test that runs first, as most strings match none of this.
static PREFILTER: LazyLock<Regex> =
    LazyLock::new(|| pattern(&format!("{SENSITIVE_WORDS}|@|PRIVATE KEY")));
static SENSITIVE: LazyLock<Regex> = LazyLock::new(|| pattern(SENSITIVE_WORDS));
/// Names that refer to a secret instead of holding it.
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?:name|file|path|dir|ref)$"));
/// `NAME=value` and `--name value` anywhere, and `name: value` at the start of a line.
static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    let name = format!(r"[\w.-]*(?:{SENSITIVE_WORDS})[\w.-]*");
    pattern(&format!(
        r#"(?m)((?:({name})=|(--{name}) +|^[ \t]*"?({name})"?[ \t]*(?:: +|= *)))(?u:.+)"#
    ))
});
/// Also in a DSN of Go's MySQL driver, which has no scheme.
static URL_PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"(://(?u:[^\s/:@])*:)(?u:\S)+@|(\w:)(?u:\S)+@(tcp[46]?\(|unix\(|\(|/)")
});

fn is_sensitive(name: &str) -> bool {
    SENSITIVE.is_match(name) && !REFERENCE.is_match(name)
}

/// Replaces the secrets of a document.
pub fn redact(value: &mut Value, secrets: Secrets) {
    match value {
        Value::String(text) => redact_text(text, secrets),
        Value::Array(items) => {
            let mut follows_flag = false;
            for item in items {
                let flag = item
                    .as_str()
                    .filter(|text| text.starts_with('-') && !text.contains('='));
                let is_flag = flag.is_some_and(is_sensitive);
                if std::mem::replace(&mut follows_flag, is_flag) {
                    hide(item);
                } else {
                    redact(item, secrets);
                }
            }
        }
        Value::Object(fields) => {
            let is_secret = fields.get("kind").is_some_and(|kind| kind == "Secret");
            let secrets = if is_secret { Secrets::AllData } else { secrets };
            for (key, field) in fields {
                match (key.as_str(), field) {
                    ("data" | "stringData", field) if secrets == Secrets::AllData => hide(field),
                    ("env" | "httpHeaders", field) => redact_variables(field, secrets),
                    (name, field @ (Value::String(_) | Value::Number(_))) if is_sensitive(name) => {
                        hide(field);
                    }
                    (_, field) => redact(field, secrets),
                }
            }
        }
        _ => {}
    }
}

/// Redacts a pod's `env` or a probe's headers. A projection can omit the name, in which case the value is
/// hidden too.
fn redact_variables(variables: &mut Value, secrets: Secrets) {
    for variable in variables.as_array_mut().into_iter().flatten() {
        if variable["name"].as_str().is_none_or(is_sensitive) {
            variable.get_mut("value").into_iter().for_each(hide);
        }
    }
    redact(variables, secrets);
}

fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(hide),
        Value::Null => {}
        other => *other = HIDDEN.into(),
    }
}

pub(crate) fn redact_text(text: &mut String, secrets: Secrets) {
    // Annotations hold whole objects, such as kubectl's last applied configuration.
    if text.starts_with('{')
        && let Ok(mut inner) = serde_json::from_str::<Value>(text)
    {
        redact(&mut inner, secrets);
        *text = inner.to_string();
        return;
    }
    if !PREFILTER.is_match(text) {
        return;
    }
    // The value of a variable may span several lines.
    let variable = text
        .split_once('=')
        .map(|(name, _)| name)
        .filter(|name| !name.contains([' ', '\n']));
    let has_key = text.contains("PRIVATE KEY-----");
    *text = match variable {
        Some(name) if has_key || is_sensitive(name) => format!("{name}={HIDDEN}"),
        _ if has_key => HIDDEN.to_owned(),
        _ => {
            let assignment = |found: &Captures<'_>| {
                let name = found
                    .iter()
                    .skip(2)
                    .flatten()
                    .next()
                    .map_or("", |name| name.as_str());
                if is_sensitive(name) {
                    format!("{}{HIDDEN}", &found[1])
                } else {
                    found[0].to_owned()
                }
            };
            let text: Cow<'_, str> = ASSIGNMENT.replace_all(text, assignment);
            URL_PASSWORD
                .replace_all(&text, format!("${{1}}${{2}}{HIDDEN}@${{3}}"))
                .into_owned()
        }
    };
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hides_values_wherever_configuration_has_them() {
        for mut value in [
            json!({ "Env": ["POSTGRES_PASSWORD=hunter2", "AWS_SECRET_ACCESS_KEY=hunter2", "DB_PASS=a b\nhunter2"] }),
            json!({ "Env": ["TLS=-----BEGIN PRIVATE KEY-----\nhunter2", "URL=postgres://app:hun@hunter2@db/shop"] }),
            json!({ "Env": ["DSN=app:hunter2@tcp(db:3306)/shop", "DB=app:hunter2@/shop"] }),
            json!({ "Cmd": ["redis-server", "--requirepass", "hunter2", "--api-key=hunter2"] }),
            json!({ "Command": "sh -c 'MYSQL_PWD=hunter2 mysql'", "b": "login --password hunter2" }),
            json!({ "env": [{ "name": "GITHUB_TOKEN", "value": "hunter2" }, { "value": "hunter2" }] }),
            json!({ "httpGet": { "httpHeaders": [{ "name": "Authorization", "value": "Bearer hunter2" }, { "name": "Cookie", "value": "id=hunter2" }] } }),
            json!({ "manifest": json!({ "kind": "Secret", "stringData": { "a": "hunter2" } }).to_string() }),
            json!({ "environment": { "JWT_SECRET": "hunter2" }, "data": { "app.ini": "user = a\npassword = hunter2\n" } }),
            json!({ "orc.dev/applied": json!({ "extras": json!({ "env": ["APP_KEY=hunter2"] }).to_string() }).to_string() }),
        ] {
            redact(&mut value, Secrets::ByName);
            assert!(!value.to_string().contains("hunter2"), "{value}");
        }
        let applied = json!({ "stringData": { "a": "hunter2" } }).to_string();
        let mut secret =
            json!({ "data": { "a": "hunter2" }, "annotations": { "last-applied": applied } });
        redact(&mut secret, Secrets::AllData);
        assert!(!secret.to_string().contains("hunter2"), "{secret}");
    }

    #[test]
    fn leaves_references_and_ordinary_values() {
        let value = json!({
            "Env": ["POSTGRES_PASSWORD_FILE=/run/secrets/db", "PWD=/app", "URL=http://db:5432/shop"],
            "env": [{ "name": "PASSWORD", "valueFrom": { "secretKeyRef": { "name": "db", "key": "password" } } }],
            "secret": { "secretName": "db" },
            "topologyKey": "zone",
            "image": "auth:1.2",
            "automountServiceAccountToken": false,
            "message": "secret \"db\" not found",
            "Cmd": ["--password-file", "/run/secrets/db"],
        });
        let mut redacted = value.clone();
        redact(&mut redacted, Secrets::ByName);
        assert_eq!(redacted, value);
    }
}
