//! Implements openraft's network traits on the transport.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{Either, select};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use orc_base::{Error, Kind};

use crate::raft::message::{AppendRange, Request, Response, SnapshotChunk};
use crate::raft::rpc::{RpcClient, unexpected_response};
use crate::raft::state_machine::Snapshot;
use crate::raft::types::{Address, Types, Vote};
use crate::snapshot::{Chunks, SnapshotImage};
use crate::transport::{NodeId, Peer};

/// How long a member may take to make entries durable.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The base timeout for a snapshot chunk. The time to write all chunks so far is added, because the last one
/// triggers the installation. It is short so that a lost response does not delay the retry for long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);
/// The write throughput assumed of the slowest disk.
const MIN_DISK_BYTES_PER_SECOND: u64 = 10 << 20;

/// Creates a client for each member.
pub(crate) struct Network(pub(crate) RpcClient, pub(crate) AddressResolver);

/// Looks up a member's current address, once raft is running. Needed because openraft keeps using a client
/// after the address changes.
pub(crate) type AddressResolver =
    Arc<OnceLock<Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>>>;

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &Address) -> PeerClient {
        PeerClient {
            rpc: self.0.clone(),
            resolver: self.1.clone(),
            to: Peer {
                node: target,
                address: node.0.clone(),
            },
        }
    }
}

pub(crate) struct PeerClient {
    rpc: RpcClient,
    resolver: AddressResolver,
    to: Peer,
}

type RpcResult<T> = std::result::Result<T, RPCError<Types>>;

impl PeerClient {
    async fn send_request(&self, request: Request, timeout: Duration) -> RpcResult<Response> {
        let node = self.to.node;
        let current = self.resolver.get().and_then(|find| find(node));
        let address = current.unwrap_or_else(|| self.to.address.clone());
        let response = self
            .rpc
            .call(&Peer { node, address }, request, timeout)
            .await;
        response.map_err(|error| to_rpc_error(&error))
    }
}

/// openraft backs off before it retries a peer that is reported as unreachable.
fn to_rpc_error(error: &Error) -> RPCError<Types> {
    match error.kind() {
        Kind::Unavailable | Kind::Denied => RPCError::Unreachable(Unreachable::new(error)),
        _ => RPCError::Network(NetworkError::new(error)),
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = SnapshotImage;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let timeout = match request.entries.is_empty() {
            true => option.hard_ttl(),
            false => APPEND_TIMEOUT + option.hard_ttl(),
        };
        let range = AppendRange::of(&request);
        let result = match self.send_request(Request::Append(request), timeout).await? {
            Response::Append(response) => range.result(&response),
            _ => None,
        };
        result.ok_or_else(|| to_rpc_error(&unexpected_response()))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        match self
            .send_request(Request::Vote(request), option.hard_ttl())
            .await?
        {
            Response::Vote(response) => Ok(response),
            _ => Err(to_rpc_error(&unexpected_response())),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        let request = Request::PreVote(request);
        match self.send_request(request, option.hard_ttl()).await? {
            Response::Vote(response) => Ok(response),
            _ => Err(to_rpc_error(&unexpected_response())),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let request = Request::Transfer(request);
        match self.send_request(request, option.hard_ttl()).await? {
            Response::Transfer(response) => Ok(response),
            _ => Err(to_rpc_error(&unexpected_response())),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> std::result::Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let mut cancel = pin!(cancel);
        let transfer_id = next_transfer_id();
        let mut total = 0;
        for (number, bytes) in Chunks::new(snapshot.snapshot).enumerate() {
            total += bytes.len() as u64;
            let timeout = CHUNK_TIMEOUT + Duration::from_secs(total / MIN_DISK_BYTES_PER_SECOND);
            let chunk = SnapshotChunk {
                vote,
                meta: snapshot.meta.clone(),
                transfer_id,
                number: number as u64,
                bytes: bytes.into(),
            };
            let sent = pin!(self.send_request(Request::Snapshot(chunk), timeout));
            match select(cancel.as_mut(), sent).await {
                Either::Left((closed, _)) => return Err(closed.into()),
                Either::Right((response, _)) => match response? {
                    Response::More => {}
                    Response::Snapshot(response) => return Ok(response),
                    _ => return Err(to_rpc_error(&unexpected_response()).into()),
                },
            }
        }
        Err(to_rpc_error(&unexpected_response()).into())
    }
}

/// Returns a snapshot transfer ID that is unique within this process.
fn next_transfer_id() -> u64 {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    NEXT_ID.fetch_add(1, Ordering::Relaxed)
}
