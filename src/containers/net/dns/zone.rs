//! Resolves container names, scoped to the networks of the client.
//!
//! A container can resolve the containers that it shares a network with, by name, short ID and network alias.
//! The first of its networks that has the name answers. Link aliases are private to the linking container and
//! take precedence over all other names. All other names are forwarded upstream, but a container that
//! is only on internal networks gets no forwarding at all.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hickory_proto::op::Query;
use hickory_proto::rr::{DNSClass, Name, RecordType};
use orc_base::Id;
use orc_base::subnet::{Subnet, Subnet6};
use orc_host::ingress::replacement::final_name;
use orc_host::network::cluster::POD_NETWORK;

use crate::cluster::segments::Segment;
use crate::dns::answer::{Answer, Upstream};
use crate::dns::cluster::{ClusterZone, unqualified};
use crate::model::{Endpoint, Network, Sandbox};

/// The names that Docker Desktop has for the host.
pub const HOST_NAMES: [&str; 2] = ["host.docker.internal", "gateway.docker.internal"];

/// Returns the addresses of one of the host's names for a container. The last argument is the address of the bridge
/// through which it reaches the host, if it may.
pub struct HostLookup(pub Box<HostLookupFn>);

type HostLookupFn = dyn Fn(&Id, &str, Option<Ipv4Addr>) -> Vec<IpAddr> + Send + Sync;

impl std::fmt::Debug for HostLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HostLookup")
    }
}

/// The DNS records of all networks of a daemon.
#[derive(Debug, Default)]
pub(crate) struct Zone {
    clients: HashMap<IpAddr, Arc<Client>>,
    containers: HashMap<Id, Arc<Client>>,
    networks: Vec<NetworkRecords>,
    /// By network ID, the index in `networks`.
    index_of: HashMap<Id, usize>,
    cluster: Option<Arc<ClusterZone>>,
    segments: Arc<[Segment]>,
    /// The containers that are being stopped, by address.
    stopping: HashMap<IpAddr, Id>,
    /// The addresses of replacements, which get their name once they are ready and their predecessor is gone.
    pending: BTreeSet<IpAddr>,
    /// The addresses that no name resolves to: see [`crate::intercept`].
    hidden: BTreeSet<IpAddr>,
    host_lookup: Option<HostLookup>,
}

/// Identifies the sender of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Source<'a> {
    /// The container in whose namespace it arrived.
    Container(&'a Id),
    /// The source address of a query to a gateway.
    Address(IpAddr),
}

/// The view of one container, or of the host at a bridge's address.
#[derive(Debug)]
struct Client {
    /// `None` for the host.
    container: Option<Id>,
    /// The indexes of its networks, in priority order.
    networks: Vec<usize>,
    /// Used to find the overlay networks that it is on.
    addresses: Vec<IpAddr>,
    /// Maps each lowercase link alias to the network index and name of its targets.
    links: HashMap<String, Vec<(usize, String)>>,
    upstream: Upstream,
}

#[derive(Debug)]
struct NetworkRecords {
    /// A dot and the lowercase network name: `web.front` is `web` on `front`.
    suffix: String,
    subnet: Subnet,
    subnet6: Option<Subnet6>,
    /// Whether other hosts share the subnets, as on a macvlan network.
    shared: bool,
    /// The bridge's address, unless the network's containers must not reach the host.
    host: Option<Ipv4Addr>,
    forward: HashMap<String, Vec<IpAddr>>,
    reverse: HashMap<IpAddr, String>,
    /// Maps full container IDs to short IDs, because a link may use the full ID.
    ids: HashMap<String, String>,
}

