//! The addresses of a cluster, and how its nodes are connected.

use std::net::{Ipv4Addr, Ipv6Addr};

use orc_base::subnet::Subnet;
use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::local::families::embed;

/// Networks as address and prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Networks {
    /// The addresses of services.
    pub services: (Ipv4Addr, u8),
    /// The addresses of pods.
    pub pods: (Ipv4Addr, u8),
    /// The prefix length of one node's share of these.
    pub share: u8,
    /// The UDP port of the overlay, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_port: Option<u16>,
    /// Whether the overlay is encrypted. It is never turned off again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// The virtual IP that the leader holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vip: Option<Ipv4Addr>,
    /// In a dual-stack cluster, the /96 prefix that makes IPv6 addresses of those of pods and services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
}

impl Default for Networks {
    /// `10.96.0.0/16` and `10.244.0.0/16` with 256 nodes.
    fn default() -> Self {
        Self {
            services: (Ipv4Addr::new(10, 96, 0, 0), 16),
            pods: (Ipv4Addr::new(10, 244, 0, 0), 16),
            share: 24,
            data_port: None,
            encrypted: false,
            vip: None,
            ipv6: None,
        }
    }
}

impl Networks {
    /// `Invalid` when they cannot be: too small, or one within another.
    pub fn check(&self) -> Result<()> {
        let (pods, length) = self.pods;
        if !(8..=28).contains(&length) || !(length..=29).contains(&self.share) {
            return Err(Error::invalid(format!(
                "cannot split {pods}/{length} into /{} node subnets: use, for example, 10.244.0.0/16 with mask length 24",
                self.share
            )));
        }
        if let Some(port) = self.data_port.filter(|port| !(1024..=49151).contains(port)) {
            return Err(Error::invalid(format!(
                "data path port {port} is not in the range 1024-49151"
            )));
        }
        let services = Subnet::of(self.services.0, self.services.1)?;
        if services.overlaps(self.all_pods()) {
            return Err(Error::invalid(format!(
                "{pods}/{length} overlaps the service CIDR {services}"
            )));
        }
        if self.ipv6.is_some() && !self.encrypted {
            return Err(Error::invalid(
                "a dual-stack cluster needs the encrypted data path: remove `--encrypt-data-path=false`",
            ));
        }
        if let Some((vip, others)) = self.vip.and_then(|vip| Some((vip, self.claim(vip)?))) {
            return Err(Error::invalid(format!(
                "virtual IP {vip} is within the cluster's address range for {others}: choose an address on the managers' network"
            )));
        }
        Ok(())
    }

    /// Which of these networks an address would be in, in words.
    pub fn claim(&self, address: Ipv4Addr) -> Option<String> {
        [
            ("containers", self.all_pods()),
            ("services", self.all_services()),
        ]
        .into_iter()
        .find(|(_, subnet)| subnet.contains(address))
        .map(|(name, subnet)| format!("{name} ({subnet})"))
    }

    /// How many nodes there can be.
    pub fn shares(&self) -> u32 {
        1 << (self.share - self.pods.1)
    }

    /// The addresses of the pods of all nodes, such as `10.244.0.0/16`.
    pub fn all_pods(&self) -> Subnet {
        subnet(self.pods)
    }

    /// The service CIDR.
    pub fn all_services(&self) -> Subnet {
        subnet(self.services)
    }

    /// The addresses of the pods of one node, such as `10.244.3.0/24`.
    pub fn pods_of(&self, share: u32) -> Subnet {
        let start = self.all_pods().address().to_bits() | share << (32 - self.share);
        subnet((start.into(), self.share))
    }

    /// `spec.podCIDRs` of the node with this share.
    pub fn pod_cidrs(&self, share: u32) -> Vec<String> {
        let pods = self.pods_of(share);
        let ipv6 = self
            .ipv6
            .map(|prefix| format!("{}/{}", embed(prefix, pods.address()), pods.prefix() + 96));
        [pods.to_string()].into_iter().chain(ipv6).collect()
    }

    /// The address that the node with this share has on the network of its pods.
    pub fn gateway_of(&self, share: u32) -> Ipv4Addr {
        self.pods_of(share).first_host()
    }

    /// The address of the API itself: the first one of the services.
    pub fn api(&self) -> Ipv4Addr {
        self.all_services().first_host()
    }

    /// The addresses that the certificates of all managers name.
    pub fn api_addresses(&self) -> Vec<Ipv4Addr> {
        [self.api()].into_iter().chain(self.vip).collect()
    }
}

fn subnet((address, prefix): (Ipv4Addr, u8)) -> Subnet {
    Subnet::of(address, prefix).expect("prefix lengths are checked when the cluster is created")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_a_share() {
        let networks = Networks::default();
        networks.check().unwrap();
        assert_eq!(networks.shares(), 256);
        assert_eq!(networks.all_pods().to_string(), "10.244.0.0/16");
        assert_eq!(networks.pods_of(0).to_string(), "10.244.0.0/24");
        assert_eq!(networks.pods_of(255).to_string(), "10.244.255.0/24");
        assert_eq!(networks.api(), Ipv4Addr::new(10, 96, 0, 1));
        let claim = |address: [u8; 4]| networks.claim(address.into());
        assert_eq!(
            claim([10, 244, 9, 1]).unwrap(),
            "containers (10.244.0.0/16)"
        );
        assert_eq!(claim([10, 96, 9, 1]).unwrap(), "services (10.96.0.0/16)");
        assert_eq!(claim([10, 245, 9, 1]), None);
    }

    #[test]
    fn refuses_what_cannot_be() {
        let with = |pods: [u8; 4], length, share| Networks {
            pods: (pods.into(), length),
            share,
            ..Networks::default()
        };
        assert!(with([10, 96, 4, 0], 20, 24).check().is_err());
        assert!(with([10, 244, 0, 0], 16, 15).check().is_err());
        assert!(with([10, 244, 0, 0], 16, 31).check().is_err());
        assert!(with([192, 168, 0, 0], 20, 24).check().is_ok());
    }
}
