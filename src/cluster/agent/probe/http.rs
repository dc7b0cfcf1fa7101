//! One request of HTTP/1.1 over a connection that is there: whether the answer's code is good.

use k8s_openapi::api::core::v1::HTTPGetAction;
use orc_base::{Context, Error, Result};
use orc_host::sandbox::Connection;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::agent::probe::tls;

/// The most bytes of an answer that are read: its first line is enough.
const MAX_LINE: usize = 4 << 10;

/// Sends a GET; anything from 200 to 399 is well.
pub(crate) async fn get(
    mut connection: Box<dyn Connection>,
    get: &HTTPGetAction,
    port: u16,
) -> Result<()> {
    if get.scheme.as_deref() == Some("HTTPS") {
        connection = tls::over(connection).await?;
    }
    let request = request(get, port)?;
    connection.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    let mut buffer = [0; 512];
    while !answer.contains(&b'\n') && answer.len() < MAX_LINE {
        match connection
            .read(&mut buffer)
            .await
            .context(|| "read the response")?
        {
            0 => break,
            length => answer.extend_from_slice(&buffer[..length]),
        }
    }
    match code(&answer) {
        Some(200..=399) => Ok(()),
        Some(code) => Err(Error::internal(format!(
            "HTTP probe failed with statuscode: {code}"
        ))),
        None => Err(Error::invalid("malformed HTTP response")),
    }
}

/// The request, with the headers of the probe.
fn request(get: &HTTPGetAction, port: u16) -> Result<String> {
    let path = match get.path.as_deref().unwrap_or_default() {
        "" => "/".to_owned(),
        path if path.starts_with('/') => path.to_owned(),
        path => format!("/{path}"),
    };
    let headers = get.http_headers.iter().flatten();
    let headers: Vec<(&str, &str)> = headers
        .map(|header| (header.name.as_str(), header.value.as_str()))
        .collect();
    let given = |name: &str| {
        headers
            .iter()
            .any(|(own, _)| own.eq_ignore_ascii_case(name))
    };
    let host = get.host.as_deref().filter(|host| !host.is_empty());
    let host = format!("{}:{port}", host.unwrap_or("localhost"));
    let mut lines = vec![format!("GET {path} HTTP/1.1")];
    for (name, value) in [
        ("Host", host.as_str()),
        ("User-Agent", "kube-probe/1.36"),
        ("Accept", "*/*"),
    ] {
        if !given(name) {
            lines.push(format!("{name}: {value}"));
        }
    }
    lines.push("Connection: close".to_owned());
    lines.extend(
        headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}")),
    );
    let plain = |line: &String| !line.contains(['\r', '\n']);
    if !lines.iter().all(plain) || path.contains(' ') {
        return Err(Error::invalid(
            "invalid probe: the path or a header contains a space or line break",
        ));
    }
    Ok(lines.join("\r\n") + "\r\n\r\n")
}

/// The code in the first line of an answer.
fn code(answer: &[u8]) -> Option<u16> {
    let line = answer.split(|byte| *byte == b'\n').next()?;
    let line = std::str::from_utf8(line).ok()?;
    let rest = line.strip_prefix("HTTP/1.")?;
    rest.split(' ').nth(1)?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asks_as_a_browser_would() {
        let get = HTTPGetAction {
            path: Some("ready?x=1".into()),
            ..HTTPGetAction::default()
        };
        let text = request(&get, 80).unwrap();
        assert!(text.starts_with("GET /ready?x=1 HTTP/1.1\r\nHost: localhost:80\r\n"));
        let bad = HTTPGetAction {
            path: Some("/a\r\nX: y".into()),
            ..HTTPGetAction::default()
        };
        assert!(request(&bad, 80).is_err());
        assert_eq!(code(b"HTTP/1.1 204 No Content\r\n"), Some(204));
        assert_eq!(code(b"HTTP/1.0 500\r\n"), Some(500));
        assert_eq!(code(b"SSH-2.0-x\r\n"), None);
    }
}
