//! HTTP downloads for `ADD` and for remote build contexts.
//!
//! Size, redirects and idle time are bounded. As in BuildKit, a downloaded file has mode 0600.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use reqwest::header::LAST_MODIFIED;
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, Response, Url};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio_util::io::StreamReader;

use orc_base::http_time::http_date;
use orc_base::{Context, Error, Kind, Result, Time, os};
use orc_host::image::Progress;
use orc_host::system::proxy::Proxies;
use orc_notation::digest::Digest;

use crate::client::http::HttpClient;
use crate::client::proxy;
use crate::client::tls::Tls;
use crate::client::transport::{root_cause, via};
use orc_host::progress::{DOWNLOADING, ProgressSink};

const MAX_REDIRECTS: usize = 10;
const MAX_BYTES: u64 = 32 << 30;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a download may receive no data.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Progress is reported every `1 << PROGRESS_STEP_SHIFT` bytes (1 MiB).
const PROGRESS_STEP_SHIFT: u32 = 20;

/// Downloads `url` into `directory`, which must be private and empty. Returns the file name and its
/// `Last-Modified` time, or the epoch if the server sent none.
pub async fn fetch(
    http: &Arc<HttpClient>,
    url: &str,
    checksum: Option<&str>,
    directory: &Path,
) -> Result<(String, Time)> {
    let download = async {
        let expected = checksum.map(Digest::parse).transpose();
        let expected = expected.context(|| "parse the checksum")?;
        let parsed = parse(url)?;
        let name = file_name(&parsed);
        let response = open(http, parsed).await?;
        let time = last_modified(&response);
        let path = directory.join(&name);
        write_to_file(response, &path, expected.as_ref()).await?;
        Ok::<_, Error>((name, time))
    };
    download
        .await
        .context(|| format!("download {}", redact_url(url)))
}

/// Sends a GET and returns the response if its status is a success.
pub async fn open(http: &Arc<HttpClient>, url: Url) -> Result<Response> {
    let client = client(http)?;
    let via = via(proxy::select(&http.config.proxies, &url)?.as_ref());
    let response = client.get(url).send().await;
    let response =
        response.map_err(|error| Error::unavailable(format!("{}{via}", request_error(error))))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let kind = match status.as_u16() {
        404 | 410 => Kind::NotFound,
        401 | 403 => Kind::Denied,
        500.. => Kind::Unavailable,
        _ => Kind::Invalid,
    };
    Err(Error::new(
        kind,
        format!("the server returned {status}{via}"),
    ))
}

/// Parses an `http` or `https` URL.
pub fn parse(url: &str) -> Result<Url> {
    let parsed = Url::parse(url).map_err(|error| Error::invalid(error.to_string()))?;
    match parsed.scheme() {
        "http" | "https" => Ok(parsed),
        other => Err(Error::unsupported(format!(
            "unsupported URL scheme `{other}`: expected http or https"
        ))),
    }
}

/// Returns the next chunk of the body, or `None` at its end.
pub async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>> {
    match tokio::time::timeout(STALL_TIMEOUT, response.chunk()).await {
        Err(_) => Err(Error::timeout(format!(
            "no data received for {}s",
            STALL_TIMEOUT.as_secs()
        ))),
        Ok(chunk) => chunk.map_err(request_error),
    }
}

/// Wraps the response body in a reader that enforces the download limits and reports progress.
pub fn reader(
    response: Response,
    progress: &dyn ProgressSink,
) -> impl AsyncRead + Send + Unpin + '_ {
    let total = response.content_length().unwrap_or(0);
    let chunks = stream::try_unfold((response, 0), move |(mut response, before)| async move {
        let Some(chunk) = next_chunk(&mut response).await.map_err(io::Error::other)? else {
            return Ok::<_, io::Error>(None);
        };
        let current = before + chunk.len() as u64;
        if current > MAX_BYTES {
            return Err(io::Error::other(too_large()));
        }
        // Reporting every chunk would flood the output.
        if current >> PROGRESS_STEP_SHIFT != before >> PROGRESS_STEP_SHIFT {
            progress.report(Progress {
                bytes: Some((current, total)),
                ..Progress::message(DOWNLOADING)
            });
        }
        Ok(Some((chunk, (response, current))))
    });
    StreamReader::new(Box::pin(chunks))
}

fn too_large() -> Error {
    Error::exhausted(format!("download exceeds {MAX_BYTES} bytes"))
}

/// A URL for a message: truncated, and without its login and its query, which may be a signature.
pub fn redact_url(url: &str) -> String {
    let url = orc_base::redact::logins(url);
    let shown = url.chars().take_while(|c| *c != '?').take(200);
    shown.flat_map(char::escape_debug).collect()
}

