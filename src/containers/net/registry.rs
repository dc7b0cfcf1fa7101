//! The in-memory records of networks and sandboxes, and the validation and planning of new ones.
//!
//! Planning produces complete records and changes nothing in the kernel. A plan is valid only until the next
//! change, which the single thread of [`crate::runner`] guarantees.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::error::excerpt;
use orc_base::subnet::{Address, Subnet, Subnet6};
use orc_base::{Error, Id, Name, Result};
use orc_host::network::cluster::Ipv6Prefix;

use crate::addressing::address::Mac;
use crate::addressing::ipam::{self, UsedAddresses, UsedBy, UsedRange};
use crate::addressing::pools::Pool;
use crate::driver::bridge;
use crate::model::{
    AttachRequest, DEFAULT_MTU, Endpoint, EndpointSpec, IpamConfig, Ipv6Endpoint, Ipv6Spec,
    Network, NetworkSpec, PublishedPort, Sandbox, check_mtu,
};
use crate::underlay::{Mode, Underlay};

/// RFC 8200, 5.
const MIN_IPV6_MTU: u32 = 1280;
/// Per network.
const MAX_RESERVED_ADDRESSES: usize = 1024;
/// Per endpoint.
const MAX_LINK_LOCAL_ADDRESSES: usize = 16;
/// `fe80::/10`.
const LINK_LOCAL6: Subnet6 = Subnet6::literal6(0xfe80, 10);
/// Per endpoint.
const MAX_DNS_NAMES: usize = 256;
const MAX_DNS_NAME_LEN: usize = 253;
/// Per container.
const MAX_ENDPOINTS: usize = 64;

/// The address ranges that the host uses outside orc's networks.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostRanges {
    pub(crate) ipv4: Vec<UsedRange>,
    pub(crate) ipv6: Vec<UsedRange<Ipv6Addr>>,
}

/// All networks and sandboxes of a daemon.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry {
    /// The last address given to a pod. Pod addresses are allocated round-robin, because a new pod that
    /// reused an address immediately would have the old pod's access until every node learned of the change.
    pub(crate) last_pod_address: Option<Ipv4Addr>,
    pub(crate) networks: BTreeMap<Id, Network>,
    pub(crate) sandboxes: BTreeMap<Id, Sandbox>,
}

impl Registry {
    pub(crate) fn network(&self, id: &Id) -> Result<&Network> {
        self.networks
            .get(id)
            .ok_or_else(|| Error::not_found(format!("network {} not found", id.short())))
    }

    pub(crate) fn sandbox(&self, container: &Id) -> Result<&Sandbox> {
        self.sandboxes.get(container).ok_or_else(|| {
            Error::not_found(format!(
                "container {} is not connected to any network",
                container.short()
            ))
        })
    }

    /// Whether `name` is the host interface of a network or the host end of an endpoint.
    pub(crate) fn expects_link(&self, name: &str) -> bool {
        let mut networks = self.networks.values();
        let mut endpoints = self
            .sandboxes
            .values()
            .flat_map(|sandbox| &sandbox.endpoints);
        networks.any(|network| network.host_interface() == name)
            || endpoints.any(|endpoint| endpoint.veth == name)
    }

