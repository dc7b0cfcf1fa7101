//! nginx's variables in the URLs of forward authentication.

use hyper::{HeaderMap, Method, header};
use orc_base::error::excerpt;
use orc_base::{Error, Result};

use crate::headers;

/// Fails if `template` has a variable that [`expand`] does not know.
pub(crate) fn check(template: &str) -> Result<()> {
    expand(template, &Method::GET, "/", &HeaderMap::new()).map(drop)
}

/// Replaces each `$name` and `${name}`, in one pass. `target` is the request's path with its query.
pub(crate) fn expand(
    template: &str,
    method: &Method,
    target: &str,
    map: &HeaderMap,
) -> Result<String> {
    let host = headers::get_str(map, &header::HOST);
    let escaped = orc_base::url::encode(target).to_string();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = braced.unwrap_or(part.split_at(end.unwrap_or(part.len())));
        text.push_str(match name {
            "" => "$",
            "scheme" | "pass_access_scheme" => headers::get_str(map, &headers::X_FORWARDED_PROTO),
            "host" => headers::split_host(host).unwrap_or_default().0,
            "http_host" | "best_http_host" => host,
            "remote_addr" => headers::get_str(map, &headers::X_REAL_IP),
            "request_method" => method.as_str(),
            "request_uri" => target,
            "escaped_request_uri" => escaped.as_str(),
            "uri" => path,
            "args" | "query_string" => query,
            "is_args" if query.is_empty() => "",
            "is_args" => "?",
            _ => {
                return Err(Error::invalid(format!(
                    "the variable ${} is not supported: write a literal `$` as %24",
                    excerpt(name)
                )));
            }
        });
        text.push_str(rest);
    }
    Ok(text)
}

#[test]
fn variables_have_the_values_that_nginx_gives_them() {
    let mut map = HeaderMap::new();
    map.insert(header::HOST, "a.test:81".parse().unwrap());
    for (template, expected) in [
        ("/?rm=$request_method", "/?rm=POST"),
        ("${host}name $http_host", "a.testname a.test:81"),
        ("$uri$is_args$args", "/x?$host"),
    ] {
        assert_eq!(
            expand(template, &Method::POST, "/x?$host", &map).unwrap(),
            expected
        );
    }
    for template in ["$hostname", "${cookie_a}", "$request_uri2"] {
        assert!(check(template).is_err(), "{template}");
    }
}
