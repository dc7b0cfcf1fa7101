//! Protects blobs from garbage collection between the requests of a push.
//!
//! A push checks or uploads its blobs first and sends the manifest last. The protocol does not say which
//! requests belong together or when a client has given up, so every push request renews one shared lease.
//! Nothing is collected while it is held; blobs that are still unreferenced when it expires are ordinary
//! garbage.

use std::collections::HashSet;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use orc_notation::digest::Digest;

use crate::store::{Ingest, Store};

/// How long the lease lasts after the last push request.
pub(super) const LEASE_DURATION: Duration = Duration::from_secs(60);

pub(super) struct Lease {
    store: Store,
    held: Mutex<Option<(Ingest, Instant)>>,
    /// The blobs that pushes have uploaded or found, until they are collected.
    blobs: Mutex<HashSet<Digest>>,
}

impl Lease {
    pub(super) fn new(store: Store) -> Self {
        Self {
            store,
            held: Mutex::new(None),
            blobs: Mutex::default(),
        }
    }

    /// Suspends garbage collection until [`LEASE_DURATION`] after the last call.
    pub(super) fn renew(&self, now: Instant) -> Ingest {
        let mut held = self.held.lock();
        let (ingest, until) = held.get_or_insert_with(|| (self.store.begin_ingest(), now));
        *until = now + LEASE_DURATION;
        ingest.clone()
    }

    /// Records a blob that a manifest may reference soon, and renews the lease.
    pub(super) fn add(&self, digest: &Digest, now: Instant) {
        self.renew(now);
        self.blobs().insert(digest.clone());
    }

    /// Whether clients may read or reference the blob. The store also has others, such as the build cache's.
    pub(super) fn is_visible(&self, digest: &Digest) -> bool {
        self.store.has_blob(digest) || self.blobs().contains(digest)
    }

    fn blobs(&self) -> MutexGuard<'_, HashSet<Digest>> {
        self.blobs.lock()
    }

    /// Releases the lease if it has expired.
    pub(super) async fn expire(&self, now: Instant) {
        let expired = {
            let mut held = self.held.lock();
            held.take_if(|(_, until)| *until <= now)
        };
        if let Some((ingest, _)) = expired {
            // Dropping the ingest collects garbage, which can block.
            let _ = tokio::task::spawn_blocking(move || drop(ingest)).await;
            let content = self.store.content();
            self.blobs().retain(|digest| content.contains(digest));
        }
    }
}
