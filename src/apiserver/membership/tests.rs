//! Joining, renewing and leaving, on a store in memory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::clock::FakeClock;
use orc_base::{Clock, Kind, Time};
use orc_store::{
    Found, Hint, Key, Listing, MemoryStore, Range, Read, Revision, Store, Transaction, Verdict,
    Watch,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::records::put;
use super::{Founding, Known, Members, Networks};
use orc_kube::pki::authority;
use orc_kube::pki::identity::Role;
use orc_kube::pki::join::{self, JoinAnswer};
use orc_kube::pki::peer::Peer;
use orc_kube::pki::rotation::Progress;
use orc_kube::pki::token::{Digest, JoinToken};

fn noon() -> Time {
    "2026-11-21T12:00:00Z".parse().unwrap()
}

fn address(last: u8) -> SocketAddr {
    ([10, 0, 0, last], 2377).into()
}

fn founding(cluster: &str) -> Founding {
    Founding::new(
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

struct World {
    members: Members,
    store: Arc<dyn Store>,
    clock: Arc<FakeClock>,
    first: Peer,
}

fn shown(answer: &JoinAnswer) -> Peer {
    Peer::read(&CertificateDer::from_pem_slice(answer.chain.as_bytes()).unwrap()).unwrap()
}

impl World {
    async fn new() -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let clock = Arc::new(FakeClock::at(noon()));
        let members = Members::new(Arc::clone(&store), clock.clone());
        let founding = founding("c1");
        members.found(&founding).await.unwrap();
        Self {
            members,
            store,
            clock,
            first: shown(&founding.answer),
        }
    }

    async fn join(&self, token: &JoinToken, node: &str) -> orc_base::Result<Peer> {
        let (request, _) = join::ask(token, node, self.clock.now()).unwrap();
        let answer = self.members.admit(&request, Some(2), address(2)).await?;
        join::accept(&answer, node, self.clock.now())?;
        Ok(shown(&answer))
    }

    async fn renew(&self, peer: &Peer) -> orc_base::Result<Peer> {
        let request = STANDARD.encode(authority::request().unwrap().0);
        Ok(shown(
            &self.members.renew(peer, &request, address(2)).await?,
        ))
    }

    async fn write(&self, change: orc_base::Result<orc_store::Change>) {
        let (guards, changes) = (Vec::new(), vec![change.unwrap()]);
        self.store
            .commit(Transaction { guards, changes })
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
async fn machines_join_and_are_removed() {
    let world = World::new().await;
    let again = world.members.found(&founding("c2")).await;
    assert_eq!(again.unwrap_err().kind(), Kind::Conflict);
    let known = Known::follow(Arc::clone(&world.store));
    let gate = known.gate();
    known.roots().wait_for(Option::is_some).await.unwrap();

    let token = world.worker_token().await;
    let worker = world.join(&token, "w1").await.unwrap();
    let taken = world.join(&token, "w1").await.unwrap_err().to_string();
    assert!(
        taken.starts_with("node w1 already exists in the cluster"),
        "{taken}"
    );
    let nodes = world.members.nodes().await.unwrap();
    let names: Vec<_> = nodes
        .iter()
        .map(|(name, record)| (name.as_str(), record.role))
        .collect();
    assert_eq!(names, [("m1", Role::Manager), ("w1", Role::Worker)]);
    assert_eq!(nodes[1].1.member, None);

    known
        .revision()
        .wait_for(|_| gate(&worker).is_ok())
        .await
        .unwrap();
    world.members.remove("w1").await.unwrap();
    let refused = until_refused(&gate, &worker).await;
    assert_eq!(refused, "node w1 was removed from the cluster");
    let request = STANDARD.encode(authority::request().unwrap().0);
    let renewal = world.members.renew(&worker, &request, address(2)).await;
    assert_eq!(renewal.unwrap_err().kind(), Kind::Denied);
    // The name may be given again, and the old certificate is as bad as before.
    let other = world.join(&token, "w1").await.unwrap();
    assert_ne!(other.serial, worker.serial);
    assert!(until_refused(&gate, &worker).await.contains("was removed"));
    assert!(gate(&world.first).is_ok());
}

#[tokio::test]
async fn a_cluster_begins_again_with_one_manager() {
    let world = World::new().await;
    let members = &world.members;
    let token = members.create_token(Role::Manager, None, None).await;
    let second = world.join(&token.unwrap(), "m2").await.unwrap();
    assert_eq!(members.beginnings().await.unwrap(), 0);

    // From a manager that was one: its certificate is good on.
    members.begin_again("m1", 7, address(1)).await.unwrap();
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
    assert!(members.knows(&world.first).await.unwrap());
    assert!(members.knows(&second).await.unwrap());
    assert_eq!(members.beginnings().await.unwrap(), 1);

    // On a new machine.
    let (answer, _) = members.begin_again("m3", 8, address(3)).await.unwrap();
    assert!(members.knows(&shown(&answer)).await.unwrap());
    let expected = [
        (one, Role::Worker, None),
        (two, Role::Worker, None),
        ("m3".to_owned(), Role::Manager, Some(8)),
    ];
    assert_eq!(roles().await, expected);
    let shares = members.nodes().await.unwrap();
    let shares: std::collections::BTreeSet<u32> =
        shares.iter().map(|(_, node)| node.share).collect();
    assert_eq!(shares.len(), 3);
}

/// What the gate says once it has heard.
async fn until_refused(gate: &orc_kube::pki::trust::Gate, peer: &Peer) -> String {
    for _ in 0..1000 {
        if let Err(error) = gate(peer) {
            return error.to_string();
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{:?} is never refused", peer.node);
}

#[tokio::test]
async fn a_token_is_used_up_expires_and_is_rotated() {
    let world = World::new().await;
    let once = world
        .members
        .create_token(Role::Manager, None, Some(1))
        .await
        .unwrap();
    // Two machines at once: one use is one machine.
    let (one, two) = tokio::join!(world.join(&once, "m2"), world.join(&once, "m3"));
    assert_eq!(
        [&one, &two]
            .into_iter()
            .filter(|joined| joined.is_ok())
            .count(),
        1
    );
    let refused = one.err().or(two.err()).unwrap().to_string();
    assert!(refused.contains("not valid for this cluster"), "{refused}");

    let (old, new) = (
        world.worker_token().await,
        world.members.rotate_token(Role::Worker, None, None),
    );
    let new = new.await.unwrap();
    assert_eq!(
        world.join(&old, "w1").await.unwrap_err().kind(),
        Kind::Denied
    );
    assert!(world.join(&new, "w1").await.is_ok());
    world.clock.advance(Duration::from_secs(25 * 3600));
    let late = world.join(&new, "w2").await.unwrap_err().to_string();
    assert!(late.contains("expired at"), "{late}");
    world.worker_token().await;
    assert_eq!(
        world.members.tokens().await.unwrap().len(),
        1,
        "old ones are swept"
    );
}

#[tokio::test]
async fn certificates_follow_each_other_and_the_role() {
    let world = World::new().await;
    let token = world.worker_token().await;
    let old = world.join(&token, "w1").await.unwrap();
    let renewed = async |peer: &Peer| {
        let request = STANDARD.encode(authority::request().unwrap().0);
        let answer = world.members.renew(peer, &request, address(3)).await?;
        Ok::<_, orc_base::Error>(shown(&answer))
    };
    world
        .members
        .set_role("w1", Role::Manager, Some(7))
        .await
        .unwrap();
    let known = Known::follow(Arc::clone(&world.store));
    let gate = known.gate();
    known.roots().wait_for(Option::is_some).await.unwrap();
    let refused = until_refused(&gate, &old).await;
    assert!(refused.contains("is now a manager"), "{refused}");
    assert!(world.members.knows(&old).await.unwrap());
    // An answer that was lost is asked for again.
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
    let (_, record) = world.members.nodes().await.unwrap().pop().unwrap();
    assert_eq!((record.member, record.address), (Some(7), address(3)));

    world
        .members
        .set_role("m1", Role::Worker, None)
        .await
        .unwrap();
    let alone = world
        .members
        .set_role("w1", Role::Worker, None)
        .await
        .unwrap_err();
    assert_eq!(
        alone.to_string(),
        "w1 is the only manager: promote another node first"
    );
}

#[tokio::test]
async fn a_new_root_replaces_the_old_one() {
    let world = World::new().await;
    let before = world.members.roots().await.unwrap();
    world.members.rotate_root().await.unwrap();
    let again = world.members.rotate_root().await.unwrap_err();
    assert_eq!(again.kind(), Kind::Conflict);
    let digest = |pem: &str| {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        Digest::of_certificate(&der).unwrap().to_string()
    };
    let trusted = world.members.roots().await.unwrap();
    let all: Vec<String> = trusted.trusted().into_iter().map(digest).collect();
    let say = |certified_by: &String| {
        vec![Progress {
            node: "m1".into(),
            trusts: all.clone(),
            certified_by: certified_by.clone(),
        }]
    };
    assert!(
        !world.members.step_root(&[]).await.unwrap(),
        "m1 has said nothing"
    );
    assert!(world.members.step_root(&say(&all[0])).await.unwrap());
    assert!(!world.members.step_root(&say(&all[0])).await.unwrap());
    assert!(world.members.step_root(&say(&all[1])).await.unwrap());
    let after = world.members.roots().await.unwrap();
    assert_eq!(after.trusted().len(), 1);
    assert_ne!(after.trusted(), before.trusted());
}

/// Lets other tasks run during a commit, as raft does, and counts the commits.
struct Yielding(Arc<dyn Store>, AtomicUsize);

#[async_trait::async_trait]
impl Store for Yielding {
    async fn get(&self, key: &Key, read: Read) -> orc_base::Result<Found> {
        self.0.get(key, read).await
    }

    async fn list(&self, range: &Range, read: Read) -> orc_base::Result<Listing> {
        self.0.list(range, read).await
    }

    async fn commit(&self, transaction: Transaction) -> orc_base::Result<Verdict> {
        self.1.fetch_add(1, Ordering::Relaxed);
        tokio::task::yield_now().await;
        self.0.commit(transaction).await
    }

    async fn watch_hinted(
        &self,
        prefix: &str,
        hint: Option<Hint>,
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
    let mut world = World::new().await;
    let token = world.worker_token().await;
    let store = Arc::new(Yielding(world.store.clone(), AtomicUsize::new(0)));
    world.members = Members::new(store.clone(), world.clock.clone());
    let names = Vec::from_iter((0..30).map(|number| format!("w{number}")));
    let joins = names.iter().map(|name| world.join(&token, name));
    futures_util::future::try_join_all(joins).await.unwrap();
    assert!(store.1.load(Ordering::Relaxed) <= 2 * names.len());
}

#[tokio::test]
async fn outdated_records_accept_newer_certificates_of_members_only() {
    let world = World::new().await;
    let token = world.worker_token().await;
    let first = world.join(&token, "w1").await.unwrap();
    let (_, backup) = world.members.nodes().await.unwrap().pop().unwrap();
    let second = world.renew(&first).await.unwrap();
    let third = world.renew(&second).await.unwrap();
    world.members.remove("w1").await.unwrap();
    for peer in [&first, &third] {
        assert!(world.members.was_removed(peer).await.unwrap());
    }
    let namesake = world.join(&token, "w1").await.unwrap();

    world.write(put("nodes", "w1", &backup)).await;
    world.write(put("removed", "", &Vec::<String>::new())).await;
    world.renew(&third).await.unwrap();
    for refused in [&first, &second, &namesake] {
        assert_eq!(world.renew(refused).await.unwrap_err().kind(), Kind::Denied);
        assert!(!world.members.was_removed(refused).await.unwrap());
    }
}

#[tokio::test]
async fn a_backup_without_lineages_accepts_certificates_issued_after_the_join() {
    let world = World::new().await;
    let joined = world.join(&world.worker_token().await, "w1").await.unwrap();
    let (_, mut backup) = world.members.nodes().await.unwrap().pop().unwrap();
    backup.certificates = vec!["41".repeat(16)];
    world.write(put("nodes", "w1", &backup)).await;
    let issued = |offset: i64| Peer {
        serial: "42".repeat(16),
        not_before: Time::from_secs(joined.not_before.secs() + offset),
        ..joined.clone()
    };
    assert!(world.renew(&issued(10)).await.is_err());
    world
        .members
        .begin_again("m1", 7, address(1))
        .await
        .unwrap();
    assert!(world.renew(&issued(-10)).await.is_err());
    world.renew(&issued(10)).await.unwrap();
}

#[tokio::test]
async fn reads_recorded_removals() {
    let world = World::new().await;
    let text = include_str!("../../../tests/fixtures/removed-nodes-1/removed.json");
    let serials: Vec<String> = serde_json::from_str(text).unwrap();
    world.write(put("removed", "", &serials)).await;
    for serial in serials {
        let peer = Peer {
            serial,
            ..world.first.clone()
        };
        assert!(world.members.was_removed(&peer).await.unwrap());
    }
}
