//! Adapters between async byte streams and blocking `Read` and `Write`.

use std::io::{self, Read, Write};

use futures_util::{StreamExt as _, stream};
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use tokio::sync::mpsc;

const MAX_BUFFERED_CHUNKS: usize = 4;

/// Runs `write` on a blocking thread and streams its output. If it fails, the error is the last item.
pub(crate) fn stream_from_writer(
    write: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
) -> Stream<Bytes> {
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED_CHUNKS);
    tokio::task::spawn_blocking(move || {
        let mut writer = Writer(sender);
        if let Err(error) = write(&mut writer) {
            // The write may have failed because the receiver was dropped.
            let _ = writer.0.blocking_send(Err(error));
        }
    });
    let next = |mut receiver: mpsc::Receiver<_>| async move {
        let chunk = receiver.recv().await?;
        Some((chunk, receiver))
    };
    Box::pin(stream::unfold(receiver, next))
}

/// A blocking reader over `stream`. It must not be used on an async thread.
pub(crate) fn reader(mut stream: Stream<Bytes>) -> impl Read + Send + 'static {
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED_CHUNKS);
    tokio::spawn(async move {
        while let Some(chunk) = stream.next().await {
            if sender.send(chunk).await.is_err() {
                return;
            }
        }
    });
    Reader {
        receiver,
        chunk: Bytes::new(),
    }
}

struct Writer(mpsc::Sender<Result<Bytes>>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Reader {
    receiver: mpsc::Receiver<Result<Bytes>>,
    chunk: Bytes,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            match self.receiver.blocking_recv() {
                Some(chunk) => self.chunk = chunk.map_err(io::Error::other)?,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.chunk.len());
        buffer[..length].copy_from_slice(&self.chunk.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Error;

    use super::*;

    #[tokio::test]
    async fn round_trips_data_and_error() {
        let stream = stream_from_writer(|writer| {
            for number in 0..100_u8 {
                writer.write_all(&[number; 3])?;
            }
            Err(Error::invalid("the end"))
        });
        let mut reader = reader(stream);
        let read = tokio::task::spawn_blocking(move || {
            let mut found = [0; 300];
            reader.read_exact(&mut found)?;
            assert_eq!(found[297..], [99; 3]);
            reader.read_exact(&mut [0])
        });
        let error = read.await.unwrap().unwrap_err();
        assert!(error.to_string().contains("the end"), "{error}");
    }
}
