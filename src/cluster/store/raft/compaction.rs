//! Bounds the log by its size and the watch history by its age. Both are in memory and on disk.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;

use crate::map::Map;
use crate::raft::leader::{Raft, propose};
use crate::raft::log::LogStore;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Command, Proposal};

const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// openraft counts entries, which can have megabytes each. A log that is smaller than the state is left
/// alone, so that snapshots at most double what is written.
pub(super) async fn limit_log_size(
    raft: Raft,
    log: LogStore,
    state_machine: StateMachine,
    max_bytes: usize,
) {
    let (mut applied, mut applied_index) = (state_machine.applied(), 0);
    while applied
        .wait_for(|index| *index > applied_index)
        .await
        .is_ok()
    {
        tokio::time::sleep(LOG_CHECK_INTERVAL).await;
        applied_index = state_machine.state().applied.map_or(0, |id| id.index);
        let exceeds = |bytes| log.cache().last_index_before_tail(bytes).is_some();
        if !exceeds(max_bytes) || !exceeds(state_machine.map().read(Map::clone).approximate_size())
        {
            continue;
        }
        let upto = log
            .cache()
            .last_index_before_tail(max_bytes / 4)
            .unwrap_or(0)
            .min(applied_index);
        // The trigger is ignored while an earlier snapshot is being written.
        while snapshot_index(&raft) < upto {
            if raft.trigger().snapshot().await.is_err() {
                return;
            }
            tokio::time::sleep(LOG_CHECK_INTERVAL).await;
        }
        if raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
    }
}

fn snapshot_index(raft: &Raft) -> u64 {
    let snapshot = raft.metrics().borrow_watched().snapshot;
    snapshot.map_or(0, |id| id.index)
}

/// Drops the changes that are older than `age`, as kube-apiserver does in etcd.
pub(super) async fn expire_history(raft: Raft, state_machine: StateMachine, age: Duration) {
    loop {
        let revision = state_machine.map().read(Map::revision);
        tokio::time::sleep(age).await;
        if state_machine.map().read(Map::compacted_revision) < revision
            && let Ok(command) = Command::encode(&Proposal::Compact(revision))
        {
            // Only the leader's proposal is accepted, and the next round repeats one that fails.
            let _ = propose(&raft, command).await;
        }
    }
}
