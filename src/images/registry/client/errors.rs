//! Converts a registry's error responses into actionable errors.
//!
//! Understands HTTP statuses and the error JSON of the distribution specification. Text from the server is
//! truncated and stripped of control characters and of any secret that was sent.

use std::time::Duration;

use reqwest::StatusCode;
use serde::Deserialize;

use orc_base::{Error, Kind};

use crate::client::retry::{Failure, Retry};

const MAX_MESSAGE_CHARS: usize = 300;

/// The kind of request, which selects the wording of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Manifest,
    /// A layer or a config.
    Blob,
    /// Any request that modifies the registry.
    Upload,
    Token,
    Tags,
    /// A credentials check.
    Login,
}

/// An error response and the context needed to describe it.
pub(crate) struct ErrorResponse<'a> {
    /// The registry as the user wrote it.
    pub(crate) registry: &'a str,
    pub(crate) repository: &'a str,
    pub(crate) operation: Operation,
    pub(crate) status: StatusCode,
    /// The start of the body.
    pub(crate) body: &'a [u8],
    pub(crate) retry_after: Option<Duration>,
    /// Whether credentials were available.
    pub(crate) had_credentials: bool,
    /// Strings to redact.
    pub(crate) secrets: &'a [String],
}

impl ErrorResponse<'_> {
    pub(crate) fn to_failure(&self) -> Failure {
        let (kind, text) = self.describe();
        let retry = match self.status.as_u16() {
            429 | 503 => self.retry_after.map_or(Retry::Backoff, Retry::After),
            408 | 425 | 500 | 502 | 504 => Retry::Backoff,
            _ => Retry::Never,
        };
        Failure {
            error: Error::new(kind, text),
            retry,
        }
    }

    /// Like `to_failure`, but names the proxy for statuses that a proxy may generate itself.
    pub(crate) fn to_failure_via(&self, via: &str) -> Failure {
        let mut failure = self.to_failure();
        if matches!(self.status.as_u16(), 403 | 407 | 500..) {
            failure.error = Error::new(failure.error.kind(), format!("{}{via}", failure.error));
        }
        failure
    }

    fn describe(&self) -> (Kind, String) {
        let Self {
            registry,
            repository,
            status,
            ..
        } = self;
        let detail = parse_error_body(self.body, self.secrets);
        let suffix = detail
            .as_deref()
            .map_or(String::new(), |detail| format!(": {detail}"));
        let code = status.as_u16();
        if self.operation == Operation::Login && matches!(code, 401 | 403) {
            let text = format!(
                "registry {registry} rejected the login ({code}){suffix}: check the username and password"
            );
            return (Kind::Denied, text);
        }
        match code {
            401 if self.had_credentials => (
                Kind::Denied,
                format!(
                    "registry {registry} rejected the credentials for {repository} ({code}){suffix}: run `orc login {registry}` as a user who has access"
                ),
            ),
            401 => (
                Kind::Denied,
                format!(
                    "registry {registry} requires authentication for {repository} ({code}){suffix}: check the name, or run `orc login {registry}`"
                ),
            ),
            403 => (
                Kind::Denied,
                format!(
                    "registry {registry} denied access to {repository} ({code}){suffix}: check the name, or run `orc login {registry}` as a user who has access"
                ),
            ),
            404 => (Kind::NotFound, self.not_found_message(detail.as_deref())),
            407 => (
                Kind::Denied,
                format!(
                    "the proxy for registry {registry} requires authentication ({code}): add the credentials to the proxy URL"
                ),
            ),
            408 | 504 => (
                Kind::Timeout,
                format!("registry {registry} timed out ({code}){suffix}: try again later"),
            ),
            413 => (
                Kind::Exhausted,
                format!("registry {registry} rejected the upload as too large ({code}){suffix}"),
            ),
            429 => (Kind::Unavailable, self.rate_limit_message(&suffix)),
            507 => (
                Kind::Exhausted,
                format!("registry {registry} is out of storage space ({code}){suffix}"),
            ),
            500.. => (
                Kind::Unavailable,
                format!(
                    "registry {registry} returned a server error ({}){suffix}: try again later",
                    self.status
                ),
            ),
            _ => (
                Kind::Invalid,
                format!(
                    "registry {registry} rejected the request for {repository} ({}){suffix}",
                    self.status
                ),
            ),
        }
    }

    fn not_found_message(&self, detail: Option<&str>) -> String {
        let Self {
            registry,
            repository,
            ..
        } = self;
        match (self.operation, detail) {
            (Operation::Manifest, detail) => format!(
                "{}: check the name and the tag",
                detail.unwrap_or("manifest unknown")
            ),
            (Operation::Token, _) => {
                format!("the token service of registry {registry} was not found (404)")
            }
            (Operation::Tags | Operation::Login, Some(detail)) => {
                format!("{detail}: check the name")
            }
            (Operation::Tags, None) => {
                format!("repository {repository} not found on registry {registry} (404)")
            }
            (Operation::Login, None) => format!("{registry} is not a registry (404)"),
            (Operation::Blob | Operation::Upload, Some(detail)) => {
                format!("not found in repository {repository} on registry {registry}: {detail}")
            }
            (Operation::Blob | Operation::Upload, None) => {
                format!("not found in repository {repository} on registry {registry} (404)")
            }
        }
    }

    fn rate_limit_message(&self, suffix: &str) -> String {
        let registry = self.registry;
        let when = match self.retry_after {
            Some(wait) if !wait.is_zero() => {
                format!("try again in {}", format_wait(wait))
            }
            _ => "try again later".into(),
        };
        let login = match self.had_credentials {
            true => String::new(),
            false => format!(", or run `orc login {registry}` for a higher limit"),
        };
        format!("rate limit exceeded on registry {registry} (429){suffix}: {when}{login}")
    }
}

