//! Builds the spec of a pod's sandbox: the namespaces, hostname, DNS settings and host ports that its
//! containers share.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::PodSpec;
use orc_base::{Context, Error, Result};
use orc_host::container::sandbox::{DnsPolicy, SandboxSpec};
use orc_host::network::{EndpointSpec, Port, PortBinding, Protocol};
use orc_reconcile::object::ResourceExt;
use orc_swarm::extras::variables;

use crate::config::Settings;
use crate::desired::DesiredPod;
use crate::naming;
use crate::translate::resources::pod_resources;

/// The maximum length of a hostname in bytes.
const MAX_HOSTNAME: usize = 63;

/// `node` is the name of the node.
pub(crate) fn sandbox(
    desired: &DesiredPod,
    node: &str,
    settings: &Settings,
) -> Result<SandboxSpec> {
    let (pod, spec) = (&desired.pod, desired.spec());
    let host_network = spec.host_network == Some(true);
    let dns = dns_config(desired, settings, host_network);
    let security = spec.security_context.as_ref();
    let sysctls = security.and_then(|security| security.sysctls.as_ref());
    let sysctls = sysctls.into_iter().flatten();
    let mut sandbox = SandboxSpec {
        name: naming::sandbox_name(pod),
        hostname: if host_network {
            String::new()
        } else {
            hostname(desired)
        },
        domain: match spec.subdomain.as_deref() {
            None | Some("") => String::new(),
            Some(_) if spec.hostname_override.is_some() => String::new(),
            Some(subdomain) => {
                let (namespace, domain) = (pod.namespace(), &settings.domain);
                format!("{subdomain}.{namespace}.svc.{domain}")
            }
        },
        labels: naming::pod_labels(pod),
        host_network,
        user_namespace: spec.host_users == Some(false),
        shares_processes: spec.share_process_namespace == Some(true),
        networks: match host_network {
            true => Vec::new(),
            false => vec![EndpointSpec {
                network: settings.network.clone(),
                ..EndpointSpec::default()
            }],
        },
        ports: if host_network {
            Vec::new()
        } else {
            ports(spec)?
        },
        appends_dns: !desired.is_task() && spec.dns_policy.as_deref() != Some("None"),
        resources: pod_resources(desired)?,
        dns: dns.servers,
        dns_policy: match spec.dns_policy.as_deref() {
            Some("None") => DnsPolicy::Exact,
            Some("ClusterFirstWithHostNet") if host_network => DnsPolicy::Cluster,
            _ => DnsPolicy::Default,
        },
        dns_search: dns.searches,
        dns_options: dns.options,
        extra_hosts: spec
            .host_aliases
            .iter()
            .flatten()
            .flat_map(|alias| {
                let dns = alias.hostnames.iter().flatten();
                dns.map(|name| (name.clone(), alias.ip.clone()))
            })
            .collect(),
        sysctls: sysctls
            .map(|sysctl| (dotted(&sysctl.name), sysctl.value.clone()))
            .collect(),
        ..SandboxSpec::default()
    };
    if spec.set_hostname_as_fqdn == Some(true) && !host_network && !sandbox.domain.is_empty() {
        let name = format!(
            "{}.{}",
            sandbox.hostname,
            std::mem::take(&mut sandbox.domain)
        );
        if name.len() > 64 {
            return Err(Error::invalid(format!(
                "setHostnameAsFQDN: {name} is longer than the kernel's limit of 64 characters"
            )));
        }
        sandbox.hostname = name;
    }
    let template_vars = variables::for_task(pod, node);
    let extras = desired.extras()?;
    if let Some(compose) = &extras.compose {
        compose.configure(pod, &mut sandbox);
    }
    extras.apply_to_sandbox(&mut sandbox, &template_vars)?;
    Ok(sandbox)
}

/// As in sysctl.d(5), dots and slashes swap their roles in a name whose first separator is a slash.
fn dotted(name: &str) -> String {
    let has_slashes = name.chars().find(|c| ['.', '/'].contains(c)) == Some('/');
    let swap = |c| match c {
        '/' if has_slashes => '.',
        '.' if has_slashes => '/',
        other => other,
    };
    name.chars().map(swap).collect()
}

pub(crate) fn hostname(desired: &DesiredPod) -> String {
    let spec = desired.spec();
    let custom = spec
        .hostname_override
        .as_ref()
        .or(spec.hostname.as_ref())
        .map(String::as_str)
        .filter(|custom| !custom.is_empty());
    let name = custom.unwrap_or(desired.pod.name());
    let short = name.get(..MAX_HOSTNAME).unwrap_or(name);
    short.trim_end_matches(['-', '.']).to_owned()
}

/// The port bindings for the pod's `hostPort`s.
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

