//! An in-memory copy of the membership records. Listeners check it at each TLS handshake, and the API server
//! at each request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::duty::Duty;
use orc_base::task::Tasks;
use orc_base::{Error, Result, Time};
use orc_store::{Consistency, Range, Revision, Store, Update};
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::membership::certificate_state::CertificateState;
use crate::membership::records::{ClusterRecord, KEY_PREFIX, Records};
use orc_kube::pki::peer::Peer;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::trust::PeerCheck;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The membership records on this manager, kept current by a watch.
pub struct MembershipCache {
    records: Arc<RwLock<Option<Records>>>,
    roots: watch::Receiver<Option<Roots>>,
    revision: watch::Receiver<Revision>,
    _tasks: Tasks,
}

/// Notifies subscribers of changes.
struct Notifiers {
    roots: watch::Sender<Option<Roots>>,
    revision: watch::Sender<Revision>,
}

impl MembershipCache {
    /// Starts watching a store. The cache is empty until the first read completes.
    pub fn start(store: Arc<dyn Store>) -> Self {
        let records = Arc::new(RwLock::new(None));
        let (roots_tx, roots) = watch::channel(None);
        let (revision_tx, revision) = watch::channel(Revision::default());
        let notifiers = Notifiers {
            roots: roots_tx,
            revision: revision_tx,
        };
        let tasks = Tasks::default();
        let shared_records = Arc::clone(&records);
        tasks.spawn("members", async move {
            Duty::new("member-cache", RETRY_DELAY)
                .urgent()
                .repeat(|| watch_records(&*store, &shared_records, &notifiers))
                .await;
        });
        Self {
            records,
            roots,
            revision,
            _tasks: tasks,
        }
    }

    /// Accepts users, and nodes whose certificate is on record. While the cache is empty, as on a manager
    /// that has just joined, it accepts any certificate of the cluster.
    pub fn peer_check(&self) -> PeerCheck {
        let records = Arc::clone(&self.records);
        Arc::new(move |peer| check(&records, peer, &[]))
    }

    /// A manager that was down learns of new certificates and members only through raft, so this rejects only
    /// certificates that the records contradict. Raft itself rejects workers and the IDs of removed members.
    pub fn raft_peer_check(&self) -> PeerCheck {
        let records = Arc::clone(&self.records);
        Arc::new(move |peer| {
            check(
                &records,
                peer,
                &[CertificateState::Newer, CertificateState::Unknown],
            )
        })
    }

    /// The addresses of the members, and of the hosts that may still join with a token created for them.
    pub fn admitted_addresses(&self, now: Time) -> Vec<IpAddr> {
        let records = self.records.read();
        let Some(records) = &*records else {
            return Vec::new();
        };
        let members = records.nodes.values().map(|(node, _)| node.address.ip());
        let tokens = records.tokens.iter();
        let pending = tokens.flat_map(|(token, _)| token.pending(now));
        members.chain(pending.copied().map(IpAddr::V4)).collect()
    }

    /// The cluster's settings. `None` while the cache is empty.
    pub fn cluster(&self) -> Option<ClusterRecord> {
        Some(self.records.read().as_ref()?.cluster.clone())
    }

    /// Subscribes to the root CAs.
    pub fn roots(&self) -> watch::Receiver<Option<Roots>> {
        self.roots.clone()
    }

    /// Subscribes to the revision of the last membership change.
    pub fn revision(&self) -> watch::Receiver<Revision> {
        self.revision.clone()
    }
}

fn check(
    records: &RwLock<Option<Records>>,
    peer: &Peer,
    tolerated: &[CertificateState],
) -> Result<()> {
    let records = records.read();
    let (Some(records), Some(node)) = (&*records, &peer.node) else {
        return Ok(());
    };
    if tolerated.contains(&records.certificate_state(peer)) {
        return Ok(());
    }
    let (_, record) = records.node_of(peer, &[CertificateState::Current])?;
    match record.role == node.role {
        true => Ok(()),
        false => Err(Error::denied(format!(
            "node {} is now a {} but presented a {} certificate: the certificate must be renewed",
            node.node, record.role, node.role
        ))),
    }
}

async fn watch_records(
    store: &dyn Store,
    cache: &RwLock<Option<Records>>,
    notifiers: &Notifiers,
) -> Result<()> {
    let mut after = reload(store, cache, notifiers).await?;
    loop {
        let mut changes = store.watch(KEY_PREFIX, after).await?;
        // A reload also picks up later changes, so their events are skipped.
        while let Some(update) = changes.next().await {
            if let Update::Event(event) = update?
                && event.revision() > after
            {
                after = reload(store, cache, notifiers).await?;
            }
        }
    }
}

async fn reload(
    store: &dyn Store,
    cache: &RwLock<Option<Records>>,
    notifiers: &Notifiers,
) -> Result<Revision> {
    let range = Range {
        prefix: KEY_PREFIX.to_owned(),
        ..Range::default()
    };
    let listing = store.list(&range, Consistency::Local).await?;
    if !listing.entries.is_empty() {
        let records = Records::from_entries(&listing.entries)?;
        notifiers.roots.send_if_modified(|roots| {
            let differs = roots.as_ref() != Some(&records.roots);
            *roots = Some(records.roots.clone());
            differs
        });
        *cache.write() = Some(records);
        notifiers.revision.send_replace(listing.revision);
    }
    Ok(listing.revision)
}