fn client(http: &Arc<HttpClient>) -> Result<Client> {
    let tls = Tls {
        ca_files: http.config.certificates.clone(),
        ..Tls::default()
    };
    let proxies = http.config.proxies.clone();
    orc_tls::http::client(tls.load()?)
        .redirect(redirect_policy(proxies.clone()))
        .connect_timeout(CONNECT_TIMEOUT)
        .proxy(Proxy::custom(move |url| {
            proxy::select(&proxies, url).ok().flatten()
        }))
        .build()
        .map_err(request_error)
}

/// Rejects a redirect whose proxy is invalid. `Proxy::custom` cannot fail, so the request would otherwise
/// bypass the proxy.
fn redirect_policy(proxies: Proxies) -> Policy {
    Policy::custom(
        move |attempt| match proxy::select(&proxies, attempt.url()) {
            Ok(_) => Policy::limited(MAX_REDIRECTS).redirect(attempt),
            Err(error) => attempt.error(error.to_string()),
        },
    )
}

fn request_error(error: reqwest::Error) -> Error {
    let error = error.without_url();
    Error::unavailable(format!("{error}: {}", root_cause(&error)))
}

/// The last segment of the URL's decoded path.
fn file_name(url: &Url) -> String {
    let path = orc_base::url::decode(url.path()).unwrap_or_else(|_| url.path().to_owned());
    let last = std::path::Path::new(&path).file_name();
    last.map_or("__unnamed__".into(), |name| {
        name.to_string_lossy().into_owned()
    })
}

async fn write_to_file(
    mut response: Response,
    path: &Path,
    expected: Option<&Digest>,
) -> Result<()> {
    let mut options = tokio::fs::OpenOptions::from(os::private_file_options());
    let mut file = options.create_new(true).open(path).await?;
    let mut hasher = expected.map(Digest::hasher);
    let mut bytes = 0;
    while let Some(chunk) = next_chunk(&mut response).await? {
        bytes += chunk.len() as u64;
        if bytes > MAX_BYTES {
            return Err(too_large());
        }
        if let Some(hasher) = &mut hasher {
            hasher.update(&chunk);
        }
        file.write_all(&chunk).await?;
    }
    file.flush().await?;
    match (hasher.map(orc_notation::digest::Hasher::finish), expected) {
        (Some(digest), Some(expected)) if digest != *expected => Err(Error::invalid(format!(
            "digest mismatch {digest}: {expected}"
        ))),
        _ => Ok(()),
    }
}

/// RFC 9110, section 5.6.7: `Sun, 06 Nov 1994 08:49:37 GMT`.
fn last_modified(response: &Response) -> Time {
    let header = response.headers().get(LAST_MODIFIED);
    let text = header.and_then(|value| value.to_str().ok());
    text.and_then(http_date).unwrap_or(Time::EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_is_last_path_segment() {
        for (url, expected) in [
            ("http://a/b/c.tar.gz?x=1", "c.tar.gz"),
            ("http://a/", "__unnamed__"),
            ("http://a", "__unnamed__"),
            ("http://a/b/", "b"),
            ("http://a/my%20app%2B1.jar", "my app+1.jar"),
            ("http://a/x%2f..", "__unnamed__"),
            ("http://a/x/..%2f..%2fetc", "etc"),
        ] {
            assert_eq!(file_name(&Url::parse(url).unwrap()), expected, "{url}");
        }
        assert!(parse("file:///etc/passwd").is_err());
        assert!(!redact_url("http://me:secret@a/b?signature=secret").contains("secret"));
    }

    #[tokio::test]
    async fn redirect_does_not_bypass_an_invalid_proxy() {
        use tokio::io::AsyncBufReadExt as _;

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut lines = tokio::io::BufReader::new(&mut stream).lines();
            while !lines.next_line().await.unwrap().unwrap().is_empty() {}
            let response = format!(
                "HTTP/1.1 302 Found\r\nLocation: http://mirror.test:{}/\r\nContent-Length: 0\r\n\r\n",
                address.port()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        });
        // The first request is exempt from the proxy because it goes to a loopback address.
        let proxies = Proxies {
            http_proxy: "ftp://proxy.test".into(),
            ..Proxies::default()
        };
        let client = Client::builder()
            .tls_backend_preconfigured(Tls::default().load().unwrap())
            .no_proxy()
            .resolve("mirror.test", address)
            .redirect(redirect_policy(proxies))
            .build()
            .unwrap();
        let response = client.get(format!("http://{address}/")).send().await;
        let error = request_error(response.unwrap_err()).to_string();
        assert!(error.contains("HTTP_PROXY"), "{error}");
        server.await.unwrap();
    }

    #[test]
    fn parses_http_dates() {
        let time = http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        assert_eq!(time.to_string(), "1994-11-06T08:49:37Z");
        for bad in ["", "yesterday", "Sun, 06 Foo 1994 08:49:37 GMT"] {
            assert_eq!(http_date(bad), None);
        }
    }
}
