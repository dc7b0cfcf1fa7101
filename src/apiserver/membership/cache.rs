//! Who may connect, from memory: what listeners ask at each handshake and the API at each call.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::task::Tasks;
use orc_base::{Error, Result};
use orc_store::{Range, Read, Revision, Store, Update};
use tokio::sync::watch;

use crate::membership::records::{PLACE, Records};
use crate::membership::standing::Standing;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::trust::Gate;

/// A pause after a failure to read.
const PAUSE: Duration = Duration::from_millis(200);

/// What is known of the members on this machine, kept current by a watch.
pub struct Known {
    records: Arc<RwLock<Option<Records>>>,
    roots: watch::Receiver<Option<Roots>>,
    revision: watch::Receiver<Revision>,
    _tasks: Tasks,
}

/// Those who are told of changes.
struct Told {
    roots: watch::Sender<Option<Roots>>,
    revision: watch::Sender<Revision>,
}

impl Known {
    /// Follows a store. Nothing is known until the first read is done.
    pub fn follow(store: Arc<dyn Store>) -> Self {
        let records = Arc::new(RwLock::new(None));
        let (told_roots, roots) = watch::channel(None);
        let (told_revision, revision) = watch::channel(Revision::default());
        let told = Told {
            roots: told_roots,
            revision: told_revision,
        };
        let tasks = Tasks::default();
        let theirs = Arc::clone(&records);
        tasks.spawn("members", async move {
            loop {
                if let Err(error) = follow(&*store, &theirs, &told).await {
                    tracing::debug!(%error, "failed to watch cluster membership");
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Self {
            records,
            roots,
            revision,
            _tasks: tasks,
        }
    }

    /// Lets in nodes whose certificate is on record, and people. While nothing is known at all, as on a
    /// manager that has just joined, whoever has a certificate of the cluster is let in.
    pub fn gate(&self) -> Gate {
        let records = Arc::clone(&self.records);
        Arc::new(move |peer| check(&records, peer, &[]))
    }

    /// The gate for raft. A manager that was off learns of new certificates and members only through raft, so this
    /// refuses only what the records contradict. Raft itself refuses workers and the IDs of removed members.
    pub fn raft_gate(&self) -> Gate {
        let records = Arc::clone(&self.records);
        Arc::new(move |peer| check(&records, peer, &[Standing::Newer, Standing::Unknown]))
    }

    /// The roots, and news of them.
    pub fn roots(&self) -> watch::Receiver<Option<Roots>> {
        self.roots.clone()
    }

    /// The last change of anything about the members.
    pub fn revision(&self) -> watch::Receiver<Revision> {
        self.revision.clone()
    }
}

fn check(records: &RwLock<Option<Records>>, peer: &Peer, tolerated: &[Standing]) -> Result<()> {
    let records = records.read().unwrap_or_else(PoisonError::into_inner);
    let (Some(records), Some(node)) = (&*records, &peer.node) else {
        return Ok(());
    };
    if tolerated.contains(&records.standing(peer)) {
        return Ok(());
    }
    let (_, record) = records.node_of(peer, &[Standing::Current])?;
    match record.role == node.role {
        true => Ok(()),
        false => Err(Error::denied(format!(
            "node {} is now a {} but presented a {} certificate: the certificate must be renewed",
            node.node, record.role, node.role
        ))),
    }
}

async fn follow(store: &dyn Store, known: &RwLock<Option<Records>>, told: &Told) -> Result<()> {
    let mut after = read(store, known, told).await?;
    loop {
        let mut changes = store.watch(PLACE, after).await?;
        // A change is read with all that has come by then.
        while let Some(update) = changes.next().await {
            if let Update::Event(event) = update?
                && event.revision() > after
            {
                after = read(store, known, told).await?;
            }
        }
    }
}

async fn read(store: &dyn Store, known: &RwLock<Option<Records>>, told: &Told) -> Result<Revision> {
    let range = Range {
        prefix: PLACE.to_owned(),
        ..Range::default()
    };
    let listing = store.list(&range, Read::Local).await?;
    if !listing.entries.is_empty() {
        let records = Records::of(&listing.entries)?;
        told.roots.send_if_modified(|roots| {
            let differs = roots.as_ref() != Some(&records.roots);
            *roots = Some(records.roots.clone());
            differs
        });
        *known.write().unwrap_or_else(PoisonError::into_inner) = Some(records);
        told.revision.send_replace(listing.revision);
    }
    Ok(listing.revision)
}
