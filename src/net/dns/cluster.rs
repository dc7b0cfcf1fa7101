//! The names of services, as Kubernetes' DNS specification has them (version 1.1.0,
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>).
//!
//! Pure: built anew from all services after every change. Whatever ends in the cluster's domain is
//! answered here or exists nowhere, so that a search list never leads a question out of the cluster.
//!
//! Users of Docker Swarm find a service by the names they know, too: `web` of the namespace `shop` is
//! `shop_web`, which is no name that Kubernetes knows, and `tasks.web` and `tasks.shop_web` are who answers
//! for it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::RecordType;
use orc_host::cluster::{HostName, Ipv6Prefix, NameTarget, ServiceName};

use crate::dns::answer::Answer;

/// What the records of [`ClusterNames`] say the specification is.
const VERSION: &str = "1.1.0";
/// Names that stand for names that stand for names, at most.
const ALIASES: usize = 8;

/// All names of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNames {
    /// What they all end in: `cluster.local`, as a rule.
    pub domain: String,
    /// The services.
    pub services: Vec<ServiceName>,
    /// The services that have IPv6, with the prefix of their addresses.
    pub ipv6: Option<(Ipv6Prefix, Vec<ServiceName>)>,
    /// By overlay network, the names that only its members resolve.
    pub networks: BTreeMap<String, BTreeMap<String, Vec<Ipv4Addr>>>,
}

/// The same as it is asked.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// With a dot before it.
    domain: String,
    addresses: HashMap<String, Vec<IpAddr>>,
    /// A port and the name of who has it.
    ports: HashMap<String, Vec<(u16, String)>>,
    names: HashMap<IpAddr, String>,
    aliases: HashMap<String, String>,
    /// What other names end in, and is itself none.
    between: HashSet<String>,
    networks: BTreeMap<String, BTreeMap<String, Vec<Ipv4Addr>>>,
    /// The names of services within their namespaces.
    short: HashSet<String>,
}

impl Cluster {
    pub(crate) fn new(names: &ClusterNames) -> Self {
        let domain = names.domain.to_ascii_lowercase();
        let mut cluster = Self {
            domain: format!(".{domain}"),
            addresses: HashMap::new(),
            ports: HashMap::new(),
            names: HashMap::new(),
            aliases: HashMap::new(),
            between: HashSet::from([domain]),
            networks: names.networks.clone(),
            short: HashSet::new(),
        };
        for service in &names.services {
            cluster.add(service, &IpAddr::V4);
        }
        if let Some((prefix, services)) = &names.ipv6 {
            for service in services {
                cluster.add(service, &|address| prefix.embed(address).into());
            }
        }
        let all: Vec<String> = cluster
            .addresses
            .keys()
            .chain(cluster.ports.keys())
            .chain(cluster.aliases.keys())
            .cloned()
            .collect();
        for name in all {
            cluster.add_between(&name);
        }
        cluster
    }

    /// Adds the records of one family. `ip` gives an address its form in that family.
    fn add(&mut self, service: &ServiceName, ip: &dyn Fn(Ipv4Addr) -> IpAddr) {
        let ServiceName {
            name, namespace, ..
        } = service;
        let own = format!("{name}.{namespace}.svc{}", self.domain).to_ascii_lowercase();
        self.short.insert(name.to_ascii_lowercase());
        let swarm = format!("{namespace}_{name}").to_ascii_lowercase();
        let addresses = match &service.target {
            NameTarget::Addresses(addresses) => addresses.as_slice(),
            NameTarget::Hosts => &[],
            NameTarget::Name(other) => {
                let other = other.trim_end_matches('.').to_ascii_lowercase();
                self.aliases
                    .extend([own, swarm].map(|name| (name, other.clone())));
                return;
            }
        };
        let mut answering = Vec::new();
        for address in addresses.iter().copied().map(ip) {
            self.addresses.entry(own.clone()).or_default().push(address);
            self.names.insert(address, own.clone());
        }
        match addresses.is_empty() {
            false => answering.push(own.clone()),
            true => {
                // There is such a name even while nobody answers.
                self.addresses.entry(own.clone()).or_default();
                for host in &service.hosts {
                    answering.push(self.add_host(&own, host, ip(host.address)));
                }
            }
        }
        let all = self.addresses[&own].clone();
        self.addresses.insert(swarm.clone(), all);
        let hosts: Vec<IpAddr> = service.hosts.iter().map(|host| ip(host.address)).collect();
        for name in [own.clone(), swarm] {
            // One of a service's hosts may be called so.
            let tasks = self.addresses.entry(format!("tasks.{name}"));
            tasks.or_insert_with(|| hosts.clone());
        }
        for port in &service.ports {
            let name = format!("_{}._{}.{own}", port.name, port.protocol).to_ascii_lowercase();
            let all = answering.iter().map(|host| (port.port, host.clone()));
            let known = self.ports.entry(name).or_default();
            // The other family may have added the same targets.
            let other: HashSet<_> = known.iter().cloned().collect();
            known.extend(all.filter(|target| !other.contains(target)));
        }
    }

