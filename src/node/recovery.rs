//! Clusters that begin again: from a backup, or from a manager that lost the others.
//!
//! What begins again is made beside the store that is there, with this machine as its only manager, and takes its
//! place at one stroke: what ends half-way leaves everything as it was.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use orc_apiserver::LocalObjects;
use orc_apiserver::join::{self, JoinResponse, Manager as ListenAddress, new_member};
use orc_apiserver::membership::Members;
use orc_base::{Clock, Context as _, Error, Result, fs};
use orc_host::stream::{Bytes, Stream};
use orc_host::swarm::Survivors;
use orc_store::{
    ClusterId, Extent, KeySource, Lost, Options, Peer, RaftStore, Survivor, Transport,
};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::manager::{Manager, address, settings, store_directory};
use crate::pipe;
use crate::record::{Identity, Record};

/// How long the managers may take to find a leader, and each to say what it has.
const PATIENCE: Duration = Duration::from_secs(3);

/// A backup as it is written.
pub(crate) async fn back_up(manager: &Manager, key: &str) -> Result<Stream<Bytes>> {
    let backup = manager.store.backup(key).await?;
    Ok(pipe::written(|to| backup.write(to)))
}

/// What the managers have that answer. `Conflict` when they are a majority.
pub(crate) async fn look(manager: &Manager, identity: &Identity) -> Result<Survivors> {
    let record = identity.record();
    let asked = record.welcome.managers.iter().map(|one| async {
        let extent = match one.node == record.node {
            true => Some(manager.store.extent()),
            false => ask(identity, one).await,
        };
        (one.node.clone(), extent)
    });
    let led = tokio::time::timeout(PATIENCE, manager.members.cluster());
    let (led, found) = tokio::join!(led, join_all(asked));
    if matches!(led, Ok(Ok(_))) {
        return Err(Error::conflict(
            "nothing to recover: the managers have quorum and a leader",
        ));
    }
    let found: Vec<(String, Option<Extent>)> = found;
    let answer = found.iter().filter(|(_, has)| has.is_some()).count();
    if answer * 2 > found.len() {
        return Err(Error::conflict(format!(
            "nothing to recover: {answer} of {} managers are reachable, which is a quorum, so they will elect a leader",
            found.len()
        )));
    }
    let extents: Vec<Extent> = found.iter().filter_map(|(_, has)| has.clone()).collect();
    let lost = Lost::compare(&extents)?;
    let is_best = |has: &Option<Extent>| has.as_ref().is_some_and(|has| has.node == lost.best);
    let best = found.iter().find(|(_, has)| is_best(has));
    let best = best.map(|(node, _)| node.clone()).unwrap_or_default();
    let missing = found.iter().filter(|(_, has)| has.is_none());
    let missing: Vec<&str> = missing.map(|(node, _)| node.as_str()).collect();
    Ok(Survivors {
        outlook: outlook(&best, &lost, &missing),
        best,
        managers: found
            .into_iter()
            .map(|(node, has)| (node, has.map(|has| has.last)))
            .collect(),
    })
}

async fn ask(identity: &Identity, manager: &ListenAddress) -> Option<Extent> {
    let door = identity.door().ok()?.to(manager);
    let asked = tokio::time::timeout(PATIENCE, join::extent(&door)).await;
    asked.ok()?.ok()
}

fn outlook(best: &str, lost: &Lost, missing: &[&str]) -> String {
    let Lost { kept, certain, .. } = lost;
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

/// Makes a store in which this manager is alone, of all that it has, and puts it in the place of the old one.
/// Nobody may use that.
pub(crate) async fn begin_again(directory: &Path, identity: &Identity) -> Result<()> {
    let record = identity.record();
    let old = store_directory(directory);
    let new = directory.join("store-again");
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    let mut options = Options::new(record.number()?, ClusterId::random(), new.clone());
    options.address = address(&record.node, record.welcome.address);
    options.key = match record.store_key.clone() {
        Some(key) => KeySource::Memory(key),
        None => KeySource::File(old.with_extension("key")),
    };
    let survivor = Survivor::look(&old, &options.key).await?;
    orc_store::recover(&[survivor], &options).await?;
    let place = (record.node.as_str(), record.welcome.address);
    settle(options, place, identity.clock(), false).await?;
    renameat_with(CWD, &old, CWD, &new, RenameFlags::EXCHANGE)
        .context(|| "replace the old store with the recovered one")?;
    fs::remove_dir_all(&new)
}

/// Who the only manager is, and where.
pub(crate) struct Wanted {
    /// The name of its node.
    pub(crate) node: String,
    /// Where it listens.
    pub(crate) listen: SocketAddr,
    /// Where it is reached.
    pub(crate) address: SocketAddr,
}

/// Makes the store of a cluster with what a backup has. What this machine is in it comes back.
pub(crate) async fn restore(
    directory: &Path,
    wanted: Wanted,
    key: &str,
    backup: Stream<Bytes>,
    clock: Arc<dyn Clock>,
) -> Result<Record> {
    fs::create_dir_all(directory, 0o700)?;
    let store = store_directory(directory);
    let mut options = Options::new(new_member(), ClusterId::random(), store);
    options.address = address(&wanted.node, wanted.address);
    let (key, theirs) = (key.to_owned(), options.clone());
    let mut bytes = pipe::reader(backup);
    let restored =
        tokio::task::spawn_blocking(move || orc_store::restore(&mut bytes, &key, &theirs));
    restored
        .await
        .map_err(|error| Error::internal(error.to_string()))??;
    let place = (wanted.node.as_str(), wanted.address);
    let (welcome, key) = settle(options, place, clock, true).await?;
    Ok(Record {
        node: wanted.node,
        listen: wanted.listen,
        welcome,
        key,
        owns_address: false,
        store_key: None,
    })
}

/// Opens a store that has one member, makes its node the only manager, and closes it.
async fn settle(
    options: Options,
    (node, address): (&str, SocketAddr),
    clock: Arc<dyn Clock>,
    is_backup: bool,
) -> Result<(JoinResponse, String)> {
    let (number, id) = (options.node, options.cluster);
    let store = RaftStore::open(options, Arc::new(Nobody)).await?;
    let members = Members::new(Arc::new(store.clone()), clock.clone());
    let settled = async {
        let (answer, key) = members.begin_again(node, number, address).await?;
        let cluster = members.cluster().await?;
        let networks = cluster.networks;
        if is_backup {
            let objects = LocalObjects::new(Arc::new(store.clone()), clock, settings(&networks));
            orc_cluster::volume::mark_restored(&objects).await?;
        }
        let manager = ListenAddress {
            node: node.to_owned(),
            address,
        };
        let welcome = JoinResponse {
            answer,
            address,
            member: Some(number),
            store: id.to_string(),
            networks,
            managers: vec![manager],
            unlock_key: cluster.unlock_key,
        };
        Ok((welcome, key))
    };
    let settled = settled.await;
    store.stop().await?;
    settled
}

/// Whom a member that is alone reaches.
struct Nobody;

#[async_trait]
impl Transport for Nobody {
    async fn call(&self, _: &Peer, _: Bytes) -> Result<Bytes> {
        Err(Error::unavailable("the store has only one member"))
    }
}
