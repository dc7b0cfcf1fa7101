//! The HTTP client of probes and hooks: a GET that follows redirects as long as they stay on the same host.

use std::net::IpAddr;

use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, HOST, LOCATION, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{HTTPGetAction, HTTPHeader};
use orc_base::{Error, Result};
use orc_host::container::sandbox::Connection;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::probe::tls;

/// Maximum number of response headers. hyper limits their total size to about 400 KiB.
const MAX_HEADERS: usize = 1000;
const MAX_BODY_BYTES: usize = 10 << 10;
/// The tenth redirect in a row is a failure.
const MAX_REDIRECTS: usize = 10;
/// Characters that a request target cannot contain.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'`');

#[derive(Debug, Clone, PartialEq, Eq)]
struct Url {
    is_tls: bool,
    /// An IPv6 address is in brackets.
    host: String,
    port: u16,
    /// The path and the query.
    target: String,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// Only that of a redirect is read.
    pub(crate) body: String,
    location: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Client {
    url: Url,
    headers: Vec<HTTPHeader>,
    /// Part of the user agent: `probe` or `lifecycle`.
    purpose: &'static str,
}

impl Client {
    pub(crate) fn new(get: &HTTPGetAction, pod: IpAddr, port: u16, purpose: &'static str) -> Self {
        let host = get.host.clone().filter(|host| !host.is_empty());
        let host = host.unwrap_or_else(|| pod.to_string());
        let path = without_fragment(get.path.as_deref().unwrap_or_default());
        let url = Url {
            is_tls: get.scheme.as_deref() == Some("HTTPS"),
            host: if host.contains(':') {
                format!("[{host}]")
            } else {
                host
            },
            port,
            target: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        };
        Self {
            url,
            headers: get.http_headers.clone().unwrap_or_default(),
            purpose,
        }
    }

    /// The same request in plain text, which must not carry credentials.
    pub(crate) fn without_tls(mut self) -> Self {
        self.url.is_tls = false;
        self.headers.retain(|header| AUTHORIZATION != *header.name);
        self
    }

    pub(crate) fn authority(&self) -> String {
        format!("{}:{}", self.url.host, self.url.port)
    }

    /// Returns the last response. `dial` connects to a port of the host.
    pub(crate) async fn get<F>(&self, dial: impl Fn(u16) -> F) -> Result<Response>
    where
        F: Future<Output = Result<Box<dyn Connection>>>,
    {
        let mut client = self.clone();
        for _ in 0..MAX_REDIRECTS {
            let request = client.request()?;
            let mut connection = dial(client.url.port).await?;
            if client.url.is_tls {
                connection = tls::connect(connection, &client.url.host).await?;
            }
            let response = send(connection, request).await?;
            let Some(location) = &response.location else {
                return Ok(response);
            };
            let next = client.url.join(location)?;
            if next.host != self.url.host {
                return Ok(response);
            }
            // As in Go's client, only a relative redirect keeps a custom `Host`.
            if split_scheme(location).is_some() {
                client.headers.retain(|header| HOST != *header.name);
            }
            client.url = next;
        }
        Err(Error::internal(format!(
            "stopped after {MAX_REDIRECTS} redirects"
        )))
    }

