//! Between streams and those who read and write on a thread that may wait.

use std::io::{self, Read, Write};

use futures_util::{StreamExt as _, stream};
use orc_base::Result;
use orc_host::stream::{Bytes, Stream};
use tokio::sync::mpsc;

/// Pieces that wait for their reader, at most.
const PIECES: usize = 4;

/// What somebody writes, as a stream. Ends with the error when there is one.
pub(crate) fn written(
    write: impl FnOnce(&mut dyn Write) -> Result<()> + Send + 'static,
) -> Stream<Bytes> {
    let (pieces, arriving) = mpsc::channel(PIECES);
    tokio::task::spawn_blocking(move || {
        let mut writer = Writer(pieces);
        if let Err(error) = write(&mut writer) {
            // The reader may be gone, which is why it failed.
            let _ = writer.0.blocking_send(Err(error));
        }
    });
    let next = |mut arriving: mpsc::Receiver<_>| async move {
        let piece = arriving.recv().await?;
        Some((piece, arriving))
    };
    Box::pin(stream::unfold(arriving, next))
}

/// A reader of a stream, for a thread that may wait.
pub(crate) fn reader(mut stream: Stream<Bytes>) -> impl Read + Send + 'static {
    let (pieces, arriving) = mpsc::channel(PIECES);
    tokio::spawn(async move {
        while let Some(piece) = stream.next().await {
            if pieces.send(piece).await.is_err() {
                return;
            }
        }
    });
    Reader {
        arriving,
        piece: Bytes::new(),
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
    arriving: mpsc::Receiver<Result<Bytes>>,
    piece: Bytes,
}

impl Read for Reader {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.arriving.blocking_recv() {
                Some(piece) => self.piece = piece.map_err(io::Error::other)?,
                None => return Ok(0),
            }
        }
        let length = to.len().min(self.piece.len());
        to[..length].copy_from_slice(&self.piece.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Error;

    use super::*;

    #[tokio::test]
    async fn there_and_back() {
        let stream = written(|to| {
            for number in 0..100_u8 {
                to.write_all(&[number; 3])?;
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
        let end = read.await.unwrap().unwrap_err();
        assert!(end.to_string().contains("the end"), "{end}");
    }
}
