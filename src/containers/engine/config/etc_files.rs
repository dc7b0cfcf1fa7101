//! Generates the `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` of each container or sandbox.
//!
//! The files are rewritten in place and never replaced, because a running container's bind mounts refer to
//! their inodes.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use orc_base::{Context, Result, bridge_net};
use orc_host::container::sandbox::{DnsPolicy, SandboxSpec};
use orc_host::container::{ContainerSpec, NetworkMode};
use orc_net::dns::resolv::{EMBEDDED_DNS_ADDRESS, ResolvConf, render_hosts, render_resolv_conf};
use orc_net::model::Sandbox;
use orc_net::{Config, HOST_NAMES};

use crate::network::networks::DEFAULT_NETWORK;
use crate::state::records::Attachment;

/// The size limit for a host file that is copied into a container.
const MAX_HOST_FILE_BYTES: u64 = 1 << 20;

/// The kubelet's limits for a `resolv.conf`.
const MAX_POD_SERVERS: usize = 3;
const MAX_POD_SEARCHES: usize = 32;

/// Each file's name in the container's directory, and its mount target.
pub(crate) const FILES: [(&str, &str); 3] = [
    ("hosts", "/etc/hosts"),
    ("hostname", "/etc/hostname"),
    ("resolv.conf", "/etc/resolv.conf"),
];

/// The inputs of the generated files.
pub(crate) struct Params<'a> {
    hostname: &'a str,
    domain: Option<&'a str>,
    host_network: bool,
    extra_hosts: &'a [(String, String)],
    /// Lines of `/etc/hosts` for linked containers.
    link_hosts: &'a str,
    dns: &'a [String],
    appends_dns: bool,
    dns_search: &'a [String],
    dns_options: &'a [String],
    /// The network sandbox, with its endpoints.
    sandbox: Option<&'a Sandbox>,
    sysctls: &'a BTreeMap<String, String>,
    /// Whether it is on a network other than the default bridge.
    user_network: bool,
    /// The pod's DNS policy. `None` for a plain container.
    policy: Option<DnsPolicy>,
    /// Replaces all other name servers.
    pub(crate) server: Option<Ipv4Addr>,
    config: &'a Config,
}

impl<'a> Params<'a> {
    /// For a container in its own network namespace or in the host's.
    pub(crate) fn container(
        spec: &'a ContainerSpec,
        attachments: &[Attachment],
        hostname: &'a str,
        sandbox: Option<&'a Sandbox>,
        config: &'a Config,
    ) -> Self {
        Self {
            hostname,
            domain: spec.domainname.as_deref(),
            host_network: spec.network_mode == NetworkMode::Host,
            extra_hosts: &spec.extra_hosts,
            link_hosts: "",
            dns: &spec.dns,
            dns_search: &spec.dns_search,
            dns_options: &spec.dns_options,
            sandbox,
            sysctls: &spec.sysctls,
            user_network: attachments
                .iter()
                .any(|attachment| attachment.network_name != DEFAULT_NETWORK),
            policy: None,
            appends_dns: false,
            server: None,
            config,
        }
    }

    /// Adds lines for linked containers to `/etc/hosts`.
    pub(crate) fn with_links(self, link_hosts: &'a str) -> Self {
        Self { link_hosts, ..self }
    }

    pub(crate) fn sandbox(
        spec: &'a SandboxSpec,
        hostname: &'a str,
        sandbox: Option<&'a Sandbox>,
        config: &'a Config,
    ) -> Self {
        Self {
            hostname,
            domain: Some(spec.domain.as_str()).filter(|domain| !domain.is_empty()),
            host_network: spec.host_network,
            extra_hosts: &spec.extra_hosts,
            link_hosts: "",
            dns: &spec.dns,
            dns_search: &spec.dns_search,
            dns_options: &spec.dns_options,
            sandbox,
            sysctls: &spec.sysctls,
            // A pod's DNS policy decides its options.
            user_network: spec.compose && !spec.segments.is_empty(),
            appends_dns: spec.appends_dns,
            policy: (!spec.compose).then_some(spec.dns_policy),
            server: None,
            config,
        }
    }
}

/// Writes all three files into `directory`.
pub(crate) fn write(directory: &Path, params: &Params<'_>) -> Result<()> {
    for ((name, _), text) in FILES.iter().zip([
        hosts(params)?,
        format!("{}\n", params.hostname),
        resolv_conf(params)?,
    ]) {
        write_in_place(&directory.join(name), text.as_bytes())?;
    }
    Ok(())
}

