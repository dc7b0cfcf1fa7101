//! Member records with real certificates, for unit tests.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orc_apiserver::join::{JoinResponse, Manager, new_member_id};
use orc_apiserver::membership::{ClusterInit, Networks};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Time};

use crate::record::{Identity, MemberRecord};

pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn manager(node: &str, address: &str) -> Manager {
    Manager {
        node: node.to_owned(),
        address: address.parse().unwrap(),
    }
}

/// The record of `node1`, the only manager of a cluster that was created `age` ago.
pub(crate) fn only_manager(age: Duration) -> MemberRecord {
    let created = Time::from_secs(SystemClock.now().secs() - age.as_secs() as i64);
    let cluster = orc_store::ClusterId::random().to_string();
    let (own, raft_id) = (manager("node1", "192.0.2.1:2377"), new_member_id());
    let networks = Networks::default();
    let init = ClusterInit::new(
        &cluster,
        &own.node,
        raft_id,
        own.address,
        networks,
        None,
        created,
    )
    .unwrap();
    MemberRecord {
        node: own.node.clone(),
        listen: own.address,
        key: init.key.clone(),
        store_key: None,
        owns_address: false,
        join_response: JoinResponse {
            unlock_key: None,
            grant: init.grant.clone(),
            address: own.address,
            member: Some(raft_id),
            store: cluster,
            networks,
            managers: vec![own],
        },
    }
}

pub(crate) fn create(directory: &Path, record: MemberRecord) -> Arc<Identity> {
    Identity::create(directory, record, Arc::new(SystemClock)).unwrap()
}
