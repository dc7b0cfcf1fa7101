//! An in-memory, single-member store for testing the layers above.

use async_trait::async_trait;
use orc_base::Result;

use crate::Store;
use crate::map::{Limits, Map};
use crate::model::{
    CommitResult, Consistency, GetResult, IndexHint, Key, Listing, Range, Revision, Transaction,
};
use crate::watch::{SharedMap, Watch};

/// A [`Store`] without persistence or replication.
#[derive(Debug, Clone)]
pub struct MemoryStore(SharedMap);

impl MemoryStore {
    /// Creates an empty store with the given history limits.
    pub fn new(limits: Limits) -> Self {
        Self(SharedMap::new(Map::new(limits)))
    }

    async fn read_revision(&self, read: Consistency) -> Result<Option<Revision>> {
        match read {
            Consistency::Latest | Consistency::Local => Ok(None),
            Consistency::AtLeast(revision) => {
                self.0.wait_for_revision(revision).await.map(|()| None)
            }
            Consistency::Exactly(revision) => Ok(Some(revision)),
        }
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

#[async_trait]
impl Store for MemoryStore {
    async fn get(&self, key: &Key, read: Consistency) -> Result<GetResult> {
        let at = self.read_revision(read).await?;
        self.0.read(|map| map.get(key, at))
    }

    async fn list(&self, range: &Range, read: Consistency) -> Result<Listing> {
        let at = self.read_revision(read).await?;
        self.0.list(range, at)
    }

    async fn commit(&self, transaction: Transaction) -> Result<CommitResult> {
        transaction.validate()?;
        Ok(self.0.write(|map| map.apply(&transaction)))
    }

    async fn watch_hinted(
        &self,
        prefix: &str,
        hint: Option<IndexHint>,
        after: Revision,
    ) -> Result<Watch> {
        self.0.watch(prefix, hint, after)
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.0.write(|map| map.compact(revision));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn passes_contract_suite() {
        crate::contract::check(&MemoryStore::new(crate::contract::LIMITS)).await;
    }
}
