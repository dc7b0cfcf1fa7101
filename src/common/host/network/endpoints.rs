//! Incremental endpoint updates to a [`ClusterNetwork`], which a node applies without recomputing the rest.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use crate::network::cluster::{ClusterNetwork, EndpointName, ServiceName, ServicePort};

/// The difference from the previous network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndpointChanges {
    /// IPv4 first, then IPv6.
    pub families: [ServiceChanges; 2],
    /// Applied in order.
    pub segments: Vec<SegmentChange>,
}

/// New endpoints, by position in the network's lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceChanges {
    /// Keyed by index into the service ports.
    pub ports: BTreeMap<usize, Vec<SocketAddrV4>>,
    /// Keyed by index into the service names.
    pub names: BTreeMap<usize, Vec<EndpointName>>,
}

/// An address that is added to an existing segment, or removed from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentChange {
    pub network: String,
    /// The DNS name that has the address, or `None` for the list of members.
    pub name: Option<String>,
    pub address: Ipv4Addr,
    /// `true` adds the address, `false` removes it.
    pub present: bool,
}

impl EndpointChanges {
    /// Applies the changes to the network that they were computed from.
    pub fn apply(&self, network: &mut ClusterNetwork) {
        let [ipv4, ipv6] = &self.families;
        ipv4.apply(&mut network.services, &mut network.names);
        if let Some(stack) = &mut network.ipv6 {
            ipv6.apply(&mut stack.services, &mut stack.names);
        }
        for change in &self.segments {
            for segment in network
                .segments
                .iter_mut()
                .filter(|segment| segment.name == change.network)
            {
                change.apply_to_names(&mut segment.names);
                if change.name.is_none() {
                    change.apply(&mut segment.pods);
                }
            }
        }
    }
}

impl ServiceChanges {
    fn apply(&self, ports: &mut [ServicePort], names: &mut [ServiceName]) {
        for (index, endpoints) in &self.ports {
            ports[*index].endpoints.clone_from(endpoints);
        }
        for (index, hosts) in &self.names {
            names[*index].hosts.clone_from(hosts);
        }
    }
}

impl SegmentChange {
    /// Applies the change to the segment's DNS names, whose addresses are sorted.
    pub fn apply_to_names(&self, names: &mut BTreeMap<String, Vec<Ipv4Addr>>) {
        let Some(name) = &self.name else {
            return;
        };
        let addresses = names.entry(name.clone()).or_default();
        self.apply(addresses);
        if addresses.is_empty() {
            names.remove(name);
        }
    }

    fn apply(&self, sorted: &mut Vec<Ipv4Addr>) {
        match sorted.binary_search(&self.address) {
            Ok(index) if !self.present => drop(sorted.remove(index)),
            Err(index) if self.present => sorted.insert(index, self.address),
            _ => {}
        }
    }
}
