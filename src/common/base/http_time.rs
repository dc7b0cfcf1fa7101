//! Parses dates and delays in HTTP headers.

use std::time::Duration;

use crate::clock::Time;

/// Parses a `Retry-After` header: seconds or a date (RFC 9110, section 10.2.3). Returns `None` if it is
/// invalid.
pub fn retry_after(header: &str, now: Time) -> Option<Duration> {
    let header = header.trim();
    if !header.is_empty() && header.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(header.parse().unwrap_or(u64::MAX)));
    }
    Some(http_date(header)?.since(now))
}

/// Parses a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
pub fn http_date(text: &str) -> Option<Time> {
    httpdate::parse_http_date(text).ok().map(Time::from)
}

#[test]
fn reads_both_forms_of_retry_after() {
    let now: Time = "1994-11-06T08:49:07Z".parse().unwrap();
    let read = |text: &str| retry_after(text, now).map(|wait| wait.as_secs());
    for (text, expected) in [
        ("0", Some(0)),
        (" 120 ", Some(120)),
        ("99999999999999999999999", Some(u64::MAX)),
        ("Sun, 06 Nov 1994 08:49:37 GMT", Some(30)),
        ("Sun, 06 Nov 1994 08:49:00 GMT", Some(0)),
        ("", None),
        ("-1", None),
        ("soon", None),
        ("1.5", None),
        ("Sun, 06 Foo 1994 08:49:37 GMT", None),
        ("Sun, 99 Nov 1994 08:49:37 GMT", None),
    ] {
        assert_eq!(read(text), expected, "{text}");
    }
}
