//! `Warning` headers, as in the Kubernetes API. Clients of Mesos and Marathon reject unknown members in a body.

use hyper::header::{HeaderValue, WARNING};
use orc_kube::adapter::Response;

/// Python accepts 100 headers, and Node.js 16 KiB of them.
pub(crate) const MAX_WARNINGS: usize = 30;
const MAX_CHARS: usize = 400;

/// Makes a text that has the client's field names fit for a header or the log.
pub(crate) fn printable(warning: &str) -> String {
    let chars = warning.chars().take(MAX_CHARS).map(|c| match c {
        '"' => '\'',
        ' '..='~' if c != '\\' => c,
        _ => '?',
    });
    chars.collect()
}

pub(crate) fn with_warnings(mut response: Response, warnings: &[String]) -> Response {
    let omitted = warnings.len().saturating_sub(MAX_WARNINGS);
    let summary = (omitted > 0).then(|| format!("and {omitted} more warnings"));
    for warning in warnings.iter().take(MAX_WARNINGS).chain(&summary) {
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{}\"", printable(warning))) {
            response.headers_mut().append(WARNING, value);
        }
    }
    response
}

#[test]
fn headers_are_bounded_and_printable() {
    let warnings = vec!["a\"\r\né".to_owned(); MAX_WARNINGS + 2];
    let response = with_warnings(crate::http::text(200, ""), &warnings);
    let headers = Vec::from_iter(response.headers().get_all(WARNING));
    assert_eq!(headers.len(), MAX_WARNINGS + 1);
    assert_eq!(*headers[0], "299 - \"a'???\"");
    assert_eq!(*headers[MAX_WARNINGS], "299 - \"and 2 more warnings\"");
}
