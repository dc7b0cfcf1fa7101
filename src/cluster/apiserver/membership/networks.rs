//! A cluster's address ranges and overlay settings.

use std::net::{Ipv4Addr, Ipv6Addr};

use orc_base::subnet::Subnet;
use orc_base::{Error, Result};
use orc_kube::pki::identity::AltName;
use serde::{Deserialize, Serialize};

use crate::local::ip_families::embed;

/// The cluster's network configuration. CIDRs are pairs of address and prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Networks {
    /// The service CIDR.
    pub services: (Ipv4Addr, u8),
    /// The pod CIDR of the whole cluster.
    pub pods: (Ipv4Addr, u8),
    /// The prefix length of each node's pod subnet.
    #[serde(rename = "share")]
    pub node_prefix: u8,
    /// The UDP port of the overlay, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_port: Option<u16>,
    /// Whether the overlay is encrypted. Once enabled, it cannot be disabled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The virtual IP that the leader holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<Ipv4Addr>,
    /// In a dual-stack cluster, the /96 prefix that maps pod and service IPv4 addresses to IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
}

impl Default for Networks {
    /// Services in `10.96.0.0/16` and pods in `10.244.0.0/16`, for up to 256 nodes.
    fn default() -> Self {
        Self {
            services: (Ipv4Addr::new(10, 96, 0, 0), 16),
            pods: (Ipv4Addr::new(10, 244, 0, 0), 16),
            node_prefix: 24,
            data_port: None,
            encrypted: false,
            vip: None,
            ipv6: None,
        }
    }
}

impl Networks {
    /// Fails with `Invalid` if a range is too small, ranges overlap or settings conflict.
    pub fn check(&self) -> Result<()> {
        let (pods, length) = self.pods;
        if !(8..=28).contains(&length) || !(length..=29).contains(&self.node_prefix) {
            return Err(Error::invalid(format!(
                "cannot split {pods}/{length} into /{} node subnets: use, for example, 10.244.0.0/16 with mask length 24",
                self.node_prefix
            )));
        }
        if let Some(port) = self.data_port.filter(|port| !(1024..=49151).contains(port)) {
            return Err(Error::invalid(format!(
                "data path port {port} is not in the range 1024-49151"
            )));
        }
        let services = Subnet::containing(self.services.0, self.services.1)?;
        if services.overlaps(self.pod_cidr()) {
            return Err(Error::invalid(format!(
                "{pods}/{length} overlaps the service CIDR {services}"
            )));
        }
        if self.ipv6.is_some() && !self.encrypted {
            return Err(Error::invalid(
                "a dual-stack cluster needs the encrypted data path: remove `--encrypt-data-path=false`",
            ));
        }
        if let Some((vip, range)) = self
            .vip
            .and_then(|vip| Some((vip, self.describe_range(vip)?)))
        {
            return Err(Error::invalid(format!(
                "virtual IP {vip} is within the cluster's address range for {range}: choose an address on the managers' network"
            )));
        }
        Ok(())
    }

    /// Describes the range that contains `address`, for error messages.
    pub fn describe_range(&self, address: Ipv4Addr) -> Option<String> {
        [
            ("containers", self.pod_cidr()),
            ("services", self.service_cidr()),
        ]
        .into_iter()
        .find(|(_, subnet)| subnet.contains(address))
        .map(|(name, subnet)| format!("{name} ({subnet})"))
    }

    /// The number of node subnets, which limits the number of nodes.
    pub fn subnet_count(&self) -> u32 {
        1 << (self.node_prefix - self.pods.1)
    }

    /// The cluster's pod CIDR, such as `10.244.0.0/16`.
    pub fn pod_cidr(&self) -> Subnet {
        subnet(self.pods)
    }

    pub fn service_cidr(&self) -> Subnet {
        subnet(self.services)
    }

    /// The pod subnet with this index, such as `10.244.3.0/24`.
    pub fn node_subnet(&self, index: u32) -> Subnet {
        let start = self.pod_cidr().address().to_bits() | index << (32 - self.node_prefix);
        subnet((start.into(), self.node_prefix))
    }

    /// `spec.podCIDRs` of the node with this subnet index.
    pub fn pod_cidrs(&self, index: u32) -> Vec<String> {
        let pods = self.node_subnet(index);
        let ipv6 = self
            .ipv6
            .map(|prefix| format!("{}/{}", embed(prefix, pods.address()), pods.prefix() + 96));
        [pods.to_string()].into_iter().chain(ipv6).collect()
    }

    /// The node's own address in its pod subnet.
    pub fn gateway_of(&self, index: u32) -> Ipv4Addr {
        self.node_subnet(index).first_host()
    }

    /// The cluster IP of the `kubernetes` Service: the first host address of the service CIDR.
    pub fn api_ip(&self) -> Ipv4Addr {
        self.service_cidr().first_host()
    }

    /// The addresses that every manager's certificate includes.
    pub(super) fn api_names(&self) -> Vec<AltName> {
        let addresses = [self.api_ip()].into_iter().chain(self.vip);
        addresses.map(|ip| AltName::Address(ip.into())).collect()
    }
}

fn subnet((address, prefix): (Ipv4Addr, u8)) -> Subnet {
    Subnet::containing(address, prefix)
        .expect("prefix lengths are checked when the cluster is created")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_the_pod_cidr_into_node_subnets() {
        let networks = Networks::default();
        networks.check().unwrap();
        assert_eq!(networks.subnet_count(), 256);
        assert_eq!(networks.pod_cidr().to_string(), "10.244.0.0/16");
        assert_eq!(networks.node_subnet(0).to_string(), "10.244.0.0/24");
        assert_eq!(networks.node_subnet(255).to_string(), "10.244.255.0/24");
        assert_eq!(networks.api_ip(), Ipv4Addr::new(10, 96, 0, 1));
        let describe_range = |address: [u8; 4]| networks.describe_range(address.into());
        assert_eq!(
            describe_range([10, 244, 9, 1]).unwrap(),
            "containers (10.244.0.0/16)"
        );
        assert_eq!(
            describe_range([10, 96, 9, 1]).unwrap(),
            "services (10.96.0.0/16)"
        );
        assert_eq!(describe_range([10, 245, 9, 1]), None);
    }

    #[test]
    fn rejects_invalid_ranges() {
        let with = |pods: [u8; 4], length, node_prefix| Networks {
            pods: (pods.into(), length),
            node_prefix,
            ..Networks::default()
        };
        assert!(with([10, 96, 4, 0], 20, 24).check().is_err());
        assert!(with([10, 244, 0, 0], 16, 15).check().is_err());
        assert!(with([10, 244, 0, 0], 16, 31).check().is_err());
        assert!(with([192, 168, 0, 0], 20, 24).check().is_ok());
    }
}
