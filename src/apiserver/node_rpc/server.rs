//! The side that answers.

use std::future::Future;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt as _;
use orc_base::{Context as _, Error, Result};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::mpsc;

use crate::frame::{self, Frame};
use crate::node_rpc::{
    COMPLAINTS, Container, INPUT, Images, OUTPUT, Question, ReferenceLookup, SIZE, Streams, end,
    frame, keep_alive,
};
use crate::port::{Answer, Client, Stop};
use crate::server::state::Metrics;
use orc_kube::Object;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::streams::{Connection, ContainerTarget, Log, NodeStreams, Terminal};

/// How long a node that calls may take to say what it wants.
const QUESTION: Duration = Duration::from_secs(10);
/// Pieces that wait for a program or the one who asks, at most, in each direction.
const QUEUE: usize = 16;

/// What a node does for others, behind a door.
pub struct Serve {
    /// The way into its pods.
    pub streams: Arc<dyn NodeStreams>,
    /// Its images.
    pub images: Arc<dyn Images>,
    /// What it counts.
    pub figures: Metrics,
    /// Measures it.
    pub usage: Arc<dyn orc_kube::usage::UsageSource>,
    /// Where its daemon listens. Managers gain no power by that: they may run any pod on any node.
    pub socket: PathBuf,
    /// `None` on a worker.
    pub references: Option<ReferenceLookup>,
}

#[async_trait]
impl Answer for Serve {
    async fn answer(&self, client: Client, mut stop: Stop) -> Result<()> {
        let Client { mut stream, peer } = client;
        let identity = peer.and_then(|peer| peer.node);
        let identity = identity
            .ok_or_else(|| Error::denied("a node certificate of this cluster is required"))?;
        let question = tokio::time::timeout(QUESTION, frame::read(&mut stream)).await;
        let question =
            question.map_err(|_| Error::timeout("timed out waiting for the node's request"))??;
        let question: Question = match serde_json::from_slice(&question.bytes) {
            Ok(question) => question,
            Err(error) => {
                let error = Error::unsupported(format!(
                    "unsupported request: this node runs a different orc version: {error}"
                ));
                return finish(&mut stream, Err(error)).await;
            }
        };
        if let Err(error) = allow(&identity, &question) {
            return finish(&mut stream, Err(error)).await;
        }
        // Nobody reads a connection whose input has ended: that it breaks shows on a second descriptor.
        let second = stream.get_ref().0.as_fd().try_clone_to_owned()?;
        let second = TcpStream::from_std(second.into())?;
        keep_alive(&second)?;
        tokio::select! {
            ended = self.carry_out(&identity.node, question, stream) => ended,
            _ = second.ready(Interest::ERROR) => Ok(()),
            () = stop.wait() => Ok(()),
        }
    }
}

/// Whether a node may ask that.
fn allow(who: &NodeIdentity, question: &Question) -> Result<()> {
    match question {
        Question::Image { .. } | Question::References => Ok(()),
        _ if who.role == Role::Manager => Ok(()),
        _ => Err(Error::denied(format!(
            "node {} is not a manager and may not access pods",
            who.node
        ))),
    }
}

