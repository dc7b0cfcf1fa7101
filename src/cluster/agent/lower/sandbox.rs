//! The sandbox of a pod: what its containers share.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::PodSpec;
use orc_base::{Context, Error, Result};
use orc_host::network::{EndpointSpec, Port, PortBinding, Protocol};
use orc_host::sandbox::{DnsPolicy, SandboxSpec};

use crate::agent::marks;
use crate::agent::parts::Settings;
use crate::agent::unit::DesiredPod;
use crate::object::Facts;
use orc_swarm::extras::variables;

/// The most bytes of a host name.
const MAX_HOSTNAME: usize = 63;

/// The sandbox of a pod on the node of that name.
pub(crate) fn sandbox(wish: &DesiredPod, node: &str, settings: &Settings) -> Result<SandboxSpec> {
    let (pod, spec) = (&wish.pod, wish.spec());
    if spec.host_ipc == Some(true) {
        return Err(Error::unsupported(
            "hostIPC is not supported: each pod has its own IPC namespace",
        ));
    }
    let on_host = spec.host_network == Some(true);
    let names = names(wish, settings, on_host);
    let security = spec.security_context.as_ref();
    let sysctls = security.and_then(|security| security.sysctls.as_ref());
    let sysctls = sysctls.into_iter().flatten();
    let mut sandbox = SandboxSpec {
        name: marks::sandbox_name(pod),
        hostname: if on_host {
            String::new()
        } else {
            hostname(wish)
        },
        domain: match spec.subdomain.as_deref() {
            None | Some("") => String::new(),
            Some(subdomain) => {
                let (namespace, domain) = (pod.namespace(), &settings.domain);
                format!("{subdomain}.{namespace}.svc.{domain}")
            }
        },
        labels: marks::of_pod(pod),
        host_network: on_host,
        user_namespace: spec.host_users == Some(false),
        shares_processes: spec.share_process_namespace == Some(true),
        networks: match on_host {
            true => Vec::new(),
            false => vec![EndpointSpec {
                network: settings.network.clone(),
                ..EndpointSpec::default()
            }],
        },
        ports: if on_host { Vec::new() } else { ports(spec)? },
        dns: names.servers,
        dns_policy: match spec.dns_policy.as_deref() {
            Some("None") => DnsPolicy::Exact,
            Some("ClusterFirstWithHostNet") if on_host => DnsPolicy::Cluster,
            _ => DnsPolicy::Default,
        },
        dns_search: names.searches,
        dns_options: names.options,
        extra_hosts: spec
            .host_aliases
            .iter()
            .flatten()
            .flat_map(|alias| {
                let names = alias.hostnames.iter().flatten();
                names.map(|name| (name.clone(), alias.ip.clone()))
            })
            .collect(),
        sysctls: sysctls
            .map(|sysctl| (sysctl.name.clone(), sysctl.value.clone()))
            .collect(),
        ..SandboxSpec::default()
    };
    let facts = variables::of_task(pod, node);
    let extras = wish.extras()?;
    if let Some(compose) = &extras.compose {
        compose.configure(pod, &mut sandbox);
    }
    extras.add_to_sandbox(&mut sandbox, &facts)?;
    Ok(sandbox)
}

/// The name that a pod's containers see.
pub(crate) fn hostname(wish: &DesiredPod) -> String {
    let spec = wish.spec();
    let own = spec
        .hostname_override
        .as_ref()
        .or(spec.hostname.as_ref())
        .map(String::as_str)
        .filter(|own| !own.is_empty());
    let name = own.unwrap_or(wish.pod.name());
    let short = name.get(..MAX_HOSTNAME).unwrap_or(name);
    short.trim_end_matches(['-', '.']).to_owned()
}

