//! Exec and attach over WebSocket: all versions of the `channel.k8s.io` subprotocol.
//!
//! The first byte of each message is the channel number (KEP-4006). The exit status is sent on the error
//! channel, and then the connection is closed. In version 5 a client can close just stdin by sending the byte
//! 255 and the channel number. The `base64` variants use text messages that start with the channel number as
//! a digit.

use std::future::Future;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use orc_base::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use crate::server::streams::terminal::{self, ClientEnds, Input, RequestedStreams};
use crate::server::streams::websocket::{self, MAX_MESSAGE, Reader, Writer};
use orc_kube::streams::ProcessIo;

/// In order of preference. A client that offers none gets the oldest.
pub(in crate::server) const PROTOCOLS: &[&str] = &[
    V5,
    V4,
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
    "",
];
const V5: &str = "v5.channel.k8s.io";
pub(in crate::server) const V4: &str = "v4.channel.k8s.io";

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

/// Keeps proxies from closing an idle stream.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// client-go starts to read before it has registered its streams, discards what arrives in between, and does not
/// signal when it is ready. A kubelet takes about this long to start a process, which hides the race.
const V5_OUTPUT_DELAY: Duration = Duration::from_millis(50);

struct Output<S> {
    writer: Mutex<Writer<S>>,
    not_before: Instant,
    is_base64: bool,
}

/// Connects a process to the client's streams until it exits, the client disconnects or `revoked` resolves.
pub(in crate::server) async fn serve<S, F>(
    io: S,
    protocol: &str,
    streams: RequestedStreams,
    run: impl FnOnce(ProcessIo) -> F,
    revoked: impl Future<Output = ()>,
) -> Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Result<i32>>,
{
    let (writer, mut reader) = websocket::open(io).await;
    let output = Output {
        writer: Mutex::new(writer),
        not_before: Instant::now()
            + if protocol == V5 {
                V5_OUTPUT_DELAY
            } else {
                Duration::ZERO
            },
        is_base64: protocol.contains("base64"),
    };
    let (
        terminal,
        ClientEnds {
            input,
            stdout,
            stderr,
        },
    ) = terminal::open(streams);
    // Some older clients wait for a first message.
    if protocol != V5 {
        output
            .send(if streams.stdout { STDOUT } else { ERROR }, &[])
            .await?;
    }
    let process = async {
        let (exit, out, err) = tokio::join!(
            run(terminal),
            output.forward(stdout, STDOUT),
            output.forward(stderr, STDERR)
        );
        out.and(err).and(exit)
    };
    let exit = tokio::select! {
        exit = process => exit,
        disconnected = read_input(&mut reader, input, output.is_base64) => return disconnected,
        () = revoked => Err(Error::denied("the credentials are no longer valid")),
        never = output.send_heartbeats() => return never,
    };
    let report = terminal::exit_report(protocol, &exit);
    if !report.is_empty() {
        output.send(ERROR, report.as_bytes()).await?;
    }
    websocket::close(output.writer.into_inner(), reader).await
}

impl<S: AsyncRead + AsyncWrite + Unpin> Output<S> {
    async fn send(&self, channel: u8, bytes: &[u8]) -> Result<()> {
        tokio::time::sleep_until(self.not_before).await;
        let writer = &mut *self.writer.lock().await;
        if self.is_base64 {
            return websocket::send_text(
                writer,
                format!("{channel}{}", BASE64_STANDARD.encode(bytes)),
            )
            .await;
        }
        websocket::send(writer, &[&[channel], bytes]).await
    }

    async fn forward(&self, mut from: mpsc::Receiver<Bytes>, channel: u8) -> Result<()> {
        while let Some(bytes) = from.recv().await {
            for chunk in bytes.chunks(MAX_MESSAGE / 2) {
                self.send(channel, chunk).await?;
            }
        }
        Ok(())
    }

    async fn send_heartbeats(&self) -> Result<()> {
        loop {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            websocket::heartbeat(&mut *self.writer.lock().await).await?;
        }
    }
}

