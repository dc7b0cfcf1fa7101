//! The cluster operations of the runner: the overlay, and the tables for services, segments, policies and
//! partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use orc_base::subnet::{Address as _, Subnet};
use orc_base::{Error, Id, Result};
use orc_host::ingress::policies::Delegation;
use orc_host::network::cluster::{Ipv6Prefix, NodePortClients, ServicePort};
use orc_host::network::policy::PodPolicy;

use crate::cluster::overlay::{self, Overlay, Transport};
use crate::cluster::partition::{self, Partition};
use crate::cluster::segments::{self, LocalNode, Segment};
use crate::cluster::wireguard::{self, guard};
use crate::cluster::{client_tunnel, delegation, ipv6, policies, routed_calls, services};
use crate::dns::cluster::{ClusterNames, ClusterZone};
use crate::firewall::rules;
use crate::firewall::ruleset::{Family, Ruleset};
use crate::kernel::route;
use crate::kernel::{conntrack, interfaces};
use crate::model::Protocol;
use crate::runner::Runner;

/// The service ports of both address families.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Services {
    /// The IPv4 ports, then the IPv6 ports with their addresses given without the cluster's prefix.
    pub(super) families: [Vec<ServicePort>; 2],
    pub(super) has_conflicts: bool,
}

/// The tables that only a dual-stack cluster has.
pub(crate) fn ipv6_tables(main_table: &str) -> [String; 5] {
    [
        guard::table_name,
        services::table_name,
        segments::table_name,
        policies::table_name,
        delegation::table_name,
    ]
    .map(|table| ipv6::table_name(&table(main_table)))
}

impl Runner {
    /// Sets up or updates the overlay, or removes it if `None`.
    pub(crate) fn set_overlay(&mut self, overlay: Option<Overlay>) -> Result<()> {
        overlay.as_ref().map_or(Ok(()), Overlay::check)?;
        self.overlay = overlay;
        self.refresh_node_addresses()?;
        // The guard rules are added before the interfaces change, and removed only afterwards.
        self.set_guard_rules()?;
        self.restore_overlay()?;
        if self.overlay.is_none() {
            self.userspace.detach();
            overlay::remove(&mut self.routes, &self.settings.table)?;
        }
        if self.encrypted_range().is_none() {
            let table = guard::table_name(&self.settings.table);
            self.nft.replace(&table, &Ruleset::default())?;
            if self.overlay.is_none() {
                for table in ipv6_tables(&self.settings.table) {
                    self.nft.replace(&table, &Ruleset::default())?;
                }
            }
        }
        self.set_all_rules()
    }

    /// Makes the rules account for an overlay that an earlier daemon set up.
    pub(crate) fn assume_overlay(&mut self, overlay: Overlay) {
        self.overlay = Some(overlay);
    }

    pub(crate) fn restore_overlay(&mut self) -> Result<()> {
        // A rootless cluster has one node.
        let Some(overlay) = self
            .overlay
            .as_ref()
            .filter(|_| !orc_base::bridge_net::is_separate())
        else {
            return Ok(());
        };
        let (routes, tag) = (&mut self.routes, &self.settings.table);
        match &overlay.transport {
            Transport::Vxlan => overlay::ensure(routes, tag, overlay),
            Transport::WireGuard(key) => {
                wireguard::ensure(routes, &mut self.userspace, tag, overlay, key.as_ref())
            }
        }
    }

    fn encrypted_range(&self) -> Option<Subnet> {
        let overlay = self.overlay.as_ref()?;
        (overlay.transport != Transport::Vxlan).then_some(overlay.cluster)
    }

    pub(super) fn set_guard_rules(&mut self) -> Result<()> {
        self.encrypted_range().map_or(Ok(()), |pods| {
            self.guard_pod_range(pods, self.ipv6_prefix())
        })
    }

    pub(crate) fn guard_pod_range(&mut self, pods: Subnet, ipv6: Option<Ipv6Prefix>) -> Result<()> {
        let table = guard::table_name(&self.settings.table);
        self.update_tables(&table, ipv6, |_, _| guard::render(&table, pods))
    }

    pub(super) fn ipv6_prefix(&self) -> Option<Ipv6Prefix> {
        self.overlay.as_ref()?.ipv6
    }

    /// Updates a table and, in a dual-stack cluster, its IPv6 counterpart. The flag passed to `render` is
    /// true for IPv6.
    fn update_tables(
        &mut self,
        table: &str,
        prefix: Option<Ipv6Prefix>,
        render: impl Fn(&Self, bool) -> Ruleset,
    ) -> Result<()> {
        self.nft.update(table, render(self, false))?;
        let Some(prefix) = prefix else {
            return Ok(());
        };
        let ruleset = self.for_ipv6(render(self, true), prefix);
        self.nft.update(&ipv6::table_name(table), ruleset)
    }

