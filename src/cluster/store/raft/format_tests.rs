//! Managers of different releases share a cluster, so every raft message keeps its encoding.
//!
//! The messages travel inside TLS and cannot be captured from the binary. To record them, run this
//! test on the release's code with `RECORD_TO=FILE`.

use std::collections::BTreeMap;

use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use orc_base::{Error, id};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::model::{self, Change, CommitResult, Key, Precondition, Revision, Transaction};
use crate::raft::message::{
    AppendResponse, Envelope, MemberChange, Request, Response, SnapshotChunk, decode, encode,
};
use crate::raft::types::{
    Address, Command, Entry, LogId, Membership, Outcome, Proposal, SnapshotMeta, Vote,
};

const RECORDED: &str = include_str!("../../../../tests/fixtures/82b3be8/raft-messages.hex");

fn key() -> Key {
    Key::new("/key").unwrap()
}

fn requests(vote: Vote, log_id: LogId) -> Vec<Request> {
    let transaction = Proposal::Transaction(Transaction {
        preconditions: vec![
            Precondition::Absent(key()),
            Precondition::Present(key()),
            Precondition::Unchanged(key(), Revision(5)),
        ],
        changes: vec![Change::Put(key(), "value".into()), Change::Remove(key())],
    });
    let nodes = BTreeMap::from([(2, Address("node2".into()))]);
    let members = openraft::Membership::new(vec![[2].into()], nodes).unwrap();
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Command::encode(&transaction).unwrap()),
        EntryPayload::Membership(members.clone()),
    ];
    vec![
        Request::Append(AppendEntriesRequest {
            vote,
            prev_log_id: Some(log_id),
            entries: payloads.map(|payload| Entry { log_id, payload }).into(),
            leader_commit: None,
        }),
        Request::Vote(VoteRequest::new(vote, Some(log_id))),
        Request::PreVote(VoteRequest::new(vote, None)),
        Request::Transfer(TransferLeaderRequest::new(vote, 6, Some(log_id))),
        Request::Snapshot(SnapshotChunk {
            vote,
            meta: SnapshotMeta {
                last_log_id: Some(log_id),
                last_membership: Membership::new(None, members),
            },
            transfer_id: 7,
            number: 8,
            bytes: "chunk".into(),
        }),
        Request::Propose(Command::encode(&Proposal::Compact(Revision(9))).unwrap()),
        Request::ReadIndex,
        Request::Change(MemberChange::AddLearner {
            node: 6,
            address: "node6".into(),
        }),
        Request::Change(MemberChange::Promote(6)),
        Request::Change(MemberChange::Demote(6)),
        Request::Change(MemberChange::Remove(6)),
        Request::Change(MemberChange::TransferLeadership(6)),
    ]
}

fn responses(vote: Vote, log_id: LogId) -> Vec<Response> {
    let revision = Revision(5);
    let current = Some(model::Entry {
        key: key(),
        value: "value".into(),
        created: revision,
        modified: Revision(6),
    });
    vec![
        Response::Append(AppendResponse::Success),
        Response::Append(AppendResponse::PartialSuccess(Some(log_id))),
        Response::Append(AppendResponse::Conflict),
        Response::Append(AppendResponse::HigherVote(vote)),
        Response::Vote(VoteResponse::new(vote, Some(log_id), true)),
        Response::Transfer(Ok(())),
        Response::More,
        Response::Snapshot(SnapshotResponse::new(vote)),
        Response::Committed(
            Outcome::Transaction(CommitResult::Committed { revision }),
            7,
        ),
        Response::Committed(
            Outcome::Transaction(CommitResult::Rejected {
                precondition: 1,
                current,
            }),
            7,
        ),
        Response::Committed(Outcome::Done, 7),
        Response::Index(8),
        Response::Done,
        Response::NotLeader(Some(2)),
        Response::from_error(&Error::internal("reason")),
    ]
}

/// Passes through the decoder too, so that one comparison covers both directions.
fn hex_line<T: Serialize + DeserializeOwned>(message: &T) -> String {
    let decoded: T = decode(&encode(message).unwrap()).unwrap();
    id::hex(&encode(&decoded).unwrap()) + "\n"
}

#[test]
fn released_messages_keep_their_encoding() {
    let (vote, log_id) = (Vote::new(3, 2), LogId::new_term_index(3, 4));
    let mut lines = String::new();
    for request in requests(vote, log_id) {
        lines += &hex_line(&Envelope {
            cluster: [0xcc; 16],
            to: 1,
            request,
        });
    }
    lines.extend(responses(vote, log_id).iter().map(hex_line));
    if let Some(file) = std::env::var_os("RECORD_TO") {
        std::fs::write(file, &lines).unwrap();
    }
    assert_eq!(lines, RECORDED);
}
