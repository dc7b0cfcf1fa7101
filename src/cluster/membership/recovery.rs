//! Disaster recovery: restores a cluster from a backup, or rebuilds it from a manager that has lost quorum.
//!
//! The new store is built next to the existing one, with this node as its only manager, and then swapped in
//! atomically. An interrupted recovery changes nothing.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use orc_apiserver::LocalObjects;
use orc_apiserver::join::{self, JoinResponse, Manager as ListenAddress, new_member_id};
use orc_apiserver::membership::Membership;
use orc_base::{Clock, Context as _, Error, Result, fs};
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::QuorumReport;
use orc_store::{
    ClusterId, KeySource, LogPosition, Options, Peer, RaftStore, RecoveryReport, Survivor,
    Transport,
};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::manager::{Manager, api_settings, raft_address, store_directory};
use crate::pipe;
use crate::record::{Identity, MemberRecord};

/// The time allowed for the managers to elect a leader, and for each one to report the extent of its log.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Streams a backup of the store.
pub(crate) async fn back_up(manager: &Manager, key: &str) -> Result<Stream<Bytes>> {
    let backup = manager.store.backup(key).await?;
    Ok(pipe::stream_from_writer(|writer| backup.write(writer)))
}

/// Compares the raft logs of the reachable managers. Fails with `Conflict` if they form a quorum.
pub(crate) async fn quorum_report(manager: &Manager, identity: &Identity) -> Result<QuorumReport> {
    let record = identity.record();
    let queries = record.join_response.managers.iter().map(|peer| async {
        let position = match peer.node == record.node {
            true => Some(manager.store.log_position()),
            false => query_log_position(identity, peer).await,
        };
        (peer.node.clone(), position)
    });
    let leader_read = tokio::time::timeout(QUERY_TIMEOUT, manager.members.cluster());
    let (leader_read, found) = tokio::join!(leader_read, join_all(queries));
    if matches!(leader_read, Ok(Ok(_))) {
        return Err(Error::conflict(
            "nothing to recover: the managers have quorum and a leader",
        ));
    }
    let found: Vec<(String, Option<LogPosition>)> = found;
    let reachable = found
        .iter()
        .filter(|(_, position)| position.is_some())
        .count();
    if reachable * 2 > found.len() {
        return Err(Error::conflict(format!(
            "nothing to recover: {reachable} of {} managers are reachable, which is a quorum, so they will elect a leader",
            found.len()
        )));
    }
    let positions: Vec<LogPosition> = found
        .iter()
        .filter_map(|(_, position)| position.clone())
        .collect();
    let lost = RecoveryReport::compare(&positions)?;
    let is_best = |position: &Option<LogPosition>| {
        position
            .as_ref()
            .is_some_and(|position| position.node == lost.best)
    };
    let best = found.iter().find(|(_, position)| is_best(position));
    let best = best.map(|(node, _)| node.clone()).unwrap_or_default();
    let missing = found.iter().filter(|(_, position)| position.is_none());
    let missing: Vec<&str> = missing.map(|(node, _)| node.as_str()).collect();
    Ok(QuorumReport {
        summary: describe_data_loss(&best, &lost, &missing),
        most_recent: best,
        managers: found
            .into_iter()
            .map(|(node, position)| (node, position.map(|position| position.last)))
            .collect(),
    })
}

async fn query_log_position(identity: &Identity, manager: &ListenAddress) -> Option<LogPosition> {
    let client = identity.manager_client().ok()?.for_manager(manager);
    let response = tokio::time::timeout(QUERY_TIMEOUT, join::log_position(&client)).await;
    response.ok()?.ok()
}

fn describe_data_loss(best: &str, lost: &RecoveryReport, missing: &[&str]) -> String {
    let RecoveryReport {
        last_index: kept,
        committed: certain,
        ..
    } = lost;
    let mut text = format!("{best} has the raft log up to entry {kept}; these entries are kept.");
    if kept > certain {
        text += &format!(" Entries after {certain} may never have been acknowledged.");
    }
    if !missing.is_empty() {
        let missing = missing.join(" and ");
        text += &format!(" Any later entries that {missing} acknowledged without it are lost.");
    }
    text
}

