//! Probes the kernel's networking features by creating real interfaces and rules in a temporary network
//! namespace.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::{Error, Id, Result};
use orc_host::network::cluster::ServicePort;

use crate::addressing::address::Mac;
use crate::cluster::overlay::{self, VXLAN_OVERHEAD};
use crate::cluster::partition::{self, Partition};
use crate::cluster::services;
use crate::firewall::ruleset::{Chain, Family, HookKind, HookPoint, Ruleset, Statement, Table};
use crate::kernel::netns;
use crate::kernel::nft::Nft;
use crate::kernel::route::{self, Rtnetlink, VxlanConfig};
use crate::model::Protocol;

/// The result of probing one kernel feature.
#[derive(Debug)]
pub struct FeatureProbe {
    pub feature: &'static str,
    /// The kernel module that provides the feature.
    pub module: &'static str,
    pub requirement: Requirement,
    pub result: Result<()>,
}

/// When a feature is required.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    Always,
    ClusterOnly,
    Optional,
}

/// Probes all features. Fails only if the temporary namespace cannot be set up.
pub fn probe() -> Result<Vec<FeatureProbe>> {
    netns::in_new_namespace(|| {
        let (mut routes, mut nft) = (Rtnetlink::open()?, Nft::open()?);
        let address = Ipv4Addr::LOCALHOST;
        let mac = Mac::from_address(address);
        let tunnel = VxlanConfig {
            vni: 1,
            port: overlay::PORT,
            address,
            mac,
            mtu: 1500 - VXLAN_OVERHEAD,
        };
        let service = ServicePort {
            addresses: vec![address],
            port: 80,
            protocol: Protocol::Tcp,
            node_port: None,
            loopback: false,
            relays_ipv6: false,
            endpoints: vec![SocketAddrV4::new(address, 80)],
            session_affinity: false,
            affinity_seconds: None,
            clients: Default::default(),
        };
        let cut = Partition {
            network: Id::random(),
            from: Id::random(),
            to: Id::random(),
        };
        let services = services::render("probe", &[service], None, None, &BTreeSet::new(), None);
        let cuts = partition::render("probe", &BTreeSet::from([cut]));
        let outcome = |feature, module, requirement, result| FeatureProbe {
            feature,
            module,
            requirement,
            result,
        };
        Ok(vec![
            outcome(
                "bridges",
                "bridge",
                Requirement::Always,
                routes.apply(vec![route::create_bridge("probe0", mac, 1500)]),
            ),
            outcome(
                "nftables",
                "nf_tables",
                Requirement::Always,
                nft.replace("probe", &services),
            ),
            outcome(
                "nftables on bridges",
                "nf_tables",
                Requirement::Optional,
                nft.replace("probe", &cuts),
            ),
            outcome(
                "nftables for IPv6",
                "nft_fib_ipv6",
                Requirement::Optional,
                nft.replace("probe", &ipv6_nat()),
            ),
            outcome(
                "overlay networks (VXLAN)",
                "vxlan",
                Requirement::ClusterOnly,
                routes.apply(vec![route::create_vxlan("probe1", &tunnel)]),
            ),
        ])
    })
}

/// A ruleset with the features that publishing ports on IPv6 needs.
fn ipv6_nat() -> Ruleset {
    let rules = vec![vec![Statement::FibDaddrLocal]];
    let table = Table {
        family: Family::Ip6,
        name: "probe".into(),
        sets: Vec::new(),
        chains: vec![Chain::base(
            "prerouting",
            HookKind::Nat,
            HookPoint::Prerouting,
            -100,
            rules,
        )],
    };
    Ruleset {
        tables: vec![table],
    }
}

/// Checks that this host can be a cluster node. The `Unsupported` error lists the missing kernel features and
/// their modules. Takes a few milliseconds.
pub fn check_node() -> Result<()> {
    let needed = probe()?
        .into_iter()
        .filter(|outcome| outcome.requirement != Requirement::Optional);
    let missing = needed.filter_map(|outcome| {
        let error = outcome.result.err()?;
        let text = format!("{}: {error}: modprobe {}", outcome.feature, outcome.module);
        Some(Error::unsupported(text))
    });
    Error::all(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_host_has_all_features() {
        for outcome in probe().unwrap() {
            outcome.result.unwrap();
        }
    }
}
