//! Exec and attach over SPDY, for clients that do not use WebSocket.
//!
//! The client opens one stream of each requested type and one for errors. The process starts once all are
//! open.

use std::collections::HashMap;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use orc_base::{Error, Result};
use orc_kube::streams::ProcessIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc};

use crate::server::streams::spdy::{self, Decoder, Encoder, Frame};
use crate::server::streams::terminal::{self, ClientEnds, RequestedStreams};
use crate::server::streams::transport::{self, Reader, Writer};

pub(in crate::server) const PROTOCOLS: &[&str] = &["v4.channel.k8s.io", "v3.channel.k8s.io"];
/// How long a client may take to open its streams, and to close the connection.
const TIMEOUT: Duration = Duration::from_secs(30);

struct FrameReader<'f, S> {
    reader: Reader<S>,
    decoder: Decoder,
    writer: &'f Mutex<Writer<S>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> FrameReader<'_, S> {
    /// Replies to pings while waiting. Fails when the client disconnects.
    async fn next(&mut self) -> Result<Frame> {
        loop {
            match self.decoder.next()? {
                Some(Frame::Ping { id }) => self.writer.lock().await.send(&spdy::pong(id)).await?,
                Some(frame) => return Ok(frame),
                None => self.decoder.push(
                    &self
                        .reader
                        .receive()
                        .await?
                        .ok_or_else(|| Error::unavailable("the client is gone"))?,
                ),
            }
        }
    }

    /// Waits for the client to open its streams, and returns their IDs by type.
    async fn accept(&mut self, requested: RequestedStreams) -> Result<HashMap<String, u32>> {
        let needed = [
            ("error", true),
            ("stdin", requested.stdin),
            ("stdout", requested.stdout),
            ("stderr", requested.stderr && !requested.tty),
            ("resize", requested.tty),
        ];
        let (mut streams, mut encoder) = (HashMap::new(), Encoder::new());
        while needed
            .iter()
            .any(|(name, is_needed)| *is_needed && !streams.contains_key(*name))
        {
            if let Frame::Open {
                stream, headers, ..
            } = self.next().await?
            {
                let is_type = |(key, name): &(String, String)| {
                    key == "streamtype" && needed.iter().any(|(known, _)| known == name)
                };
                streams.extend(
                    headers
                        .into_iter()
                        .find(is_type)
                        .map(|(_, name)| (name, stream)),
                );
                self.writer
                    .lock()
                    .await
                    .send(&encoder.reply(stream)?)
                    .await?;
            }
        }
        Ok(streams)
    }
}

/// Connects a process to the client's streams until it exits, the client disconnects or `revoked` resolves.
pub(in crate::server) async fn serve<S, F>(
    io: S,
    protocol: &str,
    requested: RequestedStreams,
    run: impl FnOnce(ProcessIo) -> F,
    revoked: impl Future<Output = ()>,
) -> Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Result<i32>>,
{
    let (writer, reader) = transport::open(io, false).await;
    let writer = Mutex::new(writer);
    let mut frames = FrameReader {
        reader,
        decoder: Decoder::new(),
        writer: &writer,
    };
    let streams = tokio::time::timeout(TIMEOUT, frames.accept(requested)).await;
    let streams =
        streams.map_err(|_| Error::unavailable("the client did not open its streams"))??;
    let id = |name: &str| streams.get(name).copied();
    let (
        terminal,
        ClientEnds {
            mut input,
            stdout,
            stderr,
        },
    ) = terminal::open(requested);
    let process = async {
        let (exit, out, err) = tokio::join!(
            run(terminal),
            forward(stdout, id("stdout"), &writer),
            forward(stderr, id("stderr"), &writer)
        );
        out.and(err).and(exit)
    };
    let mut incoming = std::pin::pin!(async {
        while let Ok(frame) = frames.next().await {
            match frame {
                Frame::Data { stream, data, .. } if Some(stream) == id("resize") => {
                    input.resize(&data);
                }
                Frame::Data {
                    stream,
                    data,
                    is_last,
                } if Some(stream) == id("stdin") => {
                    input.write(data).await;
                    if is_last {
                        input.close();
                    }
                }
                _ => {}
            }
        }
    });
    let exit = tokio::select! {
        exit = process => exit,
        () = &mut incoming => return Ok(()),
        () = revoked => Err(Error::denied("the credentials are no longer valid")),
    };
    let report = spdy::data(
        streams["error"],
        terminal::exit_report(protocol, &exit).as_bytes(),
        true,
    );
    // Closing first could reset the connection before the client has read everything.
    let closing =
        async { tokio::join!(async { writer.lock().await.send(&report).await }, incoming).0 };
    tokio::time::timeout(TIMEOUT, closing)
        .await
        .unwrap_or(Ok(()))
}

async fn forward<S: AsyncRead + AsyncWrite + Unpin>(
    mut from: mpsc::Receiver<Bytes>,
    stream: Option<u32>,
    writer: &Mutex<Writer<S>>,
) -> Result<()> {
    let Some(stream) = stream else {
        return Ok(());
    };
    while let Some(bytes) = from.recv().await {
        for chunk in bytes.chunks(1 << 16) {
            writer
                .lock()
                .await
                .send(&spdy::data(stream, chunk, false))
                .await?;
        }
    }
    writer
        .lock()
        .await
        .send(&spdy::data(stream, &[], true))
        .await
}
