//! Cross-origin resource sharing, as the Fetch standard and the Gateway API's filter define it.

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use orc_host::ingress::table::Cors;

use crate::filters::header_value;
use crate::headers;

pub(crate) fn is_preflight(head: &Parts) -> bool {
    head.method == Method::OPTIONS
        && head.headers.contains_key(header::ORIGIN)
        && head
            .headers
            .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// Removes the backend's own CORS headers.
pub(crate) fn clear(map: &mut HeaderMap) {
    headers::remove_where(map, |name| name.starts_with("access-control-"));
}

/// The CORS headers for the response to a request.
pub(crate) fn response_headers(spec: &Cors, head: &Parts) -> Vec<(HeaderName, HeaderValue)> {
    let origin = headers::get_str(&head.headers, &header::ORIGIN);
    let has_wildcard = |list: &[String]| list.iter().any(|item| item == "*");
    let is_listed = spec.origins.iter().any(|pattern| matches(pattern, origin));
    let mut all = vec![(header::VARY, "Origin".to_owned())];
    if is_listed || has_wildcard(&spec.origins) {
        // Echoing every origin would let any site read responses with the user's cookies.
        all.push((
            header::ACCESS_CONTROL_ALLOW_ORIGIN,
            if is_listed { origin } else { "*" }.to_owned(),
        ));
        all.push((
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            spec.expose.join(", "),
        ));
        if spec.credentials {
            all.push((header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true".to_owned()));
        }
        if is_preflight(head) {
            let allowed = |list: &[String], requested: HeaderName| {
                if has_wildcard(list) {
                    headers::get_str(&head.headers, &requested).to_owned()
                } else {
                    list.join(", ")
                }
            };
            all.push((
                header::ACCESS_CONTROL_ALLOW_METHODS,
                allowed(&spec.methods, header::ACCESS_CONTROL_REQUEST_METHOD),
            ));
            all.push((
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                allowed(&spec.headers, header::ACCESS_CONTROL_REQUEST_HEADERS),
            ));
            all.extend(
                spec.max_age
                    .map(|age| (header::ACCESS_CONTROL_MAX_AGE, age.to_string())),
            );
        }
    }
    let present = all.into_iter().filter(|(_, value)| !value.is_empty());
    present
        .filter_map(|(name, value)| Some((name, header_value(&value).ok()?)))
        .collect()
}

fn matches(pattern: &str, origin: &str) -> bool {
    let default_port = if pattern.starts_with("https:") {
        ":443"
    } else {
        ":80"
    };
    let pattern = pattern.strip_suffix(default_port).unwrap_or(pattern);
    match pattern.split_once('*') {
        None => pattern.eq_ignore_ascii_case(origin),
        Some(("", _)) => false,
        Some((scheme, domain)) => {
            let labels = origin
                .strip_prefix(scheme)
                .and_then(|rest| rest.strip_suffix(domain));
            labels.is_some_and(|labels| !labels.is_empty() && !labels.contains([':', '/']))
        }
    }
}
