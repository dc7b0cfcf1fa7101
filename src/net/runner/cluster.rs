//! The runner's part in a cluster: the overlay, and the tables of services, segments, policies and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use orc_base::subnet::Subnet;
use orc_base::{Error, Id, Result};
use orc_host::cluster::{Ipv6Prefix, ServicePort};
use orc_host::policy::PodPolicy;

use crate::cluster::overlay::{self, Overlay, Transport};
use crate::cluster::partition::{self, Cut};
use crate::cluster::segments::{self, Own, Segment};
use crate::cluster::wireguard::{self, guard};
use crate::cluster::{ipv6, policies, services, sources};
use crate::dns::cluster::{Cluster, ClusterNames};
use crate::firewall::rules;
use crate::firewall::ruleset::Ruleset;
use crate::kernel::route;
use crate::kernel::{conntrack, netns};
use crate::runner::Runner;

/// The ports of services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Services {
    /// For IPv4, and for IPv6 without the cluster's prefix.
    pub(super) families: [Vec<ServicePort>; 2],
    pub(super) has_conflicts: bool,
}

/// The tables that only a dual-stack cluster has.
pub(crate) fn ipv6_tables(networks: &str) -> [String; 4] {
    [
        guard::table,
        services::table,
        segments::table,
        policies::table,
    ]
    .map(|table| ipv6::table(&table(networks)))
}

impl Runner {
    /// Makes this the way to other nodes, or ends it.
    pub(crate) fn set_overlay(&mut self, overlay: Option<Overlay>) -> Result<()> {
        overlay.as_ref().map_or(Ok(()), Overlay::check)?;
        self.overlay = overlay;
        // The guard comes before the interfaces change, and goes after.
        self.set_guard_rules()?;
        self.restore_overlay()?;
        if self.overlay.is_none() {
            self.userspace.detach();
            overlay::remove(&mut self.routes, &self.settings.table)?;
        }
        if self.encrypted_range().is_none() {
            let table = guard::table(&self.settings.table);
            self.nft.replace(&table, &Ruleset::default())?;
            if self.overlay.is_none() {
                for table in ipv6_tables(&self.settings.table) {
                    self.nft.replace(&table, &Ruleset::default())?;
                }
            }
        }
        self.set_all_rules()
    }