fn format_wait(wait: Duration) -> String {
    match wait.as_secs() {
        secs @ 0..=119 => format!("{secs}s"),
        secs @ 120..=359_999 => format!("{} min", secs.div_ceil(60)),
        _ => "a few days".into(),
    }
}

/// Extracts a message such as `manifest unknown: no such tag` from a JSON error body.
fn parse_error_body(body: &[u8], secrets: &[String]) -> Option<String> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default)]
        errors: Vec<ErrorEntry>,
        #[serde(default)]
        details: Option<String>,
        #[serde(default)]
        message: Option<String>,
    }
    #[derive(Deserialize)]
    struct ErrorEntry {
        #[serde(default)]
        code: Option<String>,
        #[serde(default)]
        message: Option<String>,
    }

    let body: Body = serde_json::from_slice(body).ok()?;
    let text = match body.errors.into_iter().next() {
        Some(entry) => {
            let code = entry
                .code
                .unwrap_or_default()
                .to_lowercase()
                .replace('_', " ");
            match entry.message.unwrap_or_default() {
                message if message.to_lowercase() == code => message,
                message if message.is_empty() => code,
                message if code.is_empty() => message,
                message => format!("{code}: {message}"),
            }
        }
        None => body.details.or(body.message)?,
    };
    let text = sanitize(&text, secrets);
    (!text.is_empty()).then_some(text)
}

