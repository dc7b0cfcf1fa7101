//! Expands a route with several host names into one route for each, so that every check of a host name applies to
//! all of them.

use orc_base::{Error, Result};
use serde_json::Value;

/// The names in `host` and `redirect_from` of one route. On a cluster, each is an Ingress.
const MAX_HOSTS: usize = 100;
/// What a name of `redirect_from` takes from its route. Credentials are requested only after the redirect.
const REDIRECT_KEYS: [&str; 12] = [
    "port",
    "path",
    "headers",
    "weight",
    "tls",
    "https_redirect",
    "redirect_status",
    "response_headers",
    "allow_from",
    "deny_from",
    "failover",
    "access_log",
];

/// A route with one name stays exactly as it is. Further names follow all routes, so that adding one renumbers no
/// other route's Ingress.
pub fn one_per_host(routes: &[Value]) -> Result<Vec<Value>> {
    let (mut firsts, mut others) = (Vec::new(), Vec::new());
    for route in routes {
        if !route["host"].is_array() && route["redirect_from"].is_null() {
            firsts.push(route.clone());
            continue;
        }
        let (hosts, aliases) = (names(route, "host")?, names(route, "redirect_from")?);
        let all = [&hosts[..], &aliases[..]].concat();
        let Some(first) = hosts.first().filter(|_| all.len() <= MAX_HOSTS) else {
            return Err(Error::invalid(format!(
                "host: expected 1 to {MAX_HOSTS} names, including those of `redirect_from`"
            )));
        };
        if first.starts_with('*') && !aliases.is_empty() {
            return Err(Error::invalid(
                "redirect_from: the first `host` must not be a wildcard",
            ));
        }
        for (index, name) in all.iter().enumerate() {
            if all[..index].contains(name) {
                return Err(Error::invalid(format!(
                    "host: `{}` is listed twice",
                    orc_base::error::excerpt(name)
                )));
            }
            let mut keys = route.as_object().cloned().unwrap_or_default();
            keys.remove("redirect_from");
            if index >= hosts.len() {
                keys.retain(|key, _| REDIRECT_KEYS.contains(&key.as_str()));
                keys.insert("redirect".into(), first.as_str().into());
            } else if route["redirect"].is_null() && !aliases.is_empty() {
                keys.remove("redirect_status");
            }
            keys.insert("host".into(), name.as_str().into());
            let list = if index == 0 { &mut firsts } else { &mut others };
            list.push(keys.into());
        }
    }
    firsts.append(&mut others);
    Ok(firsts)
}

pub(super) fn normalize(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

fn names(route: &Value, key: &str) -> Result<Vec<String>> {
    let names = match &route[key] {
        Value::Null => Some(Vec::new()),
        Value::Array(items) => items
            .iter()
            .map(|item| item.as_str().map(normalize))
            .collect(),
        one => one.as_str().map(|name| vec![normalize(name)]),
    };
    names.ok_or_else(|| Error::invalid(format!("{key}: expected a host name or a list of them")))
}
