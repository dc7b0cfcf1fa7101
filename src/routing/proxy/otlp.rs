//! Exports spans as OTLP/HTTP with JSON. Requests never wait for the export: spans are dropped if the queue
//! is full or the collector is unreachable.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Uri, Version};
use orc_base::error::excerpt;
use orc_base::{Error, Result, Time};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::trace::SpanIds;

const MAX_QUEUED_SPANS: usize = 2048;
const MAX_BATCH: usize = 256;
const BATCH_DELAY: Duration = Duration::from_millis(200);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ATTRIBUTE_BYTES: usize = 512;

/// The span of one request.
pub(crate) struct Span {
    pub(crate) ids: SpanIds,
    pub(crate) start: Time,
    pub(crate) duration: Duration,
    pub(crate) method: Method,
    pub(crate) version: Version,
    pub(crate) scheme: &'static str,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) path: String,
    pub(crate) user_agent: String,
    pub(crate) client: SocketAddr,
    pub(crate) route: String,
    /// The route's path pattern.
    pub(crate) template: String,
    /// `None` if the client disconnected before the response.
    pub(crate) status: Option<u16>,
}

/// Truncates client-supplied text.
pub(crate) fn truncate_attribute(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_ATTRIBUTE_BYTES)].to_owned()
}

pub(crate) fn user_agent(value: Option<&HeaderValue>) -> String {
    truncate_attribute(
        value
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default(),
    )
}

pub(crate) enum Message {
    Span(Box<Span>),
    /// Dropped once the earlier spans were sent.
    Flush(oneshot::Sender<()>),
}

#[derive(Clone)]
pub(crate) struct SpanQueue(mpsc::Sender<Message>);

pub(crate) fn queue() -> (SpanQueue, mpsc::Receiver<Message>) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_SPANS);
    (SpanQueue(sender), receiver)
}

impl SpanQueue {
    pub(crate) fn push(&self, span: Box<Span>) {
        let _ = self.0.try_send(Message::Span(span));
    }

    pub(crate) async fn flush(&self) {
        let (sender, sent) = oneshot::channel();
        if self.0.try_send(Message::Flush(sender)).is_ok() {
            let _ = timeout(EXPORT_TIMEOUT, sent).await;
        }
    }
}

pub(crate) fn parse_url(text: &str) -> Result<Uri> {
    let is_http = |url: &Uri| url.scheme_str() == Some("http") && !text.contains('@');
    text.parse().ok().filter(is_http).ok_or_else(|| {
        let text = excerpt(text.rsplit('@').next().unwrap_or_default());
        Error::invalid(format!(
            "OTLP endpoint \"{text}\" is not an http:// URL without credentials"
        ))
    })
}

pub(crate) async fn export(
    mut queue: mpsc::Receiver<Message>,
    collector: impl Fn() -> Option<Uri>,
) {
    let mut was_failing = false;
    while let Some(first) = queue.recv().await {
        let (mut spans, mut flush) = (Vec::new(), None);
        let fill = async {
            let mut next = Some(first);
            while let Some(message) = next {
                match message {
                    Message::Span(span) => spans.push(span),
                    Message::Flush(sender) => flush = Some(sender),
                }
                if spans.len() == MAX_BATCH || flush.is_some() {
                    break;
                }
                next = queue.recv().await;
            }
        };
        let _ = timeout(BATCH_DELAY, fill).await;
        let Some(url) = collector().filter(|_| !spans.is_empty()) else {
            continue;
        };
        let result = timeout(EXPORT_TIMEOUT, post(&url, &spans)).await;
        let result = result.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let (Err(error), false) = (&result, was_failing) {
            tracing::warn!(%url, %error, "cannot export spans");
        }
        was_failing = result.is_err();
    }
}

async fn post(
    url: &Uri,
    spans: &[Box<Span>],
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let authority = url.authority().ok_or("no host")?;
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(80))).await?;
    // Serialize one span at a time, because a JSON tree of a whole batch takes megabytes.
    let spans: Vec<_> = (spans
        .iter()
        .map(|span| serde_json::value::to_raw_value(&encode(span))))
    .collect::<Result<_, _>>()?;
    let resource = json!({"attributes": [string_attribute("service.name", "orc-proxy")]});
    let body = format!(
        r#"{{"resourceSpans":[{{"resource":{resource},"scopeSpans":[{{"scope":{{"name":"orc-proxy"}},"spans":{}}}]}}]}}"#,
        serde_json::to_string(&spans)?
    );
    let request = Request::post(url.path_and_query().map_or("/", |target| target.as_str()))
        .header(header::HOST, authority.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .body(body)?;
    match orc_tls::http::send(stream, request).await?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("the collector responded with {status}").into()),
    }
}

fn string_attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn int_attribute(key: &str, value: u16) -> Value {
    json!({"key": key, "value": {"intValue": value.to_string()}})
}

/// Follows OpenTelemetry's semantic conventions for HTTP server spans.
fn encode(span: &Span) -> Value {
    const KIND_SERVER: u8 = 2;
    const STATUS_ERROR: u8 = 2;
    let (method, name) = match span.method.as_str() {
        known @ ("GET" | "HEAD" | "POST" | "PUT" | "DELETE" | "OPTIONS" | "TRACE" | "PATCH") => {
            (known, known)
        }
        _ => ("_OTHER", "HTTP"),
    };
    let version = match span.version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        _ => "1.1",
    };
    let mut attributes = vec![
        string_attribute("http.request.method", method),
        string_attribute("http.route", &span.template),
        string_attribute("url.scheme", span.scheme),
        string_attribute("url.path", &span.path),
        string_attribute("server.address", &span.host),
        int_attribute("server.port", span.port),
        string_attribute("client.address", &span.client.ip().to_string()),
        string_attribute("network.protocol.version", version),
        string_attribute("orc.route", &span.route),
    ];
    if !span.user_agent.is_empty() {
        attributes.push(string_attribute("user_agent.original", &span.user_agent));
    }
    attributes.extend(
        span.status
            .map(|status| int_attribute("http.response.status_code", status)),
    );
    let error = span.status.filter(|&status| status >= 500);
    attributes.extend(error.map(|status| string_attribute("error.type", &status.to_string())));
    json!({
        "traceId": format!("{:032x}", span.ids.trace),
        "spanId": format!("{:016x}", span.ids.span),
        "parentSpanId": span.ids.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
        "name": format!("{name} {}", span.template),
        "kind": KIND_SERVER,
        "startTimeUnixNano": span.start.nanos().to_string(),
        "endTimeUnixNano": span.start.plus(span.duration).nanos().to_string(),
        "attributes": attributes,
        "status": {"code": error.map_or(0, |_| STATUS_ERROR)},
    })
}
