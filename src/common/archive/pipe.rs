//! Pipes between async callers and the blocking threads that read or write archives.
//!
//! End of file is signalled explicitly, so if the caller is dropped midway the thread sees an error and not a
//! short archive.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt};
use orc_host::stream::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;

use orc_base::{Context, Error, Kind, Result};

use crate::stream;
use orc_host::progress::{ProgressSink, Reports};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_IN_FLIGHT: usize = 4;

enum Item {
    Bytes(Bytes),
    Failed(Error),
    End,
}

/// Runs `write` in a task and yields what it writes, followed by its error if it fails.
pub fn tar_stream<F>(write: impl FnOnce(DuplexStream) -> F) -> Stream<Bytes>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (reader, writer) = tokio::io::duplex(256 << 10);
    let failure = futures_util::stream::once(tokio::spawn(write(writer))).filter_map(|joined| {
        let written = joined.unwrap_or_else(|error| Err(Error::internal(error.to_string())));
        std::future::ready(written.err().map(Err))
    });
    let bytes = ReaderStream::with_capacity(reader, 64 << 10).map_err(Error::from);
    Box::pin(bytes.chain(failure))
}

/// Runs `work` on the blocking thread pool.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let joined = tokio::task::spawn_blocking(work).await;
    joined.map_err(|error| Error::internal(format!("worker thread failed: {error}")))?
}

/// Runs `work` on a blocking thread that reads from `source`, and forwards its progress events.
pub async fn feed<T: Send + 'static>(
    source: impl AsyncRead + Unpin,
    progress: &dyn ProgressSink,
    work: impl FnOnce(PipeReader, Reports) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (items, queue) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let (reports, mut events) = mpsc::unbounded_channel();
    let reader = PipeReader {
        queue,
        current: Bytes::new(),
        ended: false,
    };
    let work = blocking(move || work(reader, reports));
    let pump = pump(source, items);
    tokio::pin!(work, pump);
    let mut source_finished = false;
    loop {
        tokio::select! {
            biased;
            Some(event) = events.recv() => progress.report(event),
            () = &mut pump, if !source_finished => source_finished = true,
            result = &mut work => {
                while let Ok(event) = events.try_recv() {
                    progress.report(event);
                }
                return result;
            }
        }
    }
}

/// Sends the contents of `source` until it ends or the receiver is dropped.
async fn pump(mut source: impl AsyncRead + Unpin, items: mpsc::Sender<Item>) {
    loop {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        let item = match source.read_buf(&mut buffer).await {
            Ok(0) => Item::End,
            Ok(_) => Item::Bytes(buffer.freeze()),
            Err(error) => Item::Failed(stream::from_io_error(error).within("read the archive")),
        };
        let last = !matches!(item, Item::Bytes(_));
        if items.send(item).await.is_err() || last {
            return;
        }
    }
}

/// The worker thread's end of [`feed`].
pub struct PipeReader {
    queue: mpsc::Receiver<Item>,
    current: Bytes,
    ended: bool,
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() && !self.ended {
            match self.queue.blocking_recv() {
                Some(Item::Bytes(bytes)) => self.current = bytes,
                Some(Item::End) => self.ended = true,
                Some(Item::Failed(error)) => return Err(io::Error::other(error)),
                None => {
                    return Err(io::Error::other(Error::new(
                        Kind::Unavailable,
                        "the client disconnected while sending the archive",
                    )));
                }
            }
        }
        let count = self.current.len().min(buffer.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Runs `work` on a blocking thread and copies its output to `out`.
pub async fn drain(
    mut out: impl AsyncWrite + Unpin,
    work: impl FnOnce(ChunkWriter) -> Result<()> + Send + 'static,
) -> Result<()> {
    let (items, mut queue) = mpsc::channel::<Bytes>(CHUNKS_IN_FLIGHT);
    let writer = ChunkWriter::new(move |chunk| items.blocking_send(chunk).is_ok());
    let work = tokio::spawn(blocking(move || work(writer)));
    let copied = async {
        while let Some(bytes) = queue.recv().await {
            out.write_all(&bytes).await?;
        }
        out.flush().await
    };
    let copied = copied.await;
    drop(queue);
    let worker_result = work
        .await
        .map_err(|error| Error::internal(format!("worker thread failed: {error}")))?;
    // Report a copy error first, because it is what makes the worker's writes fail.
    copied.context(|| "write the archive")?;
    worker_result
}

/// Collects writes into large chunks for another thread. The last chunk is sent by `flush`.
pub struct ChunkWriter {
    /// Returns false when the receiver is gone.
    sink: Box<dyn FnMut(Bytes) -> bool + Send>,
    buffer: BytesMut,
}

impl ChunkWriter {
    /// `sink` returns false when the receiver is gone.
    pub fn new(sink: impl FnMut(Bytes) -> bool + Send + 'static) -> Self {
        Self {
            sink: Box::new(sink),
            buffer: BytesMut::with_capacity(CHUNK_BYTES),
        }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() == CHUNK_BYTES {
            self.flush()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() && !(self.sink)(self.buffer.split().freeze()) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.buffer.reserve(CHUNK_BYTES);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orc_host::progress::Silent;

    #[tokio::test]
    async fn bytes_arrive_in_both_directions() {
        let bytes: Vec<u8> = (0..CHUNK_BYTES * 3 + 5).map(|n| n as u8).collect();
        let read = feed(&bytes[..], &Silent, |mut reader, _| {
            let mut all = Vec::new();
            reader.read_to_end(&mut all)?;
            Ok(all)
        });
        assert!(read.await.unwrap() == bytes);
        let (mut out, sent) = (Vec::new(), bytes.clone());
        let writing = drain(&mut out, move |mut writer| {
            writer.write_all(&sent)?;
            writer.flush()?;
            Ok(())
        });
        writing.await.unwrap();
        assert!(out == bytes);
    }

    #[tokio::test]
    async fn dropped_sender_is_an_error_not_eof() {
        let (items, queue) = mpsc::channel(1);
        drop(items);
        let mut reader = PipeReader {
            queue,
            current: Bytes::new(),
            ended: false,
        };
        let read = blocking(move || Ok(reader.read(&mut [0; 8]).is_err()));
        assert!(read.await.unwrap());
    }

    #[tokio::test]
    async fn errors_propagate_from_both_sides() {
        struct Broken;
        impl AsyncRead for Broken {
            fn poll_read(
                self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
                _: &mut tokio::io::ReadBuf<'_>,
            ) -> std::task::Poll<io::Result<()>> {
                std::task::Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
            }
        }
        let result = feed(Broken, &Silent, |mut reader, _| {
            let mut all = Vec::new();
            reader
                .read_to_end(&mut all)
                .map_err(crate::stream::from_io_error)?;
            Ok(())
        });
        assert_eq!(result.await.unwrap_err().kind(), Kind::Unavailable);
        let early = feed(tokio::io::repeat(1), &Silent, |_, _| {
            Err::<(), _>(Error::invalid("enough"))
        });
        assert_eq!(early.await.unwrap_err().to_string(), "enough");
        let (client, server) = tokio::io::duplex(8);
        drop(server);
        let result = drain(client, |mut writer| {
            writer.write_all(&[0; 10 * CHUNK_BYTES])?;
            Ok(())
        });
        assert!(
            result
                .await
                .unwrap_err()
                .to_string()
                .contains("write the archive")
        );
    }
}
