//! Tests of in-process raft clusters over the loopback transport, with real disks and real time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use orc_base::Kind;

use crate::disk::Directory;
use crate::keys::Keyring;
use crate::loopback::Loopback;
use crate::model::{Change, CommitResult, Consistency, Key, Transaction};
use crate::raft::log::{LogCache, LogStore};
use crate::raft::options::{ClusterId, Options};
use crate::raft::state_machine::StateMachine;
use crate::raft::store::RaftStore;
use crate::raft::types::Types;
use crate::transport::{NodeId, Peer};
use crate::wal::Wal;
use crate::writer::Writer;
use crate::{Limits, Role, Store as _, Survivor, contract, recover, restore};

/// Creates each store in its own subdirectory of `root`.
struct DiskStoreBuilder {
    root: std::path::PathBuf,
    count: std::sync::atomic::AtomicUsize,
}

impl StoreBuilder<Types, LogStore, StateMachine> for DiskStoreBuilder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<Types>> {
        let number = self
            .count
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let directory = self.root.join(number.to_string());
        let disk = Arc::new(Directory::open(&directory).unwrap());
        let keys = Arc::new(Keyring::ephemeral());
        let (wal, contents) = Wal::open(disk.clone(), keys.clone()).unwrap();
        let log = LogStore::new(
            LogCache::from_wal(&contents).unwrap(),
            Writer::spawn_thread(wal).unwrap(),
        );
        Ok(((), log, StateMachine::new(disk, keys, Limits::default())))
    }
}

#[test]
fn passes_openraft_storage_suite() {
    let directory = tempfile::tempdir().unwrap();
    let builder = DiskStoreBuilder {
        root: directory.path().to_owned(),
        count: std::sync::atomic::AtomicUsize::new(0),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    let suite = Suite::<Types, LogStore, StateMachine, DiskStoreBuilder, ()>::test_all(builder);
    runtime.block_on(suite).unwrap();
    drop(runtime);
    // The writer threads exit shortly after their stores are dropped, and may create a file until then.
    let removed = (0..100).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        std::fs::remove_dir_all(directory.path()).is_ok()
    });
    assert!(
        removed,
        "timed out removing the directory: a writer thread is still running"
    );
}

/// A test cluster whose members can be started and killed individually.
struct Cluster {
    temp_dir: tempfile::TempDir,
    network: Loopback,
    id: ClusterId,
}

impl Cluster {
    fn new() -> Self {
        Self {
            temp_dir: tempfile::tempdir().unwrap(),
            network: Loopback::default(),
            id: ClusterId::random(),
        }
    }

    fn options(&self, node: NodeId) -> Options {
        let directory = self.temp_dir.path().join(node.to_string());
        Options {
            address: format!("node-{node}"),
            limits: contract::LIMITS,
            ..Options::new(node, self.id, directory)
        }
    }

    async fn start(&self, node: NodeId) -> RaftStore {
        self.start_with(self.options(node)).await
    }

    async fn start_with(&self, options: Options) -> RaftStore {
        let node = options.node;
        let store = RaftStore::open(options, self.network.transport(node))
            .await
            .unwrap();
        self.network.connect(node, store.clone());
        store
    }

    /// The first member is the leader.
    async fn start_three_voters(&self) -> Vec<RaftStore> {
        let first = self.start(1).await;
        first.bootstrap().await.unwrap();
        let mut members = vec![first];
        for node in 2..=3 {
            let store = self.start(node).await;
            members[0].add_learner(peer(node)).await.unwrap();
            members[0].promote(node).await.unwrap();
            members.push(store);
        }
        members
    }

    /// Disconnects a member abruptly.
    fn kill(&self, node: NodeId) {
        self.network.disconnect(node);
    }
}

fn peer(node: NodeId) -> Peer {
    Peer {
        node,
        address: format!("node-{node}"),
    }
}

fn put(name: &str, value: &str) -> Transaction {
    let value = Bytes::from(value.to_owned());
    Transaction {
        preconditions: Vec::new(),
        changes: vec![Change::Put(Key::new(name).unwrap(), value)],
    }
}

