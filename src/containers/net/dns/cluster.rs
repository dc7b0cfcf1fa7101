//! Resolves service names according to the Kubernetes DNS specification, version 1.1.0
//! (<https://github.com/kubernetes/dns/blob/master/docs/specification.md>).
//!
//! Records are derived per query, so endpoint changes are cheap. This module is authoritative for the cluster
//! domain, so search list expansions are never forwarded upstream.
//!
//! Swarm-style names resolve too: service `web` in namespace `shop` is also `shop_web`, which is not a valid
//! Kubernetes name, and `tasks.web` and `tasks.shop_web` resolve to its endpoints.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::RecordType;
use orc_host::network::cluster::{EndpointName, Ipv6Prefix, NameTarget, ServiceName};
use orc_host::network::endpoints::EndpointChanges;

use crate::dns::answer::Answer;

/// The value of the `dns-version` TXT record.
const SCHEMA_VERSION: &str = "1.1.0";
const MAX_ALIAS_DEPTH: usize = 8;

/// The DNS records of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterNames {
    /// The cluster domain, usually `cluster.local`.
    pub domain: String,
    pub services: Vec<ServiceName>,
    /// The services that have IPv6, with the prefix of their addresses.
    pub ipv6: Option<(Ipv6Prefix, Vec<ServiceName>)>,
    /// By overlay network, the names that only its members resolve.
    pub networks: BTreeMap<String, BTreeMap<String, Vec<Ipv4Addr>>>,
}

/// [`ClusterNames`], indexed for queries.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterZone {
    /// With a leading dot.
    domain: String,
    /// The IPv4 services, followed by the IPv6 services from index `first_ipv6`.
    services: Vec<Service>,
    first_ipv6: usize,
    /// Indexes into `services`, by fully qualified name and by Swarm-style name.
    by_name: HashMap<String, Vec<usize>>,
    by_address: BTreeSet<(IpAddr, usize)>,
    aliases: HashMap<String, String>,
    /// Empty non-terminals: names that exist only as the parent of other names.
    non_terminals: HashSet<String>,
    networks: BTreeMap<String, BTreeMap<String, Vec<Ipv4Addr>>>,
    /// Service names without their namespace.
    short_names: HashSet<String>,
}

/// A service in one address family.
#[derive(Debug, Clone)]
struct Service {
    /// Fully qualified.
    name: String,
    prefix: Option<Ipv6Prefix>,
    record: ServiceName,
}

impl Service {
    fn ip(&self, address: Ipv4Addr) -> IpAddr {
        self.prefix
            .map_or(address.into(), |prefix| prefix.embed(address).into())
    }

    /// The addresses that the name resolves to: the cluster IPs, or the endpoints of a headless service.
    fn targets(&self) -> impl Iterator<Item = (IpAddr, Option<&EndpointName>)> {
        let (cluster_ips, hosts): (&[_], &[_]) = match &self.record.target {
            NameTarget::Addresses(cluster_ips) if !cluster_ips.is_empty() => (cluster_ips, &[]),
            NameTarget::Name(_) => (&[], &[]),
            _ => (&[], &self.record.hosts),
        };
        let hosts = hosts.iter().map(|host| (self.ip(host.address), Some(host)));
        cluster_ips
            .iter()
            .map(|address| (self.ip(*address), None))
            .chain(hosts)
    }

    /// The fully qualified name of one of its targets.
    fn target_name(&self, (address, host): (IpAddr, Option<&EndpointName>)) -> String {
        let Some(host) = host else {
            return self.name.clone();
        };
        let label = host.name.clone().unwrap_or_else(|| dashed(address));
        format!("{label}.{}", self.name).to_ascii_lowercase()
    }

    /// The SRV records of its own name, as in CoreDNS: each target with each port, or with 0 if there is none.
    fn srv_records(&self) -> impl Iterator<Item = (u16, String)> {
        let ports = self
            .record
            .ports
            .iter()
            .map(|port| port.port)
            .chain(self.record.ports.is_empty().then_some(0));
        ports.flat_map(move |port| {
            self.targets()
                .map(move |target| (port, self.target_name(target)))
        })
    }

    /// The names of its SRV records, with their ports.
    fn ports(&self) -> impl Iterator<Item = (String, u16)> {
        self.record
            .ports
            .iter()
            .filter(|port| !port.name.is_empty())
            .map(|port| {
                let name = format!("_{}._{}.{}", port.name, port.protocol, self.name);
                (name.to_ascii_lowercase(), port.port)
            })
    }
}

