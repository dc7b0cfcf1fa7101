//! HTTP probes and hooks: one GET over an open connection, judged by its status code. The body is not read.

use http_body_util::Empty;
use hyper::Request;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONNECTION, HOST, USER_AGENT};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::HTTPGetAction;
use orc_base::{Error, Result};
use orc_host::container::sandbox::Connection;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::probe::tls;

/// Maximum number of response headers. hyper limits their total size to about 400 KiB.
const MAX_HEADERS: usize = 1000;
/// Characters that a request target cannot contain.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

/// Sends the request. As with the kubelet, any status from 200 to 399 is a success.
pub(crate) async fn get(
    mut connection: Box<dyn Connection>,
    get: &HTTPGetAction,
    port: u16,
) -> Result<()> {
    let request = request(get, port)?;
    if get.scheme.as_deref() == Some("HTTPS") {
        connection = tls::connect(connection).await?;
    }
    // hyper rejects a response that arrives before it has written the request, and servers such as `nc -l`
    // send one on accept. So hyper talks to a pipe, and is polled before the relay that fills it.
    let (near, mut far) = tokio::io::duplex(8 << 10);
    let relay = async move { tokio::io::copy_bidirectional(&mut far, &mut connection).await };
    let (mut sender, client) = http1::Builder::new()
        .title_case_headers(true)
        .max_headers(MAX_HEADERS)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(near))
        .await
        .map_err(|error| request_error(&error))?;
    let response = sender.send_request(request);
    let drive = async {
        // A failure of either ends `response` with an error.
        let _ = tokio::join!(biased; client, relay);
        std::future::pending().await
    };
    let response = tokio::select! {
        response = response => response,
        never = drive => never,
    };
    match response
        .map_err(|error| request_error(&error))?
        .status()
        .as_u16()
    {
        200..=399 => Ok(()),
        code => Err(Error::internal(format!(
            "HTTP probe failed with statuscode: {code}"
        ))),
    }
}

fn request_error(error: &hyper::Error) -> Error {
    if error.is_parse() {
        Error::invalid(format!("malformed HTTP response: {error}"))
    } else {
        Error::unavailable(format!("HTTP request failed: {error}"))
    }
}

/// The probe's own headers replace the defaults of the same name.
fn request(get: &HTTPGetAction, port: u16) -> Result<Request<Empty<Bytes>>> {
    let path = get.path.as_deref().unwrap_or_default();
    let path = utf8_percent_encode(path.strip_prefix('/').unwrap_or(path), ESCAPED);
    let host = get.host.as_deref().filter(|host| !host.is_empty());
    let host = format!("{}:{port}", host.unwrap_or("localhost"));
    let mut request = Request::get(format!("/{path}")).header(CONNECTION, "close");
    for header in get.http_headers.iter().flatten() {
        request = request.header(&header.name, &header.value);
    }
    for (name, value) in [
        (HOST, host.as_str()),
        (USER_AGENT, "kube-probe/1.36"),
        (ACCEPT, "*/*"),
    ] {
        if request
            .headers_ref()
            .is_some_and(|headers| !headers.contains_key(&name))
        {
            request = request.header(name, value);
        }
    }
    let request = request.body(Empty::new());
    request.map_err(|error| Error::invalid(format!("invalid probe: {error}")))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::HTTPHeader;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Probes a server that responds before it reads. Returns the result and the request.
    async fn probe(path: &str, accept: &str, response: &str) -> (Result<()>, String) {
        let action = HTTPGetAction {
            path: Some(path.into()),
            http_headers: Some(vec![HTTPHeader {
                name: "accept".into(),
                value: accept.into(),
            }]),
            ..HTTPGetAction::default()
        };
        let (client, mut server) = tokio::io::duplex(1 << 16);
        server.write_all(response.as_bytes()).await.unwrap();
        server.shutdown().await.unwrap();
        let result = get(Box::new(client), &action, 80).await;
        let mut request = String::new();
        server.read_to_string(&mut request).await.unwrap();
        (result, request)
    }

    #[tokio::test]
    async fn request_matches_the_kubelet() {
        let ok = "HTTP/1.1 200 OK\r\n\r\n";
        let (_, request) = probe("is ready?x=1%2C", "text/plain", ok).await;
        assert!(
            request.starts_with("GET /is%20ready?x=1%2C HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(request.contains("\r\nHost: localhost:80\r\n"));
        assert!(request.contains("\r\nAccept: text/plain\r\n") && !request.contains("*/*"));
        let (_, request) = probe("/a\r\nX: y", "a", ok).await;
        assert!(
            request.starts_with("GET /a%0D%0AX:%20y HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(probe("", "a\r\nX: y", ok).await.0.is_err());
    }

    #[tokio::test]
    async fn result_depends_on_the_final_status() {
        for (response, error) in [
            ("HTTP/1.1 204 No Content\r\n\r\n", ""),
            ("HTTP/1.0 302 Found\nLocation: /\n\n", ""),
            (
                "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
                "",
            ),
            ("HTTP/1.0 500\r\n\r\n", "statuscode: 500"),
            ("SSH-2.0-x\r\n", "malformed HTTP response"),
            ("", "HTTP request failed"),
        ] {
            match probe("", "a", response).await.0 {
                Ok(()) => assert_eq!(error, "", "{response}"),
                Err(found) => assert!(
                    !error.is_empty() && found.to_string().contains(error),
                    "{response}: {found}"
                ),
            }
        }
    }
}
