//! The raft transport's client: one connection per member, opened on first use.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::select_ok;
use orc_base::task::Tasks;
use orc_base::{Context as _, Error, Result};
use orc_store::{NodeId, Peer, Transport};
use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsConnector;

use crate::frame::{self, Frame};
use crate::raft_transport::PROTOCOL;
use crate::raft_transport::address::{AddressHints, MemberAddress};
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::pki::tls;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The connection is closed if a member sends nothing for this long while a request is pending.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of requests queued for writing.
const QUEUE_CAPACITY: usize = 1024;

/// The [`Transport`] to the other raft members.
pub struct RaftClient {
    dialer: Arc<Dialer>,
    hints: AddressHints,
    connections: Mutex<HashMap<NodeId, ConnectionSlot>>,
}

struct Dialer {
    node: NodeId,
    cluster: String,
    tls: TlsConnector,
}

/// The connection to one member. The lock is held while connecting, so that only one is opened.
type ConnectionSlot = Arc<tokio::sync::Mutex<Option<Connection>>>;

#[derive(Clone)]
struct Connection {
    address: String,
    hint: Option<SocketAddr>,
    requests: mpsc::Sender<Request>,
}

/// A request and the channel for its response.
struct Request {
    message: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl RaftClient {
    /// `node` is this member's raft ID, and `tls` carries its certificate.
    pub fn new(node: NodeId, cluster: &str, mut tls: ClientConfig) -> Self {
        tls.alpn_protocols = vec![PROTOCOL.into()];
        Self {
            dialer: Arc::new(Dialer {
                node,
                cluster: cluster.to_owned(),
                tls: TlsConnector::from(Arc::new(tls)),
            }),
            hints: AddressHints::default(),
            connections: Mutex::new(HashMap::new()),
        }
    }

    /// Also looks for members at the addresses in `hints`.
    #[must_use]
    pub fn with_hints(self, hints: AddressHints) -> Self {
        Self { hints, ..self }
    }

    fn connections(&self) -> MutexGuard<'_, HashMap<NodeId, ConnectionSlot>> {
        self.connections.lock()
    }

    /// Returns the open connection to a member, or opens one.
    async fn get_or_connect(&self, peer: &Peer) -> Result<Connection> {
        let slot = Arc::clone(self.connections().entry(peer.node).or_default());
        let mut connection = slot.lock_owned().await;
        let address: MemberAddress = peer.address.parse()?;
        let hint = self.hints.get(&address.node);
        let hint = hint.filter(|hint| *hint != address.socket);
        if let Some(connection) = connection.as_ref()
            && connection.address == peer.address
            && connection.hint == hint
            && !connection.requests.is_closed()
        {
            return Ok(connection.clone());
        }
        // On a slow link the handshake can outlast a heartbeat's timeout, so it runs in a task that outlives
        // the caller.
        let dialer = Arc::clone(&self.dialer);
        let dial = tokio::spawn(async move {
            let connected = dialer.connect(&address, hint).await;
            let connected = connected.context(|| format!("connect to {address}"))?;
            Ok(connection.insert(connected).clone())
        });
        dial.await
            .map_err(|error| Error::unavailable(error.to_string()))?
    }
}

impl Dialer {
    async fn connect(
        &self,
        address: &MemberAddress,
        hint: Option<SocketAddr>,
    ) -> Result<Connection> {
        let name = NodeIdentity::new(&self.cluster, &address.node, Role::Manager)?.tls_name()?;
        let dial = |socket| {
            Box::pin(tls::connect(
                &self.tls,
                socket,
                name.clone(),
                CONNECT_TIMEOUT,
            ))
        };
        let attempts = Vec::from_iter([address.socket].into_iter().chain(hint).map(dial));
        let (mut stream, _) = select_ok(attempts).await?;
        frame::write_hello(&mut stream, self.node).await?;
        let (requests, queue) = mpsc::channel(QUEUE_CAPACITY);
        let member_address = address.to_string();
        tokio::spawn(async move {
            if let Err(error) = run_connection(stream, queue).await {
                tracing::debug!(%error, member = %member_address, "connection to raft member closed");
            }
        });
        Ok(Connection {
            address: address.to_string(),
            hint,
            requests,
        })
    }
}

#[async_trait]
impl Transport for RaftClient {
    async fn call(&self, peer: &Peer, message: Bytes) -> Result<Bytes> {
        let connection = self.get_or_connect(peer).await?;
        let (reply, response) = oneshot::channel();
        let request = Request { message, reply };
        // The request was not queued, so it was certainly not sent.
        let sent = connection.requests.send(request).await;
        sent.map_err(|_| Error::unavailable(format!("{} closed the connection", peer.address)))?;
        response.await.map_err(|_| {
            Error::timeout(format!(
                "{} closed the connection before responding",
                peer.address
            ))
        })
    }
}

/// Writes requests and dispatches responses until either side closes.
async fn run_connection(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    mut queue: mpsc::Receiver<Request>,
) -> Result<()> {
    let (mut reader, writer) = tokio::io::split(stream);
    let pending = Arc::new(PendingRequests::default());
    let tasks = Tasks::default();
    let (writer_result, mut writer_ended) = oneshot::channel();
    let writer_pending = Arc::clone(&pending);
    tasks.spawn("member-asks", async move {
        let mut writer = tokio::io::BufWriter::new(writer);
        let _ = writer_result.send(write(&mut writer, &mut queue, &writer_pending).await);
    });
    loop {
        let read_timeout = async {
            // Silence is an error only while a request is pending, even if its caller gave up long ago.
            loop {
                let is_expected = pending.oldest().is_some();
                tokio::time::sleep(READ_TIMEOUT).await;
                if is_expected {
                    return;
                }
            }
        };
        tokio::select! {
            frame = frame::read(&mut reader) => pending.complete(frame?),
            () = read_timeout => {
                return Err(Error::timeout(format!("no data received for {}s", READ_TIMEOUT.as_secs())));
            }
            written = &mut writer_ended => return written.unwrap_or(Ok(())),
        }
    }
}

async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    queue: &mut mpsc::Receiver<Request>,
    pending: &PendingRequests,
) -> Result<()> {
    let mut number = 0;
    while let Some(mut request) = queue.recv().await {
        loop {
            number += 1;
            pending.add(number, request.reply);
            let frame = Frame {
                number,
                bytes: request.message,
            };
            frame::write(writer, &frame).await?;
            match queue.try_recv() {
                Ok(next) => request = next,
                Err(_) => break,
            }
        }
        writer.flush().await?;
    }
    Ok(())
}

/// The requests that await a response, by frame number.
#[derive(Default)]
struct PendingRequests(Mutex<std::collections::BTreeMap<u64, oneshot::Sender<Bytes>>>);

impl PendingRequests {
    /// Also drops the entries of callers that have given up.
    fn add(&self, number: u64, reply: oneshot::Sender<Bytes>) {
        let mut entries = self.0.lock();
        entries.retain(|_, sender| !sender.is_closed());
        entries.insert(number, reply);
    }

    fn complete(&self, frame: Frame) {
        let sender = self.0.lock().remove(&frame.number);
        if let Some(sender) = sender {
            // The caller may have given up.
            let _ = sender.send(frame.bytes);
        }
    }

    fn oldest(&self) -> Option<u64> {
        self.0.lock().keys().next().copied()
    }
}
