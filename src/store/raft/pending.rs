//! This member's proposals whose outcome is not known yet.
//!
//! When a leader fails, its reply may be lost although the entry is committed. But a tagged command
//! can be appended in one term only. So once this member has applied an entry of a later term, it has
//! either applied the command, or the command will never be committed and can be proposed again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::EntryPayload;

use crate::raft::types::{Entry, Outcome, RequestId};

/// What this member's state machine has seen of a proposal.
#[derive(Clone)]
pub(crate) enum Progress {
    NotApplied,
    Applied(Outcome),
    /// A snapshot has replaced entries that may have included it.
    Unknown,
}

#[derive(Clone, Default)]
pub(crate) struct Pending(Arc<Mutex<BTreeMap<RequestId, Progress>>>);

/// One proposal, which is tracked until this is dropped.
pub(crate) struct Tracked {
    pub(crate) id: RequestId,
    pending: Pending,
}

impl Pending {
    pub(crate) fn track(&self) -> Tracked {
        let id = orc_base::id::random_bytes();
        self.lock().insert(id, Progress::NotApplied);
        let pending = self.clone();
        Tracked { id, pending }
    }

    pub(crate) fn applied(&self, entry: &Entry, outcome: &Outcome) {
        let mut all = self.lock();
        if !all.is_empty()
            && let EntryPayload::Normal(command) = &entry.payload
            && let Some(progress) = command.tag().and_then(|tag| all.get_mut(&tag.request))
        {
            *progress = Progress::Applied(outcome.clone());
        }
    }

    pub(crate) fn entries_skipped(&self) {
        for progress in self.lock().values_mut() {
            if matches!(progress, Progress::NotApplied) {
                *progress = Progress::Unknown;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RequestId, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tracked {
    pub(crate) fn progress(&self) -> Progress {
        self.pending.lock()[&self.id].clone()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.id);
    }
}