    pub(super) fn for_ipv6(&self, ruleset: Ruleset, prefix: Ipv6Prefix) -> Ruleset {
        let ruleset = ipv6::translate(ruleset, prefix);
        if self.fib_ipv6 {
            ruleset
        } else {
            rules::without_ipv6_fib(ruleset)
        }
    }

    /// Lowers the MTU of a bridge network and of the containers that are on it.
    pub(crate) fn set_network_mtu(&mut self, id: &Id, mtu: u32) -> Result<()> {
        let bridge = self.registry().network(id)?.bridge.clone();
        let sandboxes = self.registry().sandboxes.clone();
        for sandbox in sandboxes.values() {
            if let Err(error) = overlay::lower_container_mtu(sandbox, id, mtu) {
                tracing::warn!(%error, container = %sandbox.name, "cannot change the MTU");
            }
        }
        self.routes.apply(vec![route::set_mtu(&bridge, mtu)])?;
        if let Some(network) = self.registry().networks.get_mut(id) {
            network.mtu = mtu;
        }
        Ok(())
    }

    /// Replaces all services, and flushes the UDP flows to removed endpoints. Returns an error for each node
    /// port that could not be bound.
    pub(crate) fn set_services(
        &mut self,
        mut ipv4: Vec<ServicePort>,
        mut ipv6: Vec<ServicePort>,
    ) -> Result<Vec<Error>> {
        let host_ip = self.settings.host_ip;
        let key = |service: &ServicePort| (service.protocol, service.node_port);
        let limited: BTreeSet<_> = ipv4
            .iter()
            .filter(|service| services::limited_addresses(service, host_ip).is_some())
            .map(key)
            .collect();
        // The daemon relays their IPv6 clients to 127.0.0.1.
        for service in &mut ipv6 {
            if service.loopback || host_ip.is_some() && limited.contains(&key(service)) {
                service.node_port = None;
            }
        }
        let errors = {
            let _runtime = self.runtime.enter();
            self.node_ports
                .reconcile(ipv4.iter_mut().chain(&mut ipv6), host_ip)
        };
        let services = Arc::new(Services {
            has_conflicts: services::has_conflicts(&ipv4) || services::has_conflicts(&ipv6),
            families: [ipv4, ipv6],
        });
        if self.services.as_ref() == Some(&services) {
            self.restrict_relays();
            return Ok(errors);
        }
        let before = self.services.replace(services.clone());
        self.restrict_relays();
        self.set_service_rules()
            .inspect_err(|_| self.services.clone_from(&before))?;
        self.sync_published_targets()?;
        self.flush_stale_udp_flows(&before.unwrap_or_default(), &services)?;
        Ok(errors)
    }

    pub(crate) fn reserve_cluster_ports(&mut self, control: u16, data: u16) -> Result<()> {
        use crate::model::Protocol::{Tcp, Udp};
        self.node_ports.reserved = vec![(Tcp, control), (Udp, data)];
        if let Some([ipv4, ipv6]) = self
            .services
            .as_ref()
            .map(|services| services.families.clone())
        {
            self.set_services(ipv4, ipv6)?;
        }
        Ok(())
    }

    pub(super) fn flush_stale_udp_flows(&self, before: &Services, after: &Services) -> Result<()> {
        let node_ports = |all: &[ServicePort]| -> BTreeSet<u16> {
            let active = all
                .iter()
                .filter(|entry| entry.protocol == Protocol::Udp && !entry.endpoints.is_empty());
            active.filter_map(|entry| entry.node_port).collect()
        };
        for (family, prefix) in [None, self.ipv6_prefix()].into_iter().enumerate() {
            let (before, after) = (&before.families[family], &after.families[family]);
            let in_family = |server: SocketAddrV4| match prefix {
                Some(prefix) => SocketAddr::from((prefix.embed(*server.ip()), server.port())),
                None => server.into(),
            };
            let servers: Vec<_> = services::stale_udp_sources(before, after)
                .into_iter()
                .map(in_family)
                .collect();
            let opened = Vec::from_iter(&node_ports(after) - &node_ports(before));
            if !(servers.is_empty() && opened.is_empty()) {
                conntrack::flush_udp_servers(prefix.is_some(), &servers, &opened)?;
            }
        }
        Ok(())
    }