    /// The action's own headers replace the defaults of the same name, and an empty one removes the default.
    fn request(&self) -> Result<Request<Empty<Bytes>>> {
        let target = utf8_percent_encode(&self.url.target, ESCAPED).to_string();
        let mut request = Request::get(target).header(CONNECTION, "close");
        let defaults = [
            (HOST, self.authority()),
            (USER_AGENT, format!("kube-{}/1.36", self.purpose)),
            (ACCEPT, "*/*".to_owned()),
        ];
        for header in &self.headers {
            if !header.value.is_empty() || defaults.iter().all(|(name, _)| *name != *header.name) {
                request = request.header(&header.name, header.value.as_bytes());
            }
        }
        for (name, value) in defaults {
            let mut custom = self.headers.iter().filter(|header| name == *header.name);
            if custom.all(|header| name == HOST && header.value.is_empty()) {
                request = request.header(name, value);
            }
        }
        let request = request.body(Empty::new());
        request.map_err(|error| Error::invalid(format!("invalid probe: {error}")))
    }
}

impl Url {
    /// Resolves a `Location`, as in section 5.2 of RFC 3986.
    fn join(&self, location: &str) -> Result<Self> {
        let invalid = || Error::invalid(format!("invalid redirect to {location:?}"));
        let (mut url, mut rest) = (self.clone(), without_fragment(location));
        if let Some((scheme, after)) = split_scheme(rest) {
            url.is_tls = match scheme.to_ascii_lowercase().as_str() {
                "http" => false,
                "https" => true,
                _ => return Err(invalid()),
            };
            rest = after;
        }
        if let Some(after) = rest.strip_prefix("//") {
            let (authority, target) = after.split_at(after.find(['/', '?']).unwrap_or(after.len()));
            let authority: Authority = authority.parse().map_err(|_| invalid())?;
            let default_port = if url.is_tls { 443 } else { 80 };
            url.port = authority.port_u16().unwrap_or(default_port);
            (url.host, url.target) = (authority.host().to_owned(), "/".to_owned());
            rest = target;
        }
        let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let base = url.target.split('?').next().unwrap_or_default();
        let path = match path {
            "" => base.to_owned(),
            absolute if absolute.starts_with('/') => absolute.to_owned(),
            relative => {
                let directory = base.rsplit_once('/').unwrap_or_default().0;
                format!("{directory}/{relative}")
            }
        };
        let mut segments = Vec::new();
        for segment in path.split('/').skip(1) {
            match segment {
                "." => {}
                ".." => drop(segments.pop()),
                segment => segments.push(segment),
            }
        }
        if path.ends_with("/.") || path.ends_with("/..") {
            segments.push("");
        }
        url.target = format!("/{}{query}", segments.join("/"));
        Ok(url)
    }
}

fn split_scheme(url: &str) -> Option<(&str, &str)> {
    url.split_once(':')
        .filter(|(scheme, _)| !scheme.contains(['/', '?', '#']))
}

fn without_fragment(url: &str) -> &str {
    url.split('#').next().unwrap_or_default()
}

async fn send(
    mut connection: Box<dyn Connection>,
    request: Request<Empty<Bytes>>,
) -> Result<Response> {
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
    let read = async {
        let response = response.await.map_err(|error| request_error(&error))?;
        let (head, mut frames) = response.into_parts();
        let mut body = Vec::new();
        while head.status.is_redirection()
            && body.len() < MAX_BODY_BYTES
            && let Some(Ok(frame)) = frames.frame().await
        {
            body.extend(frame.into_data().unwrap_or_default());
        }
        body.truncate(MAX_BODY_BYTES);
        let location = head.headers.get(LOCATION);
        let location = location.filter(|value| is_followed(head.status) && !value.is_empty());
        Ok(Response {
            status: head.status.as_u16(),
            body: String::from_utf8_lossy(&body).into_owned(),
            location: location.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()),
        })
    };
    let drive = async {
        // A failure of either ends `read` with an error.
        let _ = tokio::join!(biased; client, relay);
        std::future::pending().await
    };
    tokio::select! {
        response = read => response,
        never = drive => never,
    }
}

fn is_followed(status: StatusCode) -> bool {
    matches!(status.as_u16(), 301..=303 | 307 | 308)
}

