//! The client side of node RPC.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use orc_base::{Context as _, Error, Result};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::frame::{self, Frame};
use crate::node_rpc::{
    Container, END, PROTOCOL, ProgressQuery, RESIZE, Request, STDERR, STDIN, STDOUT, Streams,
    frame, keep_alive, parse_end_frame,
};
use orc_kube::Object;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::pki::tls;
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};
use orc_kube::usage::{NodeUsage, UsageSource};
use orc_kube::withdrawal::{Progress, Withdrawal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Resolves node names to addresses.
#[async_trait]
pub trait AddressResolver: Send + Sync {
    /// Fails with `Unavailable` if the node's address is unknown.
    async fn resolve(&self, node: &str) -> Result<SocketAddr>;
}

#[derive(Clone)]
pub struct NodeClient {
    cluster: String,
    tls: TlsConnector,
    resolver: Arc<dyn AddressResolver>,
}

impl NodeClient {
    /// `tls` carries the caller's certificate.
    pub fn new(cluster: &str, mut tls: ClientConfig, resolver: Arc<dyn AddressResolver>) -> Self {
        tls.alpn_protocols = vec![PROTOCOL.into()];
        Self {
            cluster: cluster.to_owned(),
            tls: TlsConnector::from(Arc::new(tls)),
            resolver,
        }
    }

    /// Streams an image from a node, as a tar archive that may omit the blobs `present`.
    pub async fn image(&self, node: &str, name: &str, present: Vec<String>) -> Result<LogStream> {
        let name = name.to_owned();
        self.stream(node, &Request::Image { name, present }).await
    }

    /// The node to ask for an image instead of `node`, if any.
    pub async fn image_referral(&self, node: &str, name: &str) -> Result<Option<String>> {
        let mut chunks = self
            .stream(
                node,
                &Request::ImageReferral {
                    name: name.to_owned(),
                },
            )
            .await?;
        let name = chunks.try_next().await?;
        Ok(name.map(|name| String::from_utf8_lossy(&name).into_owned()))
    }

    /// Calls [`Images::check_need`](super::Images::check_need). A manager of 0.4.0 answers with `Unsupported`.
    pub async fn check_image_need(
        &self,
        manager: &str,
        names: &[String],
        node: &str,
    ) -> Result<()> {
        let request = Request::ImageNeed {
            names: names.to_vec(),
            node: node.to_owned(),
        };
        read_ack(&mut self.send_request(manager, &request).await?).await
    }

    /// The images and volumes that the cluster needs on this node, as JSON.
    pub async fn references(&self, manager: &str) -> Result<Vec<u8>> {
        let chunks = self.stream(manager, &Request::References).await?;
        let chunks: Vec<Bytes> = chunks.try_collect().await?;
        Ok(chunks.concat())
    }

    /// Reads a path of a node's kubelet API.
    pub async fn kubelet(&self, node: &str, path: String) -> Result<String> {
        let chunks = self.stream(node, &Request::Kubelet { path }).await?;
        let chunks: Vec<Bytes> = chunks.try_collect().await?;
        Ok(String::from_utf8_lossy(&chunks.concat()).into_owned())
    }

    /// A connection to the socket of a node's daemon.
    pub async fn daemon(&self, node: &str) -> Result<Box<dyn Connection>> {
        self.connect(node, &Request::Daemon).await
    }

    /// Waits until `manager` has the nodes' confirmations.
    pub async fn confirm_withdrawal(&self, manager: &str, withdrawal: &Withdrawal) -> Result<()> {
        let request = Request::ConfirmWithdrawal(withdrawal.clone());
        read_ack(&mut self.send_request(manager, &request).await?).await
    }

    pub async fn withdrawal_progress(&self, node: &str) -> Result<Box<dyn ProgressQuery>> {
        let mut stream = self
            .send_request(node, &Request::WithdrawalProgress)
            .await?;
        read_ack(&mut stream).await?;
        Ok(Box::new(ProgressConnection(stream)))
    }

    async fn send_request(&self, node: &str, request: &Request) -> Result<TlsStream<TcpStream>> {
        let send = async {
            let address = self.resolver.resolve(node).await?;
            let name = NodeIdentity::new(&self.cluster, node, Role::Worker)?.tls_name()?;
            let mut stream = tls::connect(&self.tls, address, name, CONNECT_TIMEOUT).await?;
            keep_alive(stream.get_ref().0)?;
            let request = serde_json::to_vec(request)?;
            frame::send(&mut stream, &frame(STDIN, request)).await?;
            Ok::<_, Error>(stream)
        };
        send.await
            .context(|| format!("send request to node {node}"))
    }

    /// Makes a call whose response is a raw connection. The first frame confirms that it is established.
    async fn connect(&self, node: &str, request: &Request) -> Result<Box<dyn Connection>> {
        let mut stream = self.send_request(node, request).await?;
        read_ack(&mut stream).await?;
        Ok(Box::new(stream))
    }

    /// Makes a call whose response is a byte stream. The first frame confirms that data follows.
    async fn stream(&self, node: &str, request: &Request) -> Result<LogStream> {
        let mut reader = self.send_request(node, request).await?;
        read_ack(&mut reader).await?;
        let chunks = stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            match frame::read(&mut reader).await {
                Ok(Frame { number: END, bytes }) => {
                    Some((Err(parse_end_frame(&bytes).err()?), None))
                }
                Ok(message) => Some((Ok(message.bytes), Some(reader))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Box::pin(chunks))
    }

    /// Makes an exec or attach call, relays the terminal's streams, and returns the exit code.
    async fn run(&self, node: &str, request: &Request, terminal: ProcessIo) -> Result<i32> {
        let stream = self.send_request(node, request).await?;
        let (reader, writer) = tokio::io::split(stream);
        let ProcessIo {
            stdin,
            stdout,
            stderr,
            resizes: sizes,
            ..
        } = terminal;
        let receive = async {
            let mut reader = reader;
            loop {
                let message = frame::read(&mut reader).await?;
                let sink = match message.number {
                    END => return parse_end_frame(&message.bytes),
                    STDOUT => &stdout,
                    STDERR => &stderr,
                    _ => &None,
                };
                if let Some(sink) = sink {
                    // A caller that stops reading drops the whole call.
                    let _ = sink.send(message.bytes).await;
                }
            }
        };
        tokio::select! {
            code = receive => code,
            error = forward_input(writer, stdin, sizes) => Err(error),
        }
    }
}

struct ProgressConnection(TlsStream<TcpStream>);

#[async_trait]
impl ProgressQuery for ProgressConnection {
    async fn query(&mut self, withdrawal: &Withdrawal) -> Result<Progress> {
        let query = frame(STDIN, serde_json::to_vec(withdrawal)?);
        frame::send(&mut self.0, &query).await?;
        let response = frame::read(&mut self.0).await?;
        Ok(serde_json::from_slice(&response.bytes)?)
    }
}

/// Forwards stdin and resize events. Returns only on a write error.
async fn forward_input(
    mut writer: impl AsyncWrite + Unpin,
    mut stdin: Option<tokio::sync::mpsc::Receiver<Bytes>>,
    mut sizes: tokio::sync::mpsc::Receiver<orc_kube::streams::WindowSize>,
) -> Error {
    loop {
        let next_input = async {
            match &mut stdin {
                Some(stdin) => stdin.recv().await,
                None => std::future::pending().await,
            }
        };
        let message = tokio::select! {
            bytes = next_input => {
                let bytes = bytes.unwrap_or_default();
                if bytes.is_empty() {
                    stdin = None;
                }
                frame(STDIN, bytes)
            }
            Some(size) = sizes.recv() => match serde_json::to_vec(&size) {
                Ok(size) => frame(RESIZE, size),
                Err(error) => return error.into(),
            },
            else => std::future::pending().await,
        };
        if let Err(error) = frame::send(&mut writer, &message).await {
            return error;
        }
    }
}

/// Waits for the server's confirmation, or its error.
async fn read_ack(reader: &mut (impl AsyncRead + Unpin)) -> Result<()> {
    match frame::read(reader).await? {
        Frame { number: END, bytes } => parse_end_frame(&bytes).map(drop),
        _ => Ok(()),
    }
}

fn container(target: &ContainerTarget) -> Container {
    Container {
        pod: target.pod.clone().into_value(),
        name: target.container.clone(),
    }
}

/// The node that a pod is bound to.
fn node_of(pod: &Object) -> Result<&str> {
    match pod.text(&["spec", "nodeName"]) {
        "" => Err(Error::unavailable(format!(
            "pod {} is not assigned to a node yet",
            pod.name()
        ))),
        node => Ok(node),
    }
}

#[async_trait]
impl UsageSource for NodeClient {
    async fn usage(&self, node: &str) -> Result<NodeUsage> {
        let chunks: Vec<Bytes> = self
            .stream(node, &Request::Usage)
            .await?
            .try_collect()
            .await?;
        Ok(serde_json::from_slice(&chunks.concat())?)
    }
}

#[async_trait]
impl NodeStreams for NodeClient {
    async fn exec(
        &self,
        target: &ContainerTarget,
        command: &[String],
        terminal: ProcessIo,
    ) -> Result<i32> {
        let request = Request::Exec {
            container: container(target),
            command: command.to_vec(),
            streams: Streams::from_terminal(&terminal),
        };
        self.run(node_of(&target.pod)?, &request, terminal).await
    }

    async fn attach(&self, target: &ContainerTarget, terminal: ProcessIo) -> Result<i32> {
        let request = Request::Attach {
            container: container(target),
            streams: Streams::from_terminal(&terminal),
        };
        self.run(node_of(&target.pod)?, &request, terminal).await
    }

    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<LogStream> {
        let request = Request::Logs {
            container: container(target),
            options: options.clone(),
        };
        self.stream(node_of(&target.pod)?, &request).await
    }

    async fn port_forward(&self, pod: &Object, port: u16) -> Result<Box<dyn Connection>> {
        let node = node_of(pod)?;
        let pod = pod.clone().into_value();
        self.connect(node, &Request::Forward { pod, port }).await
    }
}