/// What is reachable on the node's own address.
fn ports(spec: &PodSpec) -> Result<Vec<PortBinding>> {
    let containers = spec
        .init_containers
        .iter()
        .flatten()
        .chain(&spec.containers);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let published = ports.filter_map(|port| Some((port, port.host_port.filter(|host| *host > 0)?)));
    published
        .map(|(port, host)| {
            let number = |number: i32| {
                u16::try_from(number).map_err(|_| Error::invalid(format!("invalid port {number}")))
            };
            let protocol: Protocol = port.protocol.as_deref().unwrap_or("TCP").parse()?;
            let address = port.host_ip.as_deref().filter(|ip| !ip.is_empty());
            let address: Option<IpAddr> = address
                .map(|text| {
                    text.parse()
                        .map_err(|_| Error::invalid(format!("invalid hostIP {text}")))
                })
                .transpose()?;
            let host = number(host)?;
            Ok(PortBinding {
                port: Port {
                    number: number(port.container_port)?,
                    protocol,
                },
                host_ip: address,
                host_ports: Some((host, host)),
            })
        })
        .collect::<Result<_>>()
        .context(|| "publish hostPort")
}

/// How names are looked up.
struct Names {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

/// The machine's servers answer for the cluster's names, too; a pod differs in where it looks first.
fn names(wish: &DesiredPod, settings: &Settings, on_host: bool) -> Names {
    let spec = wish.spec();
    let domain = &settings.domain;
    let of_cluster = match spec.dns_policy.as_deref() {
        Some("None" | "Default") => false,
        Some("ClusterFirstWithHostNet") => true,
        _ => !on_host,
    };
    let mut searches = Vec::new();
    let mut options: BTreeMap<String, Option<String>> = BTreeMap::new();
    if of_cluster {
        let namespace = wish.pod.namespace();
        searches.extend([
            format!("{namespace}.svc.{domain}"),
            format!("svc.{domain}"),
            domain.clone(),
        ]);
        options.insert("ndots".to_owned(), Some("5".to_owned()));
    }
    let mut servers = Vec::new();
    if let Some(own) = &spec.dns_config {
        servers.extend(own.nameservers.iter().flatten().cloned());
        for search in own.searches.iter().flatten() {
            if !searches.contains(search) {
                searches.push(search.clone());
            }
        }
        for option in own.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            options.insert(name, option.value.clone());
        }
    }
    let options = options.into_iter().map(|(name, value)| match value {
        Some(value) if !value.is_empty() => format!("{name}:{value}"),
        _ => name,
    });
    Names {
        servers,
        searches,
        options: options.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn lowered(spec: &Value) -> Result<SandboxSpec> {
        let pod = json!({
            "metadata": { "name": "web-0", "namespace": "shop", "uid": "u" }, "spec": spec,
        });
        sandbox(&DesiredPod::read(pod).unwrap(), "n1", &Settings::default())
    }

    #[test]
    fn looks_in_its_own_namespace_first() {
        let spec = lowered(&json!({ "containers": [], "dnsConfig": {
            "searches": ["example.com", "svc.cluster.local"],
            "options": [{ "name": "ndots", "value": "2" }, { "name": "edns0" }],
        } }))
        .unwrap();
        assert_eq!(
            spec.dns_search,
            [
                "shop.svc.cluster.local",
                "svc.cluster.local",
                "cluster.local",
                "example.com"
            ]
        );
        assert_eq!(spec.dns_options, ["edns0", "ndots:2"]);
        assert_eq!((spec.hostname.as_str(), spec.networks.len()), ("web-0", 1));
    }

    #[test]
    fn the_machines_network_needs_no_ports() {
        let container = json!({ "name": "c", "ports": [
            { "containerPort": 80, "hostPort": 8080, "hostIP": "127.0.0.1" },
            { "containerPort": 81 },
        ] });
        let own = lowered(&json!({ "containers": [container] })).unwrap();
        assert_eq!(own.ports.len(), 1);
        assert_eq!(own.ports[0].host_ports, Some((8080, 8080)));
        let shared = lowered(&json!({ "containers": [container], "hostNetwork": true })).unwrap();
        assert!(shared.host_network && shared.ports.is_empty() && shared.networks.is_empty());
        assert!(shared.dns_search.is_empty());
        let refused = lowered(&json!({ "containers": [], "hostIPC": true })).unwrap_err();
        assert!(refused.to_string().contains("hostIPC"));
    }
}
