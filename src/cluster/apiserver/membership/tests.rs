//! Tests of joining, certificate renewal and node removal, on an in-memory store.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::clock::FakeClock;
use orc_base::{Clock, Kind, Time};
use orc_store::{
    CommitResult, Consistency, GetResult, IndexHint, Key, Listing, MemoryStore, Range, Revision,
    Store, Transaction, Watch,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::records::put;
use super::{ClusterInit, Membership, MembershipCache, Networks};
use orc_kube::pki::ca;
use orc_kube::pki::identity::Role;
use orc_kube::pki::join::{self, JoinCredentials};
use orc_kube::pki::peer::Peer;
use orc_kube::pki::rotation::NodeProgress;
use orc_kube::pki::token::{Digest, JoinToken};

fn noon() -> Time {
    "2026-11-21T12:00:00Z".parse().unwrap()
}

fn address(last: u8) -> SocketAddr {
    ([10, 0, 0, last], 2377).into()
}

fn cluster_init(cluster: &str) -> ClusterInit {
    ClusterInit::new(
        cluster,
        "m1",
        1,
        address(1),
        Networks::default(),
        None,
        noon(),
    )
    .unwrap()
}

struct Fixture {
    members: Membership,
    store: Arc<dyn Store>,
    clock: Arc<FakeClock>,
    first_manager: Peer,
}

fn peer_from(response: &JoinCredentials) -> Peer {
    Peer::from_der(&CertificateDer::from_pem_slice(response.chain.as_bytes()).unwrap()).unwrap()
}

impl Fixture {
    async fn new() -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let clock = Arc::new(FakeClock::at(noon()));
        let members = Membership::new(Arc::clone(&store), clock.clone());
        let founding = cluster_init("c1");
        members.initialize(&founding).await.unwrap();
        Self {
            members,
            store,
            clock,
            first_manager: peer_from(&founding.grant),
        }
    }

    async fn join(&self, token: &JoinToken, node: &str) -> orc_base::Result<Peer> {
        let (request, _) = join::new_request(token, node, self.clock.now()).unwrap();
        let response = self.members.admit(&request, Some(2), address(2)).await?;
        join::verify_response(&response, node, self.clock.now())?;
        Ok(peer_from(&response))
    }

    async fn renew(&self, peer: &Peer) -> orc_base::Result<Peer> {
        let request = STANDARD.encode(ca::new_node_csr().unwrap().0);
        Ok(peer_from(
            &self.members.renew(peer, &request, address(2)).await?,
        ))
    }

    async fn write(&self, change: orc_base::Result<orc_store::Change>) {
        let (guards, changes) = (Vec::new(), vec![change.unwrap()]);
        self.store
            .commit(Transaction {
                preconditions: guards,
                changes,
            })
            .await
            .unwrap();
    }

    async fn worker_token(&self) -> JoinToken {
        self.members
            .create_token(Role::Worker, None, None)
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn nodes_join_and_are_removed() {
    let fixture = Fixture::new().await;
    let again = fixture.members.initialize(&cluster_init("c2")).await;
    assert_eq!(again.unwrap_err().kind(), Kind::Conflict);
    let cache = MembershipCache::start(Arc::clone(&fixture.store));
    let peer_check = cache.peer_check();
    cache.roots().wait_for(Option::is_some).await.unwrap();

    let token = fixture.worker_token().await;
    let worker = fixture.join(&token, "w1").await.unwrap();
    let taken = fixture.join(&token, "w1").await.unwrap_err().to_string();
    assert!(
        taken.starts_with("node w1 already exists in the cluster"),
        "{taken}"
    );
    let nodes = fixture.members.nodes().await.unwrap();
    let names: Vec<_> = nodes
        .iter()
        .map(|(name, record)| (name.as_str(), record.role))
        .collect();
    assert_eq!(names, [("m1", Role::Manager), ("w1", Role::Worker)]);
    assert_eq!(nodes[1].1.member, None);

    cache
        .revision()
        .wait_for(|_| peer_check(&worker).is_ok())
        .await
        .unwrap();
    fixture.members.remove("w1").await.unwrap();
    let rejected = wait_for_rejection(&peer_check, &worker).await;
    assert_eq!(rejected, "node w1 was removed from the cluster");
    let request = STANDARD.encode(ca::new_node_csr().unwrap().0);
    let renewal = fixture.members.renew(&worker, &request, address(2)).await;
    assert_eq!(renewal.unwrap_err().kind(), Kind::Denied);
    // The name can be reused, but the old certificate stays revoked.
    let other = fixture.join(&token, "w1").await.unwrap();
    assert_ne!(other.serial, worker.serial);
    assert!(
        wait_for_rejection(&peer_check, &worker)
            .await
            .contains("was removed")
    );
    assert!(peer_check(&fixture.first_manager).is_ok());
}

#[tokio::test]
async fn force_new_cluster_leaves_one_manager() {
    let fixture = Fixture::new().await;
    let members = &fixture.members;
    let token = members.create_token(Role::Manager, None, None).await;
    let second = fixture.join(&token.unwrap(), "m2").await.unwrap();
    assert_eq!(members.recovery_count().await.unwrap(), 0);

    // On an existing manager, whose certificate stays valid.
    members.recover("m1", 7, address(1)).await.unwrap();
    let roles = || async {
        let nodes = members.nodes().await.unwrap().into_iter();
        let role = |(name, node): (String, super::NodeRecord)| (name, node.role, node.member);
        nodes.map(role).collect::<Vec<_>>()
    };
    let (one, two) = ("m1".to_owned(), "m2".to_owned());
    let expected = [
        (one.clone(), Role::Manager, Some(7)),
        (two.clone(), Role::Worker, None),
    ];
    assert_eq!(roles().await, expected);
    assert!(members.is_member(&fixture.first_manager).await.unwrap());
    assert!(members.is_member(&second).await.unwrap());
    assert_eq!(members.recovery_count().await.unwrap(), 1);

    // On a new node.
    let (response, _) = members.recover("m3", 8, address(3)).await.unwrap();
    assert!(members.is_member(&peer_from(&response)).await.unwrap());
    let expected = [
        (one, Role::Worker, None),
        (two, Role::Worker, None),
        ("m3".to_owned(), Role::Manager, Some(8)),
    ];
    assert_eq!(roles().await, expected);
    let shares = members.nodes().await.unwrap();
    let shares: std::collections::BTreeSet<u32> =
        shares.iter().map(|(_, node)| node.subnet_index).collect();
    assert_eq!(shares.len(), 3);
}

/// Waits until `peer_check` has seen the change and rejects `peer`, then returns the error message.
async fn wait_for_rejection(peer_check: &orc_kube::pki::trust::PeerCheck, peer: &Peer) -> String {
    for _ in 0..1000 {
        if let Err(error) = peer_check(peer) {
            return error.to_string();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting for {:?} to be rejected", peer.node);
}

#[tokio::test]
async fn a_token_is_used_up_expires_and_is_rotated() {
    let fixture = Fixture::new().await;
    let single_use = fixture
        .members
        .create_token(Role::Manager, None, Some(1))
        .await
        .unwrap();
    // Of two concurrent joins with a single-use token, exactly one succeeds.
    let (one, two) = tokio::join!(
        fixture.join(&single_use, "m2"),
        fixture.join(&single_use, "m3")
    );
    assert_eq!(
        [&one, &two]
            .into_iter()
            .filter(|joined| joined.is_ok())
            .count(),
        1
    );
    let rejected = one.err().or(two.err()).unwrap().to_string();
    assert!(
        rejected.contains("not valid for this cluster"),
        "{rejected}"
    );

    let (old, new) = (
        fixture.worker_token().await,
        fixture.members.rotate_token(Role::Worker, None, None),
    );
    let new = new.await.unwrap();
    assert_eq!(
        fixture.join(&old, "w1").await.unwrap_err().kind(),
        Kind::Denied
    );
    assert!(fixture.join(&new, "w1").await.is_ok());
    fixture.clock.advance(Duration::from_secs(25 * 3600));
    let expired = fixture.join(&new, "w2").await.unwrap_err().to_string();
    assert!(expired.contains("expired at"), "{expired}");
    fixture.worker_token().await;
    assert_eq!(
        fixture.members.tokens().await.unwrap().len(),
        1,
        "old tokens must be deleted"
    );
}

#[tokio::test]
async fn renewal_replaces_certificates_and_applies_role_changes() {
    let fixture = Fixture::new().await;
    let token = fixture.worker_token().await;
    let old = fixture.join(&token, "w1").await.unwrap();
    let renewed = async |peer: &Peer| {
        let request = STANDARD.encode(ca::new_node_csr().unwrap().0);
        let response = fixture.members.renew(peer, &request, address(3)).await?;
        Ok::<_, orc_base::Error>(peer_from(&response))
    };
    fixture
        .members
        .set_role("w1", Role::Manager, Some(7))
        .await
        .unwrap();
    let cache = MembershipCache::start(Arc::clone(&fixture.store));
    let peer_check = cache.peer_check();
    cache.roots().wait_for(Option::is_some).await.unwrap();
    let rejected = wait_for_rejection(&peer_check, &old).await;
    assert!(rejected.contains("is now a manager"), "{rejected}");
    assert!(fixture.members.is_member(&old).await.unwrap());
    // A renewal can be retried if its response was lost.
    let (_, next) = (renewed(&old).await.unwrap(), renewed(&old).await.unwrap());
    assert_eq!(next.node.as_ref().unwrap().role, Role::Manager);
    let last = renewed(&next).await.unwrap();
    assert!(renewed(&last).await.is_ok());
    assert!(
        renewed(&old)
            .await
            .unwrap_err()
            .to_string()
            .contains("was replaced")
    );
    let (_, record) = fixture.members.nodes().await.unwrap().pop().unwrap();
    assert_eq!((record.member, record.address), (Some(7), address(3)));

    fixture
        .members
        .set_role("m1", Role::Worker, None)
        .await
        .unwrap();
    let error = fixture
        .members
        .set_role("w1", Role::Worker, None)
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "w1 is the only manager: promote another node first"
    );
}

#[tokio::test]
async fn root_rotation_replaces_the_old_ca() {
    let fixture = Fixture::new().await;
    let before = fixture.members.roots().await.unwrap();
    fixture.members.rotate_root().await.unwrap();
    let again = fixture.members.rotate_root().await.unwrap_err();
    assert_eq!(again.kind(), Kind::Conflict);
    let digest = |pem: &str| {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        Digest::from_certificate(&der).unwrap().to_string()
    };
    let trusted = fixture.members.roots().await.unwrap();
    let all: Vec<String> = trusted.trusted_roots().into_iter().map(digest).collect();
    let progress = |certified_by: &String| {
        vec![NodeProgress {
            node: "m1".into(),
            trusts: all.clone(),
            certified_by: certified_by.clone(),
        }]
    };
    assert!(
        !fixture.members.advance_root_rotation(&[]).await.unwrap(),
        "the rotation must wait until m1 reports progress"
    );
    assert!(
        fixture
            .members
            .advance_root_rotation(&progress(&all[0]))
            .await
            .unwrap()
    );
    assert!(
        !fixture
            .members
            .advance_root_rotation(&progress(&all[0]))
            .await
            .unwrap()
    );
    assert!(
        fixture
            .members
            .advance_root_rotation(&progress(&all[1]))
            .await
            .unwrap()
    );
    let after = fixture.members.roots().await.unwrap();
    assert_eq!(after.trusted_roots().len(), 1);
    assert_ne!(after.trusted_roots(), before.trusted_roots());
}

/// Lets other tasks run during a commit, as raft does, and counts the commits.
struct YieldingStore(Arc<dyn Store>, AtomicUsize);

#[async_trait::async_trait]
impl Store for YieldingStore {
    async fn get(&self, key: &Key, read: Consistency) -> orc_base::Result<GetResult> {
        self.0.get(key, read).await
    }

    async fn list(&self, range: &Range, read: Consistency) -> orc_base::Result<Listing> {
        self.0.list(range, read).await
    }

    async fn commit(&self, transaction: Transaction) -> orc_base::Result<CommitResult> {
        self.1.fetch_add(1, Ordering::Relaxed);
        tokio::task::yield_now().await;
        self.0.commit(transaction).await
    }

    async fn watch_hinted(
        &self,
        prefix: &str,
        hint: Option<IndexHint>,
        after: Revision,
    ) -> orc_base::Result<Watch> {
        self.0.watch_hinted(prefix, hint, after).await
    }

    async fn compact(&self, revision: Revision) -> orc_base::Result<()> {
        self.0.compact(revision).await
    }
}

#[tokio::test]
async fn nodes_that_join_at_once_all_succeed_with_one_retry_each() {
    let mut fixture = Fixture::new().await;
    let token = fixture.worker_token().await;
    let store = Arc::new(YieldingStore(fixture.store.clone(), AtomicUsize::new(0)));
    fixture.members = Membership::new(store.clone(), fixture.clock.clone());
    let names = Vec::from_iter((0..30).map(|number| format!("w{number}")));
    let joins = names.iter().map(|name| fixture.join(&token, name));
    futures_util::future::try_join_all(joins).await.unwrap();
    assert!(store.1.load(Ordering::Relaxed) <= 2 * names.len());
}

#[tokio::test]
async fn outdated_records_accept_newer_certificates_of_members_only() {
    let fixture = Fixture::new().await;
    let token = fixture.worker_token().await;
    let first = fixture.join(&token, "w1").await.unwrap();
    let (_, backup) = fixture.members.nodes().await.unwrap().pop().unwrap();
    let second = fixture.renew(&first).await.unwrap();
    let third = fixture.renew(&second).await.unwrap();
    fixture.members.remove("w1").await.unwrap();
    for peer in [&first, &third] {
        assert!(fixture.members.was_removed(peer).await.unwrap());
    }
    let same_name = fixture.join(&token, "w1").await.unwrap();

    fixture.write(put("nodes", "w1", &backup)).await;
    fixture
        .write(put("removed", "", &Vec::<String>::new()))
        .await;
    fixture.renew(&third).await.unwrap();
    for rejected in [&first, &second, &same_name] {
        assert_eq!(
            fixture.renew(rejected).await.unwrap_err().kind(),
            Kind::Denied
        );
        assert!(!fixture.members.was_removed(rejected).await.unwrap());
    }
}

#[tokio::test]
async fn a_backup_without_lineages_accepts_certificates_issued_after_the_join() {
    let fixture = Fixture::new().await;
    let joined = fixture
        .join(&fixture.worker_token().await, "w1")
        .await
        .unwrap();
    let (_, mut backup) = fixture.members.nodes().await.unwrap().pop().unwrap();
    backup.certificates = vec!["41".repeat(16)];
    fixture.write(put("nodes", "w1", &backup)).await;
    let issued = |offset: i64| Peer {
        serial: "42".repeat(16),
        not_before: Time::from_secs(joined.not_before.secs() + offset),
        ..joined.clone()
    };
    assert!(fixture.renew(&issued(10)).await.is_err());
    fixture.members.recover("m1", 7, address(1)).await.unwrap();
    assert!(fixture.renew(&issued(-10)).await.is_err());
    fixture.renew(&issued(10)).await.unwrap();
}

#[tokio::test]
async fn reads_recorded_removals() {
    let fixture = Fixture::new().await;
    let text = include_str!("../../../../tests/fixtures/removed-nodes-1/removed.json");
    let serials: Vec<String> = serde_json::from_str(text).unwrap();
    fixture.write(put("removed", "", &serials)).await;
    for serial in serials {
        let peer = Peer {
            serial,
            ..fixture.first_manager.clone()
        };
        assert!(fixture.members.was_removed(&peer).await.unwrap());
    }
}