pub(super) fn write_in_place(path: &Path, bytes: &[u8]) -> Result<()> {
    let write = || -> std::io::Result<()> {
        let mut file = open(path)?;
        file.write_all(bytes)?;
        // Truncate after writing, because ext4 flushes a file that was truncated to zero length.
        file.set_len(bytes.len() as u64)
    };
    write().context(|| format!("write {}", path.display()))
}

/// Creates the files that are missing, so that they can be mounted before they are written.
pub(crate) fn create(directory: &Path) -> Result<()> {
    for path in FILES.iter().map(|(name, _)| directory.join(name)) {
        open(&path).context(|| format!("create {}", path.display()))?;
    }
    Ok(())
}

fn open(path: &Path) -> std::io::Result<std::fs::File> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).mode(0o644).open(path)
}

/// The address that `host-gateway` stands for in a container on the bridge with the address `bridge`.
pub(crate) fn host_gateway(config: &Config, bridge: Ipv4Addr) -> IpAddr {
    // A rootless daemon's bridges are not on the host, but its containers reach the host's own address.
    let rootless = || {
        bridge_net::is_separate()
            .then(|| bridge_net::on_host(orc_net::kernel::interfaces::default_source_address))?
    };
    config
        .host_gateway
        .or_else(rootless)
        .unwrap_or(bridge.into())
}

fn hosts(params: &Params<'_>) -> Result<String> {
    let bridged = params.sandbox.map(Sandbox::bridged);
    let gateway = bridged
        .as_ref()
        .and_then(|sandbox| sandbox.primary().or(sandbox.endpoints.first()))
        .map_or(Ipv4Addr::LOCALHOST, |endpoint| endpoint.resolver);
    let host = || {
        if params.host_network {
            params.config.host_gateway.unwrap_or(gateway.into())
        } else {
            host_gateway(params.config, gateway)
        }
    };
    let mut extra: Vec<(String, IpAddr)> = params
        .extra_hosts
        .iter()
        .map(|(name, address)| (name.clone(), address.parse().unwrap_or_else(|_| host())))
        .collect();
    if params.policy.is_some() {
        // The kubelet writes all names of an address on one line.
        extra.dedup_by(|next, line| {
            next.1 == line.1 && {
                line.0 = format!("{}\t{}", line.0, next.0);
                true
            }
        });
    }
    // A Kubernetes pod has its aliases last, as with the kubelet. A task has them where Docker does.
    let is_pod = params.appends_dns || params.policy == Some(DnsPolicy::Exact);
    let mut aliases = String::new();
    if is_pod && !extra.is_empty() {
        aliases.push_str("\n# Entries added by HostAliases.\n");
        aliases.extend(
            extra
                .drain(..)
                .map(|(names, address)| format!("{address}\t{names}\n")),
        );
    }
    if params.host_network {
        let header = if is_pod {
            "# Kubernetes-managed hosts file (host network).\n"
        } else {
            ""
        };
        let mut text = host_network_hosts(&extra);
        // orc's DNS server, which has these names elsewhere, does not serve the host's network.
        for name in HOST_NAMES.into_iter().filter(|_| !is_pod) {
            if !text.split_whitespace().any(|word| word == name) {
                text.push_str(&format!("{}\t{name}\n", host()));
            }
        }
        return Ok([header, &text, &aliases].concat());
    }
    let addresses: Vec<IpAddr> = params
        .sandbox
        .iter()
        .flat_map(|sandbox| &sandbox.endpoints)
        .flat_map(|endpoint| {
            let ipv6 = endpoint.ipv6.map(|ipv6| IpAddr::V6(ipv6.address));
            [IpAddr::V4(endpoint.address)].into_iter().chain(ipv6)
        })
        .collect();
    let name = match params.domain {
        Some(domain) => format!("{}.{domain}", params.hostname),
        None => params.hostname.to_owned(),
    };
    let header = params
        .policy
        .map_or("", |_| "# Kubernetes-managed hosts file.\n");
    let entries = render_hosts(&name, &addresses, &extra, has_ipv6(params.sysctls))?;
    Ok([header, &entries, params.link_hosts, &aliases].concat())
}

/// Whether the container's loopback will have `::1`. The sysctl of `lo` is applied after `all`.
fn has_ipv6(sysctls: &BTreeMap<String, String>) -> bool {
    let setting = |link| sysctls.get(&format!("net.ipv6.conf.{link}.disable_ipv6"));
    let disabled = setting("lo").or_else(|| setting("all"));
    disabled.is_none_or(|value| value.trim() == "0") && Path::new("/proc/sys/net/ipv6").exists()
}

