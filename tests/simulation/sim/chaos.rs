//! Fault injection for the API client: writes that fail, writes that are applied but not acknowledged, and
//! controller crashes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use orc_apiserver::LocalObjects;
use orc_kube::{
    DeleteOptions, Deleted, List, ListOptions, Object, Objects, Patch, Reason, Result, Scope,
    Status, Target, TransactionError, Watch, WatchOptions, Write, WriteOptions, Written,
};

/// A seeded random number generator (splitmix64).
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let value = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    }

    /// A random number below `limit`.
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.next() % limit.max(1)
    }

    /// Returns `true` with the given probability in percent.
    pub(super) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// An API client that injects faults.
pub(crate) struct Chaos {
    inner: LocalObjects,
    rng: Mutex<Rng>,
    /// The percentage of writes that fail.
    percent: u64,
    /// The number of writes until the controller crashes. Negative means never.
    writes_left: AtomicI64,
    /// The number of writes that failed.
    pub(super) faults: AtomicU64,
    /// How long a patch waits before it is applied.
    pub(crate) patch_delay: Option<Duration>,
    /// Makes every `get` fail with this reason.
    pub(crate) get_failure: Option<Reason>,
}

impl Chaos {
    pub(crate) fn new(inner: LocalObjects, seed: u64, percent: u64) -> Self {
        Self {
            inner,
            rng: Mutex::new(Rng::new(seed)),
            percent,
            writes_left: AtomicI64::new(-1),
            faults: AtomicU64::new(0),
            patch_delay: None,
            get_failure: None,
        }
    }

    /// Crashes the controller after this many writes. Negative means never.
    pub(super) fn crash_after(&self, writes: i64) {
        self.writes_left.store(writes, Ordering::SeqCst);
    }

    /// Whether the controller has crashed.
    pub(super) fn has_crashed(&self) -> bool {
        self.writes_left.load(Ordering::SeqCst) == 0
    }

    fn percent(&self, percent: u64) -> bool {
        self.rng.lock().unwrap().chance(percent)
    }
}

fn transaction_error(reason: Reason) -> TransactionError {
    TransactionError {
        index: None,
        status: Status::new(reason, "bad luck"),
    }
}

#[async_trait]
impl Objects for Chaos {
    async fn get(&self, target: &Target, version: &str) -> Result<Object> {
        if let Some(reason) = self.get_failure {
            return Err(transaction_error(reason).status);
        }
        self.inner.get(target, version).await
    }

    async fn list(&self, scope: &Scope, options: &ListOptions) -> Result<List> {
        self.inner.list(scope, options).await
    }

    async fn watch(&self, scope: &Scope, options: &WatchOptions) -> Result<Watch> {
        self.inner.watch(scope, options).await
    }

    async fn create(
        &self,
        scope: &Scope,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        self.inner.create(scope, object, options).await
    }

    async fn update(
        &self,
        target: &Target,
        object: Object,
        options: &WriteOptions,
    ) -> Result<Written> {
        self.inner.update(target, object, options).await
    }

    async fn patch(
        &self,
        target: &Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written> {
        if let Some(delay) = self.patch_delay {
            tokio::time::sleep(delay).await;
        }
        self.inner.patch(target, patch, options).await
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<Deleted> {
        self.inner.delete(target, options).await
    }

    async fn delete_collection(
        &self,
        scope: &Scope,
        filter: &ListOptions,
        options: &DeleteOptions,
    ) -> Result<List> {
        self.inner.delete_collection(scope, filter, options).await
    }

    async fn transact(
        &self,
        writes: Vec<Write>,
        options: &WriteOptions,
    ) -> std::result::Result<Vec<Written>, TransactionError> {
        if self.has_crashed() {
            return Err(transaction_error(Reason::ServiceUnavailable));
        }
        if self.writes_left.load(Ordering::SeqCst) > 0 {
            self.writes_left.fetch_sub(1, Ordering::SeqCst);
        }
        if self.percent(self.percent) {
            self.faults.fetch_add(1, Ordering::SeqCst);
            // The caller cannot tell whether the write was applied.
            if self.percent(50) {
                let _ = self.inner.transact(writes, options).await;
                return Err(transaction_error(Reason::Timeout));
            }
            return Err(transaction_error(Reason::ServiceUnavailable));
        }
        let result = self.inner.transact(writes, options).await;
        match self.has_crashed() {
            true => Err(transaction_error(Reason::ServiceUnavailable)),
            false => result,
        }
    }
}