    /// Makes the rules allow for an overlay that an earlier daemon set up.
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
            Transport::Vxlan => overlay::set(routes, tag, overlay),
            Transport::WireGuard(key) => {
                wireguard::set(routes, &mut self.userspace, tag, overlay, key.as_ref())
            }
        }
    }

    fn encrypted_range(&self) -> Option<Subnet> {
        let overlay = self.overlay.as_ref()?;
        (overlay.transport != Transport::Vxlan).then_some(overlay.cluster)
    }

    pub(super) fn set_guard_rules(&mut self) -> Result<()> {
        self.encrypted_range()
            .map_or(Ok(()), |pods| self.guard(pods, self.ipv6_prefix()))
    }

    pub(crate) fn guard(&mut self, pods: Subnet, ipv6: Option<Ipv6Prefix>) -> Result<()> {
        let table = guard::table(&self.settings.table);
        self.update_tables(&table, ipv6, |_, _| guard::render(&table, pods))
    }

    pub(super) fn ipv6_prefix(&self) -> Option<Ipv6Prefix> {
        self.overlay.as_ref()?.ipv6
    }

    /// Updates a table and, in a dual-stack cluster, its IPv6 twin. `render` is told whether it is for the twin.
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
        self.nft.update(&ipv6::table(table), ruleset)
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
            if let Err(error) = overlay::lower_mtu_inside(sandbox, id, mtu) {
                tracing::warn!(%error, container = %sandbox.name, "cannot change the MTU");
            }
        }
        self.routes.apply(vec![route::set_mtu(&bridge, mtu)])?;
        if let Some(network) = self.registry().networks.get_mut(id) {
            network.mtu = mtu;
        }
        Ok(())
    }

    /// Makes these the services; UDP clients of endpoints that are gone meet others at once. Returns why some do
    /// not answer on a port of this node.
    pub(crate) fn set_services(
        &mut self,
        mut ipv4: Vec<ServicePort>,
        mut ipv6: Vec<ServicePort>,
    ) -> Result<Vec<Error>> {
        // The daemon relays `::1` to 127.0.0.1.
        for service in ipv6.iter_mut().filter(|service| service.loopback) {
            service.node_port = None;
        }
        let refusals = {
            let _runtime = self.runtime.enter();
            self.node_ports.hold(ipv4.iter_mut().chain(&mut ipv6))
        };
        let services = Arc::new(Services {
            has_conflicts: services::has_conflicts(&ipv4) || services::has_conflicts(&ipv6),
            families: [ipv4, ipv6],
        });
        if self.services.as_ref() == Some(&services) {
            return Ok(refusals);
        }
        let before = self.services.replace(services.clone());
        self.set_service_rules()
            .inspect_err(|_| self.services.clone_from(&before))?;
        self.forget_udp_endpoints(&before.unwrap_or_default(), &services)?;
        Ok(refusals)
    }

    pub(super) fn forget_udp_endpoints(&self, before: &Services, after: &Services) -> Result<()> {
        let [ipv4, ipv6] = [0, 1].map(|family| {
            services::gone_for_udp(&before.families[family], &after.families[family])
        });
        let mut gone: Vec<_> = ipv4.into_iter().map(IpAddr::V4).collect();
        if let Some(prefix) = self.ipv6_prefix() {
            gone.extend(
                ipv6.into_iter()
                    .map(|address| IpAddr::V6(prefix.embed(address))),
            );
        }
        if !gone.is_empty() {
            conntrack::forget_udp(&gone, &[])?;
        }
        Ok(())
    }

    /// Makes this who hears whom.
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
        let table = segments::table(&self.settings.table);
        let own = self.own_pods();
        if let Some(own) = own.filter(|own| own.bridge_filter && !segments.is_empty()) {
            match self.route_between_tasks(&table, &segments, own) {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(%error, "tasks on this node will see each other with the gateway's address");
                }
            }
        }
        self.update_tables(&table, self.ipv6_prefix(), |_, _| {
            own.map(|own| segments::render(&table, &segments, own))
                .unwrap_or_default()
        })
    }

    fn route_between_tasks(&mut self, table: &str, segments: &[Segment], own: Own) -> Result<()> {
        if orc_base::bridge_net::is_separate() {
            self.answer_arp_for_pods(own.gateway)?;
        }
        self.update_tables(table, self.ipv6_prefix(), |_, ipv6| {
            let mut ruleset = segments::render(table, segments, own);
            if !ipv6 {
                sources::keep(&mut ruleset, segments, own);
            }
            ruleset
        })
    }

    pub(super) fn own_pods(&self) -> Option<Own> {
        let pods = self.overlay.as_ref()?.own;
        let gateway = self
            .registry()
            .networks
            .values()
            .find(|network| network.subnet == pods)?
            .gateway;
        Some(Own {
            pods,
            gateway,
            bridge_filter: self.bridge_filter,
        })
    }

    /// Makes these the isolated pods of this node.
    pub(crate) fn set_policies(&mut self, pods: BTreeMap<Ipv4Addr, PodPolicy>) -> Result<()> {
        if self.policies.as_ref() == Some(&pods) {
            return Ok(());
        }
        if !self.bridge_filter && !pods.is_empty() {
            tracing::warn!(
                "network policies do not apply between the pods of this node: the kernel lacks nftables for bridges"
            );
        }
        let before = self.policies.replace(pods);
        self.set_policy_rules()
            .inspect_err(|_| self.policies = before)
    }

    pub(super) fn set_policy_rules(&mut self) -> Result<()> {
        let Some(pods) = self.policies.clone() else {
            return Ok(());
        };
        let table = policies::table(&self.settings.table);
        let own = self.own_pods();
        if let Some(own) = own.filter(|_| orc_base::bridge_net::is_separate() && !pods.is_empty()) {
            self.answer_arp_for_pods(own.gateway)?;
        }
        self.update_tables(&table, self.ipv6_prefix(), |_, ipv6| {
            own.map(|own| policies::render(&table, &pods, own, ipv6))
                .unwrap_or_default()
        })
    }

    /// Draws the traffic between neighbours to the host, which routes it.
    fn answer_arp_for_pods(&mut self, gateway: Ipv4Addr) -> Result<()> {
        let registry = self.registry();
        let networks = registry.networks.values();
        for network in networks.filter(|network| network.gateway == gateway) {
            netns::enable_proxy_arp(&network.bridge)?;
        }
        Ok(())
    }

    /// Makes these the names of the cluster.
    pub(crate) fn set_cluster_names(&mut self, names: Option<&ClusterNames>) {
        self.cluster = names.map(|names| Arc::new(Cluster::new(names)));
        self.publish_cluster_names();
    }

    fn publish_cluster_names(&self) {
        let segments = self.segments.clone().unwrap_or_default();
        self.dns
            .change(|zone| zone.set_cluster(self.cluster.clone(), segments));
    }

    pub(super) fn set_service_rules(&mut self) -> Result<()> {
        let Some(services) = self.services.clone() else {
            return Ok(());
        };
        let table = services::table(&self.settings.table);
        self.update_tables(&table, self.ipv6_prefix(), |runner, ipv6| {
            runner.service_rules(&services, ipv6)
        })
    }

    pub(super) fn service_rules(&self, all: &Services, ipv6: bool) -> Ruleset {
        let table = services::table(&self.settings.table);
        let interface = self.overlay.as_ref().map(Overlay::interface);
        let cluster = self.overlay.as_ref().map(|overlay| overlay.cluster);
        services::render(
            &table,
            &all.families[usize::from(ipv6)],
            cluster,
            interface.as_deref(),
        )
    }

    /// Makes these the cuts between containers.
    pub(crate) fn set_cuts(&mut self, cuts: &BTreeSet<Cut>) -> Result<()> {
        let table = partition::table(&self.settings.table);
        self.nft.replace(&table, &partition::render(&table, cuts))
    }
}