/// The contents of the pod's `resolv.conf`.
struct DnsConfig {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<String>,
}

/// The engine's DNS servers also resolve cluster names, so the DNS policy changes only the search domains and
/// options here.
fn dns_config(desired: &DesiredPod, settings: &Settings, host_network: bool) -> DnsConfig {
    let spec = desired.spec();
    let domain = &settings.domain;
    let uses_cluster_dns = match spec.dns_policy.as_deref() {
        Some("None" | "Default") => false,
        Some("ClusterFirstWithHostNet") => true,
        _ => !host_network,
    };
    let mut searches = Vec::new();
    let mut options: BTreeMap<String, Option<String>> = BTreeMap::new();
    if uses_cluster_dns {
        let namespace = desired.pod.namespace();
        searches.extend([
            format!("{namespace}.svc.{domain}"),
            format!("svc.{domain}"),
            domain.clone(),
        ]);
        options.insert("ndots".to_owned(), Some("5".to_owned()));
    }
    let mut servers = Vec::new();
    if let Some(config) = &spec.dns_config {
        servers.extend(config.nameservers.iter().flatten().cloned());
        for search in config.searches.iter().flatten() {
            if !searches.contains(search) {
                searches.push(search.clone());
            }
        }
        for option in config.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            options.insert(name, option.value.clone());
        }
    }
    let options = options.into_iter().map(|(name, value)| match value {
        Some(value) if !value.is_empty() => format!("{name}:{value}"),
        _ => name,
    });
    DnsConfig {
        servers,
        searches,
        options: options.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn translate(spec: &Value) -> Result<SandboxSpec> {
        let pod = json!({
            "metadata": { "name": "web-0", "namespace": "shop", "uid": "u" }, "spec": spec,
        });
        sandbox(
            &DesiredPod::from_object(pod).unwrap(),
            "n1",
            &Settings::default(),
        )
    }

    #[test]
    fn searches_own_namespace_first() {
        let spec = translate(&json!({ "containers": [], "dnsConfig": {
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
    fn host_network_publishes_no_ports() {
        let container = json!({ "name": "c", "ports": [
            { "containerPort": 80, "hostPort": 8080, "hostIP": "127.0.0.1" },
            { "containerPort": 81 },
        ] });
        let isolated = translate(&json!({ "containers": [container] })).unwrap();
        assert_eq!(isolated.ports.len(), 1);
        assert_eq!(isolated.ports[0].host_ports, Some((8080, 8080)));
        let shared = translate(&json!({ "containers": [container], "hostNetwork": true })).unwrap();
        assert!(shared.host_network && shared.ports.is_empty() && shared.networks.is_empty());
        assert!(shared.dns_search.is_empty());
        let error = translate(
            &json!({ "containers": [], "setHostnameAsFQDN": true, "subdomain": "a".repeat(50) }),
        )
        .unwrap_err();
        assert!(error.to_string().contains("64 characters"));
    }

    #[test]
    fn derives_hostname_and_domain() {
        let domain = "db.shop.svc.cluster.local";
        let fqdn = format!("box.{domain}");
        let long = format!("{}.b", "a".repeat(62));
        for (spec, expected) in [
            (json!({}), ("web-0", "")),
            (
                json!({ "hostname": "box", "subdomain": "db" }),
                ("box", domain),
            ),
            (
                json!({ "hostname": "box", "subdomain": "db", "setHostnameAsFQDN": true }),
                (&fqdn, ""),
            ),
            (
                json!({ "hostname": "box", "setHostnameAsFQDN": true }),
                ("box", ""),
            ),
            (
                json!({ "hostname": "box", "subdomain": "db", "hostnameOverride": "a.b" }),
                ("a.b", ""),
            ),
            (json!({ "hostnameOverride": long }), (&long[..62], "")),
            (json!({ "hostname": "box", "hostNetwork": true }), ("", "")),
        ] {
            let sandbox = translate(&spec).unwrap();
            assert_eq!((&*sandbox.hostname, &*sandbox.domain), expected, "{spec}");
        }
    }

    #[test]
    fn sysctl_names_may_have_slashes() {
        let names = [
            "kernel/shm_rmid_forced",
            "net.core.somaxconn",
            "net/ipv4/conf/a.1/rp_filter",
        ];
        let sysctls = names.map(|name| json!({ "name": name, "value": "1" }));
        let sandbox = translate(&json!({ "securityContext": { "sysctls": sysctls } })).unwrap();
        assert_eq!(
            Vec::from_iter(sandbox.sysctls.keys()),
            [
                "kernel.shm_rmid_forced",
                "net.core.somaxconn",
                "net.ipv4.conf.a/1.rp_filter"
            ]
        );
    }
}
