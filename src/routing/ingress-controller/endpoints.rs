//! Resolves Services to their endpoints and backend TLS settings.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use orc_base::subnet::CLOUD_METADATA;
use orc_base::{Error, Result};
use orc_host::ingress::access::BackendTls;
use orc_host::ingress::settings::IDLE_TIMEOUT;
use orc_ingress::{Owner, Replicas, Services};
use orc_kube::Object;
use orc_kube::json::{items, strings, text};
use orc_kube::kinds::VIRTUAL_IP;
use orc_swarm::names;
use serde_json::{Value, json};

use crate::secret_data::CA_KEY;
use crate::source::shares_auth;
use crate::updates::is_compose;
use crate::view::{Canaries, TlsPolicy, View};

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

impl View {
    /// The name of the Service for a name that a Compose file may use.
    fn service_name(&self, namespace: &str, name: &str) -> String {
        Some(names::hashed(name))
            .filter(|hashed| self.get("Service", namespace, hashed).is_some())
            .unwrap_or_else(|| names::label(name))
    }

    /// Looks up a Service and one of its ports. A Service without ports, such as that of a Swarm service,
    /// accepts any port number.
    pub(super) fn service_port(
        &self,
        namespace: &str,
        name: &str,
        port: &str,
    ) -> Result<(&Object, Value)> {
        let name = self.service_name(namespace, name);
        let missing =
            |reason: &str| Error::not_found(format!("service {namespace}/{name} {reason}"));
        let service = self
            .get("Service", namespace, &name)
            .ok_or_else(|| missing("not found"))?;
        if service.text(&["spec", "type"]) == "ExternalName" {
            return Err(missing("is an ExternalName, which routes do not support"));
        }
        let (ports, number) = (service.list(&["spec", "ports"]), port.parse::<u16>().ok());
        let wildcard = json!({ "port": number });
        let is_match = |candidate: &&Value| {
            candidate["protocol"] != "UDP"
                && (candidate["name"] == port || candidate["port"] == wildcard["port"])
        };
        let found = ports
            .iter()
            .find(is_match)
            .or((ports.is_empty() && number.is_some()).then_some(&wildcard));
        Ok((
            service,
            found
                .ok_or_else(|| missing(&format!("has no TCP port {port}")))?
                .clone(),
        ))
    }

    /// `appProtocol` does not specify which CA to trust, so without a policy any certificate is accepted.
    fn tls(&self, service: &Object, port: &Value) -> Result<Option<BackendTls>> {
        let find = |section: &str| {
            self.backend_tls
                .get(&[service.namespace(), service.name(), section].map(str::to_owned))
        };
        if let Some(TlsPolicy { name, tls }) = find(text(port, "name")).or_else(|| find("")) {
            return tls
                .clone()
                .map(Some)
                .map_err(|reason| Error::invalid(format!("BackendTLSPolicy {name}: {reason}")));
        }
        let is_tls = matches!(
            text(port, "appProtocol").to_ascii_lowercase().as_str(),
            "https" | "grpcs" | "kubernetes.io/wss"
        );
        Ok(is_tls.then(|| BackendTls {
            insecure: true,
            ..BackendTls::default()
        }))
    }

    /// The TLS settings from the port's BackendTLSPolicy.
    pub(super) fn verified_tls(
        &self,
        namespace: &str,
        name: &str,
        port: &str,
    ) -> Option<BackendTls> {
        let (service, port) = self.service_port(namespace, name, port).ok()?;
        self.tls(service, &port).ok()?.filter(|tls| !tls.insecure)
    }

    /// Pairs each TCP address of a Service with each endpoint behind it. `default_ports` are used for a
    /// Service without ports.
    pub(super) fn service_endpoints(
        &self,
        default_ports: &BTreeSet<u16>,
    ) -> Vec<(SocketAddr, SocketAddr)> {
        let (mut pairs, fallback_ports) = (
            Vec::new(),
            Vec::from_iter(default_ports.iter().map(|port| json!({ "port": port }))),
        );
        for slice in self.all("EndpointSlice") {
            let Some(service) = slice
                .label(SERVICE_NAME_LABEL)
                .and_then(|name| self.get("Service", slice.namespace(), name))
            else {
                continue;
            };
            let spec = service.get(&["spec"]);
            let target = |port| {
                Some((
                    port,
                    slice
                        .list(&["ports"])
                        .iter()
                        .find(|slice_port| text(slice_port, "name") == text(port, "name"))?,
                ))
            };
            let named = items(spec, "ports")
                .iter()
                .filter(|port| port["protocol"] != "UDP")
                .filter_map(target);
            let accepts_any_port =
                service.annotation(VIRTUAL_IP).is_some() || items(spec, "ports").is_empty();
            for (port, target) in named.chain(
                fallback_ports
                    .iter()
                    .filter(|_| accepts_any_port)
                    .map(|port| (port, port)),
            ) {
                for service_ip in strings(spec, "clusterIPs").chain(service.annotation(VIRTUAL_IP))
                {
                    let endpoints = slice
                        .list(&["endpoints"])
                        .iter()
                        .flat_map(|endpoint| strings(endpoint, "addresses"));
                    pairs.extend(endpoints.filter_map(|ip| {
                        address(service_ip, &port["port"]).zip(address(ip, &target["port"]))
                    }));
                }
            }
        }
        pairs
    }