impl ClusterZone {
    pub(crate) fn new(names: &ClusterNames) -> Self {
        let domain = names.domain.to_ascii_lowercase();
        let mut cluster = Self {
            domain: format!(".{domain}"),
            first_ipv6: names.services.len(),
            non_terminals: HashSet::from([domain]),
            networks: names.networks.clone(),
            ..Self::default()
        };
        for service in &names.services {
            cluster.add(service, None);
        }
        if let Some((prefix, services)) = &names.ipv6 {
            for service in services {
                cluster.add(service, Some(*prefix));
            }
        }
        cluster
    }

    fn add(&mut self, record: &ServiceName, prefix: Option<Ipv6Prefix>) {
        let ServiceName {
            name, namespace, ..
        } = record;
        let service = Service {
            name: format!("{name}.{namespace}.svc{}", self.domain).to_ascii_lowercase(),
            prefix,
            record: record.clone(),
        };
        let index = self.services.len();
        self.short_names.insert(name.to_ascii_lowercase());
        self.add_non_terminals(&service.name);
        let names = [
            service.name.clone(),
            format!("{namespace}_{name}").to_ascii_lowercase(),
        ];
        if let NameTarget::Name(other) = &record.target {
            let other = other.trim_end_matches('.').to_ascii_lowercase();
            self.aliases.extend(names.map(|name| (name, other.clone())));
        } else {
            for name in names {
                self.by_name.entry(name).or_default().push(index);
            }
            service
                .ports()
                .for_each(|(name, _)| self.add_non_terminals(&name));
        }
        self.by_address
            .extend(service.targets().map(|(address, _)| (address, index)));
        self.services.push(service);
    }

    pub(crate) fn apply(&mut self, changes: &EndpointChanges) {
        for (family, first) in changes.families.iter().zip([0, self.first_ipv6]) {
            for (index, hosts) in &family.names {
                let index = first + index;
                let service = &mut self.services[index];
                for (address, _) in service.targets() {
                    self.by_address.remove(&(address, index));
                }
                service.record.hosts.clone_from(hosts);
                self.by_address
                    .extend(service.targets().map(|(address, _)| (address, index)));
            }
        }
        for change in &changes.segments {
            change.apply_to_names(self.networks.entry(change.network.clone()).or_default());
        }
    }

    fn add_non_terminals(&mut self, name: &str) {
        let mut rest = name;
        while let Some((_, parent)) = rest.split_once('.') {
            if !self.non_terminals.insert(parent.to_owned()) || !parent.ends_with(&self.domain) {
                return;
            }
            rest = parent;
        }
    }

    /// Follows a chain of `ExternalName` aliases. Returns `name` itself if it is not an alias or the chain
    /// loops.
    pub(crate) fn resolve_alias<'n>(&'n self, name: &'n str) -> &'n str {
        let mut target = name;
        for _ in 0..MAX_ALIAS_DEPTH {
            match self.aliases.get(target) {
                Some(other) => target = other,
                None => return target,
            }
        }
        name
    }

    /// `None` if the name is neither in the cluster domain nor a Swarm-style name.
    pub(crate) fn resolve(&self, name: &str, kind: RecordType, rotation: usize) -> Option<Answer> {
        if let Some(answer) = self.resolve_service(name, kind, rotation) {
            return Some(answer);
        }
        if !name.ends_with(&self.domain) && name != &self.domain[1..] {
            return None;
        }
        let version = name.strip_suffix(&self.domain) == Some("dns-version");
        Some(match (version, self.non_terminals.contains(name)) {
            (true, _) if matches!(kind, RecordType::TXT | RecordType::ANY) => {
                Answer::Txt(SCHEMA_VERSION.to_owned())
            }
            (false, false) if self.aliases.contains_key(name) => Answer::NoData,
            (false, false) => match self.pod_address(name) {
                Some(address) => Answer::from_addresses(&[address], kind, rotation),
                None => Answer::NxDomain,
            },
            _ => Answer::NoData,
        })
    }

    /// The addresses of a name on an overlay network. The name may end in the cluster's domain, the last entry
    /// of a task's search list, because some `nslookup`s never try a short name as it is. They print the answers
    /// for all entries, so this excludes the names of services, which the first entry finds.
    pub(crate) fn resolve_on_network(&self, network: &str, name: &str) -> Option<Vec<IpAddr>> {
        let is_service = |short: &str| {
            self.short_names
                .contains(short.trim_start_matches("tasks."))
        };
        let short = name.strip_suffix(&self.domain);
        let name = short.filter(|short| !is_service(short)).unwrap_or(name);
        let names = self.networks.get(network)?;
        let addresses = names
            .get(name)
            .or_else(|| names.get(unqualified(name, network)?))?;
        Some(addresses.iter().copied().map(IpAddr::V4).collect())
    }

