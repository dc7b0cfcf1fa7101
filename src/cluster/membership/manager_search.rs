//! Finds the managers after their addresses have changed, without a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures_util::future::join_all;
use orc_apiserver::join::{self, Location, Manager};
use orc_base::{Error, Result};
use orc_host::swarm::ManagerAddress;

use crate::addresses::resolve;
use crate::record::Identity;

/// The managers that answer at the `given` addresses, and at the addresses that those know. Fails if none does.
pub(crate) async fn find(identity: &Identity, given: &[ManagerAddress]) -> Result<Vec<Manager>> {
    let mut search = Search::default();
    let mut addresses = BTreeSet::new();
    for manager in given {
        match resolve(manager).await {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => search.failures.push(error),
        }
    }
    search.ask(identity, &addresses).await?;
    if search.found.is_empty() {
        Error::all(std::mem::take(&mut search.failures))?;
    }
    let own = identity.record().node;
    let referrals = search.found.values().flat_map(|(_, at)| &at.managers);
    let referrals: BTreeSet<SocketAddr> = referrals
        .filter(|other| other.node != own && !search.found.contains_key(&other.node))
        .map(|other| other.address)
        .collect();
    search.ask(identity, &referrals).await?;
    Ok(search.current_managers())
}

/// Lets the raft transports of this manager, which is now at `address`, and of those that it `found` reach each
/// other.
pub(crate) async fn introduce(
    identity: &Identity,
    address: SocketAddr,
    found: &[Manager],
) -> Result<()> {
    let (node, tls) = (identity.record().node, identity.client_tls()?);
    let mut others = found.to_vec();
    others.retain(|other| other.node != node);
    let mut all = others.clone();
    all.push(Manager { node, address });
    let mut requests = Vec::new();
    for other in &others {
        identity.manager_hints.set(&other.node, other.address);
        requests.push(join::locate(tls.clone(), other.address, &all));
    }
    Error::all(join_all(requests).await.into_iter().filter_map(Result::err))
}

#[derive(Default)]
struct Search {
    /// By node name.
    found: BTreeMap<String, (SocketAddr, Location)>,
    failures: Vec<Error>,
}

impl Search {
    async fn ask(&mut self, identity: &Identity, addresses: &BTreeSet<SocketAddr>) -> Result<()> {
        let tls = identity.client_tls()?;
        let mut requests = Vec::new();
        for address in addresses {
            requests.push(join::locate(tls.clone(), *address, &[]));
        }
        for (address, response) in addresses.iter().zip(join_all(requests).await) {
            match response {
                Ok(location) => {
                    let entry = self.found.entry(location.node.clone());
                    entry.or_insert((*address, location));
                }
                Err(error) => self.failures.push(error),
            }
        }
        Ok(())
    }

    /// Without the managers that missed a `swarm recover`, which must not form a second quorum.
    fn current_managers(self) -> Vec<Manager> {
        let latest = self.found.values().map(|(_, at)| at.recovery_count).max();
        let found = self.found.into_iter();
        found
            .filter(|(_, (_, at))| Some(at.recovery_count) == latest)
            .map(|(node, (address, _))| Manager { node, address })
            .collect()
    }
}
