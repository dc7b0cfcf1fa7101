//! This member's proposals whose outcome is not known yet.
//!
//! When a leader fails, its reply may be lost although the entry is committed. But a tagged command
//! can be appended in one term only. So once this member has applied an entry of a later term, it has
//! either applied the command, or the command will never be committed and can be proposed again.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::raft::types::{Entry, Outcome, RequestId};

/// What this member's state machine has seen of a proposal.
#[derive(Clone)]
pub(crate) enum ProposalState {
    NotApplied,
    Applied(Outcome),
    /// A snapshot has replaced entries that may have included it.
    Unknown,
}

#[derive(Clone, Default)]
pub(crate) struct PendingProposals(Arc<Mutex<BTreeMap<RequestId, ProposalState>>>);

/// One proposal, which is tracked until this is dropped.
pub(crate) struct TrackedProposal {
    pub(crate) id: RequestId,
    pending: PendingProposals,
}

impl PendingProposals {
    pub(crate) fn track(&self) -> TrackedProposal {
        let id = orc_base::id::random_bytes();
        self.0.lock().insert(id, ProposalState::NotApplied);
        let pending = self.clone();
        TrackedProposal { id, pending }
    }

    pub(crate) fn mark_applied(&self, entry: &Entry, outcome: &Outcome) {
        let mut all = self.0.lock();
        if !all.is_empty()
            && let EntryPayload::Normal(command) = &entry.payload
            && let Some(state) = command.tag().and_then(|tag| all.get_mut(&tag.request))
        {
            *state = ProposalState::Applied(outcome.clone());
        }
    }

    pub(crate) fn mark_unknown(&self) {
        for state in self.0.lock().values_mut() {
            if matches!(state, ProposalState::NotApplied) {
                *state = ProposalState::Unknown;
            }
        }
    }
}

impl TrackedProposal {
    pub(crate) fn state(&self) -> ProposalState {
        self.pending.0.lock()[&self.id].clone()
    }
}

impl Drop for TrackedProposal {
    fn drop(&mut self) {
        self.pending.0.lock().remove(&self.id);
    }
}