    pub(crate) fn set_segments(&mut self, segments: Vec<Segment>) -> Result<()> {
        if self.segments.as_deref() == Some(&segments[..]) {
            return Ok(());
        }
        let before = self.segments.replace(segments.into());
        self.set_segment_rules()
            .inspect_err(|_| self.segments = before)?;
        self.publish_cluster_names();
        Ok(())
    }

    pub(super) fn set_segment_rules(&mut self) -> Result<()> {
        let Some(segments) = self.segments.clone() else {
            return Ok(());
        };
        let table = segments::table_name(&self.settings.table);
        let local = self.local_node();
        let published = self.published_targets();
        self.update_tables(&table, self.ipv6_prefix(), |_, _| {
            local
                .map(|local| segments::render(&table, &segments, local, &published))
                .unwrap_or_default()
        })?;
        self.published = published;
        self.set_routed_call_rules()
    }

    pub(super) fn set_routed_call_rules(&mut self) -> Result<()> {
        let local = self.local_node();
        let Some((delegation, segments)) = self.delegation.as_ref().zip(self.segments.as_ref())
        else {
            return Ok(());
        };
        let table = routed_calls::table_name(&self.settings.table);
        let rules = local.map(|local| {
            routed_calls::render(&table, &delegation.intercepted, segments, local.pods)
        });
        self.nft.update(&table, rules.unwrap_or_default())
    }

    /// Updates the rules of segments after the services changed.
    pub(super) fn sync_published_targets(&mut self) -> Result<()> {
        if self.published == self.published_targets() {
            return Ok(());
        }
        self.set_segment_rules()
    }

    fn published_targets(&self) -> segments::PublishedTargets {
        let mut targets = BTreeSet::new();
        let has_segments = self.segments.as_ref().is_some_and(|all| !all.is_empty());
        let Some(overlay) = self.overlay.as_ref().filter(|_| has_segments) else {
            return targets;
        };
        let services = self
            .services
            .iter()
            .flat_map(|targets| &targets.families)
            .flatten();
        for service in services
            .filter(|entry| entry.node_port.is_some() && (!entry.loopback || entry.relays_ipv6))
        {
            let endpoints = service.endpoints.iter();
            targets.extend(endpoints.map(|entry| (*entry.ip(), service.protocol, entry.port())));
        }
        for sandbox in self.registry().sandboxes.values() {
            if let Some(pod) = sandbox
                .primary()
                .filter(|entry| overlay.local_pods.contains(entry.address))
            {
                let ports = sandbox
                    .ports
                    .iter()
                    .filter(|port| !port.host_ip.is_loopback());
                targets.extend(ports.map(|port| (pod.address, port.protocol, port.container_port)));
            }
        }
        targets
    }

    pub(super) fn local_node(&self) -> Option<LocalNode> {
        let overlay = self.overlay.as_ref()?;
        let pods = overlay.local_pods;
        let registry = self.registry();
        let network = registry
            .networks
            .values()
            .find(|network| network.subnet == pods)?;
        Some(LocalNode {
            cluster: overlay.cluster,
            pods,
            gateway: network.gateway,
            dns_port: self.dns.port(&network.id).unwrap_or(rules::DNS_PORT),
            bridge_filter: self.bridge_filter,
        })
    }

    pub(crate) fn set_policies(&mut self, pods: BTreeMap<Ipv4Addr, PodPolicy>) -> Result<()> {
        if self.policies.as_ref() == Some(&pods) {
            return Ok(());
        }
        if !self.bridge_filter && !pods.is_empty() {
            tracing::warn!(
                "a pod with raw sockets can bypass the network policies of this node: the kernel lacks nftables for bridges"
            );
        }
        let before = self.policies.replace(pods);
        self.restrict_relays();
        self.set_policy_rules()
            .inspect_err(|_| self.policies = before)
    }

    pub(super) fn set_policy_rules(&mut self) -> Result<()> {
        let Some(pods) = self.policies.clone() else {
            return Ok(());
        };
        let table = policies::table_name(&self.settings.table);
        let local = self.local_node();
        self.update_tables(&table, self.ipv6_prefix(), |runner, ipv6| {
            local
                .zip(runner.overlay.as_ref())
                .map(|(local, overlay)| {
                    policies::render(&table, &pods, local, &overlay.peers, ipv6)
                })
                .unwrap_or_default()
        })
    }

    pub(crate) fn set_delegation(&mut self, delegation: Delegation) -> Result<()> {
        if self.delegation.as_ref() == Some(&delegation) {
            return Ok(());
        }
        self.delegation = Some(delegation);
        self.set_delegation_rules()
            .and_then(|()| self.set_routed_call_rules())
            .inspect_err(|_| self.delegation = None)
    }

