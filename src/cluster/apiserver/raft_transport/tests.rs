//! Tests of the raft transport with real stores and real TLS.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use orc_base::Clock;
use orc_base::clock::SystemClock;
use orc_store::{
    Change, ClusterId, Consistency, Key, Options, Peer, RaftStore, Store as _, Transaction,
    Transport as _,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{MemberAddress, PROTOCOL, RaftClient, RaftServer};
use crate::port::{self, AlpnHandler};
use orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
use orc_kube::pki::identity::{NodeIdentity, Role, Subject};
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::tls::{self, ClientAuth};
use orc_kube::pki::trust::{TrustStore, allow_all_peers};

const CLUSTER: &str = "c1";

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

struct Fixture {
    roots: Roots,
    directory: tempfile::TempDir,
    id: ClusterId,
}

impl Fixture {
    fn new() -> Self {
        Self {
            roots: Roots::generate(CLUSTER, SystemClock.now()).unwrap(),
            directory: tempfile::tempdir().unwrap(),
            id: ClusterId::random(),
        }
    }

    fn certificate(&self, node: &str, role: Role) -> Arc<ReloadableCert> {
        let subject = Subject::Node {
            identity: NodeIdentity::new(CLUSTER, node, role).unwrap(),
            names: vec![],
        };
        let signer = self.roots.signer().unwrap();
        let issued = signer
            .issue(&subject, SystemClock.now(), DEFAULT_NODE_VALIDITY)
            .unwrap();
        Arc::new(ReloadableCert::new(&issued.certificate, &issued.key).unwrap())
    }

    fn trust(&self) -> Arc<TrustStore> {
        Arc::new(TrustStore::new(self.roots.trusted_roots()).unwrap())
    }

    fn client(&self, number: u64, node: &str, role: Role) -> RaftClient {
        let certificate = Some(self.certificate(node, role));
        let tls = tls::client_config(
            certificate,
            self.trust(),
            allow_all_peers(),
            &[PROTOCOL],
            clock(),
        );
        RaftClient::new(number, CLUSTER, tls.unwrap())
    }

    async fn start_member(&self, number: u64) -> Member {
        let node = format!("m{number}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = MemberAddress {
            node: node.clone(),
            socket: listener.local_addr().unwrap(),
        };
        let mut options = Options::new(number, self.id, self.directory.path().join(&node));
        options.address = address.to_string();
        let link = Arc::new(self.client(number, &node, Role::Manager));
        let store = RaftStore::open(options, link).await.unwrap();
        let tls = tls::server_config(
            self.certificate(&node, Role::Manager),
            self.trust(),
            allow_all_peers(),
            ClientAuth::Required,
            &[PROTOCOL],
            clock(),
        );
        let handler = AlpnHandler {
            protocols: &[PROTOCOL],
            tls: Arc::new(tls.unwrap()),
            handler: Arc::new(RaftServer(Arc::new(store.clone()))),
        };
        let stop = watch::Sender::new(false);
        let serving = port::serve(listener, vec![handler], stop.subscribe().into());
        let serving = tokio::spawn(async move {
            let _stop = stop;
            serving.await.unwrap();
        });
        Member {
            peer: Peer {
                node: number,
                address: address.to_string(),
            },
            store,
            serving,
        }
    }
}

struct Member {
    peer: Peer,
    store: RaftStore,
    serving: JoinHandle<()>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

fn put(name: &str, value: &'static str) -> Transaction {
    Transaction {
        preconditions: vec![],
        changes: vec![Change::Put(
            Key::new(name).unwrap(),
            Bytes::from_static(value.as_bytes()),
        )],
    }
}

async fn value(store: &RaftStore, name: &str) -> Option<Bytes> {
    let found = store
        .get(&Key::new(name).unwrap(), Consistency::Latest)
        .await
        .unwrap();
    found.entry.map(|entry| entry.value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_replicate_and_fail_over() {
    let fixture = Fixture::new();
    let (one, two, three) = (
        fixture.start_member(1).await,
        fixture.start_member(2).await,
        fixture.start_member(3).await,
    );
    one.store.bootstrap().await.unwrap();
    for other in [&two, &three] {
        one.store.add_learner(other.peer.clone()).await.unwrap();
        one.store.promote(other.peer.node).await.unwrap();
    }
    one.store.commit(put("a", "1")).await.unwrap();
    // Write through one follower and read from the other.
    two.store.commit(put("b", "2")).await.unwrap();
    assert_eq!(value(&three.store, "a").await.unwrap(), "1");
    assert_eq!(value(&three.store, "b").await.unwrap(), "2");

    // The leader disappears without warning.
    one.serving.abort();
    one.store.stop().await.unwrap();
    drop(one);
    let elected = two
        .store
        .wait(|status| status.leader.is_some_and(|leader| leader != 1));
    tokio::time::timeout(Duration::from_secs(10), elected)
        .await
        .unwrap()
        .unwrap();
    three.store.commit(put("a", "3")).await.unwrap();
    assert_eq!(value(&two.store, "a").await.unwrap(), "3");
    two.store.stop().await.unwrap();
    three.store.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_non_members() {
    let fixture = Fixture::new();
    let one = fixture.start_member(1).await;
    one.store.bootstrap().await.unwrap();
    let two = Peer {
        node: 2,
        address: "m2@127.0.0.1:1".to_owned(),
    };
    one.store.add_learner(two).await.unwrap();
    let call_error = async |link: RaftClient| {
        let call = link.call(&one.peer, Bytes::from_static(b"?"));
        let result = tokio::time::timeout(Duration::from_secs(5), call)
            .await
            .unwrap();
        result.unwrap_err().to_string()
    };
    let worker = call_error(fixture.client(3, "w1", Role::Worker)).await;
    assert!(worker.contains("closed the connection"), "{worker}");
    // A different manager claims to be member 2.
    let other = call_error(fixture.client(2, "m9", Role::Manager)).await;
    assert!(other.contains("closed the connection"), "{other}");
    let other_cluster = Fixture::new();
    let link = other_cluster.client(2, "m2", Role::Manager);
    let refused = link
        .call(&one.peer, Bytes::new())
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("is not signed by this cluster's CA"),
        "{refused}"
    );
    // Nothing listens at this address, so the request was certainly not sent.
    let unreachable = Peer {
        node: 4,
        address: "m4@127.0.0.1:1".to_owned(),
    };
    let link = fixture.client(1, "m1", Role::Manager);
    let error = link.call(&unreachable, Bytes::new()).await.unwrap_err();
    assert_eq!(error.kind(), orc_base::Kind::Unavailable, "{error}");
}
