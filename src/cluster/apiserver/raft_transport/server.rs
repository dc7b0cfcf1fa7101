//! The raft transport's server, for connections whose TLS handshake is complete.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use orc_base::task::Tasks;
use orc_base::{Error, Result};
use orc_store::{NodeId, RaftStore};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc};

use crate::frame::{self, Frame};
use crate::port::{Client, ConnectionHandler, Stop};
use crate::raft_transport::address::MemberAddress;
use orc_kube::pki::identity::{NodeIdentity, Role};

/// The maximum number of one member's requests handled concurrently. Further ones stay unread on the socket.
const MAX_IN_FLIGHT: usize = 256;

/// Handles the raft messages of other members.
#[async_trait]
pub trait RaftHandler: Send + Sync + 'static {
    /// The node name of a raft member ID, if known.
    fn node_of(&self, member: NodeId) -> Option<String>;

    /// Handles a message and returns the response.
    async fn receive(&self, from: NodeId, message: Bytes) -> Bytes;
}

#[async_trait]
impl RaftHandler for RaftStore {
    fn node_of(&self, member: NodeId) -> Option<String> {
        let members = self.status().members;
        let member = members
            .into_iter()
            .find(|known| known.peer.node == member)?;
        let address: MemberAddress = member.peer.address.parse().ok()?;
        Some(address.node)
    }

    async fn receive(&self, from: NodeId, message: Bytes) -> Bytes {
        RaftStore::receive(self, from, message).await
    }
}

/// Serves raft connections on the cluster port.
pub struct RaftServer(pub Arc<dyn RaftHandler>);

#[async_trait]
impl ConnectionHandler for RaftServer {
    async fn serve_connection(&self, client: Client, mut stop: Stop) -> Result<()> {
        let identity = client.peer.and_then(|peer| peer.node);
        let identity =
            identity.ok_or_else(|| Error::denied("raft connections require a node certificate"))?;
        tokio::select! {
            result = serve(client.stream, &identity, Arc::clone(&self.0)) => result,
            () = stop.wait() => Ok(()),
        }
    }
}

/// Serves a member's requests until it disconnects. Fails with `Denied` if the peer is not a manager, or
/// claims a member ID that belongs to another node.
async fn serve(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    peer: &NodeIdentity,
    store: Arc<dyn RaftHandler>,
) -> Result<()> {
    let (mut reader, writer) = tokio::io::split(stream);
    let member = frame::read_hello(&mut reader).await?;
    check_member(peer, member, &*store)?;
    let in_flight = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let (responses, queue) = mpsc::channel(MAX_IN_FLIGHT);
    let tasks = Arc::new(Tasks::default());
    tasks.spawn("member-answers", async move {
        if let Err(error) = write(tokio::io::BufWriter::new(writer), queue).await {
            tracing::debug!(%error, "failed to send responses to raft member");
        }
    });
    loop {
        let permit = Arc::clone(&in_flight).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let Frame { number, bytes } = match frame::read(&mut reader).await {
            Ok(frame) => frame,
            Err(error) if error.kind() == orc_base::Kind::Unavailable => return Ok(()),
            Err(error) => return Err(error),
        };
        // The member may have been removed since the connection opened.
        check_member(peer, member, &*store)?;
        let (store, responses) = (Arc::clone(&store), responses.clone());
        tasks.spawn("member-answer", async move {
            let bytes = store.receive(member, bytes).await;
            // Sending fails only if the connection has closed.
            let _ = responses.send(Frame { number, bytes }).await;
            drop(permit);
        });
    }
}

/// An unknown member ID is accepted, because that member may be about to replicate the new membership.
fn check_member(peer: &NodeIdentity, member: NodeId, store: &dyn RaftHandler) -> Result<()> {
    if peer.role != Role::Manager {
        return Err(Error::denied(format!(
            "node {} is not a manager and may not take part in raft",
            peer.node
        )));
    }
    match store.node_of(member) {
        Some(node) if node != peer.node => Err(Error::denied(format!(
            "node {} claims raft member ID {member}, which belongs to node {node}",
            peer.node
        ))),
        _ => Ok(()),
    }
}

async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Frame>,
) -> Result<()> {
    while let Some(mut response) = queue.recv().await {
        loop {
            frame::write(&mut writer, &response).await?;
            match queue.try_recv() {
                Ok(next) => response = next,
                Err(_) => break,
            }
        }
        writer.flush().await?;
    }
    Ok(())
}
