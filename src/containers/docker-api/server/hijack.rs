//! Hijacked connections, which carry a process's stdio instead of HTTP.
//!
//! After the 101 response, the client's bytes go to the process's stdin and the process's output goes to the
//! client. A client that requests no upgrade gets a 200 with the output as the body.
//!
//! A half-close by the client closes stdin. A full disconnect does not, unless stdin is tied to the client. A
//! disconnect is detected even while there is no output, because epoll reports the hang-up on a duplicate of
//! the socket.

use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper::{StatusCode, body::Body as _};
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_notation::flags::detach::{DetachKeys, ScanResult};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

use crate::body;
use crate::server::reply::{self, Reply};
use crate::stream::{CHECKED, END, RAW};

/// How long to keep reading from the client after the process has exited.
pub(crate) const LINGER: Duration = Duration::from_secs(5);
/// How long output is held back from a client that has not read the response head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest interval between checks of whether the client has read the response head.
const MAX_HEAD_POLL_INTERVAL: Duration = Duration::from_millis(16);
const BUFFER_SIZE: usize = 16 * 1024;

/// Which client action closes the process's stdin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseStdin {
    OnEofOrDisconnect,
    OnEof,
    Never,
}

/// A process's stdio, as carried over the connection.
pub(crate) struct Stdio {
    /// Selects multiplexed frames or raw bytes.
    pub(crate) media_type: &'static str,
    /// The process's stdin.
    pub(crate) input: Option<Pin<Box<dyn AsyncWrite + Send>>>,
    pub(crate) close_stdin: CloseStdin,
    /// The bytes to send to the client. Never yields an error: errors have already been encoded as frames.
    pub(crate) output: Stream<Bytes>,
    /// Whether the process has a stdin. Reported to orc's own client.
    pub(crate) has_input: bool,
    /// The key sequence that closes the connection and leaves the process running.
    pub(crate) detach_keys: Option<DetachKeys>,
    /// Whether output waits until the client has read the response head.
    pub(crate) awaits_head: bool,
    /// Whether the output is framed whatever its media type, and the client expects [`END`] after it.
    pub(crate) is_checked: bool,
}

impl Stdio {
    /// Enables the behaviour that Docker clients rely on. `keys` apply only to a terminal.
    pub(crate) fn for_docker_client(self, keys: DetachKeys) -> Self {
        Self {
            detach_keys: (self.media_type == RAW).then_some(keys),
            awaits_head: true,
            ..self
        }
    }
}

/// Builds the response and connects the client to `stdio`.
pub(crate) fn reply(upgrade: Option<OnUpgrade>, body: Incoming, mut stdio: Stdio) -> Reply {
    let (media_type, has_input, is_checked) = (stdio.media_type, stdio.has_input, stdio.is_checked);
    if is_checked {
        let end = futures_util::stream::iter([Ok(Bytes::from_static(&END))]);
        stdio.output = Box::pin(stdio.output.chain(end));
    }
    let mut reply = match upgrade {
        Some(upgrade) => {
            tokio::spawn(async move {
                if let Err(error) = serve_upgraded(upgrade, stdio).await {
                    tracing::debug!(%error, "attach connection failed");
                }
            });
            switching_protocols(media_type)
        }
        None => reply_without_upgrade(body, stdio),
    };
    for (name, is_set) in [("orc-input", has_input), (CHECKED, is_checked)] {
        if is_set {
            let value = HeaderValue::from_static("true");
            reply.headers_mut().insert(name, value);
        }
    }
    reply
}

