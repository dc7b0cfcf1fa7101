//! Raft membership. A member is added as a learner and promoted once it has caught up. Removal is permanent.
//!
//! Every change of voters uses joint consensus, so there are never two disjoint majorities (Raft paper,
//! section 6). Removed members are remembered, and their messages are rejected.

use std::time::Duration;

use openraft::alias::ChangeMembershipErrorOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, RaftMetrics};
use orc_base::{Error, Kind, Result};

use crate::raft::leader::{Raft, stopped_error};
use crate::raft::message::{MemberChange, Response};
use crate::raft::types::{Address, Types};
use crate::transport::{NodeId, Peer};

/// The maximum number of entries by which a learner may lag when it is promoted.
const MAX_PROMOTION_LAG: u64 = 200;
/// How many times to retry while another membership change is in progress.
const MAX_RETRIES: usize = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// A member's role in raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Votes and counts toward the quorum.
    Voter,
    /// Replicates the log but does not vote.
    Learner,
}

/// A member of the raft cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub peer: Peer,
    pub role: Role,
    /// The number of log entries by which it lags. Known only on the leader.
    pub lag: Option<u64>,
}

/// One member's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The reporting member.
    pub node: NodeId,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// The current raft term.
    pub term: u64,
    /// The index of the last entry in its log.
    pub last_log_index: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    pub members: Vec<Member>,
}

impl Status {
    pub(crate) fn from_metrics(metrics: &RaftMetrics<Types>) -> Self {
        let last = metrics.last_log_index.unwrap_or(0);
        let voters: Vec<NodeId> = metrics.membership_config.voter_ids().collect();
        let lag = |node: &NodeId| {
            let replication = metrics.replication.as_ref()?;
            let matched = replication.get(node)?.map_or(0, |id| id.index);
            Some(last.saturating_sub(matched))
        };
        let members = metrics
            .membership_config
            .nodes()
            .map(|(node, address)| Member {
                peer: Peer {
                    node: *node,
                    address: address.0.clone(),
                },
                role: match voters.contains(node) {
                    true => Role::Voter,
                    false => Role::Learner,
                },
                lag: lag(node),
            });
        Self {
            node: metrics.id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log_index: last,
            applied: metrics.last_applied.map_or(0, |id| id.index),
            members: members.collect(),
        }
    }
}

/// Applies a membership change if this member is the leader. Retries while another change is in progress.
pub(crate) async fn change(raft: &Raft, change: MemberChange) -> Result<Response> {
    for _ in 0..MAX_RETRIES {
        match change_once(raft, change.clone()).await {
            Err(error) if error.kind() == Kind::Unavailable => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            other => return other,
        }
    }
    change_once(raft, change).await
}

async fn change_once(raft: &Raft, change: MemberChange) -> Result<Response> {
    // A removed leader stays leader until a successor is elected. It must not change the membership
    // meanwhile: openraft asserts this.
    let current = metrics(raft);
    if !current
        .membership_config
        .voter_ids()
        .any(|voter| voter == current.id)
    {
        let other = current
            .current_leader
            .filter(|leader| *leader != current.id);
        return Ok(Response::NotLeader(other));
    }
    let changed = match change {
        MemberChange::AddLearner { node, address } => {
            let address = Address(address);
            match current.membership_config.membership().get_node(&node) {
                // Safe because members authenticate each other, so no other node can answer under this ID.
                Some(old) if *old != address => {
                    let moved = ChangeMembers::SetNodes([(node, address)].into());
                    raft.change_membership(moved, true).await
                }
                _ => raft.add_learner(node, address, false).await,
            }
        }
        MemberChange::Promote(node) => {
            if let Some(response) = wait_for_catch_up(raft, node).await? {
                return Ok(response);
            }
            let voters = ChangeMembers::AddVoterIds([node].into());
            raft.change_membership(voters, true).await
        }
        MemberChange::Demote(node) => {
            ensure_not_last_voter(raft, node)?;
            let voters = ChangeMembers::RemoveVoters([node].into());
            raft.change_membership(voters, true).await
        }
        MemberChange::Remove(node) => {
            ensure_not_last_voter(raft, node)?;
            let membership = metrics(raft).membership_config;
            let removal = match membership.voter_ids().any(|voter| voter == node) {
                true => ChangeMembers::RemoveVoters([node].into()),
                false => ChangeMembers::RemoveNodes([node].into()),
            };
            raft.change_membership(removal, false).await
        }
        MemberChange::TransferLeadership(node) => return transfer_leadership(raft, node).await,
    };
    match changed {
        Ok(_) => Ok(Response::Done),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            Ok(Response::NotLeader(forward.leader_id))
        }
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::UncommittedLeaderLog(_),
        ))) => Ok(Response::NotLeader(None)),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
            Err(membership_error(&error))
        }
        // A learner was added between the two phases of a joint change, so the second phase is still pending.
        Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_))) => {
            Err(change_in_progress())
        }
        Err(RaftError::APIError(error)) => Err(Error::timeout(format!(
            "the membership change may or may not have been committed: {error}"
        ))),
        Err(RaftError::Fatal(fatal)) => Err(stopped_error(fatal)),
    }
}

