//! The runner's part in a cluster: the overlay, and the tables of services, segments, policies and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use orc_base::{Error, Result};
use orc_host::cluster::ServicePort;
use orc_host::policy::PodPolicy;

use crate::cluster::overlay::{self, Overlay};
use crate::cluster::partition::{self, Cut};
use crate::cluster::segments::{self, Own, Segment};
use crate::cluster::{policies, services};
use crate::dns::cluster::{Cluster, ClusterNames};
use crate::kernel::conntrack;
use crate::runner::Runner;

impl Runner {
    /// Makes this the way to other nodes, or ends it.
    pub(crate) fn set_overlay(&mut self, overlay: Option<Overlay>) -> Result<()> {
        match &overlay {
            Some(overlay) => overlay::set(&mut self.routes, &self.settings.table, overlay)?,
            None => overlay::remove(&mut self.routes, &self.settings.table)?,
        }
        self.overlay = overlay;
        self.restore_rules()
    }

    pub(super) fn restore_overlay(&mut self) -> Result<()> {
        match &self.overlay {
            Some(overlay) => overlay::set(&mut self.routes, &self.settings.table, overlay),
            None => Ok(()),
        }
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
