//! Keeps the host's firewall open at the cluster port for the members and for the hosts that are about to join.
//!
//! The addresses come from the member record and from a manager's own copy of the store, so that nodes reach each
//! other after a reboot, before there is a quorum.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Kind};
use orc_engine::Engine;
use orc_net::firewall::ClusterPort;

use crate::manager::Manager;
use crate::record::Identity;

/// Tokens expire without an event.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new token may take to reach this manager's copy of the store.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);

/// `None` for a node that listens only on loopback.
pub(crate) fn desired(identity: &Identity, manager: Option<&Manager>) -> Option<ClusterPort> {
    let record = identity.record();
    if record.listen.ip().is_loopback() {
        return None;
    }
    let now = identity.clock().now();
    let stored = manager.map(|manager| manager.member_cache.admitted_addresses(now));
    let managers = record.join_response.managers.iter();
    let admitted = managers
        .map(|manager| manager.address.ip())
        .chain([record.join_response.address.ip()])
        .chain(stored.unwrap_or_default())
        .filter_map(|address| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
    Some(ClusterPort {
        port: record.listen.port(),
        admitted: admitted.collect(),
    })
}

/// Runs forever.
pub(crate) async fn run(engine: Arc<Engine>, identity: Arc<Identity>, manager: Option<Manager>) {
    let mut changes = manager
        .as_ref()
        .map(|manager| manager.member_cache.revision());
    let mut applied = None;
    loop {
        let port = desired(&identity, manager.as_ref());
        if applied != port {
            engine.set_cluster_port(port.clone()).await;
            applied = port;
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            Some(()) = async { changes.as_mut()?.changed().await.ok() } => {}
        }
    }
}

/// Returns once this manager's firewall admits the hosts of a new token, so that they can join at once.
pub(crate) async fn admit(
    engine: &Engine,
    identity: &Identity,
    manager: &Manager,
    hosts: &[Ipv4Addr],
) {
    let lacks_a_host = |port: ClusterPort| hosts.iter().any(|host| !port.admitted.contains(host));
    let mut changes = manager.member_cache.revision();
    let replicated =
        changes.wait_for(|_| !desired(identity, Some(manager)).is_some_and(lacks_a_host));
    // After a timeout, `run` admits them.
    let _ = tokio::time::timeout(REPLICATION_TIMEOUT, async { replicated.await.is_ok() }).await;
    engine
        .set_cluster_port(desired(identity, Some(manager)))
        .await;
}

/// Adds the way out to the error of a host that the managers do not know at its `address`.
pub(crate) fn with_advice(error: Error, address: Option<IpAddr>) -> Error {
    if !matches!(error.kind(), Kind::Unavailable | Kind::Timeout) {
        return error;
    }
    let address = address.map_or_else(|| "ADDRESS".to_owned(), |address| address.to_string());
    let advice = format!(
        "if the manager has a firewall, run `orc swarm join-token --from {address} worker` on it, and then this command again"
    );
    Error::new(error.kind(), format!("{error}; {advice}"))
}

#[cfg(test)]
mod tests {
    use orc_kube::pki::token::TokenRecord;

    #[test]
    fn a_join_is_pending_until_its_token_is_used_up_or_expires() {
        crate::fixtures::assert_round_trip::<TokenRecord>("../optional-members/join-token.json");
        let stored = include_str!("../../../tests/fixtures/optional-members/join-token.json");
        let mut token: TokenRecord = serde_json::from_str(stored).unwrap();
        let before = "2027-01-06T11:59:59Z".parse().unwrap();
        assert_eq!(format!("{:?}", token.pending(before)), "[10.0.0.7]");
        assert!(token.pending(token.expires).is_empty());
        token.uses_left = Some(0);
        assert!(token.pending(before).is_empty());
    }
}
