//! Keeps the addresses of `--api-addr` in the managers' certificates.
//!
//! Every certificate that is issued to a manager names them, and a manager renews one that does not.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_apiserver::join;
use orc_apiserver::membership::{ClusterRecord, MembershipCache};
use orc_base::{Error, Kind, Result};
use orc_host::swarm::ManagerAddress;
use orc_kube::pki::identity::{AltName, NodeIdentity, Role, alt_names};
use orc_kube::pki::peer::certified_names;
use orc_kube::pki::tls;
use rustls::pki_types::ServerName;
use tokio::time::Instant;

use crate::record::{Identity, MemberRecord};

const MAX_ADDRESSES: usize = 32;
/// Paces the renewals if a manager of an earlier release, which leaves the names out, answers them.
const RENEWAL_DELAY: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn check(addresses: &[ManagerAddress]) -> Result<()> {
    if addresses.len() > MAX_ADDRESSES {
        return Err(Error::invalid(format!(
            "a cluster has at most {MAX_ADDRESSES} API addresses"
        )));
    }
    let is_unspecified =
        |address: &&ManagerAddress| address.ip().is_some_and(|ip| ip.is_unspecified());
    match addresses.iter().find(is_unspecified) {
        Some(address) => Err(Error::invalid(format!(
            "clients cannot connect to {address}: use the name or address of the load balancer"
        ))),
        None => Ok(()),
    }
}

/// Completes when this manager's certificate lacks one of the cluster's names, or has a former one.
pub(crate) async fn wait_until_outdated(cache: &MembershipCache, identity: &Identity) {
    let mut revision = cache.revision();
    loop {
        revision.mark_unchanged();
        if let Some(cluster) = cache.cluster()
            && is_outdated(&identity.record(), &cluster).unwrap_or(false)
        {
            return tokio::time::sleep(RENEWAL_DELAY).await;
        }
        if revision.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

fn is_outdated(record: &MemberRecord, cluster: &ClusterRecord) -> Result<bool> {
    let certified = certified_names(&record.join_response.grant.chain)?;
    let required = cluster.api_names();
    let mut allowed = alt_names(Role::Manager, record.join_response.address.ip(), &required);
    let node = NodeIdentity::new(record.cluster(), &record.node, Role::Manager)?;
    allowed.push(AltName::Host(node.server_name()));
    Ok(required.iter().any(|name| !certified.contains(name))
        || certified.iter().any(|name| !allowed.contains(name)))
}

/// Waits until each manager that is up presents a certificate for all `addresses`.
pub(crate) async fn wait_until_certified(
    identity: &Identity,
    addresses: &[ManagerAddress],
) -> Result<()> {
    let mut config = identity.client_tls()?;
    // This protocol admits a certificate that the manager's replica does not list yet.
    config.alpn_protocols = vec![join::PROTOCOL.into()];
    let connector = &Arc::new(config).into();
    let deadline = Instant::now() + RENEWAL_TIMEOUT;
    let wait = |manager: join::Manager| async move {
        for address in addresses {
            let name = ServerName::try_from(address.host().to_owned())
                .map_err(|error| Error::invalid(format!("{address}: {error}")))?;
            while let Err(error) =
                tls::connect(connector, manager.address, name.clone(), CONNECT_TIMEOUT).await
            {
                if error.kind() != Kind::Denied {
                    // It renews its certificate when it returns.
                    return Ok(());
                }
                if Instant::now() >= deadline {
                    return Err(Error::timeout(format!(
                        "the setting is stored, but manager {} still has no certificate for {}: check that it runs this version of orc, and run `orc doctor` there",
                        manager.node,
                        address.host()
                    )));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    };
    let waits = Vec::from_iter(identity.managers().into_iter().map(wait));
    try_join_all(waits).await.map(drop)
}
