//! Implements openraft's log storage on the write-ahead log.
//!
//! All unpurged entries are also cached in memory, so replicating and applying them never reads the disk. The
//! commit index is persisted with the next append and never gets its own fsync: it only determines how far a
//! restarted member may apply entries before it hears from a leader.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};
use orc_base::{Error, Result};
use parking_lot::{Mutex, MutexGuard};

use crate::raft::format::{Stored, decode, encode};
use crate::raft::types::{Entry, LogId, Types, Vote};
use crate::wal::{Contents, Record};
use crate::writer::Writer;

/// The size limit of one replication batch. A single entry may exceed it.
const MAX_BATCH_BYTES: usize = 4 << 20;

const VOTE_SLOT: u8 = 0;
const COMMITTED_SLOT: u8 = 1;
const PURGED_SLOT: u8 = 2;

/// The raft log of one member. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    cache: Arc<Mutex<LogCache>>,
    writer: Writer,
}

/// The in-memory copy of the log.
#[derive(Debug, Default)]
pub(crate) struct LogCache {
    /// The index of the first entry.
    first_index: u64,
    entries: VecDeque<Entry>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// Whether `committed` has been handed to the writer.
    committed_persisted: bool,
    purged: Option<LogId>,
}

impl LogCache {
    /// Decodes the contents of the write-ahead log. Fails with `Invalid` if the entry indexes are
    /// inconsistent.
    pub(crate) fn from_wal(contents: &Contents) -> Result<Self> {
        let slot_value = |slot| contents.metadata.get(&slot);
        let entries: Result<VecDeque<Entry>> = contents.entries.iter().map(decode).collect();
        let cache = Self {
            first_index: contents.first_index,
            entries: entries?,
            vote: slot_value(VOTE_SLOT).map(decode).transpose()?,
            committed: slot_value(COMMITTED_SLOT).map(decode).transpose()?,
            committed_persisted: true,
            purged: slot_value(PURGED_SLOT).map(decode).transpose()?,
        };
        let is_misplaced = |(offset, entry): (usize, &Entry)| {
            entry.log_id.index != cache.first_index + offset as u64
        };
        match cache.entries.iter().enumerate().any(is_misplaced) {
            true => Err(Error::invalid("raft log entries are out of order")),
            false => Ok(cache),
        }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// The ID of the last entry, even if it has been purged.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.entries.back().map(|e| e.log_id).or(self.purged)
    }

    /// The last entry that this member knows to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    /// This member's current term and its vote in that term.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.vote
    }

    /// The index of the newest entry that is not within the last `bytes` of the log.
    pub(crate) fn last_index_before_tail(&self, bytes: usize) -> Option<u64> {
        let mut sum = 0;
        let entry = self.entries.iter().rfind(|entry| {
            sum += entry_size(entry);
            sum > bytes
        })?;
        Some(entry.log_id.index)
    }

    fn range(&self, start: u64, end: u64) -> impl Iterator<Item = &Entry> {
        let offset = |index: u64| {
            let offset =
                usize::try_from(index.saturating_sub(self.first_index)).unwrap_or(usize::MAX);
            offset.min(self.entries.len())
        };
        let (start, end) = (offset(start), offset(end));
        self.entries.range(start..end.max(start))
    }
}

fn metadata_record(slot: u8, value: &impl Stored) -> Record {
    Record::Metadata {
        slot,
        value: encode(value),
    }
}

impl LogStore {
    pub(crate) async fn close(&self) {
        self.writer.close().await;
    }

    /// `cache` must reflect the log that `writer` appends to.
    pub(crate) fn new(cache: LogCache, writer: Writer) -> Self {
        Self {
            cache: Arc::new(Mutex::new(cache)),
            writer,
        }
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, LogCache> {
        self.cache.lock()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.cache().range(start, end).cloned().collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.cache().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let cache = self.cache();
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += entry_size(entry);
            first || bytes <= MAX_BATCH_BYTES
        };
        Ok(cache.range(start, end).take_while(fits).cloned().collect())
    }
}

fn entry_size(entry: &Entry) -> usize {
    64 + match &entry.payload {
        EntryPayload::Normal(command) => command.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let cache = self.cache();
        Ok(LogState {
            last_purged_log_id: cache.purged,
            last_log_id: cache.last_log_id(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.cache().vote = Some(*vote);
        let records = vec![metadata_record(VOTE_SLOT, vote)];
        self.writer.write(records).await.map_err(io::Error::other)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut cache = self.cache();
        cache.committed = committed;
        cache.committed_persisted = false;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.cache().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        let mut cache = self.cache();
        if !cache.committed_persisted
            && let Some(committed) = cache.committed
        {
            records.push(metadata_record(COMMITTED_SLOT, &committed));
            cache.committed_persisted = true;
        }
        for entry in entries {
            if cache.entries.is_empty() {
                cache.first_index = entry.index();
            }
            records.push(Record::Append {
                index: entry.index(),
                payload: encode(&entry),
            });
            cache.entries.push_back(entry);
        }
        let callback =
            move |result: Result<()>| flushed.io_completed(result.map_err(io::Error::other));
        self.writer.submit(records, Some(Box::new(callback)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let after = last.map(|last| last.index);
        {
            let mut cache = self.cache();
            let keep = after.map_or(0, |after| (after + 1).saturating_sub(cache.first_index));
            let keep = usize::try_from(keep).unwrap_or(usize::MAX);
            cache.entries.truncate(keep);
        }
        let records = vec![Record::Truncate { after }];
        self.writer.write(records).await.map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let mut cache = self.cache();
        while cache
            .entries
            .pop_front_if(|entry| entry.log_id.index <= upto.index)
            .is_some()
        {
            cache.first_index += 1;
        }
        cache.purged = cache.purged.max(Some(upto));
        let records = vec![
            metadata_record(PURGED_SLOT, &upto),
            Record::Purge { upto: upto.index },
        ];
        // No need to wait for the sync: a purge that is lost in a crash is repeated.
        self.writer.submit(records, None);
        Ok(())
    }
}

/// The records that start a new log after a snapshot at `applied`.
pub(crate) fn initial_records(applied: LogId, vote: Vote) -> Vec<Record> {
    vec![
        metadata_record(VOTE_SLOT, &vote),
        metadata_record(COMMITTED_SLOT, &applied),
        metadata_record(PURGED_SLOT, &applied),
        Record::Purge {
            upto: applied.index,
        },
    ]
}
