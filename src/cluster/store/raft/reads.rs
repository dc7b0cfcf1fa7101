//! Batches the ReadIndex requests of concurrent linearizable reads.
//!
//! A read may share the result of a request only if it began before that request was sent. Later reads wait
//! for the next one. So only one request is in flight, however many readers there are. etcd does the same
//! (Raft thesis, section 6.4).

use std::future::Future;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Error, Result};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of reads that share one request.
const MAX_BATCH_SIZE: usize = 1024;
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// Obtains the log index that a linearizable read must wait for.
#[derive(Clone)]
pub(crate) struct ReadIndexBatcher(mpsc::Sender<oneshot::Sender<Result<u64>>>);

impl ReadIndexBatcher {
    /// Returns the handle and the worker future, which the caller must spawn. The worker sends one request at
    /// a time.
    pub(crate) fn new<F>(
        fetch_index: impl Fn() -> F + Send + Sync + 'static,
    ) -> (Self, impl Future<Output = ()> + Send)
    where
        F: Future<Output = Result<u64>> + Send,
    {
        let (sender, mut waiting) = mpsc::channel(MAX_BATCH_SIZE);
        let worker = async move {
            let mut duty = Duty::new("store-reads", RESTART_DELAY).urgent();
            loop {
                let serve = async {
                    let mut readers: Vec<oneshot::Sender<Result<u64>>> = Vec::new();
                    while waiting.recv_many(&mut readers, MAX_BATCH_SIZE).await > 0 {
                        let result = fetch_index().await;
                        for reader in readers.drain(..) {
                            let _ = reader.send(result.clone());
                        }
                    }
                    Ok(())
                };
                if duty.attempt(serve).await.is_some() {
                    return;
                }
            }
        };
        (Self(sender), worker)
    }

    /// Returns a log index that covers every write acknowledged before this call.
    pub(crate) async fn index(&self) -> Result<u64> {
        let closed = || Error::unavailable("the store is closed");
        let (sender, receiver) = oneshot::channel();
        self.0.send(sender).await.map_err(|_| closed())?;
        receiver.await.unwrap_or_else(|_| Err(closed()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readers_share_the_next_read_index_request() {
        let requests = Arc::new(AtomicU64::new(0));
        let count = requests.clone();
        let (reads, worker) = ReadIndexBatcher::new(move || {
            let count = count.clone();
            async move {
                let number = count.fetch_add(1, Ordering::SeqCst) + 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
                Ok(number)
            }
        });
        tokio::spawn(worker);
        let spawn_read = || {
            let reads = reads.clone();
            tokio::spawn(async move { reads.index().await.unwrap() })
        };
        let first = spawn_read();
        tokio::time::sleep(Duration::from_millis(5)).await;
        let later: Vec<_> = (0..100).map(|_| spawn_read()).collect();
        assert_eq!(first.await.unwrap(), 1);
        for reader in later {
            assert_eq!(reader.await.unwrap(), 2);
        }
        assert_eq!(requests.load(Ordering::SeqCst), 2);
    }
}
