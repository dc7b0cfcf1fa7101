//! Syncs the store during a pull, so that disk writes overlap with CPU work.
//!
//! The final sync that makes the image durable then has little left to do. Merely starting writeback is not
//! enough, because most of the wait can be the flush of the disk's cache.

use orc_base::Result;
use tokio::sync::Semaphore;

/// The compressed bytes between two syncs. Each sync also flushes other processes' data, so their number
/// depends on the image's size, not on the pull's duration.
const STEP_BYTES: u32 = 16 << 20;

/// Counts the compressed bytes that were unpacked since the last sync began.
#[derive(Debug)]
pub struct Writeback(Semaphore);

impl Default for Writeback {
    fn default() -> Self {
        Self(Semaphore::new(0))
    }
}

impl Writeback {
    pub(crate) fn unpacked(&self, bytes: u64) {
        // Counting beyond one step has no effect, and a semaphore's permits are limited.
        if self.0.available_permits() < STEP_BYTES as usize {
            self.0.add_permits(bytes.min(STEP_BYTES.into()) as usize);
        }
    }

    /// Runs `work`, and `sync` concurrently after every step. A `sync` error aborts both, because the kernel
    /// reports a failed write only once.
    pub(crate) async fn run_with_syncs<Sync: Future<Output = Result<()>>>(
        &self,
        work: impl Future<Output = Result<()>>,
        sync: impl Fn() -> Sync,
    ) -> Result<()> {
        let work = async { work.await.map(|()| self.0.close()) };
        let syncs = async {
            while let Ok(step) = self.0.acquire_many(STEP_BYTES).await {
                step.forget();
                self.0.forget_permits(usize::MAX);
                sync().await?;
            }
            Ok(())
        };
        tokio::try_join!(work, syncs).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use orc_base::Error;

    use super::*;

    /// The number of syncs during work that unpacks these amounts.
    async fn syncs(amounts: &[u32]) -> usize {
        let (writeback, count) = (Writeback::default(), Cell::new(0));
        let work = async {
            for bytes in amounts {
                writeback.unpacked((*bytes).into());
                for _ in 0..2 {
                    tokio::task::yield_now().await;
                }
            }
            Ok(())
        };
        let sync = || async {
            count.set(count.get() + 1);
            Ok(())
        };
        writeback.run_with_syncs(work, sync).await.unwrap();
        count.get()
    }

    #[tokio::test]
    async fn syncs_once_per_step() {
        assert_eq!(syncs(&[1, STEP_BYTES - 2]).await, 0);
        assert_eq!(syncs(&[STEP_BYTES / 2; 7]).await, 3);
        assert_eq!(syncs(&[u32::MAX, 1]).await, 1);
    }

    #[tokio::test]
    async fn a_failed_sync_ends_the_work() {
        let writeback = Writeback::default();
        writeback.unpacked(STEP_BYTES.into());
        let sync = || async { Err(Error::exhausted("the disk is full")) };
        let result = writeback.run_with_syncs(std::future::pending(), sync).await;
        assert_eq!(result.unwrap_err().to_string(), "the disk is full");
    }
}
