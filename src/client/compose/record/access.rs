//! Keeps the access rules of a project's routes when an earlier definition returns. Does no I/O.

use orc_base::Result;
use orc_host::ingress::settings::RouteSettings;
use serde_json::Value;
use std::path::Path;

use crate::record::document::Document;
use crate::record::{Record, Revision, Running};

const ROUTE: &str = "x-orc-route";
const RULES: [&str; 6] = [
    "allow",
    "allow_from",
    "deny_from",
    "basic_auth",
    "forward_auth",
    "client_certificate",
];

fn routes(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn path(route: &Value) -> &Path {
    Path::new(route["path"].as_str().unwrap_or("/"))
}

/// `host` may be a list.
fn shares_host(a: &Value, b: &Value) -> bool {
    a["internal"] == b["internal"]
        && routes(&a["host"])
            .iter()
            .any(|host| routes(&b["host"]).contains(host))
}

/// Gives the routes of a service in the Compose file `earlier` the rules that they have in `current`. A rule that only
/// `earlier` has stays. Returns whether that has changed anything.
fn keep(earlier: &mut Value, current: &Value, service: &str) -> bool {
    let (written, mut kept) = (&earlier["services"][service][ROUTE], Vec::new());
    let in_force = routes(&current["services"][service][ROUTE]);
    let has = |file: &Value, name: &str| file["services"][name].is_object();
    let is_valid = |route: &Value| {
        RouteSettings::parse_all(route).is_ok_and(|all| {
            all.iter()
                .flat_map(RouteSettings::services)
                .all(|name| has(earlier, name))
        })
    };
    for old in routes(written) {
        let mut route = old.clone();
        // The one that serves these requests now.
        let new = in_force
            .iter()
            .filter(|new| shares_host(new, old) && path(old).starts_with(path(new)))
            .max_by_key(|new| path(new));
        for (key, rule) in RULES
            .iter()
            .filter_map(|key| Some((key, new?.get(key)?)))
            .filter(|_| old.is_object())
        {
            let mut candidate = route.clone();
            candidate[key] = rule.clone();
            if *key == "allow" {
                // The services that the earlier file lacks are removed, and those that only it has return.
                let is_removed = |name: &&Value| {
                    name.as_str()
                        .is_some_and(|name| has(current, name) && !has(earlier, name))
                };
                let returns = |name: &&Value| {
                    name.as_str()
                        .is_some_and(|name| has(earlier, name) && !has(current, name))
                };
                let staying = rule
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|name| !is_removed(name));
                candidate[key] = staying
                    .chain(old[key].as_array().into_iter().flatten().filter(returns))
                    .cloned()
                    .collect();
            }
            if is_valid(&candidate) {
                route = candidate;
            }
        }
        kept.push(route);
    }
    // A protected path that the earlier file serves through a wider route.
    for new in in_force
        .iter()
        .filter(|new| RULES.iter().any(|key| new.get(key).is_some()))
    {
        let wider = routes(written)
            .iter()
            .filter(|old| shares_host(new, old) && path(new).starts_with(path(old)))
            .max_by_key(|old| path(old));
        if let Some(old) = wider.filter(|old| path(old) != path(new)) {
            let mut route = old.clone();
            for key in RULES
                .iter()
                .chain(&["path"])
                .filter(|key| new.get(key).is_some())
            {
                route[key] = new[key].clone();
            }
            kept.extend(Some(route).filter(is_valid));
        }
    }
    if kept == routes(written) {
        return false;
    }
    let kept = if written.is_array() || kept.len() > 1 {
        kept.into()
    } else {
        kept.remove(0)
    };
    for route in RouteSettings::parse_all(&kept).unwrap_or_default() {
        for (_, name, _) in route.secrets() {
            if earlier["secrets"][name].is_null() {
                earlier["secrets"][name] = current["secrets"][name].clone();
            }
        }
    }
    earlier["services"][service][ROUTE] = kept;
    true
}

impl Record {
    /// Gives a Compose file the rules in force, and returns the services for which those are others.
    pub fn keep_access(&self, file: &mut Value, running: &Running) -> Result<Vec<String>> {
        let services = file["services"].as_object().into_iter().flatten();
        let routed = Vec::from_iter(
            services
                .filter(|(_, service)| !service[ROUTE].is_null())
                .map(|(name, _)| name.clone()),
        );
        let mut changed = Vec::new();
        for name in routed {
            // A kubeconfig's revision could name any file as a secret.
            let current = self
                .version_of(&name, running)
                .or(self.good().next())
                .filter(|current| current.author.is_none());
            if let Some(current) = current
                && keep(file, &current.file()?, &name)
            {
                changed.push(name);
            }
        }
        Ok(changed)
    }
}

impl Revision {
    /// See [`Record::keep_access`].
    pub fn keep_access(&mut self, record: &Record, running: &Running) -> Result<Vec<String>> {
        let mut file = self.file()?;
        let changed = record.keep_access(&mut file, running)?;
        if !changed.is_empty() {
            let relative_binds = self.relative_binds.take();
            Document::new(file, &self.working_dir)?.store(self)?;
            self.relative_binds = relative_binds;
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_earlier_route_admits_nobody_who_is_shut_out_now() {
        let file = |route: Value, other: &str| json!({ "services": { "api": { ROUTE: route }, "web": {}, "job": {}, other: {} }, "secrets": { "users": { "file": other } } });
        let public = |rules: Value| {
            let mut route = json!({ "host": "a.example", "port": 80 });
            route
                .as_object_mut()
                .unwrap()
                .extend(rules.as_object().unwrap().clone());
            route
        };
        let internal = |allow: Value| json!({ "internal": true, "port": 80, "allow": allow });
        let (password, range) = (
            json!({ "basic_auth": { "secret": "users" } }),
            json!({ "allow_from": ["10.0.0.0/8"] }),
        );
        let with = |mut route: Value, key: &str, value: Value| {
            route[key] = value;
            route
        };
        let (admin, open) = (
            with(public(range.clone()), "path", json!("/admin")),
            public(json!({})),
        );
        for (earlier, current, expected) in [
            (open.clone(), json!([open, admin]), json!([open, admin])),
            (
                with(open.clone(), "path", json!("/admin")),
                public(range.clone()),
                admin.clone(),
            ),
            (
                open.clone(),
                with(
                    public(range.clone()),
                    "host",
                    json!(["www.a.example", "a.example"]),
                ),
                public(range.clone()),
            ),
            (
                public(json!({})),
                public(password.clone()),
                public(password.clone()),
            ),
            (
                public(range.clone()),
                public(json!({})),
                public(range.clone()),
            ),
            (
                json!([public(json!({}))]),
                public(range.clone()),
                json!([public(range)]),
            ),
            (
                internal(json!(["web", "job"])),
                internal(json!(["web"])),
                internal(json!(["web"])),
            ),
            (
                internal(json!(["old"])),
                internal(json!(["new"])),
                internal(json!(["old"])),
            ),
            (
                internal(json!(["web"])),
                public(password),
                internal(json!(["web"])),
            ),
        ] {
            let mut changed = file(earlier.clone(), "old");
            assert_eq!(
                keep(&mut changed, &file(current, "new"), "api"),
                earlier != expected
            );
            assert_eq!(changed, file(expected, "old"));
        }
    }
}
