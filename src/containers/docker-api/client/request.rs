//! Builds API requests and decodes their responses.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Request, Response, StatusCode};
use orc_base::{Context, Error, Kind, Result};
use orc_host::image::build::BuildSpec;
use orc_host::stream::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::codec::{Decoder, FramedRead, LinesCodec, LinesCodecError};
use tokio_util::io::StreamReader;

use crate::body::{self, Body};
use crate::client::connection::{ConnectionPool, read_body};
use crate::client::uri::RequestUri;
use crate::convert::kind;
use crate::wire::build::BUILD;
use crate::wire::message::ErrorResponse;

/// Size limit of one line of a JSON stream.
const MAX_LINE: usize = 64 << 20;

/// The receiver of the client methods that `endpoints!` derives.
pub(crate) trait Peer {
    /// The daemon, and the node to which it passes requests on.
    fn peer(&self) -> (&ConnectionPool, Option<&str>);
}

impl Peer for ConnectionPool {
    fn peer(&self) -> (&ConnectionPool, Option<&str>) {
        (self, None)
    }
}

pub(crate) struct ApiRequest {
    method: &'static str,
    uri: RequestUri,
    headers: Vec<(&'static str, String)>,
    body: Body,
    members: serde_json::Map<String, serde_json::Value>,
}

impl ApiRequest {
    /// A request to a route whose placeholder is yet to be filled in.
    pub(crate) fn to(method: &'static str, pattern: &str, node: Option<&str>) -> Self {
        let uri = RequestUri::new(&pattern.replace("{..}", "{}"));
        Self::new(method, uri.optional_param("node", node))
    }

    pub(crate) fn get(uri: RequestUri) -> Self {
        Self::new("GET", uri)
    }

    pub(crate) fn post(uri: RequestUri) -> Self {
        Self::new("POST", uri)
    }

    pub(crate) fn put(uri: RequestUri) -> Self {
        Self::new("PUT", uri)
    }

    pub(crate) fn head(uri: RequestUri) -> Self {
        Self::new("HEAD", uri)
    }

    pub(crate) fn delete(uri: RequestUri) -> Self {
        Self::new("DELETE", uri)
    }

    fn new(method: &'static str, uri: RequestUri) -> Self {
        Self {
            method,
            uri,
            headers: Vec::new(),
            body: body::full(""),
            members: serde_json::Map::new(),
        }
    }

    pub(crate) fn uri(mut self, change: impl FnOnce(RequestUri) -> RequestUri) -> Self {
        self.uri = change(self.uri);
        self
    }

    /// Adds a member to the body, which is a JSON object.
    pub(crate) fn member(mut self, name: &str, value: &impl Serialize) -> Result<Self> {
        self.members
            .insert(name.to_owned(), serde_json::to_value(value)?);
        Ok(self)
    }

    pub(crate) fn json(mut self, value: &impl Serialize) -> Result<Self> {
        self.body = body::full(serde_json::to_vec(value)?);
        Ok(self.header(CONTENT_TYPE.as_str(), "application/json".into()))
    }

    /// Streams a tar archive as the body.
    pub(crate) fn tar(mut self, tar: Stream<Bytes>) -> Self {
        self.body = body::streaming(tar);
        self.header(CONTENT_TYPE.as_str(), "application/x-tar".into())
    }

    /// Sets the body to the build spec as one JSON line, followed by the archive of its context.
    pub(crate) fn build_body(
        mut self,
        spec: &BuildSpec,
        archive: Option<Stream<Bytes>>,
    ) -> Result<Self> {
        let mut line = serde_json::to_vec(spec)?;
        line.push(b'\n');
        let line = stream::iter([Ok(line.into())]);
        self.body = match archive {
            Some(archive) => body::streaming(Box::pin(line.chain(archive))),
            None => body::streaming(Box::pin(line)),
        };
        Ok(self.header(CONTENT_TYPE.as_str(), BUILD.into()))
    }

    pub(crate) fn header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }

    fn into_http(mut self) -> Result<Request<Body>> {
        let members = std::mem::take(&mut self.members);
        if !members.is_empty() {
            self = self.json(&members)?;
        }
        let mut request = Request::builder()
            .method(self.method)
            .uri(self.uri.as_str())
            .header(HOST, "orc")
            .header(crate::version::HEADER, orc_base::release::VERSION);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        request
            .body(self.body)
            .map_err(|error| Error::invalid(format!("invalid request: {error}")))
    }

