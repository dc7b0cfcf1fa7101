//! Checks that the previous release's member record, snapshot, raft log and backup can be read without loss.
//!
//! No daemon is started on them, because the recorded certificates expire.

use std::sync::Arc;

use orc_apiserver::LocalObjects;
use orc_apiserver::membership::{ClusterRecord, NodeRecord};
use orc_apiserver::node_rpc::NodeClient;
use orc_base::Kind;
use orc_base::clock::SystemClock;
use orc_host::swarm::{Services, SourceKind};
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::token::TokenRecord;
use orc_store::{Consistency, Loopback, Options, RaftStore, Range, SecretKey, Store};
use orc_swarm_api::Swarm;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::adapters::NodeResolver;
use crate::autolock::parse_key;
use crate::fixtures::{self, assert_preserved, documents};
use crate::manager::api_settings;
use crate::record::{Identity, MemberRecord};

/// Asserts that there is at least one value under `prefix`, and that each one round-trips.
async fn assert_stored<T: Serialize + DeserializeOwned>(store: &RaftStore, prefix: &str) {
    let range = Range {
        prefix: prefix.into(),
        ..Range::default()
    };
    let entries = store
        .list(&range, Consistency::Latest)
        .await
        .unwrap()
        .entries;
    assert!(!entries.is_empty(), "no entries under {prefix}");
    for entry in entries {
        let recorded: Value = serde_json::from_slice(&entry.value).unwrap();
        let decoded: T = serde_json::from_slice(&entry.value).unwrap();
        assert_preserved(prefix, &recorded, &json!(decoded));
    }
}

/// Opens a store and checks the data that is in both the snapshot and the backup.
async fn open(options: Options, identity: &Arc<Identity>) -> (RaftStore, Swarm) {
    let record = identity.record();
    let transport = Loopback::default().transport(options.node);
    let store = RaftStore::open(options, transport).await.unwrap();
    assert_stored::<ClusterRecord>(&store, "/orc/cluster").await;
    assert_stored::<NodeRecord>(&store, "/orc/nodes/").await;
    assert_stored::<Roots>(&store, "/orc/roots").await;
    assert_stored::<TokenRecord>(&store, "/orc/tokens/").await;

    let clock = Arc::new(SystemClock);
    let settings = api_settings(&record.join_response.networks);
    let objects = Arc::new(LocalObjects::new(
        Arc::new(store.clone()),
        clock.clone(),
        settings,
    ));
    let nodes = Arc::new(NodeResolver(objects.clone(), identity.clone()));
    let node_client = NodeClient::new(record.cluster(), identity.client_tls().unwrap(), nodes);
    let swarm = Swarm::new(objects, Arc::new(node_client), clock);
    let secrets = swarm.list_sources(SourceKind::Secret).await.unwrap();
    assert_eq!(secrets[0].spec.name, "password");
    (store, swarm)
}

#[tokio::test]
async fn released_store_and_backup_open() {
    fixtures::assert_round_trip::<MemberRecord>("records/member.json");
    for release in fixtures::RELEASES {
        open_release(release).await;
    }
}

async fn open_release(release: &str) {
    let fixture = |name: &str| format!("{release}/{name}");
    let identity = Identity::load(
        &fixtures::path(&fixture("records")),
        None,
        Arc::new(SystemClock),
    );
    let identity = identity.unwrap().unwrap();
    let record = identity.record();
    let directory = tempfile::tempdir().unwrap();
    fixtures::extract(&fixture("cluster.tar.gz"), directory.path());
    let path = |name| directory.path().join(name);
    let cluster = record.join_response.store.parse().unwrap();
    let options = |name| Options::new(record.raft_id().unwrap(), cluster, path(name));
    let (store, swarm) = open(options("store"), &identity).await;
    // The service and its task are only in the log.
    let service = json!(swarm.inspect_service("api").await.unwrap());
    assert_preserved(
        "service",
        &documents(&fixture("api/service.json"))[0]["OrcService"],
        &service,
    );
    let task = json!(swarm.list_tasks().await.unwrap()[0]);
    assert_preserved(
        "task",
        &documents(&fixture("api/task-list.json"))[0][0]["OrcTask"],
        &task,
    );
    store.stop().await.unwrap();

    let key = std::fs::read_to_string(path("backup.key")).unwrap();
    let mut backup = std::fs::File::open(path("backup")).unwrap();
    orc_store::restore(&mut backup, &key, &options("restored")).unwrap();
    let (store, _) = open(options("restored"), &identity).await;
    store.stop().await.unwrap();
}

#[test]
fn encrypted_record_requires_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let record = include_bytes!("../../../tests/fixtures/member-2/member.json");
    std::fs::write(directory.join("member.json"), record).unwrap();
    let key = parse_key(include_str!("../../../tests/fixtures/member-2/unlock-key")).unwrap();
    let load = |key| Identity::load(directory, key, Arc::new(SystemClock));
    let wrong = SecretKey::generate();
    assert!(Identity::is_locked(directory).unwrap());
    assert_eq!(load(None).err().unwrap().kind(), Kind::Unavailable);
    assert_eq!(load(Some(&wrong)).err().unwrap().kind(), Kind::Denied);

    let identity = load(Some(&key)).unwrap().unwrap();
    let store_key = identity.record().store_key.unwrap();
    identity
        .update(|record| record.join_response.unlock_key = None)
        .unwrap();
    assert_eq!(load(None).unwrap().unwrap().record().node, "fixture");
    assert_eq!(
        std::fs::read(directory.join("store.key")).unwrap(),
        store_key.0
    );
}