impl Zone {
    pub(crate) fn new(
        networks: &BTreeMap<Id, Network>,
        sandboxes: &BTreeMap<Id, Sandbox>,
        cluster: Option<Arc<ClusterZone>>,
    ) -> Self {
        let mut zone = Self {
            cluster,
            ..Self::default()
        };
        for network in networks.values() {
            zone.index_of
                .insert(network.id.clone(), zone.networks.len());
            let host = Client {
                container: None,
                networks: vec![zone.networks.len()],
                addresses: Vec::new(),
                links: HashMap::new(),
                // Host-network pods send all their queries here.
                upstream: if *network.name == *POD_NETWORK {
                    Upstream::Host
                } else {
                    Upstream::None
                },
            };
            zone.clients.insert(network.gateway.into(), Arc::new(host));
            zone.networks.push(NetworkRecords::new(network));
        }
        for sandbox in sandboxes.values() {
            zone.add(sandbox);
        }
        zone
    }

    /// Adds the membership of the cluster's overlay networks.
    pub(crate) fn with_segments(self, segments: Arc<[Segment]>) -> Self {
        Self { segments, ..self }
    }

    /// Takes the records of `new`, and remembers which of its containers are being stopped.
    pub(crate) fn replace(&mut self, new: Self) {
        let mut stopping = std::mem::take(&mut self.stopping);
        stopping.retain(|_, id| new.containers.contains_key(id));
        let hidden = std::mem::take(&mut self.hidden);
        *self = Self {
            stopping,
            hidden,
            host_lookup: self.host_lookup.take(),
            ..new
        };
    }

    pub(crate) fn set_host_lookup(&mut self, lookup: HostLookup) {
        self.host_lookup = Some(lookup);
    }

    pub(crate) fn hide(&mut self, addresses: BTreeSet<IpAddr>) {
        self.hidden = addresses;
    }

    /// Leaves a container out of the names that it shares with others, until it is removed.
    pub(crate) fn mark_stopping(&mut self, sandbox: &Sandbox) {
        self.stopping
            .extend(addresses_of(sandbox).map(|address| (address, sandbox.container.clone())));
    }

    /// The addresses of settled containers, or else of replacements, or else of those that are being stopped.
    fn prefer_staying(&self, addresses: &[IpAddr]) -> Vec<IpAddr> {
        let rank = |address: &IpAddr| {
            (
                self.stopping.contains_key(address),
                self.pending.contains(address),
            )
        };
        let best = addresses.iter().map(rank).min();
        addresses
            .iter()
            .copied()
            .filter(|address| Some(rank(address)) == best)
            .collect()
    }

    pub(crate) fn set_cluster(
        &mut self,
        cluster: Option<Arc<ClusterZone>>,
        segments: Arc<[Segment]>,
    ) {
        (self.cluster, self.segments) = (cluster, segments);
    }

    pub(crate) fn add(&mut self, sandbox: &Sandbox) {
        let index_of = &self.index_of;
        let client = Arc::new(Client {
            container: Some(sandbox.container.clone()),
            networks: sandbox
                .endpoints
                .iter()
                .filter_map(|endpoint| index_of.get(&endpoint.network).copied())
                .collect(),
            addresses: sandbox
                .endpoints
                .iter()
                .map(|endpoint| endpoint.address.into())
                .collect(),
            links: links(sandbox, index_of),
            upstream: match (sandbox.primary(), sandbox.dns.is_empty()) {
                (None, _) => Upstream::None,
                (Some(_), true) => Upstream::Host,
                (Some(_), false) => Upstream::Servers(sandbox.dns.as_slice().into()),
            },
        });
        self.containers
            .insert(sandbox.container.clone(), Arc::clone(&client));
        if final_name(&sandbox.name) != &*sandbox.name {
            self.pending.extend(addresses_of(sandbox));
        }
        for endpoint in &sandbox.endpoints {
            let Some(&index) = index_of.get(&endpoint.network) else {
                continue;
            };
            self.clients
                .insert(endpoint.address.into(), Arc::clone(&client));
            let names = dns_names(sandbox, endpoint);
            let network = &mut self.networks[index];
            network.add(endpoint.address.into(), &names);
            if let Some(ipv6) = endpoint.ipv6 {
                network.add(ipv6.address.into(), &names);
            }
            let id = sandbox.container.to_string();
            network.ids.insert(id, sandbox.container.short().to_owned());
        }
    }