    /// The name of an address on an overlay network, such as `shop-db-1.shop_default`.
    pub(crate) fn name_on_network(&self, network: &str, address: IpAddr) -> Option<String> {
        let mut names = self.networks.get(network)?.iter();
        let found = names.find(|(name, addresses)| {
            addresses.iter().any(|candidate| *candidate == address)
                && unqualified(name, network).is_some()
        });
        found.map(|(name, _)| name.clone())
    }

    fn find(&self, name: &str) -> Option<impl Iterator<Item = &Service>> {
        Some(
            self.by_name
                .get(name)?
                .iter()
                .map(|index| &self.services[*index]),
        )
    }

    fn resolve_service(&self, name: &str, kind: RecordType, rotation: usize) -> Option<Answer> {
        if kind == RecordType::SRV
            && let Some(services) = self.find(name)
        {
            let records = BTreeSet::from_iter(services.flat_map(Service::srv_records));
            return Some(if records.is_empty() {
                Answer::NoData
            } else {
                Answer::Srv(Vec::from_iter(records))
            });
        }
        if let Some(addresses) = self.addresses(name) {
            return Some(Answer::from_addresses(&addresses, kind, rotation));
        }
        let ports = self.srv_targets(name)?;
        Some(match kind {
            RecordType::SRV | RecordType::ANY if !ports.is_empty() => Answer::Srv(ports),
            _ => Answer::NoData,
        })
    }

    /// The addresses of a service, of one of its endpoints, or of its `tasks.` name.
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        if let Some(services) = self.find(name) {
            return Some(
                services
                    .flat_map(Service::targets)
                    .map(|(address, _)| address)
                    .collect(),
            );
        }
        let (label, parent) = name.split_once('.')?;
        let mut found = Vec::new();
        for service in self.find(parent)? {
            let hosts = service
                .targets()
                .filter(|target| service.target_name(*target) == name);
            found.extend(hosts.map(|(address, _)| address));
        }
        if !found.is_empty() {
            return Some(found);
        }
        let services = self.find(parent).filter(|_| label == "tasks")?;
        Some(
            services
                .flat_map(|service| {
                    service
                        .record
                        .hosts
                        .iter()
                        .map(|host| service.ip(host.address))
                })
                .collect(),
        )
    }

    /// The deduplicated targets of an SRV name.
    fn srv_targets(&self, name: &str) -> Option<Vec<(u16, String)>> {
        let (mut found, mut seen) = (None::<Vec<_>>, HashSet::new());
        for service in self.find(name.splitn(3, '.').nth(2)?)? {
            for (_, port) in service.ports().filter(|(candidate, _)| candidate == name) {
                let targets = service
                    .targets()
                    .map(|target| (port, service.target_name(target)));
                found
                    .get_or_insert_default()
                    .extend(targets.filter(|target| seen.insert(target.clone())));
            }
        }
        found
    }

    /// `10-1-0-2.<namespace>.pod.<domain>` resolves to 10.1.0.2, whether or not a pod has that address.
    fn pod_address(&self, name: &str) -> Option<IpAddr> {
        let rest = name.strip_suffix(&self.domain)?.strip_suffix(".pod")?;
        let (label, namespace) = rest.split_once('.')?;
        let is_single_label = !namespace.is_empty() && !namespace.contains('.');
        let address = label.replace('-', ".").parse().map(IpAddr::V4);
        let address = address.or_else(|_| label.replace('-', ":").parse().map(IpAddr::V6));
        address.ok().filter(|_| is_single_label)
    }

    /// Reverse lookup. `None` if the address belongs to no service.
    pub(crate) fn reverse_lookup(&self, address: IpAddr) -> Option<String> {
        let (_, index) = self
            .by_address
            .range((address, 0)..=(address, usize::MAX))
            .next()?;
        let service = &self.services[*index];
        let target = service
            .targets()
            .find(|(candidate, _)| *candidate == address)?;
        Some(service.target_name(target))
    }
}

/// `db` for `db.shop_default` on the network `shop_default`.
pub(crate) fn unqualified<'n>(name: &'n str, network: &str) -> Option<&'n str> {
    name.strip_suffix(&network.to_ascii_lowercase())?
        .strip_suffix('.')
}

fn dashed(address: IpAddr) -> String {
    address.to_string().replace(['.', ':'], "-")
}

#[cfg(test)]
mod tests {
    use orc_host::network::cluster::PortName;

    use super::*;
    use crate::model::Protocol;

