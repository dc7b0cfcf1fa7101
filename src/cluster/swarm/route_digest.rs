//! Digests of route settings, by which a client tells whether the cluster serves what it has deployed.
//!
//! A route has the same digest in a service's label as in the annotation that `lower` makes of it. Clients and
//! leaders of different releases compare digests, so the algorithm must not change.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_host::ingress::hosts::one_per_host;
use orc_host::ingress::settings::{ROUTE, entries, secret_names};
use orc_host::swarm::ServiceSpec;
use serde_json::Value;

use crate::id::hash;
use crate::names::{NamespacedName, label};

/// The digests of the routes in a service's label.
pub fn of_service(spec: &ServiceSpec) -> Result<BTreeSet<String>> {
    let text = spec.labels.get(ROUTE).map_or("[]", String::as_str);
    let mut routes = orc_kube::json::from_yaml(text).map_err(Error::invalid)?;
    for name in secret_names(&mut routes) {
        *name = NamespacedName::from_docker_name(name, &spec.labels)?.name;
    }
    let namespace = NamespacedName::from_docker_name(&spec.name, &spec.labels)?.namespace;
    Ok(one_per_host(entries(&routes))?
        .iter()
        .map(|route| of_route(route, &namespace))
        .collect())
}

/// The digest of one route in an annotation.
pub fn of_route(route: &Value, namespace: &str) -> String {
    let (mut route, prefix) = (route.clone(), format!("{namespace}-"));
    // A Secret from another tool may have dots, and its Docker name starts with the namespace.
    for name in secret_names(&mut route) {
        *name = label(label(name).trim_start_matches(prefix.as_str()));
    }
    let callers = route.get_mut("allow").and_then(Value::as_array_mut);
    for caller in callers.into_iter().flatten() {
        let parts = caller.as_str().unwrap_or_default().split('/').map(label);
        *caller = parts.collect::<Vec<_>>().join("/").into();
    }
    if let Some(keys) = route.as_object_mut() {
        keys.retain(|key, _| key != "canary" && key != "idle_timeout");
    }
    route.sort_all_objects();
    format!("{:016x}", hash(&route.to_string()))
}

#[test]
fn only_the_same_settings_have_the_same_digest() {
    for (declared, served, expected) in [
        ("{port: 80, host: a}", "{host: a, port: 80}", true),
        (
            "[{host: a, idle_timeout: 1m, canary: {}}]",
            "{host: a}",
            true,
        ),
        ("{allow: [a_b/c_d]}", "{allow: [a-b/c-d]}", true),
        ("{tls: {secret: my_shop_a_1}}", "{tls: {secret: a-1}}", true),
        ("{tls: {secret: my-shop_a.b}}", "{tls: {secret: a.b}}", true),
        (
            "{tls: {secret: my_shop_a_2}}",
            "{tls: {secret: a-1}}",
            false,
        ),
        ("{host: a, allow_from: [10.0.0.1]}", "{host: a}", false),
        ("[{host: a}, {host: b}]", "{host: a}", false),
    ] {
        let labels = [(orc_host::swarm::STACK, "my_shop"), (ROUTE, declared)];
        let spec = ServiceSpec {
            name: "my_shop_web".into(),
            labels: labels
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..ServiceSpec::default()
        };
        let digest = of_route(&orc_kube::json::from_yaml(served).unwrap(), "my-shop");
        assert_eq!(
            of_service(&spec).unwrap() == BTreeSet::from([digest]),
            expected,
            "{declared}"
        );
    }
}
