//! The server side of node RPC.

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
    Container, Images, RESIZE, ReferenceLookup, Request, STDERR, STDIN, STDOUT, Streams,
    Withdrawals, end_frame, frame, keep_alive,
};
use crate::port::{Client, ConnectionHandler, Stop};
use crate::server::kubelet::Endpoints;
use orc_kube::Object;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::streams::{Connection, ContainerTarget, LogStream, NodeStreams, ProcessIo};
use orc_kube::withdrawal::Withdrawal;

/// How long a client has to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The capacity of each stream's channel, in chunks.
const CHANNEL_CAPACITY: usize = 16;

/// Handles calls from other nodes on the cluster port.
pub struct NodeServer {
    /// Exec, attach, logs and port forwarding for this node's pods.
    pub streams: Arc<dyn NodeStreams>,
    pub images: Arc<dyn Images>,
    pub kubelet: Endpoints,
    /// Reports this node's resource usage.
    pub usage: Arc<dyn orc_kube::usage::UsageSource>,
    /// The daemon's socket. Exposing it gives managers no new privilege, since they can run any pod on any
    /// node.
    pub socket: PathBuf,
    /// `None` on a worker.
    pub references: Option<ReferenceLookup>,
    pub withdrawals: Arc<dyn Withdrawals>,
}

#[async_trait]
impl ConnectionHandler for NodeServer {
    async fn serve_connection(&self, client: Client, mut stop: Stop) -> Result<()> {
        let Client { mut stream, peer } = client;
        let identity = peer.and_then(|peer| peer.node);
        let identity = identity
            .ok_or_else(|| Error::denied("a node certificate of this cluster is required"))?;
        let request = tokio::time::timeout(REQUEST_TIMEOUT, frame::read(&mut stream)).await;
        let request =
            request.map_err(|_| Error::timeout("timed out waiting for the node's request"))??;
        let request: Request = match serde_json::from_slice(&request.bytes) {
            Ok(request) => request,
            Err(error) => {
                let error = Error::unsupported(format!(
                    "unsupported request: this node runs a different orc version: {error}"
                ));
                return finish(&mut stream, Err(error)).await;
            }
        };
        if let Err(error) = authorize(&identity, &request) {
            return finish(&mut stream, Err(error)).await;
        }
        // After its input ends, the connection is no longer read, so a duplicate descriptor is polled to
        // detect a disconnect.
        let duplicate = stream.get_ref().0.as_fd().try_clone_to_owned()?;
        let duplicate = TcpStream::from_std(duplicate.into())?;
        keep_alive(&duplicate)?;
        tokio::select! {
            result = self.handle(&identity, request, stream) => result,
            _ = duplicate.ready(Interest::ERROR) => Ok(()),
            () = stop.wait() => Ok(()),
        }
    }
}

fn authorize(caller: &NodeIdentity, request: &Request) -> Result<()> {
    match request {
        Request::Image { .. }
        | Request::ImageReferral { .. }
        | Request::ImageNeed { .. }
        | Request::References
        | Request::ConfirmWithdrawal(_) => Ok(()),
        _ if caller.role == Role::Manager => Ok(()),
        _ => Err(Error::denied(format!(
            "node {} is not a manager and may not access pods",
            caller.node
        ))),
    }
}

impl NodeServer {
    async fn read_kubelet(&self, path: String) -> Result<LogStream> {
        let body = Bytes::from((self.kubelet)(path).await?);
        let chunks = Vec::from_iter(body.chunks(1 << 20).map(|chunk| Ok(body.slice_ref(chunk))));
        Ok(futures_util::stream::iter(chunks).boxed())
    }