async fn value(store: &RaftStore, name: &str, read: Consistency) -> Option<Bytes> {
    let found = store.get(&Key::new(name).unwrap(), read).await.unwrap();
    found.entry.map(|entry| entry.value)
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_passes_contract_and_survives_restart() {
    let cluster = Cluster::new();
    let store = cluster.start(1).await;
    let error = store.commit(put("a", "b")).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unavailable);
    assert!(
        error.to_string().contains("has not joined a cluster yet"),
        "{error}"
    );
    store.bootstrap().await.unwrap();
    assert_eq!(store.bootstrap().await.unwrap_err().kind(), Kind::Conflict);
    contract::check(&store).await;
    store
        .commit(put("planted", "planted-secret"))
        .await
        .unwrap();
    store.snapshot().await.unwrap();
    let (checksum, before) = (store.checksum(), store.status());
    store.stop().await.unwrap();
    cluster.kill(1);
    drop(store);

    let store = cluster.start(1).await;
    assert_eq!(
        value(&store, "planted", Consistency::Latest).await.unwrap(),
        "planted-secret"
    );
    assert_eq!(store.checksum(), checksum);
    assert!(
        store.status().term > before.term || store.status().last_log_index >= before.last_log_index
    );
    assert_no_plaintext("planted", cluster.temp_dir.path());
}

