//! A receiver's settings, formats and requests. Its URL is a secret, so no error contains it.

use std::time::Duration;

use orc_base::{Context as _, Error, Result, Time, http_time, units};
use reqwest::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::{Client, Proxy, StatusCode, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::event::{Event, State};
use crate::template::Template;

/// Each one polls for problems by itself.
const MAX_RECEIVERS: usize = 16;
/// The receiver with the journals of releases that had only one.
const DEFAULT_NAME: &str = "default";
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

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Topic {
    Problems,
    Releases,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WebhookConfig {
    url: String,
    format: Option<Format>,
    token: Option<String>,
    delay: Option<String>,
    name: Option<String>,
    events: Option<Vec<Topic>>,
    template: Option<Value>,
}

/// A receiver in the `alerts` section of the daemon configuration.
#[derive(Clone)]
pub struct Webhook {
    pub url: Url,
    /// The HTTP proxy for that URL.
    pub proxy: Option<Url>,
    format: Format,
    token: Option<String>,
    pub(crate) delay: Duration,
    pub(crate) name: String,
    events: Vec<Topic>,
    template: Option<Template>,
}

impl Webhook {
    /// Parses and validates the section: one receiver, or a list.
    pub fn parse_all(section: &Value) -> Result<Vec<Self>> {
        let Some(items) = section.as_array() else {
            return Ok(vec![Self::parse(section, 1)?]);
        };
        if items.len() > MAX_RECEIVERS {
            return Err(Error::invalid(format!(
                "at most {MAX_RECEIVERS} receivers are allowed"
            )));
        }
        let mut all = Vec::<Self>::new();
        for (position, item) in (1..).zip(items) {
            let webhook = Self::parse(item, position).context(|| format!("receiver {position}"))?;
            if all.iter().any(|other| other.name == webhook.name) {
                return Err(Error::invalid(format!(
                    "two receivers have the name {}",
                    webhook.name
                )));
            }
            all.push(webhook);
        }
        Ok(all)
    }

    fn parse(section: &Value, position: usize) -> Result<Self> {
        if !section.is_object() {
            return Err(Error::invalid("expected an object"));
        }
        let config = WebhookConfig::deserialize(section)
            .map_err(|error| Error::invalid(error.to_string()))?;
        let url = Url::parse(&config.url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| Error::invalid("`url` must be an http:// or https:// URL"))?;
        let name = config.name.unwrap_or_else(|| match position {
            1 => DEFAULT_NAME.to_owned(),
            _ => position.to_string(),
        });
        let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-');
        if !(1..64).contains(&name.len())
            || !name.chars().all(is_allowed)
            || name.trim_matches('-') != name
        {
            return Err(Error::invalid(
                "`name` must be 1 to 63 lowercase letters and digits, with `-` between them",
            ));
        }
        let events = config.events.unwrap_or_else(|| vec![Topic::Problems]);
        if events.is_empty() {
            return Err(Error::invalid(
                "`events` must list `problems`, `releases` or both",
            ));
        }
        Ok(Self {
            name,
            events,
            template: config
                .template
                .map(Template::parse)
                .transpose()
                .context(|| "template")?,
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

    pub(crate) fn wants(&self, topic: Topic) -> bool {
        self.events.contains(&topic)
    }

    /// The name of its journals, and of its delivery problem.
    pub(crate) fn journal_name(&self) -> String {
        match self.name.as_str() {
            DEFAULT_NAME => "alerts".to_owned(),
            name => format!("alerts-{name}"),
        }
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
        let body = match (&self.template, self.format) {
            (Some(template), _) => {
                let (body, errors) = template.render(event, sender);
                if let Some(error) = errors.first() {
                    tracing::warn!(%error, receiver = self.name, "the alert template failed");
                }
                body
            }
            (None, Format::Json) => event.to_json(sender),
            (None, _) => event.summary(sender).into(),
        };
        let request = match (body, self.format) {
            (Value::String(text), Format::Json) => request
                .header(CONTENT_TYPE, "text/plain; charset=utf-8")
                .body(text),
            (Value::String(text), Format::Slack) => {
                let text = text
                    .replace('&', "&amp;")
                    .replace('<', "&lt;")
                    .replace('>', "&gt;");
                request.json(&json!({ "text": text }))
            }
            (Value::String(text), Format::Ntfy) => {
                let (priority, tag) = match event.state {
                    State::Firing | State::Failed => ("high", "warning"),
                    State::Resolved | State::Succeeded | State::RolledBack => {
                        ("default", "white_check_mark")
                    }
                };
                request
                    .header("Title", "orc")
                    .header("Priority", priority)
                    .header("Tags", tag)
                    .body(text)
            }
            (body, _) => request.json(&body),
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
        let mut builder = orc_tls::http::client(orc_tls::client(trust, None))
            .no_proxy()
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

#[test]
fn invalid_receivers_are_refused_without_their_url() {
    for (key, value, expected) in [
        ("name", json!("default"), "two receivers"),
        ("name", json!("../x"), "receiver 2: `name`"),
        ("events", json!([]), "`events`"),
        ("events", json!(["deploys"]), "`releases`"),
        ("template", json!(1), "expected an object"),
        ("template", json!("{{.text"), "template"),
        ("template", json!({ "a": "{{.txet}}" }), "txet"),
        ("template", json!("{ \"a\": {{.text}} }"), "inside a string"),
        (
            "template",
            json!("{{range 999}}{{$.text}}{{$.text}}{{end}}"),
            "exceeds",
        ),
    ] {
        let url = "http://127.0.0.1/hunter2";
        let error = Webhook::parse_all(&json!([{ "url": url }, { "url": url, key: value }]))
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}
