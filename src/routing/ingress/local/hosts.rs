//! Host name ownership: prevents the cluster's routes and certificates from taking over the host names of a
//! node's own projects. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use orc_base::name::rfc1035_label;
use orc_host::ingress::table::{ListenerKind, Route, RouteTable};

/// For each host name, the namespaces that may use it. Either may be `*`.
type Grants = BTreeMap<String, Vec<String>>;
/// For each host name of a project, the namespace and host of the cluster routes that served it before
/// ownership was enforced.
pub(super) type Inherited = BTreeMap<String, BTreeSet<(String, String)>>;
/// The reason for each rejected cluster route, keyed by route name and host.
pub(super) type Rejections = BTreeMap<(String, String), String>;

/// The projects that use each host.
#[derive(Default)]
pub(super) struct HostOwners<'a>(BTreeMap<String, Vec<&'a str>>);

impl<'a> HostOwners<'a> {
    pub(super) fn add(&mut self, host: String, project: &'a str) {
        self.0.entry(host).or_default().push(project);
    }

    /// The project host name or wildcard that matches `name`.
    fn owned_host(&self, name: &str) -> Option<&String> {
        let name = name.trim_end_matches('.');
        let wildcard = || {
            self.0
                .get_key_value(&format!("*.{}", name.split_once('.')?.1))
        };
        Some(self.0.get_key_value(name).or_else(wildcard)?.0)
    }

    /// The project host names whose unmatched requests a rule for `name` could receive.
    fn covered_by(&self, name: &str) -> Vec<&String> {
        let is_below = |host: &&String| name.is_empty() || covers(name, host);
        self.0.keys().filter(is_below).collect()
    }

    pub(super) fn inherit(&self, routes: &[Route]) -> Inherited {
        let mut all = Inherited::new();
        for route in routes.iter().filter(|route| is_public(route)) {
            let name = &route.matcher.host;
            for host in self
                .covered_by(name)
                .into_iter()
                .chain(self.owned_host(name))
            {
                all.entry(host.clone())
                    .or_default()
                    .insert(namespace_and_host(route));
            }
        }
        all
    }

    /// Returns the part of the cluster's table that this node serves, and the rejected routes.
    pub(super) fn admit(
        &self,
        cluster: &RouteTable,
        grants: &Grants,
        inherited: Option<&Inherited>,
    ) -> (RouteTable, Rejections) {
        let is_shared = |host: &str, route: &Route| {
            let route_key = namespace_and_host(route);
            let (namespace, name) = &route_key;
            let is_granted = grants.iter().any(|(pattern, allowed)| {
                (covers(pattern, host) || pattern == name)
                    && allowed
                        .iter()
                        .any(|granted| granted == namespace || granted == "*")
            });
            let earlier = inherited.and_then(|all| all.get(host));
            // A handover moves a project into the namespace of the same name.
            self.0[host]
                .iter()
                .any(|project| rfc1035_label(project) == *namespace)
                || is_granted
                || !grants.contains_key(host)
                    && earlier.is_some_and(|allowed| allowed.contains(&route_key))
        };
        let (mut table, mut rejections) = (cluster.clone(), Rejections::new());
        table.routes.retain_mut(|route| {
            if !is_public(route) {
                return true;
            }
            let (namespace, name) = namespace_and_host(route);
            if let Some(host) = self.owned_host(&name).filter(|host| !is_shared(host, route)) {
                let project = self.0[host][0];
                let reason = format!(
                    "the host {host} belongs to this node's project {project}: use another host, or add `\"share-hosts\": {{\"{name}\": [\"{namespace}\"]}}` to `ingress` in the daemon's configuration"
                );
                rejections.insert((route.name.clone(), name), reason);
                return false;
            }
            for host in self.covered_by(&name) {
                if !is_shared(host, route) {
                    route.except_hosts.push(host.clone());
                }
            }
            true
        });
        table.certificates.retain(|name, _| {
            let mut served = table.routes.iter().filter(|route| is_public(route));
            self.owned_host(name).is_none() || served.any(|route| covers(name, &route.matcher.host))
        });
        (table, rejections)
    }
}

fn is_public(route: &Route) -> bool {
    !matches!(route.matcher.listener, ListenerKind::Internal(_))
}

fn namespace_and_host(route: &Route) -> (String, String) {
    let namespace = route.name.split('/').nth(1).unwrap_or_default();
    (namespace.to_owned(), route.matcher.host.clone())
}

fn covers(pattern: &str, host: &str) -> bool {
    pattern
        .strip_prefix('*')
        .map_or(pattern == host, |suffix| host.ends_with(suffix))
}