/// Redacts `secrets` from untrusted text and truncates it to one short line.
pub(crate) fn sanitize(text: &str, secrets: &[String]) -> String {
    let mut text = text.to_owned();
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        text = text.replace(secret.as_str(), "…");
    }
    let line: String = text
        .trim()
        .chars()
        .take(MAX_MESSAGE_CHARS)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect();
    line.trim_end_matches(['.', ' ']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_response<'a>(status: u16, body: &'a str, secrets: &'a [String]) -> ErrorResponse<'a> {
        ErrorResponse {
            registry: "localhost:5000",
            repository: "a/b",
            operation: Operation::Manifest,
            status: StatusCode::from_u16(status).unwrap(),
            body: body.as_bytes(),
            retry_after: None,
            had_credentials: false,
            secrets,
        }
    }

    fn check(response: &ErrorResponse<'_>, kind: Kind, text: &str) {
        let failure = response.to_failure();
        assert_eq!(failure.error.to_string(), text);
        assert_eq!(failure.error.kind(), kind);
    }

    #[test]
    fn messages_include_cause_and_remedy() {
        let unknown = r#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown","detail":{"Tag":"x"}}]}"#;
        let name = r#"{"errors":[{"code":"NAME_UNKNOWN","message":"repository name not known to registry"}]}"#;
        for (status, body, kind, text) in [
            (
                404,
                unknown,
                Kind::NotFound,
                "manifest unknown: check the name and the tag",
            ),
            (
                404,
                name,
                Kind::NotFound,
                "name unknown: repository name not known to registry: check the name and the tag",
            ),
            (
                404,
                "<html>",
                Kind::NotFound,
                "manifest unknown: check the name and the tag",
            ),
            (
                401,
                "",
                Kind::Denied,
                "registry localhost:5000 requires authentication for a/b (401): check the name, or run `orc login localhost:5000`",
            ),
            (
                403,
                "",
                Kind::Denied,
                "registry localhost:5000 denied access to a/b (403): check the name, or run `orc login localhost:5000` as a user who has access",
            ),
            (
                500,
                r#"{"message": "boom.\nsecond"}"#,
                Kind::Unavailable,
                "registry localhost:5000 returned a server error (500 Internal Server Error): boom. second: try again later",
            ),
            (
                418,
                "[]",
                Kind::Invalid,
                "registry localhost:5000 rejected the request for a/b (418 I'm a teapot)",
            ),
            (
                504,
                "",
                Kind::Timeout,
                "registry localhost:5000 timed out (504): try again later",
            ),
        ] {
            check(&error_response(status, body, &[]), kind, text);
        }
        let authenticated = ErrorResponse {
            had_credentials: true,
            ..error_response(401, "", &[])
        };
        check(
            &authenticated,
            Kind::Denied,
            "registry localhost:5000 rejected the credentials for a/b (401): run `orc login localhost:5000` as a user who has access",
        );
        let rate_limited = ErrorResponse {
            retry_after: Some(Duration::from_secs(3600)),
            ..error_response(429, "", &[])
        };
        check(
            &rate_limited,
            Kind::Unavailable,
            "rate limit exceeded on registry localhost:5000 (429): try again in 60 min, or run `orc login localhost:5000` for a higher limit",
        );
        assert_eq!(
            rate_limited.to_failure().retry,
            Retry::After(Duration::from_secs(3600))
        );
    }

    #[test]
    fn only_transient_statuses_are_retried() {
        for (status, retry) in [
            (400, Retry::Never),
            (401, Retry::Never),
            (404, Retry::Never),
            (429, Retry::Backoff),
            (500, Retry::Backoff),
            (501, Retry::Never),
            (502, Retry::Backoff),
            (503, Retry::Backoff),
            (505, Retry::Never),
        ] {
            assert_eq!(
                error_response(status, "", &[]).to_failure().retry,
                retry,
                "{status}"
            );
        }
    }

    #[test]
    fn server_text_is_truncated_and_redacted() {
        let body = format!(
            r#"{{"errors":[{{"code":"X","message":"you sent s3cr3t\n\u001b[31m{}"}}]}}"#,
            "y".repeat(10_000)
        );
        let secrets = ["s3cr3t".to_owned()];
        let text = error_response(400, &body, &secrets)
            .to_failure()
            .error
            .to_string();
        assert!(text.contains("you sent …"), "{text}");
        assert!(!text.contains("s3cr3t") && !text.contains('\u{1b}') && !text.contains('\n'));
        assert!(text.len() < 600);
    }
}
