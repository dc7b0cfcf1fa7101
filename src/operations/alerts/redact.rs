//! Hides secrets in the reason of a problem before it reaches a webhook.
//!
//! A reason can quote a program or a server, whose secrets orc does not know. They are recognized by the name of
//! their variable or flag, or as a private key or the password of a URL.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};

const HIDDEN: &str = "<hidden>";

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

pub(crate) fn redact_text(text: &mut String) {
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
    use super::*;

    fn redacted(text: &str) -> String {
        let mut text = text.to_owned();
        redact_text(&mut text);
        text
    }

    #[test]
    fn hides_what_a_message_quotes() {
        for text in [
            "POSTGRES_PASSWORD=hunter2",
            "AWS_SECRET_ACCESS_KEY=hunter2",
            "DB_PASS=a b\nhunter2",
            "TLS=-----BEGIN PRIVATE KEY-----\nhunter2",
            "URL=postgres://app:hun@hunter2@db/shop",
            "DSN=app:hunter2@tcp(db:3306)/shop",
            "DB=app:hunter2@/shop",
            "sh -c 'MYSQL_PWD=hunter2 mysql'",
            "login --password hunter2",
            "user = a\npassword = hunter2\n",
        ] {
            assert!(!redacted(text).contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn leaves_references_and_ordinary_values() {
        for text in [
            "POSTGRES_PASSWORD_FILE=/run/secrets/db",
            "PWD=/app",
            "URL=http://db:5432/shop",
            "auth:1.2",
            "secret \"db\" not found",
        ] {
            assert_eq!(redacted(text), text);
        }
    }
}