    /// Undoes [`Zone::add`].
    pub(crate) fn remove(&mut self, sandbox: &Sandbox) {
        self.containers.remove(&sandbox.container);
        self.stopping.retain(|_, id| *id != sandbox.container);
        addresses_of(sandbox).for_each(|address| _ = self.pending.remove(&address));
        for endpoint in &sandbox.endpoints {
            let Some(&index) = self.index_of.get(&endpoint.network) else {
                continue;
            };
            self.clients.remove(&endpoint.address.into());
            let (network, names) = (&mut self.networks[index], dns_names(sandbox, endpoint));
            network.remove(endpoint.address.into(), &names);
            if let Some(ipv6) = endpoint.ipv6 {
                network.remove(ipv6.address.into(), &names);
            }
            network.ids.remove(sandbox.container.as_str());
        }
    }

    /// Answers `query` for the client at `source`. `rotation` is a counter that rotates the addresses of a
    /// name with several containers.
    pub(crate) fn resolve(&self, source: Source<'_>, query: &Query, rotation: usize) -> Answer {
        let client = match source {
            Source::Container(id) => self.containers.get(id),
            Source::Address(address) => self.clients.get(&address),
        };
        let Some(client) = client else {
            return Answer::Refused;
        };
        let kind = query.query_type();
        let Some(name) = &lookup_key(query) else {
            return client.forward_or_refuse();
        };
        if name.ends_with(".arpa")
            && let Some(address) = reverse_address(query.name())
        {
            return self.reverse(client, address, kind);
        }
        // A client that is only on internal networks cannot resolve cluster names either.
        let cluster = self.cluster.as_ref().filter(|_| client.has_upstream());
        let queried_name = name;
        let name = cluster.map_or(&**name, |cluster| cluster.resolve_alias(name));
        if let Some(addresses) = self.resolve_own_service(client, name) {
            return Answer::from_addresses(&addresses, kind, 0);
        }
        let found = self.resolve_link(client, name).or_else(|| {
            let mut networks = client.networks.iter();
            networks.find_map(|index| {
                // All overlay networks share the pod bridge, so its records would leak names between them.
                let found = self.networks[*index].find(name);
                found.filter(|addresses| self.segments_of(addresses).next().is_none())
            })
        });
        let service = || {
            let cluster = cluster?;
            let mut links = client.links.get(name).into_iter().flatten();
            let found = links.find_map(|(_, peer)| self.resolve_on_overlays(client, peer));
            let found = found.or_else(|| self.resolve_on_overlays(client, name));
            let found = found.map(|addresses| Answer::from_addresses(&addresses, kind, rotation));
            found.or_else(|| cluster.resolve(name, kind, rotation))
        };
        match found {
            _ if name != queried_name && kind == RecordType::CNAME => {
                Answer::Cname(name.to_owned())
            }
            None if let Some(answer) = service() => answer,
            Some(addresses) => {
                let mut addresses = self.prefer_staying(addresses);
                addresses.retain(|address| !self.hidden.contains(address));
                Answer::from_addresses(&addresses, kind, rotation)
            }
            None if let Some(answer) = self.resolve_host(client, name, kind) => answer,
            None if is_short_name(query) && !client.has_upstream() => Answer::NxDomain,
            None if name == queried_name => client.forward_or_refuse(),
            None if !is_host_query(kind) => Answer::NoData,
            None => Answer::ForwardAlias(name.to_owned(), client.upstream.clone()),
        }
    }

    /// `None` if `name` is not one of the host's.
    fn resolve_host(&self, client: &Client, name: &str, kind: RecordType) -> Option<Answer> {
        let container = (client.container.as_ref()).filter(|_| HOST_NAMES.contains(&name))?;
        let mut overlays = self.segments_of(&client.addresses).peekable();
        let is_confined = overlays.peek().is_some() && overlays.all(|overlay| overlay.internal);
        let mut networks = client.networks.iter().filter(|_| !is_confined);
        let bridge = networks.find_map(|index| self.networks[*index].host);
        Some(
            match &self.host_lookup.as_ref()?.0(container, name, bridge)[..] {
                [] => Answer::NxDomain,
                addresses => Answer::from_addresses(addresses, kind, 0),
            },
        )
    }