/// With host networking, a container gets the host's `/etc/hosts` plus its extra hosts.
fn host_network_hosts(extra: &[(String, IpAddr)]) -> String {
    let host_contents = orc_base::fs::read_limited(Path::new("/etc/hosts"), MAX_HOST_FILE_BYTES)
        .unwrap_or_else(|_| b"127.0.0.1\tlocalhost\n".to_vec());
    let mut text = String::from_utf8_lossy(&host_contents).into_owned();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    for (name, address) in extra {
        text.push_str(&format!("{address}\t{name}\n"));
    }
    text
}

fn resolv_conf(params: &Params<'_>) -> Result<String> {
    let servers = params
        .dns
        .iter()
        .filter_map(|server| server.parse::<IpAddr>().ok());
    let mut configured = ResolvConf {
        nameservers: servers.map(Into::into).collect(),
        search: params.dns_search.to_vec(),
        options: params.dns_options.to_vec(),
    };
    if params.policy == Some(DnsPolicy::Exact) {
        return render_resolv_conf(&configured);
    }
    let appended = params.appends_dns.then(|| std::mem::take(&mut configured));
    let appended = appended.filter(|appended| *appended != ResolvConf::default());
    let mut overrides = params.config.dns.clone();
    overrides.override_with(&configured);
    if let Some(server) = params
        .server
        .or(params.sandbox.map(|_| EMBEDDED_DNS_ADDRESS))
    {
        overrides.nameservers = vec![IpAddr::V4(server).into()];
    }
    let host_file = &params.config.resolv_conf;
    if overrides == ResolvConf::default() && appended.is_none() {
        let configured = orc_base::fs::read_limited(host_file, MAX_HOST_FILE_BYTES);
        return Ok(String::from_utf8_lossy(&configured.unwrap_or_default()).into_owned());
    }
    let mut resolver = ResolvConf::read(host_file)?;
    resolver.override_with(&overrides);
    if let Some(pod) = appended {
        merge_pod_settings(&mut resolver, pod);
    }
    // With `ndots:0` a container's name takes one query, but musl ignores the search list. Docker
    // sets it on user-defined networks only.
    let has_ndots = resolver
        .options
        .iter()
        .any(|option| option.starts_with("ndots:"));
    if params.user_network && !has_ndots {
        resolver.options.push("ndots:0".into());
    }
    render_resolv_conf(&resolver)
}

/// Adds a pod's settings to the node's, as the kubelet does. The cluster's search domains end with `svc.DOMAIN`
/// and `DOMAIN`. They come before those of the node, whose options then do not apply.
fn merge_pod_settings(node: &mut ResolvConf, mut pod: ResolvConf) {
    fn distinct<T: PartialEq>(all: impl IntoIterator<Item = T>, limit: usize) -> Vec<T> {
        let mut kept = Vec::new();
        for item in all {
            if kept.len() < limit && !kept.contains(&item) {
                kept.push(item);
            }
        }
        kept
    }
    let mut pairs = pod.search.windows(2);
    let cluster = pairs.position(|pair| pair[0].strip_prefix("svc.") == Some(&pair[1]));
    let index = cluster.map_or(0, |index| index + 2);
    let domains = node
        .search
        .iter()
        .map(|domain| domain.trim_end_matches('.').to_owned());
    pod.search
        .splice(index..index, domains.filter(|domain| !domain.is_empty()));
    node.search = distinct(pod.search, MAX_POD_SEARCHES);
    node.nameservers = distinct(
        node.nameservers.drain(..).chain(pod.nameservers),
        MAX_POD_SERVERS,
    );
    node.options.retain(|option| {
        let mut own = pod.options.iter();
        cluster.is_none() && own.all(|own| own.split(':').next() != option.split(':').next())
    });
    node.options.extend(pod.options);
}

#[cfg(test)]
mod tests {
    use orc_base::Id;
    use orc_net::model::{Endpoint, Ipv6Endpoint};

    use super::*;

