//! The operations that only the leader serves: proposals and ReadIndex.

use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use orc_base::{Error, Result};

use crate::raft::message::Response;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Command, LogId, Outcome, Types};
use crate::transport::NodeId;

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

pub(crate) enum ProposeResult {
    Committed(Outcome, u64),
    /// Nothing was proposed. Holds the leader's ID, if known.
    NotLeader(Option<NodeId>),
}

/// Proposes `command` if this member is the leader. Fails with `Timeout` if the outcome is unknown.
pub(crate) async fn propose(raft: &Raft, command: Command) -> Result<ProposeResult> {
    let unknown_outcome = |cause: &dyn std::fmt::Display| {
        Error::timeout(format!(
            "the write may or may not have been committed: {cause}"
        ))
    };
    let tag = command.tag();
    let (responder, reply) = ProgressResponder::complete_only();
    let mut write = raft.write(command).responder(responder);
    if let Some(tag) = tag {
        write = write.with_leader(LogId::new_term_index(tag.term, 0).leader_id);
    }
    write.await.map_err(|fatal| unknown_outcome(&fatal))?;
    match reply.await {
        Ok(Ok(response)) => Ok(ProposeResult::Committed(
            response.data,
            response.log_id.index,
        )),
        Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
            // If the leader is this member, the proposal was tagged with a stale term.
            let other = forward.leader_id.filter(|leader| leader != raft.node_id());
            Ok(ProposeResult::NotLeader(other))
        }
        Ok(Err(error)) => Err(unknown_outcome(&error)),
        Err(_) => Err(unknown_outcome(&"the leader has stopped")),
    }
}

/// Confirms leadership with a quorum, and returns the log index that a linearizable read must wait for.
pub(crate) async fn read_index(raft: &Raft) -> Result<Response> {
    match raft.get_read_log_id(ReadPolicy::ReadIndex).await {
        Ok((read, _)) => Ok(Response::Index(read.index())),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Ok(Response::NotLeader(forward.leader_id))
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Ok(Response::NotLeader(None))
        }
        Err(RaftError::Fatal(fatal)) => Err(stopped_error(fatal)),
    }
}

/// The error for a member whose raft instance has shut down or failed.
pub(crate) fn stopped_error(error: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("this store member has stopped: {error}"))
}