/// Returns when the client disconnects.
async fn read_input<S: AsyncRead + AsyncWrite + Unpin>(
    reader: &mut Reader<S>,
    mut input: Input,
    is_base64: bool,
) -> Result<()> {
    while let Some(message) = websocket::receive(reader).await? {
        let (channel, data) = match message.first() {
            None => continue,
            Some(digit) if is_base64 => (
                digit.wrapping_sub(b'0'),
                BASE64_STANDARD
                    .decode(&message[1..])
                    .unwrap_or_default()
                    .into(),
            ),
            Some(channel) => (*channel, message.slice(1..)),
        };
        match channel {
            STDIN => input.write(data).await,
            RESIZE => input.resize(&data),
            CLOSE if data.first() == Some(&STDIN) => input.close(),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn frame(channel: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = vec![0x82, 0x80 | (payload.len() as u8 + 1), 0, 0, 0, 0, channel];
        frame.extend(payload);
        frame
    }

    /// Copies stdin to stdout and exits with code 3 at EOF.
    async fn cat(mut terminal: ProcessIo) -> Result<i32> {
        let mut stdin = terminal.stdin.take().unwrap();
        let stdout = terminal.stdout.take().unwrap();
        while let Some(bytes) = stdin.recv().await {
            stdout.send(bytes).await.unwrap();
        }
        let size = terminal.resizes.recv().await.unwrap();
        assert_eq!((size.width, size.height), (80, 24));
        Ok(3)
    }

    /// Everything that a client receives during a session with `cat`.
    async fn session(protocol: &'static str) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let streams = RequestedStreams {
            stdin: true,
            stdout: true,
            ..RequestedStreams::default()
        };
        let serving = tokio::spawn(serve(
            server,
            protocol,
            streams,
            cat,
            std::future::pending(),
        ));
        client.write_all(&frame(STDIN, b"hello")).await.unwrap();
        let size = br#"{"Width":80,"Height":24}"#;
        client.write_all(&frame(RESIZE, size)).await.unwrap();
        client.write_all(&frame(CLOSE, &[STDIN])).await.unwrap();
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        serving.await.unwrap().unwrap();
        received
    }

    #[tokio::test]
    async fn only_v4_starts_with_an_empty_message() {
        let v4 = session(V4).await;
        assert_eq!(v4[..3], [0x82, 1, STDOUT]);
        assert_eq!(v4[3..], session(V5).await);
    }

    #[tokio::test(start_paused = true)]
    async fn v5_clients_get_time_to_register_their_streams() {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let start = Instant::now();
        let run = |_| async { Ok(0) };
        tokio::spawn(serve(
            server,
            V5,
            RequestedStreams::default(),
            run,
            std::future::pending(),
        ));
        client.read_u8().await.unwrap();
        assert!(start.elapsed() >= V5_OUTPUT_DELAY);
    }

    #[tokio::test]
    async fn streams_output_and_exit_code() {
        let received = session(V5).await;
        assert_eq!(
            &received[..8],
            [0x82, 6, STDOUT, b'h', b'e', b'l', b'l', b'o']
        );
        let rest = String::from_utf8_lossy(&received[8..]).into_owned();
        assert!(rest.contains(r#""reason":"ExitCode""#), "{rest}");
        assert!(received.ends_with(&[0x88, 2, 0x03, 0xe8]));
    }

    #[tokio::test]
    async fn client_disconnect_cancels_the_process() {
        let (client, server) = tokio::io::duplex(1 << 16);
        let (alive, mut dropped) = mpsc::channel::<()>(1);
        let run = move |_: ProcessIo| async move {
            let _alive = alive;
            std::future::pending::<Result<i32>>().await
        };
        let streams = RequestedStreams::default();
        let serving = tokio::spawn(serve(server, V5, streams, run, std::future::pending()));
        drop(client);
        let _ = serving.await.unwrap();
        assert_eq!(dropped.recv().await, None);
    }
}
