//! What this kernel can do of what networks need: tried with the real rules and interfaces, in a network namespace
//! that ends with the trial.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::{Error, Id, Result};
use orc_host::cluster::ServicePort;

use crate::addressing::address::Mac;
use crate::cluster::overlay::{self, OVERHEAD};
use crate::cluster::partition::{self, Cut};
use crate::cluster::services;
use crate::firewall::ruleset::{Chain, Family, HookKind, HookPoint, Ruleset, Statement, Table};
use crate::kernel::netns;
use crate::kernel::nft::Nft;
use crate::kernel::route::{self, Routes, Tunnel};
use crate::model::Protocol;

/// Something that was tried.
#[derive(Debug)]
pub struct Trial {
    /// What it is.
    pub what: &'static str,
    /// The kernel's module for it.
    pub module: &'static str,
    /// Who needs it.
    pub need: Need,
    /// How it went.
    pub result: Result<()>,
}

/// Who cannot do without something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Whoever runs containers.
    Everybody,
    /// Whoever is in a cluster.
    Clusters,
    /// Nobody: containers run without it.
    Nobody,
}

/// Tries all of it. Errors when not even a namespace can be made.
pub fn probe() -> Result<Vec<Trial>> {
    netns::apart(|| {
        let (mut routes, mut nft) = (Routes::open()?, Nft::open()?);
        let address = Ipv4Addr::LOCALHOST;
        let mac = Mac::from_address(address);
        let tunnel = Tunnel {
            vni: 1,
            port: overlay::PORT,
            address,
            mac,
            mtu: 1500 - OVERHEAD,
        };
        let service = ServicePort {
            addresses: vec![address],
            port: 80,
            protocol: Protocol::Tcp,
            node_port: None,
            loopback: false,
            endpoints: vec![SocketAddrV4::new(address, 80)],
            remembers_clients: false,
            clients: Default::default(),
        };
        let cut = Cut {
            network: Id::random(),
            from: Id::random(),
            to: Id::random(),
        };
        let services = services::render("probe", &[service], None, None, &BTreeSet::new());
        let cuts = partition::render("probe", &BTreeSet::from([cut]));
        let trial = |what, module, need, result| Trial {
            what,
            module,
            need,
            result,
        };
        Ok(vec![
            trial(
                "bridges",
                "bridge",
                Need::Everybody,
                routes.apply(vec![route::create_bridge("probe0", mac, 1500)]),
            ),
            trial(
                "nftables",
                "nf_tables",
                Need::Everybody,
                nft.replace("probe", &services),
            ),
            trial(
                "nftables on bridges",
                "nf_tables",
                Need::Nobody,
                nft.replace("probe", &cuts),
            ),
            trial(
                "nftables for IPv6",
                "nft_fib_ipv6",
                Need::Nobody,
                nft.replace("probe", &ipv6_nat()),
            ),
            trial(
                "overlay networks (VXLAN)",
                "vxlan",
                Need::Clusters,
                routes.apply(vec![route::create_vxlan("probe1", &tunnel)]),
            ),
        ])
    })
}

/// What ports published on IPv6 need.
fn ipv6_nat() -> Ruleset {
    let rules = vec![vec![Statement::LocalDestination]];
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

/// Refuses a machine that cannot be a node of a cluster: `Unsupported` names what its kernel lacks, and what helps.
/// Takes a few milliseconds.
pub fn check_node() -> Result<()> {
    let needed = probe()?
        .into_iter()
        .filter(|trial| trial.need != Need::Nobody);
    let missing = needed.filter_map(|trial| {
        let error = trial.result.err()?;
        let text = format!("{}: {error}: modprobe {}", trial.what, trial.module);
        Some(Error::unsupported(text))
    });
    Error::all(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the other tests need is there.
    #[test]
    fn this_machine_can_do_all() {
        for trial in probe().unwrap() {
            trial.result.unwrap();
        }
    }
}
