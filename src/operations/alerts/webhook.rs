//! The webhook's settings, formats and requests. Its URL is a secret, so no error contains it.

use std::time::Duration;

use orc_base::{Context as _, Error, Result, Time, http_time, units};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, Proxy, StatusCode, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::journal::{Event, State};

const TIMEOUT: Duration = Duration::from_secs(10);
/// A mistaken header must not silence the alerts for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// A failed delivery.
pub(crate) struct Undelivered {
    pub(crate) error: Error,
    /// How long the server asks to be left alone.
    pub(crate) retry_after: Duration,
}

impl Undelivered {
    fn from_response(status: StatusCode, headers: &HeaderMap, now: Time) -> Self {
        let delay = headers
            .get(RETRY_AFTER)
            .and_then(|value| http_time::retry_after(value.to_str().ok()?, now));
        Self {
            error: Error::unavailable(format!("the server responded with {status}")),
            retry_after: delay.unwrap_or_default().min(MAX_RETRY_AFTER),
        }
    }
}

impl From<Error> for Undelivered {
    fn from(error: Error) -> Self {
        Self {
            error,
            retry_after: Duration::ZERO,
        }
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Json,
    Slack,
    Ntfy,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WebhookConfig {
    url: String,
    format: Option<Format>,
    token: Option<String>,
    delay: Option<String>,
}

/// The `alerts` section of the daemon configuration.
pub struct Webhook {
    pub url: Url,
    /// The HTTP proxy for that URL.
    pub proxy: Option<Url>,
    format: Format,
    token: Option<String>,
    pub(crate) delay: Duration,
}

impl Webhook {
    /// Parses and validates the section.
    pub fn parse(section: &Value) -> Result<Self> {
        if !section.is_object() {
            return Err(Error::invalid("expected an object"));
        }
        let config = WebhookConfig::deserialize(section)
            .map_err(|error| Error::invalid(error.to_string()))?;
        let url = Url::parse(&config.url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| Error::invalid("`url` must be an http:// or https:// URL"))?;
        Ok(Self {
            format: config.format.unwrap_or(match url.host_str() {
                Some("hooks.slack.com") => Format::Slack,
                Some("ntfy.sh") => Format::Ntfy,
                _ => Format::Json,
            }),
            url,
            proxy: None,
            token: config.token,
            delay: units::parse_duration(config.delay.as_deref().unwrap_or("30s"))
                .context(|| "delay")?,
        })
    }

    pub(crate) async fn send(
        &self,
        event: &Event,
        sender: &str,
        now: Time,
    ) -> std::result::Result<(), Undelivered> {
        let mut request = self.client()?.post(self.url.clone());
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let text = summary(event, sender);
        let request = match self.format {
            Format::Json => {
                let mut body = json!(event);
                body["sender"] = sender.into();
                body["text"] = text.into();
                request.json(&body)
            }
            Format::Slack => {
                let text = text
                    .replace('&', "&amp;")
                    .replace('<', "&lt;")
                    .replace('>', "&gt;");
                request.json(&json!({ "text": text }))
            }
            Format::Ntfy => {
                let (priority, tag) = match event.state {
                    State::Firing => ("high", "warning"),
                    State::Resolved => ("default", "white_check_mark"),
                };
                request
                    .header("Title", "orc")
                    .header("Priority", priority)
                    .header("Tags", tag)
                    .body(text)
            }
        };
        let response = request.send().await.map_err(root_cause)?;
        let status = response.status();
        if !status.is_success() {
            return Err(Undelivered::from_response(status, response.headers(), now));
        }
        Ok(())
    }

    fn client(&self) -> Result<Client> {
        let trust = orc_tls::Trust::Roots(orc_tls::system_roots());
        let mut builder = Client::builder()
            .tls_backend_preconfigured(orc_tls::client(trust, None))
            .http1_only()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")))
            .timeout(TIMEOUT);
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).map_err(root_cause)?);
        }
        builder.build().map_err(root_cause)
    }
}

fn root_cause(error: reqwest::Error) -> Error {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    Error::unavailable(cause.to_string())
}

fn summary(event: &Event, sender: &str) -> String {
    let problem = &event.problem;
    let scope = if problem.cluster {
        "in the cluster of"
    } else {
        "on"
    };
    let subject = format!("{scope} {sender}: {}", problem.subject());
    match event.state {
        State::Firing => format!("Needs attention {subject}: {}", problem.detail()),
        State::Resolved => format!("Resolved {subject}: {}", problem.status),
    }
}

#[test]
fn retry_after_is_honoured_for_up_to_an_hour() {
    for (header, seconds) in [
        ("300", 300),
        ("Thu, 01 Jan 1970 00:02:00 GMT", 120),
        ("99999999999999999999999", 3600),
        ("soon", 0),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, header.parse().unwrap());
        for status in [
            StatusCode::TOO_MANY_REQUESTS,
            StatusCode::SERVICE_UNAVAILABLE,
        ] {
            let failure = Undelivered::from_response(status, &headers, Time::EPOCH);
            assert_eq!(failure.retry_after.as_secs(), seconds, "{header}");
        }
    }
}