    /// Sends the request and buffers the response. An error status becomes an `Error`.
    pub(crate) async fn send(self, connections: &ConnectionPool) -> Result<Response<Bytes>> {
        let response = connections.exchange(self.into_http()?).await?;
        match is_error_status(response.status()) {
            true => Err(response_error(
                response.status(),
                response.headers(),
                response.body(),
            )),
            false => Ok(response),
        }
    }

    /// Sends the request and discards the response body.
    pub(crate) async fn execute(self, connections: &ConnectionPool) -> Result<()> {
        self.send(connections).await.map(drop)
    }

    /// Sends the request and parses the response as JSON.
    pub(crate) async fn read<T: DeserializeOwned>(self, connections: &ConnectionPool) -> Result<T> {
        parse(self.send(connections).await?.body())
    }

    pub(crate) async fn text(self, connections: &ConnectionPool) -> Result<String> {
        let response = self.send(connections).await?;
        Ok(String::from_utf8_lossy(response.body()).into_owned())
    }

    /// Sends the request and returns a streaming response.
    pub(crate) async fn open(self, connections: &ConnectionPool) -> Result<Response<Incoming>> {
        let response = connections.open(self.into_http()?).await?;
        if !is_error_status(response.status()) {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let body = read_body(body).await.unwrap_or_default();
        Err(response_error(parts.status, &parts.headers, &body))
    }

    /// Streams the response as newline-delimited JSON.
    pub(crate) async fn lines<T>(self, connections: &ConnectionPool) -> Result<Stream<T>>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let response_body = self.open(connections).await?.into_body();
        let lines = FramedRead::new(
            reader(response_body),
            LinesCodec::new_with_max_length(MAX_LINE),
        );
        let lines = lines.try_filter(|line| std::future::ready(!line.trim().is_empty()));
        Ok(Box::pin(lines.map(|line| match line {
            Ok(line) => parse(line.as_bytes()),
            Err(LinesCodecError::MaxLineLengthExceeded) => Err(Error::exhausted(format!(
                "a line in the daemon's response exceeds {MAX_LINE} bytes"
            ))),
            Err(LinesCodecError::Io(error)) => Err(unwrap_io_error(error)),
        })))
    }

    /// Streams the response body.
    pub(crate) async fn bytes(self, connections: &ConnectionPool) -> Result<Stream<Bytes>> {
        Ok(body::stream(
            self.open(connections).await?.into_body(),
            "daemon",
        ))
    }

    /// Streams the response through `decoder`.
    pub(crate) async fn decoded<D>(
        self,
        connections: &ConnectionPool,
        decoder: D,
    ) -> Result<Stream<D::Item>>
    where
        D: Decoder<Error = Error> + Send + 'static,
        D::Item: Send,
    {
        let response_body = self.open(connections).await?.into_body();
        Ok(Box::pin(FramedRead::new(reader(response_body), decoder)))
    }
}

/// A daemon that lacks one of orc's routes was started before an upgrade. Docker's API marks an unknown route
/// only by this text.
pub(crate) fn map_unknown_route(error: Error) -> Error {
    if error.kind() == Kind::NotFound && error.to_string() == "page not found" {
        Error::unsupported(
            "the running daemon is older than this client: upgrade orc on its host, and run `orc daemon restart` there",
        )
    } else {
        error
    }
}

fn reader(
    response_body: Incoming,
) -> StreamReader<impl futures_util::Stream<Item = std::io::Result<Bytes>>, Bytes> {
    StreamReader::new(body::stream(response_body, "daemon").map_err(std::io::Error::other))
}

/// Recovers the original error from the `io::Error` that `StreamReader` requires.
fn unwrap_io_error(error: std::io::Error) -> Error {
    match error.downcast::<Error>() {
        Ok(error) => error,
        Err(error) => error.into(),
    }
}

fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    serde_json::from_slice(text)
        .map_err(|error| Error::internal(error.to_string()))
        .context(|| "parse the daemon's response")
}

fn is_error_status(status: StatusCode) -> bool {
    status.as_u16() >= 400 || status == StatusCode::NOT_MODIFIED
}

fn response_error(status: StatusCode, headers: &hyper::HeaderMap, body: &[u8]) -> Error {
    let kind_header = headers
        .get(kind::HEADER)
        .and_then(|kind_header| kind_header.to_str().ok());
    let kind = kind::from_wire(kind_header, status.as_u16());
    let message_text = serde_json::from_slice::<ErrorResponse>(body)
        .ok()
        .map(|error_body| error_body.message);
    match (message_text, kind) {
        (Some(message), _) if !message.is_empty() => Error::new(kind, message),
        (_, Kind::Unchanged) => Error::new(kind, "already in the requested state"),
        _ => Error::new(kind, format!("the daemon returned {status}")),
    }
}
