//! Deletes links in batches on a background thread.
//!
//! Deleting links waits about 25 ms for an RCU grace period, however many are deleted at once. So callers
//! only enqueue links, and one thread deletes all that have accumulated. It delays briefly first, because
//! deletions come in bursts: the last containers of a network, then its bridge. The delay is skipped if a
//! caller is waiting for completion.
//!
//! Links are identified by ifindex, which is not reused, so a new link with the same name is safe.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use orc_base::{Context, Result};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::kernel::route::Rtnetlink;

/// How long deletions are collected when no caller is waiting.
const BATCH_WINDOW: Duration = Duration::from_millis(50);

/// A handle on the deletion thread.
#[derive(Debug)]
pub(crate) struct Reaper {
    jobs: Sender<Job>,
    pending: PendingLinks,
}

/// The indexes of the links that are queued but not deleted yet.
type PendingLinks = Arc<Mutex<HashSet<u32>>>;

#[derive(Debug)]
enum Job {
    Delete(u32),
    Flush(oneshot::Sender<()>),
}

impl Reaper {
    /// Starts the thread in the caller's network namespace. It exits when the handle is dropped.
    pub(crate) fn start() -> Result<Self> {
        let routes = Rtnetlink::open()?;
        let (jobs, receiver) = mpsc::channel();
        let pending = PendingLinks::default();
        let thread_pending = Arc::clone(&pending);
        std::thread::Builder::new()
            .name("orc-net-reaper".into())
            .spawn(move || run(routes, &receiver, &thread_pending))
            .context(|| "start the interface cleanup thread")?;
        Ok(Self { jobs, pending })
    }

    /// Queues a link for deletion.
    pub(crate) fn delete(&self, link: u32) {
        self.pending.lock().insert(link);
        // The thread exits only when `self` is dropped, so this cannot fail.
        let _ = self.jobs.send(Job::Delete(link));
    }

    /// The links that are queued for deletion, and must not be reused.
    pub(crate) fn pending(&self) -> HashSet<u32> {
        self.pending.lock().clone()
    }

    /// Fires when all links queued so far are deleted.
    pub(crate) fn flush(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let _ = self.jobs.send(Job::Flush(sender));
        receiver
    }
}

fn run(mut routes: Rtnetlink, jobs: &Receiver<Job>, pending: &PendingLinks) {
    while let Ok(first) = jobs.recv() {
        let Batch { links, waiters } = collect_batch(first, jobs);
        if let Err(error) = routes.delete_links(&links) {
            tracing::warn!(%error, "cannot delete leftover container interfaces");
        }
        pending.lock().retain(|link| !links.contains(link));
        for waiter in waiters {
            let _ = waiter.send(());
        }
    }
}

#[derive(Debug, Default)]
struct Batch {
    links: Vec<u32>,
    waiters: Vec<oneshot::Sender<()>>,
}

/// Collects jobs until the batch window ends or a caller waits for completion.
fn collect_batch(first: Job, jobs: &Receiver<Job>) -> Batch {
    let mut batch = Batch::default();
    let deadline = Instant::now() + BATCH_WINDOW;
    let mut next = Some(first);
    while let Some(job) = next {
        match job {
            Job::Delete(link) => batch.links.push(link),
            Job::Flush(waiter) => batch.waiters.push(waiter),
        }
        next = match batch.waiters.is_empty() {
            true => jobs
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
                .ok(),
            false => jobs.try_recv().ok(),
        };
    }
    batch
}
