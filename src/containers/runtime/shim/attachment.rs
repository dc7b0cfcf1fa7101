//! The daemon's side of an attached client: reads a container's output from its shim (see [`super::clients`]).

use std::os::fd::OwnedFd;

use orc_base::{Context, Error, Result, Time};
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

use crate::log::Record;
use crate::log::format::{Parsed, parse};

const READ_BYTES: usize = 128 << 10;

/// All output of one run from some point on. The container blocks while this is not read, until it is dropped.
#[derive(Debug)]
pub struct Attachment {
    socket: UnixStream,
    buffer: Vec<u8>,
    /// How many bytes of `buffer` have been returned.
    consumed: usize,
    began_at: Option<Time>,
    has_ended: bool,
}

impl Attachment {
    /// Also returns the end of the socket that the shim gets. Must be called in a tokio runtime.
    pub fn new() -> Result<(Self, OwnedFd)> {
        let pair = || -> Result<_> {
            let (socket, shim_end) = std::os::unix::net::UnixStream::pair()?;
            socket.set_nonblocking(true)?;
            Ok((UnixStream::from_std(socket)?, shim_end.into()))
        };
        let (socket, shim_end) = pair().context(|| "create a socket for the output")?;
        let attachment = Self {
            socket,
            buffer: Vec::new(),
            consumed: 0,
            began_at: None,
            has_ended: false,
        };
        Ok((attachment, shim_end))
    }

    /// Waits for the shim, and returns the time after which all output arrives here. There is none if the start failed
    /// or the container had exited.
    pub async fn began_at(&mut self) -> Result<Option<Time>> {
        if self.began_at.is_none() && !self.has_ended {
            self.began_at = self.read().await?.map(|record| record.at);
            self.has_ended = self.began_at.is_none();
        }
        Ok(self.began_at)
    }

    /// The next chunk, or `None` once the output is complete. It is cancel safe.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        self.began_at().await?;
        if self.has_ended {
            return Ok(None);
        }
        let record = self.read().await?.ok_or_else(|| {
            Error::unavailable(format!(
                "the output is incomplete: the container's shim was killed, or already has {} attached clients",
                super::clients::MAX_ATTACHED
            ))
        })?;
        self.has_ended = record.bytes.is_empty();
        Ok((!self.has_ended).then_some(record))
    }

    async fn read(&mut self) -> Result<Option<Record>> {
        loop {
            match parse(&self.buffer[self.consumed..]) {
                Parsed::Complete { record, size } => {
                    self.consumed += size;
                    return Ok(Some(record));
                }
                Parsed::Corrupt => return Err(Error::internal("the shim sent an invalid record")),
                Parsed::Partial => {}
            }
            self.buffer.drain(..std::mem::take(&mut self.consumed));
            self.buffer.reserve(READ_BYTES);
            let count = self.socket.read_buf(&mut self.buffer).await;
            if count.context(|| "read from the shim")? == 0 {
                return Ok(None);
            }
        }
    }
}
