//! Decompresses, hashes and unpacks a layer in a pipeline of three threads.
//!
//! One thread reads and decompresses, one hashes the uncompressed bytes of a layer, and the calling thread unpacks.
//! Chunks are recycled between them, so memory use stays at a few chunks for any layer. Nothing is copied on
//! the way: the decoder reads from the source's buffer, and its output is hashed and written from the same
//! chunk. The first error stops all three threads. The digest covers the whole uncompressed stream, including
//! anything after the end-of-archive marker.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};

use orc_base::{Error, Kind, Result};
use orc_notation::digest::{Digest, Hasher};

use crate::compression::{Compression, MAGIC_BYTES};
use crate::frames::ZstdFrames;
use crate::limits::Limits;
use crate::window::Window;

const CHUNK_BYTES: usize = 128 << 10;
const CHUNKS_IN_FLIGHT: usize = 4;

/// Progress counters and a cancellation flag, shared with other threads.
#[derive(Debug, Default)]
pub struct StreamMonitor {
    /// Read from the source so far.
    pub compressed_bytes: AtomicU64,
    /// Uncompressed bytes that were written as holes.
    pub holes: Arc<AtomicU64>,
    /// Set this to cancel the stream.
    pub cancelled: AtomicBool,
}

/// Describes a stream that was read completely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamSummary {
    pub compression: Compression,
    /// The digest of the uncompressed bytes.
    pub digest: Digest,
    /// The uncompressed size.
    pub bytes: u64,
}

type Chunk = Arc<Vec<u8>>;

/// The calling thread's reader of the uncompressed bytes.
#[derive(Debug)]
pub struct UncompressedReader {
    chunks: Receiver<Result<Chunk>>,
    recycler: Sender<Vec<u8>>,
    current: Option<Chunk>,
    used: usize,
}

/// Runs `work` on the uncompressed bytes of `source`. `work` must read to the end, or fail.
pub fn with_uncompressed<T>(
    source: impl Read + Send,
    limits: &Limits,
    monitor: &StreamMonitor,
    work: impl FnOnce(&mut UncompressedReader) -> Result<T>,
) -> Result<T> {
    let source = BufReader::with_capacity(CHUNK_BYTES, source);
    let (output, _) = decode_for(source, limits, monitor, None, false, channel(), work)?;
    Ok(output)
}

/// Like [`with_uncompressed`], but ignores what follows complete gzip or bzip2 data.
pub fn with_uncompressed_ignoring_trailer<T>(
    source: impl Read + Send,
    limits: &Limits,
    monitor: &StreamMonitor,
    work: impl FnOnce(&mut UncompressedReader) -> Result<T>,
) -> Result<T> {
    let source = BufReader::with_capacity(CHUNK_BYTES, source);
    let (output, _) = decode_for(source, limits, monitor, None, true, channel(), work)?;
    Ok(output)
}

/// Like [`with_uncompressed`], and also hashes the bytes.
pub fn with_uncompressed_hashed<T>(
    source: impl BufRead + Send,
    limits: &Limits,
    monitor: &StreamMonitor,
    work: impl FnOnce(&mut UncompressedReader) -> Result<T>,
) -> Result<(T, StreamSummary)> {
    let (hash_in, to_hash) = sync_channel::<Chunk>(CHUNKS_IN_FLIGHT);
    let buffers = channel();
    let recycler = buffers.0.clone();
    std::thread::scope(|scope| {
        let hash = spawn(scope, "hash", move || hash(&to_hash, &recycler))?;
        let decoded = decode_for(source, limits, monitor, Some(hash_in), false, buffers, work);
        let (digest, bytes) = hash.join().map_err(|_| thread_panicked())?;
        let (output, compression) = decoded?;
        let summary = StreamSummary {
            compression,
            digest,
            bytes,
        };
        Ok((output, summary))
    })
}

fn decode_for<T>(
    source: impl BufRead + Send,
    limits: &Limits,
    monitor: &StreamMonitor,
    hash: Option<SyncSender<Chunk>>,
    ignores_trailer: bool,
    (recycler, recycled): (Sender<Vec<u8>>, Receiver<Vec<u8>>),
    work: impl FnOnce(&mut UncompressedReader) -> Result<T>,
) -> Result<(T, Compression)> {
    let (chunks_in, chunks) = sync_channel(CHUNKS_IN_FLIGHT);
    std::thread::scope(|scope| {
        let decode = spawn(scope, "decode", move || {
            let decoder = DecodeThread {
                limits,
                monitor,
                out: &chunks_in,
                hash: hash.as_ref(),
                recycled: &recycled,
                ignores_trailer,
            };
            decoder.run(source)
        })?;
        let mut uncompressed = UncompressedReader {
            chunks,
            recycler,
            current: None,
            used: 0,
        };
        let output = work(&mut uncompressed);
        drop(uncompressed);
        let decoded = decode.join().map_err(|_| thread_panicked())?;
        Ok((output?, decoded?))
    })
}

fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope std::thread::Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> Result<std::thread::ScopedJoinHandle<'scope, T>> {
    let builder = std::thread::Builder::new().name(format!("layer-{name}"));
    Ok(builder.spawn_scoped(scope, work)?)
}

fn thread_panicked() -> Error {
    Error::internal("a layer unpacking thread panicked: this is a bug in orc")
}

fn hash(chunks: &Receiver<Chunk>, recycler: &Sender<Vec<u8>>) -> (Digest, u64) {
    let (mut hasher, mut bytes) = (Hasher::sha256(), 0);
    for chunk in chunks {
        hasher.update(&chunk);
        bytes += chunk.len() as u64;
        recycle(chunk, recycler);
    }
    (hasher.finish(), bytes)
}

/// The last owner of a chunk returns its buffer for reuse.
fn recycle(chunk: Chunk, recycler: &Sender<Vec<u8>>) {
    if let Some(buffer) = Arc::into_inner(chunk) {
        let _ = recycler.send(buffer);
    }
}

/// The state of the thread that reads and decompresses.
struct DecodeThread<'a> {
    limits: &'a Limits,
    monitor: &'a StreamMonitor,
    out: &'a SyncSender<Result<Chunk>>,
    hash: Option<&'a SyncSender<Chunk>>,
    recycled: &'a Receiver<Vec<u8>>,
    ignores_trailer: bool,
}

impl DecodeThread<'_> {
    /// An error is sent to the reader, and also returned in case the reader does not get that far.
    fn run(&self, source: impl BufRead + Send) -> Result<Compression> {
        let result = self.decode(source);
        if let Err(error) = &result {
            let _ = self.out.send(Err(error.clone()));
        }
        result
    }

    fn decode(&self, mut source: impl BufRead + Send) -> Result<Compression> {
        let start = read_start(&mut source).map_err(from_io_error)?;
        let compression = Compression::detect(&start)?;
        let mut window = Window::reserve(compression, &start, &self.monitor.cancelled)?;
        let source = CountingReader {
            source: io::Cursor::new(start).chain(source),
            consumed: &self.monitor.compressed_bytes,
        };
        let mut decoder = if compression == Compression::Zstd {
            Box::new(ZstdFrames::new(
                source,
                &mut window,
                &self.monitor.cancelled,
            )?)
        } else if self.ignores_trailer {
            compression.decoder_ignoring_trailer(source, window.log())?
        } else {
            compression.decoder_with_limit(source, window.log())?
        };
        let mut total = 0;
        loop {
            let mut buffer = self
                .recycled
                .try_recv()
                .unwrap_or_else(|_| vec![0; CHUNK_BYTES]);
            buffer.resize(CHUNK_BYTES, 0);
            let count = read_full(&mut decoder, &mut buffer)
                .map_err(|cause| decode_error(cause, compression))?;
            if count == 0 {
                return Ok(compression);
            }
            buffer.truncate(count);
            total += count as u64;
            if compression != Compression::None {
                let compressed = self.monitor.compressed_bytes.load(Ordering::Relaxed);
                let holes = self.monitor.holes.load(Ordering::Relaxed);
                self.limits.check_ratio(compressed, total, holes)?;
            }
            if self.monitor.cancelled.load(Ordering::Relaxed) {
                return Err(Error::new(Kind::Timeout, "unpacking was cancelled"));
            }
            let chunk = Arc::new(buffer);
            if let Some(hash) = self.hash {
                let _ = hash.send(chunk.clone());
            }
            if self.out.send(Ok(chunk)).is_err() {
                return Ok(compression);
            }
        }
    }
}

fn read_start(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = vec![0; MAGIC_BYTES];
    let count = read_full(source, &mut start)?;
    start.truncate(count);
    Ok(start)
}

/// Reads until `buffer` is full or the source ends.
pub fn read_full(source: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match source.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

struct CountingReader<'a, R> {
    source: R,
    consumed: &'a AtomicU64,
}

impl<R: BufRead> Read for CountingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.consumed.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl<R: BufRead> BufRead for CountingReader<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.source.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.source.consume(count);
        self.consumed.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// Reports a decoder error as a corrupt stream, unless it came from the underlying source.
