//! The side that asks.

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
    COMPLAINTS, Container, END, INPUT, OUTPUT, PROTOCOL, Question, SIZE, Streams, ended, frame,
    keep_alive,
};
use orc_kube::Object;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::pki::tls;
use orc_kube::streams::{Connection, ContainerTarget, Log, LogOptions, NodeStreams, Terminal};
use orc_kube::usage::{NodeUsage, UsageSource};

/// How long a node may take to take a connection.
const CONNECT: Duration = Duration::from_secs(3);

/// Knows where nodes listen.
#[async_trait]
pub trait Find: Send + Sync {
    /// The address of a node. `Unavailable` when it is not known.
    async fn find(&self, node: &str) -> Result<SocketAddr>;
}

/// The way to other nodes.
#[derive(Clone)]
pub struct NodeClient {
    cluster: String,
    tls: TlsConnector,
    find: Arc<dyn Find>,
}

impl NodeClient {
    /// To the nodes of a cluster that `find` knows; `tls` shows who asks.
    pub fn new(cluster: &str, mut tls: ClientConfig, find: Arc<dyn Find>) -> Self {
        tls.alpn_protocols = vec![PROTOCOL.into()];
        Self {
            cluster: cluster.to_owned(),
            tls: TlsConnector::from(Arc::new(tls)),
            find,
        }
    }

    /// An image that a node has, as a tar archive.
    pub async fn image(&self, node: &str, name: &str) -> Result<Log> {
        let name = name.to_owned();
        self.stream(node, &Question::Image { name }).await
    }

    /// The images and volumes that the cluster needs on this node, as JSON.
    pub async fn references(&self, manager: &str) -> Result<Vec<u8>> {
        let pieces = self.stream(manager, &Question::References).await?;
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        Ok(pieces.concat())
    }

    /// What a node counts, for Prometheus.
    pub async fn figures(&self, node: &str) -> Result<String> {
        let pieces = self.stream(node, &Question::Figures).await?;
        let pieces: Vec<Bytes> = pieces.try_collect().await?;
        Ok(String::from_utf8_lossy(&pieces.concat()).into_owned())
    }

    /// A connection to the socket of a node's daemon.
    pub async fn daemon(&self, node: &str) -> Result<Box<dyn Connection>> {
        self.connect(node, &Question::Daemon).await
    }

    async fn ask(&self, node: &str, question: &Question) -> Result<TlsStream<TcpStream>> {
        let ask = async {
            let address = self.find.find(node).await?;
            let name = NodeIdentity::new(&self.cluster, node, Role::Worker)?.tls_name()?;
            let mut stream = tls::connect(&self.tls, address, name, CONNECT).await?;
            keep_alive(stream.get_ref().0)?;
            let question = serde_json::to_vec(question)?;
            frame::send(&mut stream, &frame(INPUT, question)).await?;
            Ok::<_, Error>(stream)
        };
        ask.await.context(|| format!("send request to node {node}"))
    }

    /// A question that is answered by a connection. The first frame says that it stands.
    async fn connect(&self, node: &str, question: &Question) -> Result<Box<dyn Connection>> {
        let mut stream = self.ask(node, question).await?;
        begun(&mut stream).await?;
        Ok(Box::new(stream))
    }

    /// A question that is answered by bytes. The first frame says that they come.
    async fn stream(&self, node: &str, question: &Question) -> Result<Log> {
        let mut from = self.ask(node, question).await?;
        begun(&mut from).await?;
        let pieces = stream::unfold(Some(from), |from| async move {
            let mut from = from?;
            match frame::read(&mut from).await {
                Ok(Frame { number: END, bytes }) => Some((Err(ended(&bytes).err()?), None)),
                Ok(piece) => Some((Ok(piece.bytes), Some(from))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(Box::pin(pieces))
    }

    /// A question that is answered by a program between the streams of a terminal.
    async fn run(&self, node: &str, question: &Question, terminal: Terminal) -> Result<i32> {
        let stream = self.ask(node, question).await?;
        let (from, to) = tokio::io::split(stream);
        let Terminal {
            stdin,
            stdout,
            stderr,
            sizes,
            ..
        } = terminal;
        let hear = async {
            let mut from = from;
            loop {
                let piece = frame::read(&mut from).await?;
                let listener = match piece.number {
                    END => return ended(&piece.bytes),
                    OUTPUT => &stdout,
                    COMPLAINTS => &stderr,
                    _ => &None,
                };
                if let Some(listener) = listener {
                    // Who no longer listens drops the whole call.
                    let _ = listener.send(piece.bytes).await;
                }
            }
        };
        tokio::select! {
            code = hear => code,
            failed = say(to, stdin, sizes) => Err(failed),
        }
    }
}

/// Sends input and sizes as they come; returns only when that fails.
async fn say(
    mut to: impl AsyncWrite + Unpin,
    mut stdin: Option<tokio::sync::mpsc::Receiver<Bytes>>,
    mut sizes: tokio::sync::mpsc::Receiver<orc_kube::streams::Size>,
) -> Error {
    loop {
        let typed = async {
            match &mut stdin {
                Some(stdin) => stdin.recv().await,
                None => std::future::pending().await,
            }
        };
        let piece = tokio::select! {
            bytes = typed => {
                let bytes = bytes.unwrap_or_default();
                if bytes.is_empty() {
                    stdin = None;
                }
                frame(INPUT, bytes)
            }
            Some(size) = sizes.recv() => match serde_json::to_vec(&size) {
                Ok(size) => frame(SIZE, size),
                Err(error) => return error.into(),
            },
            else => std::future::pending().await,
        };
        if let Err(error) = frame::send(&mut to, &piece).await {
            return error;
        }
    }
}

/// Waits for the word that the answer comes, or the reason why not.
async fn begun(from: &mut (impl AsyncRead + Unpin)) -> Result<()> {
    match frame::read(from).await? {
        Frame { number: END, bytes } => ended(&bytes).map(drop),
        _ => Ok(()),
    }
}

fn container(target: &ContainerTarget) -> Container {
    Container {
        pod: target.pod.clone().into_value(),
        name: target.container.clone(),
    }
}

/// Where a pod runs.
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
        let pieces: Vec<Bytes> = self
            .stream(node, &Question::Usage)
            .await?
            .try_collect()
            .await?;
        Ok(serde_json::from_slice(&pieces.concat())?)
    }
}

#[async_trait]
impl NodeStreams for NodeClient {
    async fn exec(
        &self,
        target: &ContainerTarget,
        command: &[String],
        terminal: Terminal,
    ) -> Result<i32> {
        let question = Question::Exec {
            container: container(target),
            command: command.to_vec(),
            streams: Streams::of(&terminal),
        };
        self.run(node_of(&target.pod)?, &question, terminal).await
    }

    async fn attach(&self, target: &ContainerTarget, terminal: Terminal) -> Result<i32> {
        let question = Question::Attach {
            container: container(target),
            streams: Streams::of(&terminal),
        };
        self.run(node_of(&target.pod)?, &question, terminal).await
    }

    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<Log> {
        let question = Question::Logs {
            container: container(target),
            options: options.clone(),
        };
        self.stream(node_of(&target.pod)?, &question).await
    }

    async fn forward(&self, pod: &Object, port: u16) -> Result<Box<dyn Connection>> {
        let node = node_of(pod)?;
        let pod = pod.clone().into_value();
        self.connect(node, &Question::Forward { pod, port }).await
    }
}
