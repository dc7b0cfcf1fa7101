//! What a member tells the others about its host names. No I/O.

use orc_base::Time;
use orc_host::ingress::federation::Federation;
use orc_host::ingress::table::{ListenerKind, Route, RouteTable};

use crate::certificates::validity::has_valid_certificate;
use crate::config::acme::Domain;

/// Fills in `owners` and `dns_hosts`. They have only hosts with a route here: otherwise the members would keep
/// each other's claims alive.
pub(super) fn announce(
    table: &RouteTable,
    dns_hosts: &[Domain],
    owner: impl Fn(&str) -> Option<String>,
    now: Time,
) -> Federation {
    let mut federation = Federation::default();
    for Domain(name) in dns_hosts {
        let routes = || table.routes.iter().filter(|route| serves(route, name));
        let hosts = routes().map(|route| &route.matcher.host);
        let Some(host) = hosts.max_by_key(|host| host.trim_start_matches('*').len()) else {
            continue;
        };
        let has_tls = routes().any(|route| {
            route.matcher.host == *host && route.matcher.listener == ListenerKind::Https
        });
        let is_usable = !has_tls || has_valid_certificate(&table.certificates, name, now);
        federation
            .dns_hosts
            .insert(name.clone(), is_usable.then(|| host.clone()));
    }
    federation.owners = table
        .routes
        .iter()
        .filter(|route| route.policy.failover && !route.matcher.host.is_empty())
        .map(|route| &route.matcher.host)
        .chain(federation.dns_hosts.keys())
        .filter_map(|host| Some((host.clone(), owner(host)?)))
        .collect();
    federation
}

/// A rule without a host does not count, because it owns no name.
fn serves(route: &Route, name: &str) -> bool {
    let matcher = &route.matcher;
    let labels = matcher
        .host
        .strip_prefix('*')
        .and_then(|domain| name.strip_suffix(domain));
    let is_covered = labels.is_some_and(|labels| matcher.deep_wildcard || !labels.contains('.'));
    matcher.host == name || is_covered && !route.excludes_host(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dns_name_needs_a_route_and_its_certificate() {
        use serde_json::json;

        use crate::fixture::{certificate, compile, day};

        let mut table = compile(&[
            ("shop/any", json!({ "host": "*.a.test" })),
            ("shop/new", json!({ "host": "new.a.test", "tls": "auto" })),
            ("shop/old", json!({ "host": "old.a.test", "tls": "auto" })),
            ("shop/web", json!({ "host": "web.a.test", "tls": "auto" })),
        ])
        .table;
        for (host, last_day) in [("old.a.test", 5), ("web.a.test", 50)] {
            table
                .certificates
                .insert(host.into(), certificate(host, last_day));
        }
        let names =
            ["new", "old", "web", "x", "y.x"].map(|label| Domain(format!("{label}.a.test")));
        let found = announce(&table, &names, |_| Some("shop".into()), day(10));
        assert_eq!(
            json!(found.dns_hosts),
            json!({ "new.a.test": null, "old.a.test": null, "web.a.test": "web.a.test", "x.a.test": "*.a.test" })
        );
        assert!(found.owners.keys().eq(found.dns_hosts.keys()));
    }
}