    /// The bridge networks and their endpoints: all that the firewall rules cover.
    pub(crate) fn bridged(&self) -> Cow<'_, Self> {
        let is_bridge = |network: &Network| network.underlay.is_none();
        if self.networks.values().all(is_bridge) {
            return Cow::Borrowed(self);
        }
        let mut networks = self.networks.clone();
        networks.retain(|_, network| is_bridge(network));
        let sandboxes = self.sandboxes.iter();
        Cow::Owned(Self {
            last_pod_address: self.last_pod_address,
            networks,
            sandboxes: sandboxes
                .map(|(id, sandbox)| (id.clone(), sandbox.bridged()))
                .collect(),
        })
    }

    fn check_underlay(&self, underlay: &Underlay) -> Result<()> {
        let Some(parent) = &underlay.parent else {
            return Ok(());
        };
        bridge::check_interface_name(parent)?;
        let excludes = |network: &&Network| {
            network
                .underlay
                .as_ref()
                .is_some_and(|other| other.conflicts_with(underlay))
        };
        match self.networks.values().find(excludes) {
            None => Ok(()),
            Some(other) => Err(Error::conflict(format!(
                "network `{}` is already using parent interface {parent} in an incompatible mode",
                other.name
            ))),
        }
    }

    /// Validates `spec` and resolves its unset values.
    pub(crate) fn plan_network(
        &self,
        spec: NetworkSpec,
        pools: &[Pool],
        host_ranges: &HostRanges,
    ) -> Result<Network> {
        if self.networks.contains_key(&spec.id) {
            return Err(Error::conflict(format!(
                "network `{}` already exists",
                spec.name
            )));
        }
        if let Some(underlay) = &spec.underlay {
            self.check_underlay(underlay)?;
        }
        let own_subnets = self.used_ranges(|network| Some(network.subnet));
        let taken: Vec<UsedRange> = own_subnets
            .chain(host_ranges.ipv4.iter().cloned())
            .collect();
        let subnet = match spec.subnet {
            Some(subnet) => ipam::check_subnet(subnet, &taken).map(|()| subnet)?,
            None if spec.ip_range.is_some() || spec.gateway.is_some() => {
                return Err(Error::invalid(format!(
                    "network `{}`: an IP range or gateway requires a subnet",
                    spec.name
                )));
            }
            None => ipam::choose_subnet(pools.iter().flat_map(Pool::subnets), &taken)?,
        };
        let mtu = check_mtu(spec.mtu.unwrap_or(DEFAULT_MTU))?;
        let bridge = match &spec.bridge_name {
            None => bridge::bridge_name(&spec.id),
            Some(name) => bridge::check_interface_name(name).map(|()| name.clone())?,
        };
        if spec.ipv6.is_some() && mtu < MIN_IPV6_MTU {
            return Err(Error::invalid(format!(
                "MTU {mtu} is too small for IPv6: the minimum is {MIN_IPV6_MTU}"
            )));
        }
        let mut ipv6 = spec
            .ipv6
            .as_ref()
            .map(|ipv6_spec| self.plan_ipv6(&spec, ipv6_spec, &host_ranges.ipv6))
            .transpose()?;
        let mut ipv4 = ipam::ipam_config(subnet, spec.ip_range, spec.gateway, &spec.reserved)?;
        let underlay = spec.underlay.as_ref();
        let internal = spec.internal || underlay.is_some_and(|underlay| underlay.parent.is_none());
        // No router has the gateway address, so containers may use it.
        if underlay.is_some_and(|underlay| internal || underlay.mode.is_routed()) {
            ipv4.gateway = spec.gateway.unwrap_or(Ipv4Addr::UNSPECIFIED);
            if let Some((plan, requested)) = ipv6.as_mut().zip(spec.ipv6.as_ref()) {
                plan.gateway = requested.gateway.unwrap_or(Ipv6Addr::UNSPECIFIED);
            }
        }
        check_reserved(&spec.reserved, &ipv4, ipv6.as_ref())?;
        Ok(Network {
            gateway: ipv4.gateway,
            id: spec.id,
            name: spec.name,
            internal,
            subnet,
            ip_range: spec.ip_range,
            mtu,
            bridge,
            underlay: spec.underlay,
            sealed: spec.sealed,
            masquerade: spec.masquerade,
            ipv6,
            reserved: spec.reserved,
            isolated: spec.isolated,
            host_ip: spec.host_ip,
        })
    }

    fn plan_ipv6(
        &self,
        spec: &NetworkSpec,
        ipv6_spec: &Ipv6Spec,
        host_ranges: &[UsedRange<Ipv6Addr>],
    ) -> Result<IpamConfig<Ipv6Addr>> {
        let subnet = match ipv6_spec.subnet {
            Some(subnet) => subnet,
            None if ipv6_spec.ip_range.is_some() || ipv6_spec.gateway.is_some() => {
                return Err(Error::invalid(format!(
                    "network `{}`: an IPv6 range or gateway requires an IPv6 subnet",
                    spec.name
                )));
            }
            None => ipam::unique_local_subnet(&spec.id),
        };
        let own_subnets = self.used_ranges(|network| Some(network.ipv6?.subnet));
        let taken: Vec<_> = own_subnets.chain(host_ranges.iter().cloned()).collect();
        ipam::check_subnet6(subnet, &taken)?;
        ipam::ipam_config(
            subnet,
            ipv6_spec.ip_range,
            ipv6_spec.gateway,
            &spec.reserved,
        )
    }

    fn used_ranges<A: Address>(
        &self,
        subnet: impl Fn(&Network) -> Option<Subnet<A>>,
    ) -> impl Iterator<Item = UsedRange<A>> {
        self.networks.values().filter_map(move |network| {
            Some(UsedRange {
                subnet: subnet(network)?,
                used_by: UsedBy::Network(network.name.to_string()),
            })
        })
    }

    /// Fails if any container is connected to the network.
    pub(crate) fn check_unused(&self, network: &Network) -> Result<()> {
        let names: Vec<String> = self
            .sandboxes
            .values()
            .filter(|sandbox| sandbox.endpoint(&network.id).is_some())
            .map(|sandbox| format!("`{}`", sandbox.name))
            .collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "network `{}` has active endpoints: it is in use by {}; disconnect or remove them first",
            network.name,
            names.join(", ")
        )))
    }

    /// Validates `request` and plans everything except its ports.
    pub(crate) fn plan_sandbox(&self, request: &AttachRequest) -> Result<Sandbox> {
        if self.sandboxes.contains_key(&request.container) {
            return Err(Error::conflict(format!(
                "container `{}` is already connected to its networks",
                request.name
            )));
        }
        let mut sandbox = Sandbox {
            container: request.container.clone(),
            name: request.name.clone(),
            namespace: request.namespace.clone(),
            endpoints: Vec::with_capacity(request.endpoints.len()),
            ports: Vec::new(),
            dns: request.dns.clone(),
            forwards: request.allow_forwarding,
            relayed: Vec::new(),
        };
        // Collect the requested interface names first, so that a generated name cannot collide with them.
        let mut requested_names: HashSet<&str> = HashSet::new();
        for name in request
            .endpoints
            .iter()
            .filter_map(|spec| spec.interface.as_deref())
        {
            if !requested_names.insert(name) {
                return Err(Error::invalid(format!(
                    "interface name {name} is requested for two networks of container `{}`",
                    request.name
                )));
            }
        }
        for spec in &request.endpoints {
            let endpoint = self.plan_endpoint(&sandbox, spec, &requested_names)?;
            sandbox.endpoints.push(endpoint);
        }
        Ok(sandbox)
    }

    /// Plans one more endpoint of `sandbox`. Generated interface names avoid `requested_names`.
    pub(crate) fn plan_endpoint(
        &self,
        sandbox: &Sandbox,
        spec: &EndpointSpec,
        requested_names: &HashSet<&str>,
    ) -> Result<Endpoint> {
        let network = self.network(&spec.network)?;
        if sandbox.endpoint(&network.id).is_some() {
            return Err(Error::conflict(format!(
                "container `{}` is already connected to network `{}`",
                sandbox.name, network.name
            )));
        }
        if sandbox.endpoints.len() >= MAX_ENDPOINTS {
            return Err(Error::exhausted(format!(
                "container `{}` has reached the limit of {MAX_ENDPOINTS} networks",
                sandbox.name
            )));
        }
        check_names(&spec.names)?;
        let links = spec.links.iter();
        let links: Vec<_> = links.flat_map(|link| [&link.alias, &link.peer]).collect();
        check_names(&links)?;
        let used = self.used_addresses(network, |endpoint| Some(endpoint.address));
        let mut avoided = spec.avoided.clone();
        if let Some(last) = self.last_pod_address.filter(|last| {
            network.has_pods() && network.subnet.contains(*last) && spec.address.is_none()
        }) {
            avoided.extend(
                network
                    .subnet
                    .hosts()
                    .take_while(|host| *host <= last)
                    .map(std::net::IpAddr::V4),
            );
        }
        let address = ipam::choose_address_avoiding(&network.ipv4(), used, spec.address, &avoided)?;
        let ipv6 = self.plan_ipv6_endpoint(network, spec, address)?;
        check_link_local(spec, network)?;
        let underlay = network.underlay.as_ref().map(|underlay| underlay.mode);
        if spec.mac.is_some() && underlay.is_some_and(|mode| !mode.has_own_mac()) {
            return Err(Error::invalid(format!(
                "network `{}`: ipvlan interfaces use the MAC address of their parent; remove the MAC address",
                network.name
            )));
        }
        Ok(Endpoint {
            network: network.id.clone(),
            interface: choose_interface(sandbox, spec, requested_names)?,
            veth: bridge::veth_name(&sandbox.container, &network.id),
            underlay,
            address,
            prefix: network.subnet.prefix(),
            gateway: next_hop(network, network.gateway, Ipv4Addr::UNSPECIFIED),
            resolver: network.gateway,
            mac: spec.mac.unwrap_or_else(|| Mac::from_address(address)),
            names: spec.names.clone(),
            ipv6,
            link_local: spec.link_local.clone(),
            links: spec.links.clone(),
        })
    }

    fn plan_ipv6_endpoint(
        &self,
        network: &Network,
        spec: &EndpointSpec,
        ipv4: Ipv4Addr,
    ) -> Result<Option<Ipv6Endpoint>> {
        let Some(plan) = network.ipv6 else {
            return match spec.ipv6 {
                None => Ok(None),
                Some(address) => Err(Error::invalid(format!(
                    "cannot assign {address}: IPv6 is not enabled on network `{}`; create the network with `enable_ipv6`",
                    network.name
                ))),
            };
        };
        let used = self.used_addresses(network, |endpoint| Some(endpoint.ipv6?.address));
        // The cluster's rules rely on a pod's IPv6 address ending in its IPv4 address.
        let derived = network
            .has_pods()
            .then(|| Ipv6Prefix(plan.subnet.address()).embed(ipv4));
        let address =
            ipam::choose_address_avoiding(&plan, used, derived.or(spec.ipv6), &spec.avoided)?;
        Ok(Some(Ipv6Endpoint {
            address,
            prefix: plan.subnet.prefix(),
            gateway: next_hop(network, plan.gateway, Ipv6Addr::UNSPECIFIED),
        }))
    }

    fn used_addresses<'a, A: Address>(
        &'a self,
        network: &'a Network,
        address: impl Fn(&Endpoint) -> Option<A>,
    ) -> UsedAddresses<'a, A> {
        let owners = self.sandboxes.values().filter_map(|sandbox| {
            let endpoint = sandbox.endpoint(&network.id)?;
            Some((address(endpoint)?, &sandbox.name))
        });
        UsedAddresses {
            network: &network.name,
            containers: owners.collect(),
            reserved: &network.reserved,
        }
    }

    /// All published ports, with the names of their containers.
    pub(crate) fn ports(&self) -> Vec<(&Name, PublishedPort)> {
        self.sandboxes
            .values()
            .flat_map(|sandbox| sandbox.ports.iter().map(|port| (&sandbox.name, *port)))
            .collect()
    }
}