    async fn handle(
        &self,
        caller: &NodeIdentity,
        request: Request,
        mut stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<()> {
        let node = &*self.streams;
        match request {
            Request::Exec {
                container,
                command,
                streams,
            } => {
                let target = target(container)?;
                let run = |terminal| node.exec(&target, &command, terminal);
                run_session(stream, streams, run).await
            }
            Request::Attach { container, streams } => {
                let target = target(container)?;
                run_session(stream, streams, |terminal| node.attach(&target, terminal)).await
            }
            Request::Logs { container, options } => {
                let log = node.logs(&target(container)?, &options).await;
                send_stream(stream, log).await
            }
            Request::Image { name, present } => {
                if caller.role != Role::Manager
                    && let Err(error) = self.images.authorize(&name, &caller.node).await
                {
                    return finish(&mut stream, Err(error)).await;
                }
                send_stream(stream, self.images.image(&name, &present).await).await
            }
            Request::ImageNeed { names, node } => {
                let result = self.images.check_need(&names, &node).await;
                finish(&mut stream, result.map(|()| 0)).await
            }
            Request::ImageReferral { name } => {
                let node = self
                    .images
                    .referral(&name, &caller.node)
                    .await
                    .map(|node| Bytes::from(node.unwrap_or_default()));
                send_stream(stream, Ok(futures_util::stream::iter([node]).boxed())).await
            }
            Request::References => {
                let json = match &self.references {
                    Some(lookup) => lookup(caller.node.clone()).await.map(Bytes::from),
                    None => Err(Error::unavailable("the node is not a manager")),
                };
                send_stream(stream, Ok(futures_util::stream::iter([json]).boxed())).await
            }
            Request::Metrics => {
                send_stream(stream, self.read_kubelet("metrics".to_owned()).await).await
            }
            Request::Kubelet { path } => send_stream(stream, self.read_kubelet(path).await).await,
            Request::Usage => {
                let usage = self
                    .usage
                    .usage("")
                    .await
                    .and_then(|usage| Ok(Bytes::from(serde_json::to_vec(&usage)?)));
                send_stream(stream, Ok(futures_util::stream::iter([usage]).boxed())).await
            }
            Request::Forward { pod, port } => {
                let pod = Object::from_value(pod)?;
                proxy(stream, node.port_forward(&pod, port).await).await
            }
            Request::ConfirmWithdrawal(withdrawal) => {
                let (reader, mut writer) = tokio::io::split(stream);
                tokio::select! {
                    result = self.withdrawals.confirm(withdrawal) => finish(&mut writer, result.map(|()| 0)).await,
                    () = wait_for_disconnect(reader) => Ok(()),
                }
            }
            Request::WithdrawalProgress => report_progress(stream, &*self.withdrawals).await,
            Request::Daemon => {
                let daemon = UnixStream::connect(&self.socket).await;
                proxy(stream, daemon.context(|| "connect to the node's daemon")).await
            }
        }
    }
}

/// Answers queries until the client disconnects.
async fn report_progress(mut stream: impl Connection, withdrawals: &dyn Withdrawals) -> Result<()> {
    send_ack(&mut stream).await?;
    while let Ok(query) = frame::read(&mut stream).await {
        let withdrawal: Withdrawal = serde_json::from_slice(&query.bytes)?;
        let progress = serde_json::to_vec(&withdrawals.progress(&withdrawal).await?)?;
        frame::send(&mut stream, &frame(STDOUT, progress)).await?;
    }
    Ok(())
}

/// Copies data both ways between the client and `upstream` until both sides close.
async fn proxy(mut stream: impl Connection, upstream: Result<impl Connection>) -> Result<()> {
    let mut upstream = match upstream {
        Ok(upstream) => upstream,
        Err(error) => return finish(&mut stream, Err(error)).await,
    };
    send_ack(&mut stream).await?;
    tokio::io::copy_bidirectional(&mut stream, &mut upstream).await?;
    Ok(())
}

fn target(container: Container) -> Result<ContainerTarget> {
    Ok(ContainerTarget {
        pod: Object::from_value(container.pod)?,
        container: container.name,
    })
}

/// Confirms the request with an empty frame.
async fn send_ack(writer: &mut (impl AsyncWrite + Unpin)) -> Result<()> {
    frame::send(writer, &frame(STDOUT, Bytes::new())).await
}

async fn finish(writer: &mut (impl AsyncWrite + Unpin), result: Result<i32>) -> Result<()> {
    frame::send(writer, &end_frame(result)).await?;
    // The peer may have disconnected already.
    let _ = writer.shutdown().await;
    Ok(())
}

/// Streams `bytes` to the client.
async fn send_stream(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    bytes: Result<LogStream>,
) -> Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut bytes = match bytes {
        Ok(bytes) => bytes,
        Err(error) => return finish(&mut writer, Err(error)).await,
    };
    let send = async {
        send_ack(&mut writer).await?;
        while let Some(chunk) = bytes.next().await {
            match chunk {
                // Empty chunks carry no data.
                Ok(chunk) if chunk.is_empty() => {}
                Ok(chunk) => {
                    frame::send(&mut writer, &frame(STDOUT, chunk)).await?;
                }
                Err(error) => return finish(&mut writer, Err(error)).await,
            }
        }
        finish(&mut writer, Ok(0)).await
    };
    tokio::select! {
        result = send => result,
        () = wait_for_disconnect(reader) => Ok(()),
    }
}

/// Returns when the client disconnects.
async fn wait_for_disconnect(mut reader: impl AsyncRead + Unpin) {
    while frame::read(&mut reader).await.is_ok() {}
}

/// Runs an exec or attach session over the connection, and cancels it if the client disconnects.
async fn run_session<F: Future<Output = Result<i32>>>(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin,
    streams: Streams,
    run: impl FnOnce(ProcessIo) -> F,
) -> Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let (input, stdin) = mpsc::channel(CHANNEL_CAPACITY);
    let (stdout, stdout_rx) = mpsc::channel(CHANNEL_CAPACITY);
    let (stderr, stderr_rx) = mpsc::channel(CHANNEL_CAPACITY);
    let (size, sizes) = mpsc::channel(CHANNEL_CAPACITY);
    let terminal = ProcessIo {
        stdin: streams.stdin.then_some(stdin),
        stdout: streams.stdout.then_some(stdout),
        stderr: streams.stderr.then_some(stderr),
        resizes: sizes,
        tty: streams.tty,
    };
    let work = async {
        let (code, forwarded) = tokio::join!(
            run(terminal),
            forward_output(&mut writer, stdout_rx, stderr_rx)
        );
        forwarded?;
        finish(&mut writer, code).await
    };
    let receive = async {
        let mut reader = reader;
        let mut input = Some(input);
        while let Ok(Frame { number, bytes }) = frame::read(&mut reader).await {
            match (number, &input) {
                (STDIN, _) if bytes.is_empty() => input = None,
                // The process may ignore its stdin and terminal size.
                (STDIN, Some(input)) => drop(input.send(bytes).await),
                (RESIZE, _) => {
                    if let Ok(new) = serde_json::from_slice(&bytes) {
                        let _ = size.send(new).await;
                    }
                }
                _ => {}
            }
        }
    };
    tokio::select! {
        result = work => result,
        () = receive => Ok(()),
    }
}

/// Sends stdout and stderr until the process has closed both.
async fn forward_output(
    writer: &mut (impl AsyncWrite + Unpin),
    mut stdout_rx: mpsc::Receiver<Bytes>,
    mut stderr_rx: mpsc::Receiver<Bytes>,
) -> Result<()> {
    loop {
        let chunk = tokio::select! {
            Some(bytes) = stdout_rx.recv() => frame(STDOUT, bytes),
            Some(bytes) = stderr_rx.recv() => frame(STDERR, bytes),
            else => return Ok(()),
        };
        frame::send(writer, &chunk).await?;
    }
}