    fn add_host(&mut self, service: &str, host: &HostName, address: IpAddr) -> String {
        let label = host.name.clone().unwrap_or_else(|| dashed(address));
        let name = format!("{label}.{service}").to_ascii_lowercase();
        for name in [service, &name] {
            self.addresses
                .entry(name.to_owned())
                .or_default()
                .push(address);
        }
        self.names.entry(address).or_insert_with(|| name.clone());
        name
    }

    fn add_between(&mut self, name: &str) {
        let mut rest = name;
        while let Some((_, parent)) = rest.split_once('.') {
            if !self.between.insert(parent.to_owned()) || !parent.ends_with(&self.domain) {
                return;
            }
            rest = parent;
        }
    }

    /// The name that a name stands for, through all that stand for others; itself, when it is none of these or
    /// they go round in a circle.
    pub(crate) fn meant<'n>(&'n self, name: &'n str) -> &'n str {
        let mut meant = name;
        for _ in 0..ALIASES {
            match self.aliases.get(meant) {
                Some(other) => meant = other,
                None => return meant,
            }
        }
        name
    }

    /// What is said about a name of the cluster; nothing when it is none of its domain, nor one that
    /// Swarm's users know.
    pub(crate) fn resolve(&self, name: &str, kind: RecordType, turn: usize) -> Option<Answer> {
        if let Some(answer) = self.named(name, kind, turn) {
            return Some(answer);
        }
        if !name.ends_with(&self.domain) && name != &self.domain[1..] {
            return None;
        }
        let version = name.strip_suffix(&self.domain) == Some("dns-version");
        Some(match (version, self.between.contains(name)) {
            (true, _) if matches!(kind, RecordType::TXT | RecordType::ANY) => {
                Answer::Text(VERSION.to_owned())
            }
            (false, false) if self.aliases.contains_key(name) => Answer::Empty,
            (false, false) => match self.pod(name) {
                Some(address) => Answer::of(&[address], kind, turn),
                None => Answer::NoSuchName,
            },
            _ => Answer::Empty,
        })
    }

    /// The addresses of a name on an overlay network. The name may end in the cluster's domain, the last entry
    /// of a task's search list, because some `nslookup`s never try a short name as it is. They print the answers
    /// for all entries, so this excludes the names of services, which the first entry finds.
    pub(crate) fn on_network(&self, network: &str, name: &str) -> Option<Vec<IpAddr>> {
        let is_service = |short: &str| self.short.contains(short.trim_start_matches("tasks."));
        let short = name.strip_suffix(&self.domain);
        let name = short.filter(|short| !is_service(short)).unwrap_or(name);
        let addresses = self.networks.get(network)?.get(name)?;
        Some(addresses.iter().copied().map(IpAddr::V4).collect())
    }

    fn named(&self, name: &str, kind: RecordType, turn: usize) -> Option<Answer> {
        if let Some(addresses) = self.addresses.get(name) {
            return Some(Answer::of(addresses, kind, turn));
        }
        let ports = self.ports.get(name)?;
        Some(match kind {
            RecordType::SRV | RecordType::ANY if !ports.is_empty() => {
                Answer::Services(ports.clone())
            }
            _ => Answer::Empty,
        })
    }

    /// `10-1-0-2.<namespace>.pod.<domain>` is 10.1.0.2, whoever has that.
    fn pod(&self, name: &str) -> Option<IpAddr> {
        let rest = name.strip_suffix(&self.domain)?.strip_suffix(".pod")?;
        let (label, namespace) = rest.split_once('.')?;
        let is_one = !namespace.is_empty() && !namespace.contains('.');
        let address = label.replace('-', ".").parse().map(IpAddr::V4);
        let address = address.or_else(|_| label.replace('-', ":").parse().map(IpAddr::V6));
        address.ok().filter(|_| is_one)
    }

    /// The name of an address; nothing when it is of no service.
    pub(crate) fn name_of(&self, address: IpAddr) -> Option<&str> {
        self.names.get(&address).map(String::as_str)
    }
}

fn dashed(address: IpAddr) -> String {
    address.to_string().replace(['.', ':'], "-")
}

#[cfg(test)]
mod tests {
    use orc_host::cluster::PortName;

    use super::*;
    use crate::model::Protocol;