impl Serve {
    async fn carry_out(
        &self,
        caller: &str,
        question: Question,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<()> {
        let node = &*self.streams;
        match question {
            Question::Exec {
                container,
                command,
                streams,
            } => {
                let target = target(container)?;
                let run = |terminal| node.exec(&target, &command, terminal);
                converse(stream, streams, run).await
            }
            Question::Attach { container, streams } => {
                let target = target(container)?;
                converse(stream, streams, |terminal| node.attach(&target, terminal)).await
            }
            Question::Logs { container, options } => {
                let log = node.logs(&target(container)?, &options).await;
                pour(stream, log).await
            }
            Question::Image { name } => pour(stream, self.images.image(&name).await).await,
            Question::References => {
                let json = match &self.references {
                    Some(lookup) => lookup(caller.to_owned()).await.map(Bytes::from),
                    None => Err(Error::unavailable("the node is not a manager")),
                };
                pour(stream, Ok(futures_util::stream::iter([json]).boxed())).await
            }
            Question::Figures => {
                let text = Ok(Bytes::from((self.figures)()));
                let once = futures_util::stream::iter([text]);
                pour(stream, Ok(once.boxed())).await
            }
            Question::Usage => {
                let usage = self
                    .usage
                    .usage("")
                    .await
                    .and_then(|usage| Ok(Bytes::from(serde_json::to_vec(&usage)?)));
                pour(stream, Ok(futures_util::stream::iter([usage]).boxed())).await
            }
            Question::Forward { pod, port } => {
                let pod = Object::from_value(pod)?;
                lead(stream, node.forward(&pod, port).await).await
            }
            Question::Daemon => {
                let daemon = UnixStream::connect(&self.socket).await;
                lead(stream, daemon.context(|| "connect to the node's daemon")).await
            }
        }
    }
}

/// Joins the one who asks with a connection, until both have ended.
async fn lead(mut stream: impl Connection, to: Result<impl Connection>) -> Result<()> {
    let mut to = match to {
        Ok(to) => to,
        Err(error) => return finish(&mut stream, Err(error)).await,
    };
    begin(&mut stream).await?;
    tokio::io::copy_bidirectional(&mut stream, &mut to).await?;
    Ok(())
}

fn target(container: Container) -> Result<ContainerTarget> {
    Ok(ContainerTarget {
        pod: Object::from_value(container.pod)?,
        container: container.name,
    })
}

/// Says that an answer comes.
async fn begin(to: &mut (impl AsyncWrite + Unpin)) -> Result<()> {
    frame::send(to, &frame(OUTPUT, Bytes::new())).await
}

async fn finish(to: &mut (impl AsyncWrite + Unpin), result: Result<i32>) -> Result<()> {
    frame::send(to, &end(result)).await?;
    // The other side may be gone by now.
    let _ = to.shutdown().await;
    Ok(())
}

/// Sends bytes as they come.
async fn pour(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    bytes: Result<Log>,
) -> Result<()> {
    let (from, mut to) = tokio::io::split(stream);
    let mut bytes = match bytes {
        Ok(bytes) => bytes,
        Err(error) => return finish(&mut to, Err(error)).await,
    };
    let say = async {
        begin(&mut to).await?;
        while let Some(piece) = bytes.next().await {
            match piece {
                // An empty piece says nothing.
                Ok(piece) if piece.is_empty() => {}
                Ok(piece) => {
                    frame::send(&mut to, &frame(OUTPUT, piece)).await?;
                }
                Err(error) => return finish(&mut to, Err(error)).await,
            }
        }
        finish(&mut to, Ok(0)).await
    };
    tokio::select! {
        said = say => said,
        () = gone(from) => Ok(()),
    }
}

/// Ends when the one who asks has hung up.
async fn gone(mut from: impl AsyncRead + Unpin) {
    while frame::read(&mut from).await.is_ok() {}
}

/// Runs a program between the streams of the one who asks; ends it when that one is gone.
async fn converse<F: Future<Output = Result<i32>>>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    streams: Streams,
    run: impl FnOnce(Terminal) -> F,
) -> Result<()> {
    let (from, mut to) = tokio::io::split(stream);
    let (input, stdin) = mpsc::channel(QUEUE);
    let (stdout, output) = mpsc::channel(QUEUE);
    let (stderr, complaints) = mpsc::channel(QUEUE);
    let (size, sizes) = mpsc::channel(QUEUE);
    let terminal = Terminal {
        stdin: streams.input.then_some(stdin),
        stdout: streams.output.then_some(stdout),
        stderr: streams.complaints.then_some(stderr),
        sizes,
        tty: streams.tty,
    };
    let work = async {
        let (code, told) = tokio::join!(run(terminal), tell(&mut to, output, complaints));
        told?;
        finish(&mut to, code).await
    };
    let hear = async {
        let mut from = from;
        let mut input = Some(input);
        while let Ok(Frame { number, bytes }) = frame::read(&mut from).await {
            match (number, &input) {
                (INPUT, _) if bytes.is_empty() => input = None,
                // A program need not read, nor look at its size.
                (INPUT, Some(input)) => drop(input.send(bytes).await),
                (SIZE, _) => {
                    if let Ok(new) = serde_json::from_slice(&bytes) {
                        let _ = size.send(new).await;
                    }
                }
                _ => {}
            }
        }
    };
    tokio::select! {
        worked = work => worked,
        () = hear => Ok(()),
    }
}

/// Sends both outputs until the program has closed them.
async fn tell(
    to: &mut (impl AsyncWrite + Unpin),
    mut output: mpsc::Receiver<Bytes>,
    mut complaints: mpsc::Receiver<Bytes>,
) -> Result<()> {
    loop {
        let piece = tokio::select! {
            Some(bytes) = output.recv() => frame(OUTPUT, bytes),
            Some(bytes) = complaints.recv() => frame(COMPLAINTS, bytes),
            else => return Ok(()),
        };
        frame::send(to, &piece).await?;
    }
}
