//! The headers that a proxy must remove or set (RFC 9110, section 7.6).

use hyper::HeaderMap;
use hyper::header::{self, HeaderName, HeaderValue};
use orc_host::ingress::federation::NAMESPACE_HEADER;

pub(crate) static X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) static X_FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) static X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) static X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
pub(crate) static X_ORC_CALLER: HeaderName = HeaderName::from_static("x-orc-caller");

/// Splits `host[:port]`. `None` if it is malformed.
pub(crate) fn split_host(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, "")) => (host, None),
        Some((host, port)) if !port.ends_with(']') => (host, Some(port.parse().ok()?)),
        _ => (authority, None),
    };
    let is_name =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
    let is_valid = match host.strip_prefix('[') {
        Some(rest) => rest
            .strip_suffix(']')?
            .parse::<std::net::Ipv6Addr>()
            .is_ok(),
        None => !host.starts_with('.') && host.bytes().all(is_name),
    };
    is_valid.then_some((host, port))
}

/// The first value. Empty if there is none, or if it is not ASCII.
pub(crate) fn get_str<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

pub(crate) fn remove_where(headers: &mut HeaderMap, unwanted: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers
        .keys()
        .filter(|name| unwanted(name.as_str()))
        .cloned()
        .collect();
    for name in names {
        headers.remove(name);
    }
}

/// Removes all headers that a CGI-style backend reads as `name`.
pub(crate) fn remove_cgi_aliases(headers: &mut HeaderMap, name: &str) {
    let fold = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            byte
        } else {
            b'-'
        }
    };
    remove_where(headers, |other| {
        other.bytes().map(fold).eq(name.bytes().map(fold))
    });
}

pub(crate) fn tokens(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|found| found.eq_ignore_ascii_case(token))
}

pub(crate) fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection"
            | "keep-alive"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "transfer-encoding"
            | "upgrade"
            | "http2-settings"
    )
}

/// Whether only the proxy may set this header: those of Traefik's `forwardedheaders`, Envoy's client
/// certificate, and those from which frameworks read the scheme. CGI-style backends read all punctuation alike.
pub(crate) fn is_reserved(name: &str) -> bool {
    let is_alias = |c: char| c != '-' && !c.is_ascii_alphanumeric();
    match name {
        "forwarded" | "x-orc-caller" | "x-orc-user" | "x-real-ip" | "x-scheme"
        | NAMESPACE_HEADER => true,
        _ if name.starts_with("ssl-client-") => true,
        _ if (name.starts_with('x') || name.starts_with("ssl")) && name.contains(is_alias) => {
            is_reserved(&name.replace(is_alias, "-"))
        }
        _ => matches!(
            name.strip_prefix("x-forwarded-"),
            Some(
                "for"
                    | "host"
                    | "port"
                    | "prefix"
                    | "proto"
                    | "protocol"
                    | "scheme"
                    | "ssl"
                    | "server"
                    | "uri"
                    | "method"
                    | "client-cert"
                    | "tls-client-cert"
                    | "tls-client-cert-info"
            )
        ),
    }
}

/// Removes the `unwanted` headers, and those that `Connection` lists.
fn remove(headers: &mut HeaderMap, unwanted: impl Fn(&str) -> bool) {
    let mut names = Vec::new();
    let mut has_connection = false;
    for name in headers.keys() {
        if name == header::CONNECTION {
            has_connection = true;
        } else if unwanted(name.as_str()) {
            names.push(name.clone());
        }
    }
    if has_connection {
        let listed = tokens(headers, header::CONNECTION)
            .filter(|token| !token.eq_ignore_ascii_case("keep-alive"));
        names.extend(listed.filter_map(|token| token.parse().ok()));
        headers.remove(header::CONNECTION);
    }
    for name in names {
        // RFC 9112, section 6.3: the transfer coding overrides the length.
        if headers.remove(&name).is_some() && name == header::TRANSFER_ENCODING {
            headers.remove(header::CONTENT_LENGTH);
        }
    }
}

pub(crate) fn clean_request(headers: &mut HeaderMap) {
    let accepts_trailers = has_token(headers, header::TE, "trailers");
    // hyper sends `100 Continue` when the body is first read, which is once an endpoint is connected.
    remove(headers, |name| {
        is_hop_by_hop(name) || is_reserved(name) || name == "expect"
    });
    if accepts_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
}

pub(crate) fn clean_response(headers: &mut HeaderMap) {
    remove(headers, is_hop_by_hop);
}

/// Whether the body has a transfer coding that hyper does not decode.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    tokens(headers, header::TRANSFER_ENCODING).any(|coding| !coding.eq_ignore_ascii_case("chunked"))
}

/// The protocol that a request asks to upgrade to. Never h2c, whose later requests would bypass the routes.
pub(crate) fn requested_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let protocol = headers.get(header::UPGRADE)?;
    let is_http =
        |token: &str| token.to_ascii_lowercase().starts_with("h2") || token.starts_with("HTTP/");
    let is_allowed = protocol.to_str().is_ok() && !tokens(headers, header::UPGRADE).any(is_http);
    (is_allowed && has_token(headers, header::CONNECTION, "upgrade")).then(|| protocol.clone())
}

pub(crate) fn set_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, protocol);
}

/// RFC 9113, section 8.2.3: HTTP/2 may split the `Cookie` header, and HTTP/1.1 may not.
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(header::COOKIE);
    if cookies.iter().nth(1).is_some() {
        let parts: Vec<_> = cookies.iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&parts.join(&b"; "[..])) {
            headers.insert(header::COOKIE, joined);
        }
    }
}

/// gRPC-Web is ordinary HTTP, and does not count as gRPC.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let media_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = media_type.and_then(|text| text.strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Whether the headers carry UNKNOWN, DEADLINE_EXCEEDED, INTERNAL, UNAVAILABLE or DATA_LOSS.
pub(crate) fn has_grpc_server_error(headers: &HeaderMap) -> bool {
    let status = headers.get("grpc-status").map(HeaderValue::as_bytes);
    matches!(status, Some(b"2" | b"4" | b"13" | b"14" | b"15"))
}

#[test]
fn reserved_headers_have_no_aliases() {
    // The punctuation of a token: RFC 9110, section 5.6.2.
    for mark in "!#$%&'*+-.^_`|~".chars().map(String::from) {
        for name in ["x-orc-user", "ssl-client-verify", "x-forwarded-for"] {
            assert!(is_reserved(&name.replace('-', &mark)), "{name} {mark}");
        }
        assert!(!is_reserved(&format!("x{mark}other")));
    }
}