    #[test]
    fn writes_hosts_hostname_and_resolv_conf() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("/ns");
        config.resolv_conf = dir.path().join("machine");
        std::fs::write(
            &config.resolv_conf,
            "nameserver 192.0.2.1\nsearch example\n",
        )
        .unwrap();
        let id = Id::random();
        let sandbox = Sandbox {
            container: id.clone(),
            name: "web".parse().unwrap(),
            namespace: "/ns".into(),
            endpoints: vec![Endpoint {
                network: id,
                interface: "eth0".into(),
                veth: "v".into(),
                underlay: None,
                address: "10.0.0.2".parse().unwrap(),
                prefix: 24,
                gateway: Some("10.0.0.1".parse().unwrap()),
                resolver: "10.0.0.1".parse().unwrap(),
                mac: "02:42:0a:00:00:02".parse().unwrap(),
                names: Vec::new(),
                ipv6: Some(Ipv6Endpoint {
                    address: "fd00::2".parse().unwrap(),
                    prefix: 64,
                    gateway: None,
                }),
                link_local: Vec::new(),
                links: Vec::new(),
            }],
            ports: Vec::new(),
            dns: Vec::new(),
            forwards: false,
            relayed: Vec::new(),
        };
        let spec = ContainerSpec {
            domainname: Some("lan".into()),
            extra_hosts: vec![
                ("db".into(), "10.9.9.9".into()),
                ("machine".into(), "host-gateway".into()),
            ],
            ..ContainerSpec::default()
        };
        let params = Params::container(&spec, &[], "web", Some(&sandbox), &config);
        write(dir.path(), &params).unwrap();
        let read = |name| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let hosts = read("hosts");
        for line in [
            "10.0.0.2\tweb.lan web\n",
            "fd00::2\tweb.lan web\n",
            "10.9.9.9\tdb\n",
            "10.0.0.1\tmachine\n",
        ] {
            assert!(hosts.contains(line), "{hosts}");
        }
        assert_eq!(read("hostname"), "web\n");
        let resolv = read("resolv.conf");
        assert!(
            resolv.starts_with("nameserver 127.0.0.11\nsearch example\n"),
            "{resolv}"
        );

        let plain = ContainerSpec::default();
        let without_network = Params::container(&plain, &[], "web", None, &config);
        write(dir.path(), &without_network).unwrap();
        assert_eq!(
            read("resolv.conf"),
            "nameserver 192.0.2.1\nsearch example\n"
        );

        let pod = SandboxSpec {
            domain: "web.shop.svc.cluster.local".into(),
            dns_search: vec!["shop.svc.cluster.local".into(), "cluster.local".into()],
            dns_options: vec!["ndots:5".into()],
            ..SandboxSpec::default()
        };
        let pod = Params::sandbox(&pod, "web-0", Some(&sandbox), &config);
        write(dir.path(), &pod).unwrap();
        let hosts = read("hosts");
        let expected = "10.0.0.2\tweb-0.web.shop.svc.cluster.local web-0\n";
        assert!(hosts.contains(expected), "{hosts}");
        assert_eq!(
            read("resolv.conf"),
            "nameserver 127.0.0.11\nsearch shop.svc.cluster.local cluster.local\noptions ndots:5\n"
        );
    }

    #[test]
    fn pod_settings_extend_those_of_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("/ns");
        config.resolv_conf = dir.path().join("machine");
        let node = "nameserver 192.0.2.1\nsearch lan. c.local\noptions ndots:2 rotate\n";
        std::fs::write(&config.resolv_conf, node).unwrap();
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        for (servers, search, options, expected) in [
            ("", "", "", node),
            (
                "",
                "n.svc.c.local svc.c.local c.local own",
                "ndots:5",
                "nameserver 192.0.2.1\nsearch n.svc.c.local svc.c.local c.local lan own\noptions ndots:5\n",
            ),
            (
                "192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4",
                "own",
                "ndots:3",
                "nameserver 192.0.2.1\nnameserver 192.0.2.2\nnameserver 192.0.2.3\nsearch lan c.local own\noptions rotate ndots:3\n",
            ),
        ] {
            let pod = SandboxSpec {
                dns: words(servers),
                dns_search: words(search),
                dns_options: words(options),
                appends_dns: true,
                ..SandboxSpec::default()
            };
            let params = Params::sandbox(&pod, "web", None, &config);
            assert_eq!(resolv_conf(&params).unwrap(), expected);
        }
    }

    #[test]
    fn pod_aliases_come_last() {
        let config = Config::new("/ns");
        for (host_network, header) in [(false, "file.\n"), (true, "file (host network).\n")] {
            let pod = SandboxSpec {
                host_network,
                appends_dns: true,
                extra_hosts: ["a", "b"]
                    .map(|name| (name.into(), "192.0.2.9".into()))
                    .into(),
                ..SandboxSpec::default()
            };
            let text = hosts(&Params::sandbox(&pod, "web", None, &config)).unwrap();
            assert!(
                text.starts_with(&format!("# Kubernetes-managed hosts {header}")),
                "{text}"
            );
            assert!(
                text.ends_with("\n\n# Entries added by HostAliases.\n192.0.2.9\ta\tb\n"),
                "{text}"
            );
        }
    }
}