/// Builds a single-member store from this manager's whole log, and swaps it with the old store, which must
/// not be open.
pub(crate) async fn force_new_cluster(directory: &Path, identity: &Identity) -> Result<()> {
    let record = identity.record();
    let old = store_directory(directory);
    let new = directory.join("store-again");
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    let mut options = Options::new(record.raft_id()?, ClusterId::random(), new.clone());
    options.address = raft_address(&record.node, record.join_response.address);
    options.key = match record.store_key.clone() {
        Some(key) => KeySource::Memory(key),
        None => KeySource::File(old.with_extension("key")),
    };
    let survivor = Survivor::inspect(&old, &options.key).await?;
    orc_store::recover(&[survivor], &options).await?;
    let member = (record.node.as_str(), record.join_response.address);
    make_sole_manager(options, member, identity.clock(), false).await?;
    renameat_with(CWD, &old, CWD, &new, RenameFlags::EXCHANGE)
        .context(|| "replace the old store with the recovered one")?;
    fs::remove_dir_all(&new)
}

/// The only manager of a restored cluster.
pub(crate) struct RestoredNode {
    /// The node name.
    pub(crate) node: String,
    pub(crate) listen: SocketAddr,
    /// The advertise address.
    pub(crate) address: SocketAddr,
}

/// Creates a store from a backup, and returns this node's member record in the restored cluster.
pub(crate) async fn restore(
    directory: &Path,
    target: RestoredNode,
    key: &str,
    backup: Stream<Bytes>,
    clock: Arc<dyn Clock>,
) -> Result<MemberRecord> {
    fs::create_dir_all(directory, 0o700)?;
    let store = store_directory(directory);
    let mut options = Options::new(new_member_id(), ClusterId::random(), store);
    options.address = raft_address(&target.node, target.address);
    let (key, restore_options) = (key.to_owned(), options.clone());
    let mut bytes = pipe::reader(backup);
    let restored =
        tokio::task::spawn_blocking(move || orc_store::restore(&mut bytes, &key, &restore_options));
    restored
        .await
        .map_err(|error| Error::internal(error.to_string()))??;
    let member = (target.node.as_str(), target.address);
    let (welcome, key) = make_sole_manager(options, member, clock, true).await?;
    Ok(MemberRecord {
        node: target.node,
        listen: target.listen,
        join_response: welcome,
        key,
        owns_address: false,
        store_key: None,
    })
}

/// Opens a single-member store, makes its node the only manager, and closes it.
async fn make_sole_manager(
    options: Options,
    (node, address): (&str, SocketAddr),
    clock: Arc<dyn Clock>,
    is_backup: bool,
) -> Result<(JoinResponse, String)> {
    let (raft_id, id) = (options.node, options.cluster);
    let store = RaftStore::open(options, Arc::new(NoPeers)).await?;
    let members = Membership::new(Arc::new(store.clone()), clock.clone());
    let result = async {
        let (answer, key) = members.recover(node, raft_id, address).await?;
        let cluster = members.cluster().await?;
        let networks = cluster.networks;
        if is_backup {
            let now = clock.now();
            let objects =
                LocalObjects::new(Arc::new(store.clone()), clock, api_settings(&networks));
            orc_volumes::mark_restored(&objects).await?;
            orc_kube::credentials::suspend_all(&objects, now).await?;
        }
        let manager = ListenAddress {
            node: node.to_owned(),
            address,
        };
        let welcome = JoinResponse {
            grant: answer,
            address,
            member: Some(raft_id),
            store: id.to_string(),
            networks,
            managers: vec![manager],
            unlock_key: cluster.unlock_key,
        };
        Ok((welcome, key))
    };
    let result = result.await;
    store.stop().await?;
    result
}

/// The transport of a single-member store, which has no peers.
struct NoPeers;

#[async_trait]
impl Transport for NoPeers {
    async fn call(&self, _: &Peer, _: Bytes) -> Result<Bytes> {
        Err(Error::unavailable("the store has only one member"))
    }
}