    fn cluster() -> Cluster {
        let ip = |text: &str| text.parse().unwrap();
        let port = |name: &str, port| PortName {
            name: name.into(),
            protocol: Protocol::Tcp,
            port,
        };
        let host = |name: Option<&str>, address: &str| HostName {
            name: name.map(Into::into),
            address: ip(address),
        };
        let service = |name: &str, addresses: Vec<_>, hosts| ServiceName {
            name: name.into(),
            namespace: "shop".into(),
            target: if addresses.is_empty() {
                NameTarget::Hosts
            } else {
                NameTarget::Addresses(addresses)
            },
            ports: vec![port("http", 80)],
            hosts,
        };
        let alias = |name: &str, other: &str| ServiceName {
            target: NameTarget::Name(other.into()),
            ..service(name, vec![], vec![])
        };
        Cluster::new(&ClusterNames {
            domain: "Cluster.local".into(),
            networks: Default::default(),
            ipv6: None,
            services: vec![
                service("web", vec![ip("10.96.0.7")], vec![host(None, "10.1.0.2")]),
                service(
                    "db",
                    vec![],
                    vec![host(Some("db-0"), "10.1.0.3"), host(None, "10.1.0.4")],
                ),
                service("idle", vec![], vec![]),
                alias("shop", "Web.shop.svc.cluster.local."),
                alias("twice", "shop_shop"),
                alias("away", "example.com"),
                alias("round", "shop_about"),
                alias("about", "shop_round"),
            ],
        })
    }

    fn told(name: &str, kind: RecordType) -> String {
        match cluster().resolve(name, kind, 0) {
            None => "not ours".into(),
            Some(Answer::Addresses(all)) => all
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" "),
            Some(Answer::Services(all)) => {
                let one = |(port, name): &(u16, String)| format!("{port} {name}");
                all.iter().map(one).collect::<Vec<_>>().join(", ")
            }
            Some(Answer::Text(text)) => text,
            Some(other) => format!("{other:?}"),
        }
    }

    #[test]
    fn services_and_hosts_have_names() {
        use RecordType::{A, AAAA, SRV, TXT};
        assert_eq!(told("web.shop.svc.cluster.local", A), "10.96.0.7");
        assert_eq!(told("web.shop.svc.cluster.local", AAAA), "Empty");
        assert_eq!(told("db.shop.svc.cluster.local", A), "10.1.0.3 10.1.0.4");
        assert_eq!(told("db-0.db.shop.svc.cluster.local", A), "10.1.0.3");
        assert_eq!(told("10-1-0-4.db.shop.svc.cluster.local", A), "10.1.0.4");
        assert_eq!(
            told("_http._tcp.web.shop.svc.cluster.local", SRV),
            "80 web.shop.svc.cluster.local"
        );
        assert_eq!(
            told("_http._tcp.db.shop.svc.cluster.local", SRV),
            "80 db-0.db.shop.svc.cluster.local, 80 10-1-0-4.db.shop.svc.cluster.local"
        );
        assert_eq!(told("10-1-0-9.shop.pod.cluster.local", A), "10.1.0.9");
        for name in ["shop_web", "web.shop.svc.cluster.local"] {
            assert_eq!(told(name, A), "10.96.0.7");
            assert_eq!(told(&format!("tasks.{name}"), A), "10.1.0.2");
        }
        assert_eq!(told("tasks.shop_db", A), "10.1.0.3 10.1.0.4");
        assert_eq!(told("tasks.shop_idle", A), "Empty");
        assert_eq!(told("dns-version.cluster.local", TXT), "1.1.0");
        let name = cluster();
        assert_eq!(
            name.name_of("10.1.0.3".parse().unwrap()),
            Some("db-0.db.shop.svc.cluster.local")
        );
    }

    #[test]
    fn names_stand_for_names() {
        let cluster = cluster();
        for (name, meant) in [
            ("shop.shop.svc.cluster.local", "web.shop.svc.cluster.local"),
            ("shop_twice", "web.shop.svc.cluster.local"),
            ("away.shop.svc.cluster.local", "example.com"),
            ("shop_round", "shop_round"),
            ("example.com", "example.com"),
        ] {
            assert_eq!(cluster.meant(name), meant);
        }
        assert_eq!(told("round.shop.svc.cluster.local", RecordType::A), "Empty");
    }

    #[test]
    fn nothing_leaves_the_cluster() {
        use RecordType::A;
        for empty in [
            "idle.shop.svc.cluster.local",
            "shop.svc.cluster.local",
            "svc.cluster.local",
            "cluster.local",
            "_tcp.web.shop.svc.cluster.local",
        ] {
            assert_eq!(told(empty, A), "Empty", "{empty}");
        }
        for none in [
            "nobody.shop.svc.cluster.local",
            "example.com.shop.svc.cluster.local",
            "web.other.svc.cluster.local",
            "x.pod.cluster.local",
        ] {
            assert_eq!(told(none, A), "NoSuchName", "{none}");
        }
        for other in [
            "example.com",
            "notcluster.local",
            "local",
            "web",
            "tasks.web",
            "tasks",
        ] {
            assert_eq!(told(other, A), "not ours", "{other}");
        }
    }
}
