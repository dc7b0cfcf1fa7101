//! The runner's part in a cluster: the overlay, and the tables of services, segments, policies and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::sync::Arc;

use orc_base::subnet::Subnet;
use orc_base::{Error, Id, Result};
use orc_host::cluster::ServicePort;
use orc_host::policy::PodPolicy;

use crate::cluster::overlay::{self, Overlay, Transport};
use crate::cluster::partition::{self, Cut};
use crate::cluster::segments::{self, Own, Segment};
use crate::cluster::wireguard::{self, guard};
use crate::cluster::{policies, services};
use crate::dns::cluster::{Cluster, ClusterNames};
use crate::firewall::ruleset::Ruleset;
use crate::kernel::route::{self, Routes};
use crate::kernel::{conntrack, netns};
use crate::runner::Runner;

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
        }
        self.restore_rules()
    }

    /// Makes the rules allow for an overlay that an earlier daemon set up.
    pub(crate) fn assume_overlay(&mut self, overlay: Overlay) {
        self.overlay = Some(overlay);
    }

    pub(crate) fn restore_overlay(&mut self) -> Result<()> {
        let Some(overlay) = &self.overlay else {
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
            .map_or(Ok(()), |pods| self.guard(pods))
    }

    pub(crate) fn guard(&mut self, pods: Subnet) -> Result<()> {
        let table = guard::table(&self.settings.table);
        self.nft.replace(&table, &guard::render(&table, pods))
    }

    /// Changes the MTU of a bridge network and of the containers that are on it.
    pub(crate) fn set_network_mtu(&mut self, id: &Id, mtu: u32) -> Result<()> {
        let bridge = self.registry().network(id)?.bridge.clone();
        let sandboxes = self.registry().sandboxes.clone();
        for sandbox in sandboxes.values() {
            let Some(endpoint) = sandbox.endpoint(id) else {
                continue;
            };
            // Only the inner end: the outer one would drop packets of the old size.
            let changed = netns::open(&sandbox.namespace).and_then(|namespace| {
                let request = route::set_mtu(&endpoint.interface, mtu);
                netns::inside(namespace.as_fd(), || Routes::open()?.apply(vec![request]))
            });
            if let Err(error) = changed {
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
    pub(crate) fn set_services(&mut self, mut services: Vec<ServicePort>) -> Result<Vec<Error>> {
        let refusals = {
            let _runtime = self.runtime.enter();
            self.node_ports.hold(&mut services)
        };
        if self.services.as_ref() == Some(&services) {
            return Ok(refusals);
        }
        let gone = services::gone_for_udp(self.services.as_deref().unwrap_or_default(), &services);
        let before = self.services.replace(services);
        self.set_service_rules()
            .inspect_err(|_| self.services = before)?;
        if gone.is_empty() {
            return Ok(refusals);
        }
        let gone: Vec<_> = gone.into_iter().map(IpAddr::V4).collect();
        conntrack::forget_udp(&gone, &[])?;
        Ok(refusals)
    }

    /// Makes this who hears whom.
    pub(crate) fn set_segments(&mut self, segments: Vec<Segment>) -> Result<()> {
        if self.segments.as_deref() == Some(&segments[..]) {
            return Ok(());
        }
        let before = self.segments.replace(segments.into());
        self.set_segment_rules()
            .inspect_err(|_| self.segments = before)?;
        self.publish_names();
        Ok(())
    }

    pub(super) fn set_segment_rules(&mut self) -> Result<()> {
        let Some(segments) = &self.segments else {
            return Ok(());
        };
        let table = segments::table(&self.settings.table);
        let ruleset = self
            .own_pods()
            .map(|own| segments::render(&table, segments, own));
        self.nft.replace(&table, &ruleset.unwrap_or_default())
    }

    fn own_pods(&self) -> Option<Own> {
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
        let Some(pods) = &self.policies else {
            return Ok(());
        };
        let table = policies::table(&self.settings.table);
        let ruleset = self
            .own_pods()
            .map(|own| policies::render(&table, pods, own));
        self.nft.replace(&table, &ruleset.unwrap_or_default())
    }

    /// Makes these the names of the cluster.
    pub(crate) fn set_cluster_names(&mut self, names: Option<&ClusterNames>) {
        self.cluster = names.map(|names| Arc::new(Cluster::new(names)));
        self.publish_names();
    }

    pub(super) fn set_service_rules(&mut self) -> Result<()> {
        let Some(services) = &self.services else {
            return Ok(());
        };
        let table = services::table(&self.settings.table);
        let interface = self.overlay.as_ref().map(Overlay::interface);
        let cluster = self.overlay.as_ref().map(|overlay| overlay.cluster);
        let ruleset = services::render(&table, services, cluster, interface.as_deref());
        self.nft.replace(&table, &ruleset)
    }

    /// Makes these the cuts between containers.
    pub(crate) fn set_cuts(&mut self, cuts: &BTreeSet<Cut>) -> Result<()> {
        let table = partition::table(&self.settings.table);
        self.nft.replace(&table, &partition::render(&table, cuts))
    }
}