    fn resolve_on_overlays(&self, client: &Client, name: &str) -> Option<Vec<IpAddr>> {
        let cluster = self.cluster.as_ref()?;
        self.segments_of(&client.addresses)
            .find_map(|segment| cluster.resolve_on_network(&segment.name, name))
    }

    /// A Compose task links its service's names to itself. Instead of the virtual IP, it gets its own
    /// address, to which it can bind, followed by those of the other replicas.
    fn resolve_own_service(&self, client: &Client, name: &str) -> Option<Vec<IpAddr>> {
        let short = |segment: &Segment| unqualified(name, &segment.name).unwrap_or(name);
        let mut names = self.segments_of(&client.addresses).map(short);
        let (name, linked) =
            names.find_map(|name| Some((name, self.resolve_link(client, name)?)))?;
        let own = *linked
            .first()
            .filter(|address| client.addresses.contains(address))?;
        let replicas = self.resolve_on_overlays(client, &format!("tasks.{name}"));
        let others = replicas.into_iter().flatten().filter(|other| *other != own);
        Some(std::iter::once(own).chain(others).collect())
    }

    /// The overlay networks that have one of these addresses.
    fn segments_of<'a>(&'a self, addresses: &'a [IpAddr]) -> impl Iterator<Item = &'a Segment> {
        self.segments.iter().filter(move |segment| {
            let is_member = |address: &IpAddr| matches!(address, IpAddr::V4(address) if segment.pods.contains(address));
            addresses.iter().any(is_member)
        })
    }

    /// Resolves one of the client's link aliases. Links to missing containers are ignored.
    fn resolve_link(&self, client: &Client, name: &str) -> Option<&[IpAddr]> {
        let mut links = client.links.get(name)?.iter();
        links.find_map(|(index, peer)| {
            let network = &self.networks[*index];
            let peer = network.ids.get(peer).unwrap_or(peer);
            network.find(peer)
        })
    }

    fn reverse(&self, client: &Client, address: IpAddr, kind: RecordType) -> Answer {
        let service = match &self.cluster {
            Some(cluster) if client.has_upstream() => self
                .segments_of(&client.addresses)
                .find_map(|segment| cluster.name_on_network(&segment.name, address))
                .or_else(|| cluster.reverse_lookup(address)),
            _ => None,
        };
        let is_ours = self.networks.iter().any(|names| names.contains(address));
        if service.is_none() && !is_ours {
            return client.forward_or_refuse();
        }
        let found = client
            .networks
            .iter()
            .find_map(|index| self.networks[*index].reverse.get(&address));
        match service.as_deref().or(found.map(String::as_str)) {
            Some(name) if matches!(kind, RecordType::PTR | RecordType::ANY) => {
                Answer::Ptr(name.to_owned())
            }
            Some(_) => Answer::NoData,
            None => Answer::NxDomain,
        }
    }
}

fn dns_names<'a>(sandbox: &'a Sandbox, endpoint: &'a Endpoint) -> Vec<&'a str> {
    let mut names = vec![sandbox.name.as_str(), sandbox.container.short()];
    names.extend(endpoint.names.iter().map(String::as_str));
    names
}

fn links(
    sandbox: &Sandbox,
    index_of: &HashMap<Id, usize>,
) -> HashMap<String, Vec<(usize, String)>> {
    let mut links: HashMap<String, Vec<(usize, String)>> = HashMap::new();
    for endpoint in &sandbox.endpoints {
        let Some(&index) = index_of.get(&endpoint.network) else {
            continue;
        };
        for link in &endpoint.links {
            links
                .entry(normalize(&link.alias))
                .or_default()
                .push((index, normalize(&link.peer)));
        }
    }
    links
}

