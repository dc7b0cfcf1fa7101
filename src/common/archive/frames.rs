//! Decodes zstd frame by frame, because each frame declares its own window size (RFC 8878, 3.1.1.1.2) and
//! the memory for it has to be claimed first.

use std::io::{self, BufRead, Read};
use std::sync::atomic::AtomicBool;

use zstd::stream::raw::{Decoder, Operation};

use crate::window::Window;

/// The longest frame header, with its magic number.
const MAX_HEADER_BYTES: usize = 18;

/// Reads the decompressed bytes of all frames of a stream.
pub(crate) struct ZstdFrames<'a, R> {
    source: R,
    decoder: Decoder<'static>,
    window: &'a mut Window,
    cancelled: &'a AtomicBool,
    /// Bytes read from the source to inspect a header, and not decoded yet.
    lookahead: Vec<u8>,
    in_frame: bool,
}

impl<'a, R: BufRead> ZstdFrames<'a, R> {
    pub(crate) fn new(
        source: R,
        window: &'a mut Window,
        cancelled: &'a AtomicBool,
    ) -> io::Result<Self> {
        Ok(Self {
            source,
            decoder: Decoder::new()?,
            window,
            cancelled,
            lookahead: Vec::new(),
            in_frame: false,
        })
    }

    /// Prepares for the next frame. Returns `false` at the end of the stream.
    fn next_frame(&mut self) -> io::Result<bool> {
        let missing = (MAX_HEADER_BYTES - self.lookahead.len()) as u64;
        self.source
            .by_ref()
            .take(missing)
            .read_to_end(&mut self.lookahead)?;
        if !self.window.fits(&self.lookahead) {
            // Frees the old window while this stream waits.
            self.decoder = Decoder::new()?;
            self.window
                .grow(&self.lookahead, self.cancelled)
                .map_err(io::Error::other)?;
        }
        Ok(!self.lookahead.is_empty())
    }
}

impl<R: BufRead> Read for ZstdFrames<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() && (self.in_frame || self.next_frame()?) {
            let status;
            if self.lookahead.is_empty() {
                status = self
                    .decoder
                    .run_on_buffers(self.source.fill_buf()?, buffer)?;
                self.source.consume(status.bytes_read);
            } else {
                status = self.decoder.run_on_buffers(&self.lookahead, buffer)?;
                self.lookahead.drain(..status.bytes_read);
            }
            self.in_frame = status.remaining != 0;
            if status.bytes_written > 0 {
                return Ok(status.bytes_written);
            }
            if self.in_frame && status.bytes_read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(0)
    }
}