pub(crate) fn switching_protocols(media_type: &'static str) -> Reply {
    let mut reply = reply::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = reply.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("tcp"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    reply
}

/// Without an upgrade, the request body, if any, is the process's stdin.
fn reply_without_upgrade(body: Incoming, stdio: Stdio) -> Reply {
    if let Some(input) = stdio.input
        && !body.is_end_stream()
    {
        let close_stdin = stdio.close_stdin;
        tokio::spawn(async move {
            let mut input = input;
            let mut chunks = body::stream(body, "client");
            while let Some(Ok(bytes)) = chunks.next().await {
                if input.write_all(&bytes).await.is_err() {
                    return;
                }
            }
            if close_stdin != CloseStdin::Never {
                let _ = input.shutdown().await;
            }
        });
    }
    reply::stream(stdio.media_type, stdio.output)
}

async fn serve_upgraded(upgrade: OnUpgrade, stdio: Stdio) -> Result<()> {
    let broken = |error: hyper::Error| Error::unavailable(error.to_string());
    match upgrade
        .await
        .map_err(broken)?
        .downcast::<TokioIo<UnixStream>>()
    {
        Ok(parts) => relay_socket(parts.io.into_inner(), parts.read_buf, stdio).await,
        Err(pipe) => {
            relay(
                tokio::io::split(TokioIo::new(pipe)),
                Bytes::new(),
                stdio,
                Client { socket: None },
            )
            .await
        }
    }
}

async fn relay_socket(stream: UnixStream, buffered: Bytes, stdio: Stdio) -> Result<()> {
    let socket = Some(UnixStream::from_std(
        stream.as_fd().try_clone_to_owned()?.into(),
    )?);
    relay(stream.into_split(), buffered, stdio, Client { socket }).await
}

/// Relays both directions until the process exits or the client disconnects. `buffered` holds the client's
/// bytes that were read along with the request.
async fn relay(
    (reader, mut writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    buffered: Bytes,
    stdio: Stdio,
    client: Client,
) -> Result<()> {
    let mut output = stdio.output;
    let send = async {
        if stdio.awaits_head {
            let _ = tokio::time::timeout(HEAD_TIMEOUT, client.wait_until_drained()).await;
        }
        while let Some(bytes) = output.next().await {
            writer.write_all(&bytes?).await?;
        }
        // The process has exited. Keep reading from the client, because closing with unread data would give
        // it a connection reset instead of EOF.
        writer.shutdown().await?;
        tokio::time::sleep(LINGER).await;
        Ok(())
    };
    tokio::select! {
        result = send => result,
        () = client.wait_for_disconnect() => Ok(()),
        () = receive(buffered, reader, stdio.input, stdio.close_stdin, stdio.detach_keys, &client) => Ok(()),
    }
}

/// The client's end of a connection.
struct Client {
    /// A duplicate descriptor, so that watching it does not consume the writer's readiness events. A job's pipe has
    /// none, and its end is noticed by the next write.
    socket: Option<UnixStream>,
}

impl Client {
    /// Waits until the client has closed both directions.
    async fn wait_for_disconnect(&self) {
        let Some(socket) = &self.socket else {
            return std::future::pending().await;
        };
        loop {
            match socket.ready(Interest::WRITABLE).await {
                Ok(ready) if !ready.is_write_closed() => {}
                _ => return,
            }
            // Clear the readiness, so that the next iteration waits for a new event.
            let _ = socket.try_io(Interest::WRITABLE, || -> std::io::Result<()> {
                Err(std::io::ErrorKind::WouldBlock.into())
            });
        }
    }

    /// Waits until the client has read everything that was sent to it.
    ///
    /// The Python SDK parses the response head through a buffered reader and then reads the raw socket, so it
    /// loses output that arrives in the same read as the head.
    async fn wait_until_drained(&self) {
        let mut delay = Duration::from_millis(1);
        while self
            .socket
            .as_ref()
            .is_some_and(|socket| Self::unread_bytes(socket).is_ok_and(|bytes| bytes > 0))
        {
            tokio::time::sleep(delay).await;
            delay = MAX_HEAD_POLL_INTERVAL.min(delay * 2);
        }
    }

    /// `SIOCOUTQ`, which on a Unix socket counts the buffers that the peer has not read (unix(7)).
    fn unread_bytes(socket: &UnixStream) -> rustix::io::Result<libc::c_int> {
        use rustix::ioctl::{Getter, Opcode, ioctl};
        const SIOCOUTQ: Opcode = libc::TIOCOUTQ as Opcode;
        // SAFETY: SIOCOUTQ writes one `int` through its argument.
        unsafe { ioctl(socket, Getter::<SIOCOUTQ, libc::c_int>::new()) }
    }

    /// Whether the client has closed both directions.
    fn is_disconnected(&self) -> bool {
        use rustix::event::{PollFd, PollFlags, Timespec, poll};
        let Some(socket) = &self.socket else {
            return false;
        };
        let mut fds = [PollFd::new(socket, PollFlags::empty())];
        let no_wait = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        let polled = poll(&mut fds, Some(&no_wait)).is_ok();
        polled && fds[0].revents().contains(PollFlags::HUP)
    }
}

/// Writes the client's bytes to stdin. Breaks if they complete the detach sequence.
pub(crate) async fn forward(
    bytes: &[u8],
    input: &mut Option<Pin<Box<dyn AsyncWrite + Send>>>,
    keys: Option<&mut DetachKeys>,
) -> ControlFlow<()> {
    let Some(stdin) = input else {
        return ControlFlow::Continue(());
    };
    let scanned = keys.map(|keys| keys.scan(bytes));
    let (bytes, flow) = match &scanned {
        None => (bytes, ControlFlow::Continue(())),
        Some(ScanResult::Forward(bytes)) => (&bytes[..], ControlFlow::Continue(())),
        Some(ScanResult::Detach(bytes)) => (&bytes[..], ControlFlow::Break(())),
    };
    // The process has closed its stdin. The client stays attached.
    if stdin.write_all(bytes).await.is_err() || stdin.flush().await.is_err() {
        *input = None;
    }
    flow
}

/// Forwards the client's bytes to stdin. Returns only if the client detaches.
async fn receive(
    buffered: Bytes,
    reader: impl AsyncRead + Unpin,
    mut input: Option<Pin<Box<dyn AsyncWrite + Send>>>,
    close_stdin: CloseStdin,
    mut keys: Option<DetachKeys>,
    client: &Client,
) {
    let mut reader = std::io::Cursor::new(buffered).chain(reader);
    let mut buffer = vec![0; BUFFER_SIZE];
    while let Ok(count @ 1..) = reader.read(&mut buffer).await {
        if forward(&buffer[..count], &mut input, keys.as_mut())
            .await
            .is_break()
        {
            return;
        }
    }
    let should_close = match close_stdin {
        CloseStdin::OnEofOrDisconnect => true,
        CloseStdin::OnEof => !client.is_disconnected(),
        CloseStdin::Never => false,
    };
    if should_close && let Some(stdin) = &mut input {
        let _ = stdin.shutdown().await;
    }
    // Dropping `input` could be seen as EOF, so keep it alive.
    std::future::pending::<()>().await;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::stream;
    use tokio::io::duplex;

    use super::*;

    fn stdio(output: Stream<Bytes>) -> Stdio {
        Stdio {
            media_type: RAW,
            input: None,
            close_stdin: CloseStdin::OnEofOrDisconnect,
            output,
            has_input: false,
            detach_keys: None,
            awaits_head: false,
            is_checked: false,
        }
    }

    #[tokio::test]
    async fn client_disconnect_is_detected() {
        let (server_end, client_end) = UnixStream::pair().unwrap();
        let (input, mut process) = duplex(64);
        let silent = Stdio {
            input: Some(Box::pin(input)),
            ..stdio(Box::pin(stream::pending()))
        };
        let task = tokio::spawn(relay_socket(server_end, Bytes::from_static(b"ea"), silent));
        let (reader, mut writer) = client_end.into_split();
        writer.write_all(b"rly").await.unwrap();
        // A half-close is not a disconnect.
        drop(writer);
        let mut received = String::new();
        process.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "early");
        assert!(!task.is_finished());
        drop(reader);
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn output_never_arrives_with_the_head() {
        let (mut server_end, mut client_end) = UnixStream::pair().unwrap();
        server_end.write_all(b"head").await.unwrap();
        let output = stream::iter([Ok(Bytes::from_static(b"output"))]);
        let stdio = stdio(Box::pin(output)).for_docker_client(DetachKeys::default());
        tokio::spawn(relay_socket(server_end, Bytes::new(), stdio));
        // A slow client.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut buffer = [0; 64];
        for expected in ["head", "output"] {
            let count = client_end.read(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..count], expected.as_bytes());
        }
    }

    #[tokio::test]
    async fn output_has_backpressure() {
        let (server_end, client_end) = UnixStream::pair().unwrap();
        let polled = Arc::new(AtomicUsize::new(0));
        let count = polled.clone();
        let endless = stream::repeat_with(move || {
            count.fetch_add(1, Ordering::SeqCst);
            Ok(Bytes::from(vec![0; 64 * 1024]))
        });
        let task = tokio::spawn(relay_socket(
            server_end,
            Bytes::new(),
            stdio(Box::pin(endless)),
        ));
        let mut before = usize::MAX;
        // The stream stops being polled once the socket buffers are full.
        while polled.load(Ordering::SeqCst) != before {
            before = polled.load(Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(
            before < 1000,
            "{before} chunks of 64 KiB were buffered although the client is not reading"
        );
        drop(client_end);
        // Either the failed write or the hang-up ends the relay, whichever comes first.
        let _ = task.await.unwrap();
    }

    #[tokio::test]
    async fn sending_client_sees_eof_not_reset() {
        let (server_end, client_end) = UnixStream::pair().unwrap();
        let output = stream::iter([Ok(Bytes::from_static(b"bye"))]);
        let task = tokio::spawn(relay_socket(
            server_end,
            Bytes::new(),
            stdio(Box::pin(output)),
        ));
        let (mut reader, mut writer) = client_end.into_split();
        for _ in 0..100 {
            writer.write_all(&[7; 4096]).await.unwrap();
        }
        let mut received = String::new();
        reader.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "bye");
        drop((reader, writer));
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn disconnect_closes_stdin_only_if_configured() {
        for (close_stdin, closes) in [
            (CloseStdin::OnEofOrDisconnect, true),
            (CloseStdin::OnEof, false),
            (CloseStdin::Never, false),
        ] {
            let (server_end, client_end) = UnixStream::pair().unwrap();
            let (input, mut process) = duplex(64);
            let process_stdio = Stdio {
                input: Some(Box::pin(input)),
                close_stdin,
                ..stdio(Box::pin(stream::pending()))
            };
            let client = Client {
                socket: Some(
                    UnixStream::from_std(server_end.as_fd().try_clone_to_owned().unwrap().into())
                        .unwrap(),
                ),
            };
            drop(client_end);
            let received = receive(
                Bytes::new(),
                server_end,
                process_stdio.input,
                close_stdin,
                None,
                &client,
            );
            // `receive` never returns here, so the only observable effect is whether stdin was shut down.
            let mut byte = [0];
            let ended = tokio::select! {
                () = received => unreachable!("`receive` returns only if the client detaches"),
                read = process.read(&mut byte) => read.unwrap() == 0,
                () = tokio::time::sleep(Duration::from_millis(300)) => false,
            };
            assert_eq!(ended, closes, "{close_stdin:?}");
        }
    }
}