fn metrics(raft: &Raft) -> RaftMetrics<Types> {
    raft.metrics().borrow_watched().clone()
}

fn membership_error(error: &ChangeMembershipErrorOf<Types>) -> Error {
    match error {
        ChangeMembershipError::LearnerNotFound(_) => {
            Error::not_found(format!("raft member not found: {error}"))
        }
        ChangeMembershipError::InProgress(_) => change_in_progress(),
        ChangeMembershipError::EmptyMembership(_) => {
            Error::conflict("the last member cannot be removed")
        }
        other => Error::conflict(other.to_string()),
    }
}

fn change_in_progress() -> Error {
    Error::unavailable("another membership change is in progress: try again shortly")
}

fn ensure_not_last_voter(raft: &Raft, node: NodeId) -> Result<()> {
    let metrics = metrics(raft);
    let voters: Vec<NodeId> = metrics.membership_config.voter_ids().collect();
    match voters == [node] {
        true => Err(Error::conflict(format!(
            "node {node} is the only voting member: promote another node first"
        ))),
        false => Ok(()),
    }
}

/// Waits for a learner to catch up. Returns `None` once it has, or the response to send if this member is not
/// the leader.
async fn wait_for_catch_up(raft: &Raft, node: NodeId) -> Result<Option<Response>> {
    // Query the raft state directly, because the metrics may not include a learner that was just added.
    let voter_status = raft.with_raft_state(move |state| {
        let membership = state.membership_state.effective().membership().clone();
        let is_voter = membership.voter_ids().any(|voter| voter == node);
        membership.get_node(&node).map(|_| is_voter)
    });
    let voter_status = voter_status.await.map_err(stopped_error)?;
    let is_caught_up = move |metrics: &RaftMetrics<Types>| {
        let Some(replication) = &metrics.replication else {
            return true;
        };
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = replication.get(&node).copied().flatten();
        voter_status != Some(false)
            || matched.is_some_and(|id| last - id.index.min(last) <= MAX_PROMOTION_LAG)
    };
    let waiting = raft.wait(Some(CATCH_UP_TIMEOUT));
    let result = waiting.metrics(is_caught_up, "learner catch-up").await;
    let metrics = result.map_err(|_| {
        Error::timeout(format!(
            "node {node} did not catch up with the raft log within {}s: check that it is running and reachable",
            CATCH_UP_TIMEOUT.as_secs()
        ))
    })?;
    match (&metrics.replication, voter_status) {
        (None, _) => Ok(Some(Response::NotLeader(metrics.current_leader))),
        (Some(_), None) => Err(Error::not_found(format!(
            "node {node} is not a raft member"
        ))),
        (Some(_), Some(_)) => Ok(None),
    }
}

async fn transfer_leadership(raft: &Raft, node: NodeId) -> Result<Response> {
    let metrics = metrics(raft);
    if !metrics.state.is_leader() {
        return Ok(Response::NotLeader(metrics.current_leader));
    }
    if !metrics
        .membership_config
        .voter_ids()
        .any(|voter| voter == node)
    {
        return Err(Error::not_found(format!(
            "node {node} is not a voting member"
        )));
    }
    raft.trigger()
        .transfer_leader(node)
        .await
        .map_err(stopped_error)?;
    Ok(Response::Done)
}