/// The next hop of the default route through a network, if it has one.
fn next_hop<A>(network: &Network, gateway: A, unspecified: A) -> Option<A> {
    let mode = network.underlay.as_ref().map(|underlay| underlay.mode);
    let routed = mode.is_some_and(Mode::is_routed);
    (!network.internal).then_some(if routed { unspecified } else { gateway })
}

fn choose_interface(
    sandbox: &Sandbox,
    spec: &EndpointSpec,
    requested_names: &HashSet<&str>,
) -> Result<String> {
    let taken = |name: &str| {
        sandbox
            .endpoints
            .iter()
            .any(|endpoint| endpoint.interface == name)
    };
    if let Some(name) = &spec.interface {
        bridge::check_interface_name(name)?;
        return match taken(name) {
            false => Ok(name.clone()),
            true => Err(Error::conflict(format!(
                "container `{}` already has an interface named {name}",
                sandbox.name
            ))),
        };
    }
    (0..=MAX_ENDPOINTS)
        .map(|number| format!("eth{number}"))
        .find(|name| !taken(name) && !requested_names.contains(name.as_str()))
        .ok_or_else(|| Error::exhausted("no free interface name available"))
}

fn check_reserved(
    reserved: &[IpAddr],
    ipv4: &IpamConfig<Ipv4Addr>,
    ipv6: Option<&IpamConfig<Ipv6Addr>>,
) -> Result<()> {
    if reserved.len() > MAX_RESERVED_ADDRESSES {
        return Err(Error::invalid(format!(
            "too many reserved addresses ({}): the limit is {MAX_RESERVED_ADDRESSES}",
            reserved.len()
        )));
    }
    for address in reserved {
        let (inside, gateway) = match address {
            IpAddr::V4(address) => (ipv4.subnet.contains(*address), *address == ipv4.gateway),
            IpAddr::V6(address) => (
                ipv6.is_some_and(|plan| plan.subnet.contains(*address)),
                ipv6.is_some_and(|plan| plan.gateway == *address),
            ),
        };
        if !inside {
            return Err(Error::invalid(format!(
                "cannot reserve {address}: it is outside the network's subnets"
            )));
        }
        if gateway {
            return Err(Error::invalid(format!(
                "cannot reserve {address}: it is the gateway address"
            )));
        }
    }
    Ok(())
}