    fn replicas(&self, service: &Object, port: &Value) -> Replicas {
        let deployments = || {
            self.in_namespace("Deployment", service.namespace())
                .filter(|item| selects(service, item))
        };
        let canaries: Vec<&Canaries> = deployments()
            .filter_map(|item| self.canaries.get(item.uid()))
            .collect();
        let current = canaries
            .iter()
            .find_map(|canaries| canaries.current.as_ref());
        let mut replicas = Replicas {
            canary: current.map(|(group, _)| group.clone()),
            h2c: matches!(
                text(port, "appProtocol"),
                "kubernetes.io/h2c" | "grpc" | "h2c"
            ),
            is_starting: self.updates.is_starting(service),
            is_idle: deployments().any(|item| item.annotation(IDLE_TIMEOUT).is_some()),
            is_awake: deployments().any(|item| *item.get(&["spec", "replicas"]) != 0),
            ..Replicas::default()
        };
        let service_ips =
            strings(service.get(&["spec"]), "clusterIPs").chain(service.annotation(VIRTUAL_IP));
        replicas
            .addresses
            .extend(service_ips.filter_map(|ip| address(ip, &port["port"])));
        let slices = self.in_namespace("EndpointSlice", service.namespace());
        let slices = slices.filter(|slice| slice.label(SERVICE_NAME_LABEL) == Some(service.name()));
        let family = service
            .list(&["spec", "ipFamilies"])
            .first()
            .and_then(Value::as_str)
            .unwrap_or("IPv4");
        let mut terminating = Vec::new();
        for slice in slices.filter(|slice| slice.text(&["addressType"]) == family) {
            let ports = slice.list(&["ports"]);
            let target = match ports
                .iter()
                .find(|item| text(item, "name") == text(port, "name"))
            {
                Some(target) => target,
                None if service.list(&["spec", "ports"]).is_empty() => port,
                None => continue,
            };
            for endpoint in slice.list(&["endpoints"]) {
                let Some(address) =
                    strings(endpoint, "addresses").find_map(|ip| address(ip, &target["port"]))
                else {
                    continue;
                };
                replicas.addresses.push(address);
                let (uid, conditions) =
                    (text(&endpoint["targetRef"], "uid"), &endpoint["conditions"]);
                let is_ready = conditions["ready"] != false;
                match &mut replicas.canary {
                    Some(canary) if current.is_some_and(|(_, pods)| pods.contains(uid)) => {
                        canary.ready.extend(is_ready.then_some(address));
                    }
                    _ if canaries.iter().any(|canaries| canaries.all.contains(uid)) => {}
                    _ if is_ready => replicas.ready.push(address),
                    _ => terminating.extend((conditions["serving"] == true).then_some(address)),
                }
            }
        }
        // The last task of a Compose service is drained too, so that its stop cuts off no request.
        if replicas.ready.is_empty() && !replicas.is_idle && !is_compose(service) {
            replicas.is_terminating = !terminating.is_empty();
            replicas.ready = terminating;
        }
        replicas
    }
}

impl Services for View {
    fn find(&self, namespace: &str, name: &str, port: &str) -> (String, Result<Replicas>) {
        let prefix = upstream_prefix(namespace, &self.service_name(namespace, name));
        match self.service_port(namespace, name, port) {
            Ok((service, port)) => {
                let mut replicas = self.replicas(service, &port);
                match self.tls(service, &port) {
                    Ok(tls) => replicas.tls = tls,
                    // Calls to the Service are still intercepted.
                    Err(error) => {
                        replicas = Replicas {
                            addresses: replicas.addresses,
                            problem: Some(error),
                            ..Replicas::default()
                        }
                    }
                }
                (format!("{prefix}{}", port["port"]), Ok(replicas))
            }
            Err(error) => (format!("{prefix}{port}"), Err(error)),
        }
    }

    fn auth_scope(&self, project: &str, service: &str, user: &str) -> Option<String> {
        [project.to_owned(), names::label(project)]
            .into_iter()
            .find(|namespace| {
                self.get("Service", namespace, &self.service_name(namespace, service))
                    .is_some_and(|service| shares_auth(service, user))
            })
    }

    fn secret(&self, owner: Owner<'_>, name: &str, key: &str) -> Result<String> {
        if key == CA_KEY {
            self.ca_certificates("Secret", owner.scope, name)
        } else {
            self.value("Secret", owner.scope, name, key)
        }
    }
}

/// The common prefix of a Service's upstream names.
pub(super) fn upstream_prefix(namespace: &str, service: &str) -> String {
    format!("{service}.{namespace}:")
}

/// Whether a Service selects the pods of a Deployment.
pub(super) fn selects(service: &Object, deployment: &Object) -> bool {
    let selector = service.string_map(&["spec", "selector"]);
    let labels = deployment.get(&["spec", "template", "metadata", "labels"]);
    !selector.is_empty() && selector.iter().all(|(key, value)| labels[key] == *value)
}

/// Parses an endpoint address. The proxy runs on the node, so loopback, unspecified, link-local and metadata
/// addresses are rejected: they would reach the node's own services or a cloud metadata service.
fn address(ip: &str, port: &Value) -> Option<SocketAddr> {
    let ip = ip.parse::<IpAddr>().ok()?.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let port = u16::try_from(port.as_u64()?).ok()?;
    let is_rejected =
        ip.is_loopback() || ip.is_unspecified() || is_link_local || CLOUD_METADATA.contains(&ip);
    (!is_rejected).then_some((ip, port).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_rejects_metadata_services_but_not_their_neighbours() {
        for ip in [
            "169.254.169.254",
            "fd00:ec2::254",
            "fd20:ce::254",
            "100.100.100.200",
            "::ffff:100.100.100.200",
        ] {
            assert_eq!(address(ip, &json!(80)), None, "{ip}");
        }
        for ip in ["10.244.0.9", "100.100.100.201", "fd20:ce::255"] {
            assert!(address(ip, &json!(80)).is_some(), "{ip}");
        }
    }
}
