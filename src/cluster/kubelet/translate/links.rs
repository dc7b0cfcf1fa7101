//! Service links: the environment variables that describe the Services of a pod's namespace, in the format of
//! Docker links.
//!
//! <https://kubernetes.io/docs/concepts/services-networking/service/#environment-variables>

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use orc_reconcile::object::ResourceExt;

/// The variables for a pod in `namespace`. The `kubernetes` Service is always included, the namespace's own
/// Services only if `enabled`.
pub(crate) fn service_links<'s>(
    services: impl Iterator<Item = &'s Service>,
    namespace: &str,
    enabled: bool,
) -> BTreeMap<String, String> {
    let mut linked = BTreeMap::new();
    for service in services.filter(|service| cluster_ip(service).is_some()) {
        // A Service named `kubernetes` in the pod's own namespace takes precedence.
        if enabled && service.namespace() == namespace {
            linked.insert(service.name(), service);
        } else if service.namespace() == "default" && service.name() == "kubernetes" {
            linked.entry(service.name()).or_insert(service);
        }
    }
    let mut variables = BTreeMap::new();
    for service in linked.into_values() {
        add_service(service, &mut variables);
    }
    variables
}

fn cluster_ip(service: &Service) -> Option<&str> {
    let address = service.spec.as_ref()?.cluster_ip.as_deref();
    address.filter(|address| !matches!(*address, "" | "None"))
}

fn add_service(service: &Service, variables: &mut BTreeMap<String, String>) {
    let Some((spec, address)) = service.spec.as_ref().zip(cluster_ip(service)) else {
        return;
    };
    let ports = spec.ports.as_deref().unwrap_or_default();
    let Some(first) = ports.first() else { return };
    let name = env_name(service.name());
    let host = match address.contains(':') {
        true => format!("[{address}]"),
        false => address.to_owned(),
    };
    let mut set = |key: String, value: String| variables.insert(key, value);
    set(format!("{name}_SERVICE_HOST"), address.to_owned());
    set(format!("{name}_SERVICE_PORT"), first.port.to_string());
    for port in ports {
        if let Some(port_name) = port
            .name
            .as_deref()
            .filter(|port_name| !port_name.is_empty())
        {
            let key = format!("{name}_SERVICE_PORT_{}", env_name(port_name));
            set(key, port.port.to_string());
        }
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let lower = protocol.to_lowercase();
        let url = format!("{lower}://{host}:{}", port.port);
        if port == first {
            set(format!("{name}_PORT"), url.clone());
        }
        let prefix = format!("{name}_PORT_{}_{protocol}", port.port);
        set(format!("{prefix}_PROTO"), lower);
        set(format!("{prefix}_PORT"), port.port.to_string());
        set(format!("{prefix}_ADDR"), address.to_owned());
        set(prefix, url);
    }
}

fn env_name(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;
    use serde_json::json;

    fn service(namespace: &str, name: &str, address: &str) -> Service {
        Service::deserialize(json!({
            "metadata": { "namespace": namespace, "name": name },
            "spec": { "clusterIP": address, "ports": [
                { "name": "http", "port": 80, "protocol": "TCP" },
            ] },
        }))
        .unwrap()
    }

    #[test]
    fn generates_service_variables() {
        let all = [
            service("default", "kubernetes", "10.96.0.1"),
            service("shop", "my-db", "10.96.0.7"),
            service("shop", "headless", "None"),
            service("other", "web", "10.96.0.8"),
        ];
        let links = |enabled| service_links(all.iter(), "shop", enabled);
        let text: Vec<String> = links(true)
            .into_iter()
            .filter(|(key, _)| key.starts_with("MY_DB"))
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        assert_eq!(
            text,
            [
                "MY_DB_PORT=tcp://10.96.0.7:80",
                "MY_DB_PORT_80_TCP=tcp://10.96.0.7:80",
                "MY_DB_PORT_80_TCP_ADDR=10.96.0.7",
                "MY_DB_PORT_80_TCP_PORT=80",
                "MY_DB_PORT_80_TCP_PROTO=tcp",
                "MY_DB_SERVICE_HOST=10.96.0.7",
                "MY_DB_SERVICE_PORT=80",
                "MY_DB_SERVICE_PORT_HTTP=80",
            ]
        );
        let disabled = links(false);
        assert_eq!(disabled["KUBERNETES_SERVICE_HOST"], "10.96.0.1");
        assert!(disabled.keys().all(|key| key.starts_with("KUBERNETES_")));
        assert!(
            links(true)
                .keys()
                .all(|key| !key.starts_with("HEADLESS") && !key.starts_with("WEB"))
        );
    }

    #[test]
    fn own_kubernetes_service_replaces_the_api_server() {
        let mut api = service("default", "kubernetes", "10.96.0.1");
        api.spec.as_mut().unwrap().ports.as_mut().unwrap()[0].port = 443;
        let own = service("shop", "kubernetes", "fd00::7");
        for all in [[&api, &own], [&own, &api]] {
            let links = service_links(all.into_iter(), "shop", true);
            assert_eq!(links["KUBERNETES_PORT"], "tcp://[fd00::7]:80");
            assert!(!links.contains_key("KUBERNETES_PORT_443_TCP"));
        }
    }
}