    pub(super) fn set_delegation_rules(&mut self) -> Result<()> {
        let Some((desired, overlay)) = self.delegation.clone().zip(self.overlay.clone()) else {
            return Ok(());
        };
        let table = delegation::table_name(&self.settings.table);
        self.update_tables(&table, overlay.ipv6, |runner, ipv6| {
            delegation::render(&table, &desired, &overlay, &runner.nodes, ipv6)
        })
    }

    /// The tunnel exists only while there are other nodes and a node port that preserves client addresses.
    pub(super) fn set_client_tunnel(&mut self) -> Result<()> {
        let Some(services) = &self.services else {
            return Ok(());
        };
        let preserving = services.families[0]
            .iter()
            .filter(|entry| entry.clients == NodePortClients::Preserved);
        let overlay = self
            .overlay
            .as_ref()
            .filter(|overlay| !overlay.peers.is_empty() && preserving.clone().next().is_some());
        let (tag, table) = (
            &self.settings.table,
            client_tunnel::table_name(&self.settings.table),
        );
        // The rules protect the tunnel's port, so they are added first and removed last.
        let mut is_up = false;
        if let Some(overlay) = overlay {
            let ports = preserving
                .filter_map(|entry| Some((entry.protocol, entry.node_port?)))
                .collect();
            self.nft
                .update(&table, client_tunnel::render(&table, overlay, &ports))?;
            // Without the tunnel, clients are masqueraded.
            is_up = client_tunnel::ensure(&mut self.routes, tag, overlay)
                .inspect_err(|error| tracing::error!(%error, "cannot set up the tunnel that keeps client addresses"))
                .is_ok();
        }
        if !is_up {
            client_tunnel::remove(&mut self.routes, tag)?;
            if self.nft.has_table(Family::Ip, &table)? {
                self.nft.replace(&table, &Ruleset::default())?;
            }
        }
        if std::mem::replace(&mut self.host.has_client_tunnel, is_up) == is_up {
            return Ok(());
        }
        self.reconcile_host()
    }

    fn refresh_node_addresses(&mut self) -> Result<()> {
        self.nodes = self
            .overlay
            .iter()
            .flat_map(Overlay::peer_addresses)
            .collect();
        if orc_base::bridge_net::is_separate() {
            let host = orc_base::bridge_net::on_host(interfaces::addresses_with_bridges)?;
            self.nodes.extend(
                host.iter()
                    .filter_map(|interface| Ipv4Addr::from_ip(interface.address)),
            );
        }
        Ok(())
    }

    pub(crate) fn set_cluster_names(&mut self, names: Option<&ClusterNames>) {
        self.cluster = names.map(|names| Arc::new(ClusterZone::new(names)));
        self.publish_cluster_names();
    }

    fn publish_cluster_names(&self) {
        let segments = self.segments.clone().unwrap_or_default();
        self.dns
            .update_zone(|zone| zone.set_cluster(self.cluster.clone(), segments));
    }

    pub(super) fn set_service_rules(&mut self) -> Result<()> {
        let Some(services) = self.services.clone() else {
            return Ok(());
        };
        self.refresh_node_addresses()?;
        // Without the tunnel, services still work.
        if let Err(error) = self.set_client_tunnel() {
            tracing::error!(%error, "cannot update the tunnel that keeps client addresses");
        }
        let table = services::table_name(&self.settings.table);
        self.update_tables(&table, self.ipv6_prefix(), |runner, ipv6| {
            runner.service_rules(&services, ipv6)
        })
    }

    pub(super) fn service_rules(&self, all_services: &Services, ipv6: bool) -> Ruleset {
        let table = services::table_name(&self.settings.table);
        let interface = self.overlay.as_ref().map(Overlay::interface);
        let cluster = self.overlay.as_ref().map(|overlay| overlay.cluster);
        let mut ports = all_services.families[usize::from(ipv6)].clone();
        // A connection is translated only once, so the endpoint of `kube-dns` needs the port that the server has bound.
        if let Some(local) = self.local_node() {
            let endpoints = ports.iter_mut().flat_map(|port| &mut port.endpoints);
            endpoints
                .filter(|endpoint| **endpoint == SocketAddrV4::new(local.gateway, rules::DNS_PORT))
                .for_each(|endpoint| endpoint.set_port(local.dns_port));
        }
        let (interface, host_ip) = (interface.as_deref(), self.settings.host_ip);
        services::render(&table, &ports, cluster, interface, &self.nodes, host_ip)
    }

    pub(crate) fn set_partitions(&mut self, partitions: &BTreeSet<Partition>) -> Result<()> {
        let table = partition::table_name(&self.settings.table);
        self.nft
            .replace(&table, &partition::render(&table, partitions))
    }
}