fn check_link_local(spec: &EndpointSpec, network: &Network) -> Result<()> {
    if spec.link_local.len() > MAX_LINK_LOCAL_ADDRESSES {
        return Err(Error::invalid(format!(
            "too many link-local addresses on one network ({}): the limit is {MAX_LINK_LOCAL_ADDRESSES}",
            spec.link_local.len()
        )));
    }
    for address in &spec.link_local {
        let link_local = match address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => LINK_LOCAL6.contains(*address),
        };
        if !link_local {
            return Err(Error::invalid(format!(
                "{address} is not a link-local address: use an address in 169.254.0.0/16 or fe80::/10"
            )));
        }
        if address.is_ipv6() && network.ipv6.is_none() {
            return Err(Error::invalid(format!(
                "cannot assign {address}: IPv6 is not enabled on network `{}`",
                network.name
            )));
        }
    }
    Ok(())
}

fn check_names(names: &[impl AsRef<str>]) -> Result<()> {
    if names.len() > MAX_DNS_NAMES {
        return Err(Error::invalid(format!(
            "too many DNS names on one network ({}): the limit is {MAX_DNS_NAMES}",
            names.len()
        )));
    }
    let bad = names.iter().map(AsRef::as_ref).find(|name| {
        name.is_empty()
            || name.len() > MAX_DNS_NAME_LEN
            || !name.bytes().all(|byte| byte.is_ascii_graphic())
    });
    match bad {
        None => Ok(()),
        Some(bad) => Err(Error::invalid(format!(
            "invalid DNS name or alias `{}`: use 1 to {MAX_DNS_NAME_LEN} printable ASCII characters",
            excerpt(bad)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    fn pools() -> [Pool; 1] {
        [Pool::new("172.17.0.0/16".parse().unwrap(), 24).unwrap()]
    }

    fn add_network(registry: &mut Registry, name: &str, internal: bool) -> Id {
        let mut spec = NetworkSpec::new(Id::random(), name.parse().unwrap());
        spec.internal = internal;
        let host_ranges = HostRanges::default();
        let network = registry.plan_network(spec, &pools(), &host_ranges).unwrap();
        let id = network.id.clone();
        registry.networks.insert(id.clone(), network);
        id
    }

    fn request(name: &str, networks: &[&Id]) -> AttachRequest {
        AttachRequest {
            container: Id::random(),
            name: name.parse().unwrap(),
            namespace: "/x".into(),
            endpoints: networks
                .iter()
                .map(|id| EndpointSpec::new((*id).clone()))
                .collect(),
            ports: vec![],
            dns: vec![],
            allow_forwarding: false,
        }
    }

    #[test]
    fn plans_a_sandbox() {
        let mut registry = Registry::default();
        let inner = add_network(&mut registry, "inner", true);
        let front = add_network(&mut registry, "front", false);
        let sandbox = registry
            .plan_sandbox(&request("web", &[&inner, &front]))
            .unwrap();
        let texts: Vec<_> = sandbox
            .endpoints
            .iter()
            .map(|endpoint| format!("{} {}", endpoint.interface, endpoint.address))
            .collect();
        assert_eq!(texts, ["eth0 172.17.0.2", "eth1 172.17.1.2"]);
        // The default route uses the non-internal network.
        assert_eq!(sandbox.primary().unwrap().network, front);

        registry
            .sandboxes
            .insert(sandbox.container.clone(), sandbox.clone());
        let next = registry.plan_sandbox(&request("db", &[&inner])).unwrap();
        assert_eq!(next.endpoints[0].address.octets()[3], 3);
        assert!(next.primary().is_none());
        let error = registry
            .check_unused(registry.network(&inner).unwrap())
            .unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert!(error.to_string().contains("in use by `web`"), "{error}");
    }

    #[test]
    fn interfaces_do_not_collide() {
        let mut registry = Registry::default();
        let a = add_network(&mut registry, "a", false);
        let b = add_network(&mut registry, "b", false);
        let mut attach = request("web", &[&a, &b]);
        attach.endpoints[1].interface = Some("eth0".into());
        let sandbox = registry.plan_sandbox(&attach).unwrap();
        assert_eq!(sandbox.endpoints[0].interface, "eth1");
        attach.endpoints[0].interface = Some("eth0".into());
        assert_eq!(
            registry.plan_sandbox(&attach).unwrap_err().kind(),
            Kind::Invalid
        );
        attach.endpoints[0].interface = Some("a/b".into());
        assert_eq!(
            registry.plan_sandbox(&attach).unwrap_err().kind(),
            Kind::Invalid
        );
    }

    #[test]
    fn invalid_requests_are_rejected() {
        let mut registry = Registry::default();
        let front = add_network(&mut registry, "front", false);
        let kind = |invalid: &AttachRequest| registry.plan_sandbox(invalid).unwrap_err().kind();
        assert_eq!(kind(&request("web", &[&Id::random()])), Kind::NotFound);
        assert_eq!(kind(&request("web", &[&front, &front])), Kind::Conflict);
        let mut invalid = request("web", &[&front]);
        for bad in ["", "a b", "a\n", "é", &"x".repeat(254)] {
            invalid.endpoints[0].names = vec![bad.to_owned()];
            assert_eq!(kind(&invalid), Kind::Invalid, "{bad:?}");
        }
        invalid.endpoints[0].names = vec!["x".into(); MAX_DNS_NAMES + 1];
        assert_eq!(kind(&invalid), Kind::Invalid);

        let spec = || NetworkSpec::new(Id::random(), "n".parse().unwrap());
        let host_ranges = HostRanges::default();
        let plan = |spec| registry.plan_network(spec, &pools(), &host_ranges);
        let mut invalid = spec();
        invalid.subnet = Some("172.17.0.0/16".parse().unwrap());
        assert_eq!(plan(invalid).unwrap_err().kind(), Kind::Conflict);
        for change in [
            |invalid: &mut NetworkSpec| invalid.mtu = Some(67),
            |invalid: &mut NetworkSpec| invalid.bridge_name = Some("a/../b".into()),
            |invalid: &mut NetworkSpec| invalid.gateway = Some([10, 0, 0, 1].into()),
            |invalid: &mut NetworkSpec| invalid.reserved = vec!["192.0.2.1".parse().unwrap()],
            |invalid: &mut NetworkSpec| {
                invalid.reserved = vec!["172.17.1.1".parse().unwrap(); 1025];
            },
            |invalid: &mut NetworkSpec| {
                invalid.ipv6 = Some(Ipv6Spec::default());
                invalid.mtu = Some(1279);
            },
            |invalid: &mut NetworkSpec| {
                invalid.ipv6 = Some(Ipv6Spec {
                    gateway: Some("fd00::1".parse().unwrap()),
                    ..Ipv6Spec::default()
                });
            },
        ] {
            let mut invalid = spec();
            change(&mut invalid);
            assert_eq!(plan(invalid).unwrap_err().kind(), Kind::Invalid);
        }
    }

    #[test]
    fn plans_dual_stack_endpoints() {
        let mut registry = Registry::default();
        let mut spec = NetworkSpec::new(Id::random(), "six".parse().unwrap());
        spec.ipv6 = Some(Ipv6Spec {
            subnet: Some("fd00:6::/64".parse().unwrap()),
            ..Ipv6Spec::default()
        });
        spec.reserved = vec!["fd00:6::2".parse().unwrap()];
        let plan = |registry: &Registry, spec: NetworkSpec| {
            registry.plan_network(spec, &pools(), &HostRanges::default())
        };
        let dual_stack = plan(&registry, spec.clone()).unwrap();
        registry
            .networks
            .insert(dual_stack.id.clone(), dual_stack.clone());
        spec.id = Id::random();
        spec.subnet = None;
        assert_eq!(plan(&registry, spec).unwrap_err().kind(), Kind::Conflict);
        let ipv4_only = add_network(&mut registry, "four", false);

        let mut attach = request("web", &[&ipv4_only, &dual_stack.id]);
        attach.endpoints[1].link_local = vec!["169.254.7.7".parse().unwrap()];
        let sandbox = registry.plan_sandbox(&attach).unwrap();
        let ipv6 = sandbox.endpoints[1].ipv6.unwrap();
        assert_eq!(ipv6.address.to_string(), "fd00:6::3");
        assert_eq!(ipv6.gateway, Some("fd00:6::1".parse().unwrap()));
        // IPv4 and IPv6 have their default routes on different networks.
        assert_eq!(sandbox.primary().unwrap().network, ipv4_only);
        assert_eq!(sandbox.primary_ipv6().unwrap().network, dual_stack.id);
        let addresses: Vec<_> = sandbox.endpoints[1]
            .addresses()
            .iter()
            .map(|(address, prefix)| format!("{address}/{prefix}"))
            .collect();
        assert_eq!(
            addresses,
            [
                "172.17.0.2/24",
                "fd00:6::3/64",
                "fe80::42:acff:fe11:2/64",
                "169.254.7.7/16"
            ]
        );
        assert_eq!(sandbox.endpoints[0].addresses().len(), 1);

        let kind = |change: &dyn Fn(&mut EndpointSpec, &mut EndpointSpec)| {
            let mut attach = request("web", &[&ipv4_only, &dual_stack.id]);
            let [ipv4_only, dual_stack] = &mut attach.endpoints[..] else {
                unreachable!()
            };
            change(ipv4_only, dual_stack);
            registry.plan_sandbox(&attach).unwrap_err().kind()
        };
        let address = |text: &str| Some(text.parse().unwrap());
        assert_eq!(
            kind(&|ipv4_only, _| ipv4_only.ipv6 = address("fd00:6::9")),
            Kind::Invalid
        );
        assert_eq!(
            kind(&|_, dual_stack| dual_stack.ipv6 = address("fd00:7::9")),
            Kind::Invalid
        );
        assert_eq!(
            kind(&|_, dual_stack| dual_stack.ipv6 = address("fd00:6::1")),
            Kind::Conflict
        );
        let local = |text: &str| vec![text.parse().unwrap()];
        assert_eq!(
            kind(&|_, dual_stack| dual_stack.link_local = local("fd00::1")),
            Kind::Invalid
        );
        assert_eq!(
            kind(&|ipv4_only, _| ipv4_only.link_local = local("fe80::1")),
            Kind::Invalid
        );
    }
}