fn assert_no_plaintext(text: &str, directory: &Path) {
    for path in orc_base::fs::list(directory).unwrap() {
        if path.is_dir() {
            assert_no_plaintext(text, &path);
            continue;
        }
        let bytes = std::fs::read(&path).unwrap();
        let found = bytes
            .windows(text.len())
            .any(|window| window == text.as_bytes());
        assert!(!found, "{} contains the plaintext {text}", path.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_passes_contract_and_leadership_transfers() {
    let cluster = Cluster::new();
    let members = cluster.start_three_voters().await;
    contract::check(&members[2]).await;
    let status = members[0]
        .wait(|s| s.members.iter().all(|m| m.lag == Some(0)))
        .await
        .unwrap();
    assert_eq!((status.leader, status.members.len()), (Some(1), 3));
    assert!(
        status
            .members
            .iter()
            .all(|member| member.role == Role::Voter)
    );
    for store in &members {
        assert_eq!(value(store, "f", Consistency::Latest).await.unwrap(), "now");
        assert_eq!(store.checksum(), members[0].checksum());
    }
    // A stopping leader transfers leadership immediately.
    members[0].stop().await.unwrap();
    assert_ne!(members[0].status().leader, Some(1));
    cluster.kill(1);
    members[1].commit(put("after", "handover")).await.unwrap();
    let leader = members[2].status().leader;
    assert!(leader == Some(2) || leader == Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_join_concurrently() {
    let cluster = Cluster::new();
    let first = cluster.start(1).await;
    first.bootstrap().await.unwrap();
    let mut joining = tokio::task::JoinSet::new();
    for node in 2..=5 {
        let (store, first) = (cluster.start(node).await, first.clone());
        joining.spawn(async move {
            first.add_learner(peer(node)).await.unwrap();
            first.promote(node).await.unwrap();
            store
        });
    }
    let _others = joining.join_all().await;
    let all_are_voters = |status: &crate::Status| {
        let voters = status.members.iter().filter(|m| m.role == Role::Voter);
        voters.count() == 5
    };
    first.wait(all_are_voters).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced() {
    let cluster = Cluster::new();
    let members = cluster.start_three_voters().await;
    members[0].commit(put("before", "it")).await.unwrap();
    cluster.kill(1);
    members[1].commit(put("after", "it")).await.unwrap();
    // The isolated member fails with an explanation, and serves no stale linearizable reads.
    let error = members[0].commit(put("alone", "x")).await.unwrap_err();
    assert!(
        matches!(error.kind(), Kind::Unavailable | Kind::Timeout),
        "{error}"
    );
    let key = Key::new("after").unwrap();
    let error = members[0].get(&key, Consistency::Latest).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Unavailable);
    assert!(
        error
            .to_string()
            .contains("more than half of its 3 managers"),
        "{error}"
    );
    assert!(members[0].get(&key, Consistency::Local).await.is_ok());
    cluster.network.connect(1, members[0].clone());
    assert_eq!(
        value(&members[0], "after", Consistency::Latest)
            .await
            .unwrap(),
        "it"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_do_not_hang_on_unresponsive_leader() {
    let cluster = Cluster::new();
    let members = cluster.start_three_voters().await;
    members[1].commit(put("a", "1")).await.unwrap();
    cluster.network.blackhole(1);
    members[1].commit(put("a", "2")).await.unwrap();
    assert_eq!(
        value(&members[2], "a", Consistency::Latest).await.unwrap(),
        "2"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn late_member_gets_snapshot_and_removed_member_is_rejected() {
    let cluster = Cluster::new();
    let small = |node| Options {
        snapshot_threshold: 50,
        trailing_logs: 10,
        ..cluster.options(node)
    };
    let first = cluster.start_with(small(1)).await;
    first.bootstrap().await.unwrap();
    let mut watch = first.watch("k/", crate::Revision(0)).await.unwrap();
    for n in 0..300 {
        first
            .commit(put(&format!("k/{}", n % 7), &n.to_string()))
            .await
            .unwrap();
    }
    assert!(futures_util::StreamExt::next(&mut watch).await.is_some());
    let second = cluster.start_with(small(2)).await;
    assert_eq!(first.promote(2).await.unwrap_err().kind(), Kind::NotFound);
    first.add_learner(peer(2)).await.unwrap();
    first.promote(2).await.unwrap();
    assert_eq!(
        value(&second, "k/5", Consistency::Latest).await,
        value(&first, "k/5", Consistency::Local).await
    );
    assert_eq!(second.checksum(), first.checksum());
    // The snapshot includes the history, so a watch can resume on the new member.
    let now = first
        .get(&Key::new("k/1").unwrap(), Consistency::Latest)
        .await
        .unwrap()
        .revision;
    let mut watch = second
        .watch("k/", crate::Revision(now.0 - 50))
        .await
        .unwrap();
    assert!(
        futures_util::StreamExt::next(&mut watch)
            .await
            .unwrap()
            .is_ok()
    );

    second.remove(2).await.unwrap();
    assert_eq!(first.status().members.len(), 1);
    assert_eq!(first.remove(1).await.unwrap_err().kind(), Kind::Conflict);
    let client = crate::raft::rpc::RpcClient::new(cluster.network.transport(2), cluster.id);
    let read_index = |rpc: crate::raft::rpc::RpcClient| async move {
        let request = crate::raft::message::Request::ReadIndex;
        rpc.call(&peer(1), request, Duration::from_secs(1)).await
    };
    let error = read_index(client)
        .await
        .err()
        .expect("a removed member should be rejected");
    assert_eq!(error.kind(), Kind::Denied);
    assert!(error.to_string().contains("node 2 was removed"), "{error}");
    let other = crate::raft::rpc::RpcClient::new(cluster.network.transport(1), ClusterId::random());
    let error = read_index(other)
        .await
        .err()
        .expect("a member of another cluster should be rejected");
    assert!(error.to_string().contains("belongs to cluster"), "{error}");
    let garbage = first.receive(1, Bytes::from_static(b"\x01garbage")).await;
    assert!(matches!(
        crate::raft::message::decode(&garbage).unwrap(),
        crate::raft::message::Response::Failed { .. }
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_round_trip() {
    let cluster = Cluster::new();
    let store = cluster.start(1).await;
    store.bootstrap().await.unwrap();
    for n in 0..50 {
        store
            .commit(put(&format!("k/{n}"), "planted"))
            .await
            .unwrap();
    }
    let mut backup = Vec::new();
    let key = orc_base::id::hex(&crate::keys::random_key());
    let written = store.backup(&key).await.unwrap();
    written.write(&mut backup).unwrap();
    assert!(!backup.windows(7).any(|window| window == b"planted"));
    let checksum = store.checksum();

    let other = Cluster::new();
    let wrong_key = restore(&mut &backup[..], &"0".repeat(64), &other.options(4)).unwrap_err();
    assert_eq!(wrong_key.kind(), Kind::Denied, "{wrong_key}");
    let truncated = restore(&mut &backup[..backup.len() / 2], &key, &other.options(4));
    assert!(truncated.is_err());
    restore(&mut &backup[..], &key, &other.options(4)).unwrap();
    let again = restore(&mut &backup[..], &key, &other.options(4)).unwrap_err();
    assert_eq!(again.kind(), Kind::Conflict);
    let restored = other.start(4).await;
    assert_eq!(
        value(&restored, "k/49", Consistency::Latest).await.unwrap(),
        "planted"
    );
    assert_eq!(restored.checksum(), checksum);
    let result = restored.commit(put("more", "")).await.unwrap();
    assert!(matches!(result, CommitResult::Committed { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn recovers_from_quorum_loss_with_newest_log() {
    let cluster = Cluster::new();
    let members = cluster.start_three_voters().await;
    members[0].commit(put("early", "1")).await.unwrap();
    // Member 3 misses the following writes. Member 1 is then lost along with its disk.
    cluster.kill(3);
    for n in 0..20 {
        members[0]
            .commit(put("late", &n.to_string()))
            .await
            .unwrap();
    }
    for (store, node) in members.into_iter().zip(1..) {
        store.stop().await.unwrap();
        cluster.kill(node);
    }
    let inspect = async |node| {
        let options = cluster.options(node);
        Survivor::inspect(&options.directory, &options.key)
            .await
            .unwrap()
    };
    let survivors = [inspect(2).await, inspect(3).await];
    assert!(survivors[0].position.last > survivors[1].position.last);
    let new = Cluster::new();
    let same = Options {
        cluster: cluster.id,
        ..new.options(7)
    };
    assert_eq!(
        recover(&survivors, &same).await.unwrap_err().kind(),
        Kind::Invalid
    );
    let report = recover(&survivors, &new.options(7)).await.unwrap();
    assert_eq!(
        (report.best, report.last_index),
        (2, survivors[0].position.last.1)
    );
    assert!(
        report
            .to_string()
            .contains("node 2 has the newest log of 2"),
        "{report}"
    );
    let store = new.start(7).await;
    assert_eq!(
        value(&store, "late", Consistency::Latest).await.unwrap(),
        "19"
    );
    store.commit(put("new", "life")).await.unwrap();

    // The directory cannot be opened with the old cluster ID.
    let old = Options {
        cluster: cluster.id,
        ..new.options(7)
    };
    store.stop().await.unwrap();
    new.kill(7);
    drop(store);
    let error = RaftStore::open(old, new.network.transport(7))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_writes_trigger_log_and_history_compaction() {
    let cluster = Cluster::new();
    let options = |node| Options {
        max_log_bytes: 1 << 20,
        history_age: Duration::from_millis(200),
        ..cluster.options(node)
    };
    let first = cluster.start_with(options(1)).await;
    first.bootstrap().await.unwrap();
    let mut idle = first.watch("idle", crate::Revision(0)).await.unwrap();
    let idle = tokio::spawn(async move { futures_util::StreamExt::next(&mut idle).await });
    let large = "x".repeat(1 << 20);
    for _ in 0..70 {
        first.commit(put("k", &large)).await.unwrap();
    }
    // Only the current segment of the log remains.
    let is_small = || {
        let files = std::fs::read_dir(options(1).directory).unwrap();
        let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
        sizes.sum::<u64>() < 40 << 20
    };
    let compacted = async {
        while !is_small() || first.watch("k", crate::Revision(69)).await.is_ok() {
            first.commit(put("idle", &large[..1 << 16])).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), compacted)
        .await
        .unwrap();
    idle.await.unwrap().unwrap().unwrap();

    let second = cluster.start_with(options(2)).await;
    first.add_learner(peer(2)).await.unwrap();
    first.promote(2).await.unwrap();
    assert_eq!(
        value(&second, "k", Consistency::Latest).await.unwrap(),
        large
    );
}