fn request_error(error: &hyper::Error) -> Error {
    if error.is_parse() {
        Error::invalid(format!("malformed HTTP response: {error}"))
    } else {
        Error::unavailable(format!("HTTP request failed: {error}"))
    }
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\n\r\n";

    fn client(mut action: Value) -> Client {
        action["port"] = 80.into();
        let action = serde_json::from_value(action).unwrap();
        Client::new(&action, [10, 0, 0, 2].into(), 80, "probe")
    }

    fn redirect(location: &str) -> String {
        format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\nmoved")
    }

    /// Asks a server that responds before it reads, and repeats its last response. Also returns the requests.
    async fn ask(client: &Client, responses: &[&str]) -> (Result<Response>, Vec<String>) {
        let servers = &Mutex::new(Vec::new());
        let dial = |_| async move {
            let (near, mut server) = tokio::io::duplex(1 << 16);
            let index = servers.lock().len().min(responses.len() - 1);
            server.write_all(responses[index].as_bytes()).await.unwrap();
            server.shutdown().await.unwrap();
            servers.lock().push(server);
            Ok(Box::new(near) as Box<dyn Connection>)
        };
        let result = client.get(dial).await;
        let (servers, mut requests) = (std::mem::take(&mut *servers.lock()), Vec::new());
        for mut server in servers {
            let mut request = String::new();
            server.read_to_string(&mut request).await.unwrap();
            requests.push(request);
        }
        (result, requests)
    }

    #[tokio::test]
    async fn request_matches_the_kubelet() {
        let header = |name, value| json!({ "httpHeaders": [{ "name": name, "value": value }] });
        for (action, present, absent) in [
            (json!({}), "\r\nHost: 10.0.0.2:80\r\n", "Encoding"),
            (json!({}), "\r\nUser-Agent: kube-probe/1.36\r\n", "Encoding"),
            (json!({}), "\r\nAccept: */*\r\n", "Encoding"),
            (json!({ "host": "fd00::1" }), "Host: [fd00::1]:80\r", "10.0"),
            (
                json!({ "path": "a b?x=%2C#y" }),
                "GET /a%20b?x=%2C HTTP",
                "#",
            ),
            (
                json!({ "path": "/a\r\nX: y" }),
                "GET /a%0D%0AX:%20y ",
                "X: y",
            ),
            (
                header("accept", "text/plain"),
                "Accept: text/plain\r",
                "*/*",
            ),
            (header("host", "a.test"), "\r\nHost: a.test\r\n", "10.0"),
            (header("Host", ""), "Host: 10.0.0.2:80", "Host: \r"),
            (header("Accept", ""), "User-Agent", "Accept"),
            (header("User-Agent", ""), "Accept", "User-Agent"),
        ] {
            let request = &ask(&client(action), &[OK]).await.1[0];
            assert!(request.contains(present), "{present}: {request}");
            assert!(!request.contains(absent), "{absent}: {request}");
        }
        assert!(
            ask(&client(header("a", "a\r\nX: y")), &[OK])
                .await
                .0
                .is_err()
        );
        let plain = client(header("authorization", "secret")).without_tls();
        assert!(!ask(&plain, &[OK]).await.1[0].contains("secret"));
    }

    #[tokio::test]
    async fn result_depends_on_the_final_status() {
        for (response, expected) in [
            ("HTTP/1.1 204 No Content\r\n\r\n", "204"),
            ("HTTP/1.0 302 Found\n\n", "302"),
            ("HTTP/1.0 300 Multiple Choices\nLocation: /\n\n", "300"),
            (
                "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
                "200",
            ),
            ("HTTP/1.0 500\r\n\r\n", "500"),
            ("SSH-2.0-x\r\n", "malformed HTTP response"),
            ("", "HTTP request failed"),
        ] {
            let found = match ask(&client(json!({})), &[response]).await.0 {
                Ok(response) => response.status.to_string(),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{response}: {found}");
        }
    }

    #[tokio::test]
    async fn follows_redirects_on_the_same_host() {
        let client = client(json!({ "httpHeaders": [{ "name": "Host", "value": "a.test" }] }));
        let (relative, absolute) = (redirect("/d/"), redirect("http://10.0.0.2:81/e"));
        let responses = [&relative, &absolute, "HTTP/1.1 404 Not Found\r\n\r\n"];
        let (result, requests) = ask(&client, &responses).await;
        assert_eq!(result.unwrap().status, 404);
        assert!(requests[1].starts_with("GET /d/ ") && requests[1].contains("Host: a.test"));
        assert!(requests[2].starts_with("GET /e ") && requests[2].contains("Host: 10.0.0.2:81"));

        let (result, requests) = ask(&client, &[&redirect("http://b.test/")]).await;
        let response = result.unwrap();
        assert_eq!((response.status, &*response.body), (302, "moved"));
        assert_eq!(requests.len(), 1);

        let (result, requests) = ask(&client, &[&relative]).await;
        assert_eq!(
            result.unwrap_err().to_string(),
            "stopped after 10 redirects"
        );
        assert_eq!(requests.len(), 10);
    }

    /// The examples of section 5.4 of RFC 3986.
    #[test]
    fn resolves_locations() {
        let base = client(json!({ "host": "a", "path": "/b/c/d;p?q" })).url;
        for (location, expected) in [
            ("g", "false a 80 /b/c/g"),
            ("./g/", "false a 80 /b/c/g/"),
            ("/g?y#s", "false a 80 /g?y"),
            ("?y", "false a 80 /b/c/d;p?y"),
            ("..", "false a 80 /b/"),
            ("../../../g", "false a 80 /g"),
            ("//g:8", "false g 8 /"),
            ("HTTPS://a?y", "true a 443 /?y"),
        ] {
            let url = base.join(location).unwrap();
            let found = format!("{} {} {} {}", url.is_tls, url.host, url.port, url.target);
            assert_eq!(found, expected, "{location}");
        }
        assert!(base.join("ftp://a/").is_err());
    }
}