fn decode_error(cause: io::Error, compression: Compression) -> Error {
    let from_source = cause.raw_os_error().is_some() || wrapped_error(&cause).is_some();
    if from_source {
        return from_io_error(cause);
    }
    let name = compression.name();
    Error::invalid(match cause.kind() {
        io::ErrorKind::UnexpectedEof => {
            format!("the {name} stream is truncated")
        }
        // Only happens with xz, because the zstd window can grow.
        io::ErrorKind::OutOfMemory => {
            format!("a later part of the {name} stream requires a larger window than the first")
        }
        _ => format!("the {name} stream is corrupt: {cause}"),
    })
}

/// Converts an I/O error, unwrapping it if it carries one of orc's own errors.
pub fn from_io_error(error: io::Error) -> Error {
    match wrapped_error(&error) {
        Some(inner) => inner.clone(),
        None => error.into(),
    }
}

fn wrapped_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

impl BufRead for UncompressedReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let is_exhausted = |chunk: &Chunk| chunk.len() == self.used;
        if self.current.as_ref().is_none_or(is_exhausted) {
            if let Some(chunk) = self.current.take() {
                recycle(chunk, &self.recycler);
            }
            self.used = 0;
            self.current = match self.chunks.recv() {
                Ok(Ok(chunk)) => Some(chunk),
                Ok(Err(error)) => return Err(io::Error::other(error)),
                Err(_) => None,
            };
        }
        Ok(match &self.current {
            Some(chunk) => &chunk[self.used..],
            None => &[],
        })
    }

    fn consume(&mut self, count: usize) {
        self.used += count;
    }
}

impl Read for UncompressedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?;
        let count = bytes.len().min(buffer.len());
        buffer[..count].copy_from_slice(&bytes[..count]);
        self.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(source: impl Read + Send, limits: &Limits) -> Result<(Vec<u8>, StreamSummary)> {
        let monitor = StreamMonitor::default();
        with_uncompressed_hashed(BufReader::new(source), limits, &monitor, |stream| {
            let mut all = Vec::new();
            stream.read_to_end(&mut all).map_err(from_io_error)?;
            Ok(all)
        })
    }

    fn random_bytes(size: usize) -> Vec<u8> {
        let mut state = 1_u32;
        let mut next = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        };
        (0..size).map(|_| next()).collect()
    }

    #[test]
    fn all_bytes_arrive_and_are_hashed() {
        let bytes = random_bytes(3 * CHUNK_BYTES + 17);
        let packed = zstd::stream::encode_all(&bytes[..], 1).unwrap();
        for (source, compression) in [
            (bytes.clone(), Compression::None),
            (packed, Compression::Zstd),
        ] {
            let (all, summary) = run(&source[..], &Limits::default()).unwrap();
            assert!(all == bytes);
            assert_eq!(summary.digest, Digest::of(&bytes));
            assert_eq!(summary.bytes, bytes.len() as u64);
            assert_eq!(summary.compression, compression);
        }
        let (all, summary) = run(&b""[..], &Limits::default()).unwrap();
        assert!(all.is_empty() && summary.digest == Digest::of(b""));
    }

    #[test]
    fn decompression_bomb_is_rejected() {
        let limits = Limits {
            ratio_after_bytes: 1 << 20,
            ..Limits::default()
        };
        let bomb = zstd::stream::encode_all(&vec![0; 4 << 20][..], 1).unwrap();
        let error = run(&bomb[..], &limits).unwrap_err();
        assert_eq!(error.kind(), Kind::Exhausted);
        assert!(error.to_string().contains("limit of 200:1"), "{error}");
    }

    #[test]
    fn source_errors_pass_through_unchanged() {
        struct Fails(Error);
        impl Read for Fails {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other(self.0.clone()))
            }
        }
        let gzip = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0];
        let source = (&gzip[..]).chain(Fails(Error::unavailable("the line is dead")));
        let error = run(source, &Limits::default()).unwrap_err();
        assert_eq!(error.to_string(), "the line is dead");
        let error = run(&gzip[..], &Limits::default()).unwrap_err();
        assert!(error.to_string().contains("truncated"), "{error}");
        assert_eq!(error.kind(), Kind::Invalid);
    }

    #[test]
    fn stops_on_worker_error_or_cancellation() {
        let monitor = StreamMonitor::default();
        let bytes = random_bytes(64 * CHUNK_BYTES);
        let result = with_uncompressed(&bytes[..], &Limits::default(), &monitor, |_| {
            Err::<(), _>(Error::invalid("enough"))
        });
        assert_eq!(result.unwrap_err().to_string(), "enough");
        monitor.cancelled.store(true, Ordering::Relaxed);
        let result = with_uncompressed(io::repeat(1), &Limits::default(), &monitor, |stream| {
            io::copy(stream, &mut io::sink()).map_err(from_io_error)
        });
        assert!(result.unwrap_err().to_string().contains("cancelled"));
    }
}