/// The queried name in lower case; `None` for a class or a label that no local name can have.
fn lookup_key(query: &Query) -> Option<String> {
    let mut key = String::with_capacity(query.name().len());
    for label in query.name() {
        if !label
            .iter()
            .all(|byte| byte.is_ascii_graphic() && *byte != b'.')
        {
            return None;
        }
        key.extend(
            label
                .iter()
                .map(|byte| char::from(byte.to_ascii_lowercase())),
        );
        key.push('.');
    }
    key.pop();
    matches!(query.query_class(), DNSClass::IN | DNSClass::ANY).then_some(key)
}

/// The address of a complete `in-addr.arpa` or `ip6.arpa` name.
fn reverse_address(name: &Name) -> Option<IpAddr> {
    let subnet = name.parse_arpa_name().ok()?;
    (subnet.prefix_len() == subnet.max_prefix_len()).then(|| subnet.addr())
}

fn normalize(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether this is an address query, unlike for example a validating resolver's query for the keys of a
/// top-level domain.
fn is_host_query(kind: RecordType) -> bool {
    matches!(kind, RecordType::A | RecordType::AAAA | RecordType::ANY)
}

/// Whether it asks for the address of a name without a dot. That is a container that does not run, unless an
/// upstream server knows it.
pub(crate) fn is_short_name(query: &Query) -> bool {
    is_host_query(query.query_type()) && query.name().num_labels() == 1
}

impl Client {
    fn has_upstream(&self) -> bool {
        self.upstream != Upstream::None
    }

    fn forward_or_refuse(&self) -> Answer {
        match &self.upstream {
            Upstream::None => Answer::Refused,
            upstream => Answer::Forward(upstream.clone()),
        }
    }
}

impl NetworkRecords {
    fn new(network: &Network) -> Self {
        Self {
            suffix: format!(".{}", network.name.to_ascii_lowercase()),
            subnet: network.subnet,
            subnet6: network.ipv6.map(|plan| plan.subnet),
            shared: network.underlay.is_some(),
            host: (!network.internal && !network.sealed && network.underlay.is_none())
                .then_some(network.gateway),
            forward: HashMap::new(),
            reverse: HashMap::new(),
            ids: HashMap::new(),
        }
    }

    fn contains(&self, address: IpAddr) -> bool {
        if self.shared {
            return self.reverse.contains_key(&address);
        }
        match address {
            IpAddr::V4(address) => self.subnet.contains(address),
            IpAddr::V6(address) => self.subnet6.is_some_and(|subnet| subnet.contains(address)),
        }
    }

    /// The first name is used for reverse lookups.
    fn add(&mut self, address: IpAddr, names: &[&str]) {
        for name in names {
            let name = normalize(name);
            let pointer = format!("{name}{}", self.suffix);
            self.reverse.entry(address).or_insert(pointer);
            let addresses = self.forward.entry(name).or_default();
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }

    fn remove(&mut self, address: IpAddr, names: &[&str]) {
        self.reverse.remove(&address);
        for name in names {
            if let Entry::Occupied(mut addresses) = self.forward.entry(normalize(name)) {
                addresses.get_mut().retain(|other| *other != address);
                if addresses.get().is_empty() {
                    addresses.remove();
                }
            }
        }
    }

    fn find(&self, name: &str) -> Option<&[IpAddr]> {
        let exact = self.forward.get(name);
        exact
            .or_else(|| self.forward.get(name.strip_suffix(&self.suffix)?))
            .map(Vec::as_slice)
    }
}

fn addresses_of(sandbox: &Sandbox) -> impl Iterator<Item = IpAddr> {
    sandbox.endpoints.iter().flat_map(|endpoint| {
        std::iter::once(endpoint.address.into())
            .chain(endpoint.ipv6.map(|ipv6| ipv6.address.into()))
    })
}

#[cfg(test)]
mod tests;