    fn cluster() -> ClusterZone {
        let ip = |text: &str| text.parse().unwrap();
        let port = |name: &str, port| PortName {
            name: name.into(),
            protocol: Protocol::Tcp,
            port,
        };
        let host = |name: Option<&str>, address: &str| EndpointName {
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
        ClusterZone::new(&ClusterNames {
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

    fn lookup(name: &str, kind: RecordType) -> String {
        match cluster().resolve(name, kind, 0) {
            None => "not ours".into(),
            Some(Answer::Addresses(all)) => all
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" "),
            Some(Answer::Srv(all)) => {
                let format_target = |(port, name): &(u16, String)| format!("{port} {name}");
                all.iter().map(format_target).collect::<Vec<_>>().join(", ")
            }
            Some(Answer::Txt(text)) => text,
            Some(other) => format!("{other:?}"),
        }
    }

    #[test]
    fn resolves_services_and_endpoints() {
        use RecordType::{A, AAAA, SRV, TXT};
        assert_eq!(lookup("web.shop.svc.cluster.local", A), "10.96.0.7");
        assert_eq!(lookup("web.shop.svc.cluster.local", AAAA), "NoData");
        assert_eq!(lookup("db.shop.svc.cluster.local", A), "10.1.0.3 10.1.0.4");
        assert_eq!(lookup("db-0.db.shop.svc.cluster.local", A), "10.1.0.3");
        assert_eq!(lookup("10-1-0-4.db.shop.svc.cluster.local", A), "10.1.0.4");
        assert_eq!(
            lookup("_http._tcp.web.shop.svc.cluster.local", SRV),
            "80 web.shop.svc.cluster.local"
        );
        assert_eq!(
            lookup("_http._tcp.db.shop.svc.cluster.local", SRV),
            "80 db-0.db.shop.svc.cluster.local, 80 10-1-0-4.db.shop.svc.cluster.local"
        );
        assert_eq!(lookup("10-1-0-9.shop.pod.cluster.local", A), "10.1.0.9");
        for name in ["shop_web", "web.shop.svc.cluster.local"] {
            assert_eq!(lookup(name, A), "10.96.0.7");
            assert_eq!(lookup(&format!("tasks.{name}"), A), "10.1.0.2");
        }
        assert_eq!(lookup("tasks.shop_db", A), "10.1.0.3 10.1.0.4");
        assert_eq!(lookup("tasks.shop_idle", A), "NoData");
        assert_eq!(lookup("dns-version.cluster.local", TXT), "1.1.0");
        let name = cluster();
        assert_eq!(
            name.reverse_lookup("10.1.0.3".parse().unwrap()),
            Some("db-0.db.shop.svc.cluster.local".into())
        );
    }

    #[test]
    fn endpoint_changes_replace_records() {
        let (mut cluster, mut changes) = (cluster(), EndpointChanges::default());
        let (address, name) = (Ipv4Addr::new(10, 1, 0, 9), Some("db-1".into()));
        changes.families[0]
            .names
            .insert(1, vec![EndpointName { address, name }]);
        cluster.apply(&changes);
        let full = "db-1.db.shop.svc.cluster.local";
        let resolve = |name| cluster.resolve(name, RecordType::A, 0).unwrap();
        for name in [full, "db.shop.svc.cluster.local", "tasks.shop_db"] {
            assert_eq!(resolve(name), Answer::Addresses(vec![address.into()]));
        }
        assert_eq!(resolve("db-0.db.shop.svc.cluster.local"), Answer::NxDomain);
        assert_eq!(cluster.reverse_lookup(address.into()).unwrap(), full);
        assert_eq!(cluster.reverse_lookup([10, 1, 0, 3].into()), None);
    }

    #[test]
    fn external_name_aliases_are_followed() {
        let cluster = cluster();
        for (name, target) in [
            ("shop.shop.svc.cluster.local", "web.shop.svc.cluster.local"),
            ("shop_twice", "web.shop.svc.cluster.local"),
            ("away.shop.svc.cluster.local", "example.com"),
            ("shop_round", "shop_round"),
            ("example.com", "example.com"),
        ] {
            assert_eq!(cluster.resolve_alias(name), target);
        }
        assert_eq!(
            lookup("round.shop.svc.cluster.local", RecordType::A),
            "NoData"
        );
    }

    #[test]
    fn is_authoritative_for_the_cluster_domain() {
        use RecordType::A;
        for empty in [
            "idle.shop.svc.cluster.local",
            "shop.svc.cluster.local",
            "svc.cluster.local",
            "cluster.local",
            "_tcp.web.shop.svc.cluster.local",
        ] {
            assert_eq!(lookup(empty, A), "NoData", "{empty}");
        }
        for missing in [
            "nobody.shop.svc.cluster.local",
            "example.com.shop.svc.cluster.local",
            "web.other.svc.cluster.local",
            "x.pod.cluster.local",
        ] {
            assert_eq!(lookup(missing, A), "NxDomain", "{missing}");
        }
        for other in [
            "example.com",
            "notcluster.local",
            "local",
            "web",
            "tasks.web",
            "tasks",
        ] {
            assert_eq!(lookup(other, A), "not ours", "{other}");
        }
    }
}
