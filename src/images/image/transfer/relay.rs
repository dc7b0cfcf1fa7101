//! Relays progress from spawned tasks to the task that waits for them.
//!
//! Spawned tasks cannot borrow the progress sink, so they send events over a channel. Byte counts are
//! rate-limited; phase changes are not.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use orc_base::{Error, Result};
use orc_host::image::Progress;

use orc_host::progress::{ProgressSink, Reports};

/// The minimum time between two byte counts of one layer.
const INTERVAL: Duration = Duration::from_millis(100);

/// Waits for all tasks and reports their events. The first error aborts the rest.
pub(crate) async fn run<T: 'static>(
    mut tasks: JoinSet<Result<T>>,
    mut events: mpsc::UnboundedReceiver<Progress>,
    progress: &dyn ProgressSink,
) -> Result<Vec<T>> {
    let mut results = Vec::new();
    loop {
        tokio::select! {
            biased;
            Some(event) = events.recv() => progress.report(event),
            task = tasks.join_next() => match task {
                None => return Ok(results),
                Some(Ok(Ok(result))) => results.push(result),
                Some(Ok(Err(error))) => {
                    tasks.shutdown().await;
                    return Err(error);
                }
                Some(Err(error)) => {
                    tasks.shutdown().await;
                    return Err(Error::internal(format!("transfer task failed: {error}")));
                }
            },
        }
    }
}

/// Sends one layer's phase changes and rate-limited byte counts.
#[derive(Debug)]
pub struct LayerProgress {
    layer: String,
    reports: Reports,
    start: Instant,
    /// Milliseconds after `start` when the next count may be sent.
    next: AtomicU64,
}

impl LayerProgress {
    /// Reports the progress of `layer` to `reports`.
    pub fn new(layer: &str, reports: &Reports) -> Self {
        Self {
            layer: layer.to_owned(),
            reports: reports.clone(),
            start: Instant::now(),
            next: AtomicU64::new(0),
        }
    }

    /// Sends a change of phase.
    pub(crate) fn report_status(&self, status: &str) {
        self.send(status, None);
    }

    /// Sends an event without rate limiting. `bytes` are the current and the total count.
    pub(crate) fn send(&self, status: &str, bytes: Option<(u64, u64)>) {
        // The receiver is gone if another layer has failed.
        let _ = self.reports.send(Progress {
            layer: Some(self.layer.clone()),
            bytes,
            ..Progress::message(status)
        });
    }

    /// Sends a byte count, subject to the rate limit. The final count of a phase is always sent.
    pub(crate) fn report_bytes(&self, status: &str, current: u64, total: u64) {
        let now = self.start.elapsed().as_millis() as u64;
        if current == total || now >= self.next.load(Ordering::Relaxed) {
            self.next
                .store(now + INTERVAL.as_millis() as u64, Ordering::Relaxed);
            self.send(status, Some((current, total)));
        }
    }
}
