//! Limits the memory used by zstd windows and xz dictionaries across the process.
//!
//! A decoder retains as much recent output as the frame header specifies (RFC 8878, section 3.1.1.1.2). Image
//! builders write 2 MiB windows by default and at most 8 MiB, which that section recommends every decoder
//! support; `zstd --long` and `zstd --ultra -22` need 128 MiB. `xz` uses an 8 MiB dictionary, and `xz -9` 64
//! MiB.
//!
//! Small windows never wait. At most two 8 MiB windows are in use at once, so that a pull stays below 64 MiB
//! regardless of the number of layers. A larger window waits for exclusive use.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orc_base::{Error, Kind, Result};
use parking_lot::{Condvar, Mutex};

use crate::compression::Compression;
use crate::limits::MAX_WINDOW_LOG;

/// Log2 of the largest window that needs no permit.
const SMALL_WINDOW_LOG: u32 = 21;
/// Log2 of the largest window that needs only one permit. Every stream may use this much, also in later
/// frames.
const STANDARD_WINDOW_LOG: u32 = 23;
/// The number of standard windows that can be in use at once.
const TOTAL_PERMITS: u8 = 2;
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);

static WINDOW_PERMITS: Semaphore = Semaphore::new();

/// A reservation of memory for one window, released on drop.
#[derive(Debug)]
pub(crate) struct Window {
    log: u32,
    _permit: Permit<'static>,
}

impl Window {
    /// Waits for the memory needed by a stream that begins with `start`. Fails with `Exhausted` if the window
    /// exceeds the limit, and with `Timeout` if cancelled while waiting.
    pub(crate) fn reserve(
        compression: Compression,
        start: &[u8],
        cancelled: &AtomicBool,
    ) -> Result<Self> {
        let window_bytes = match compression {
            Compression::Zstd => zstd_window_size(start).unwrap_or(1 << STANDARD_WINDOW_LOG),
            Compression::Xz => xz_dictionary_size(start).unwrap_or(1 << MAX_WINDOW_LOG),
            _ => 0,
        };
        let log = window_log(window_bytes, compression)?;
        let permits = if log <= SMALL_WINDOW_LOG {
            0
        } else if log <= STANDARD_WINDOW_LOG {
            1
        } else {
            TOTAL_PERMITS
        };
        Ok(Self {
            log: log.max(STANDARD_WINDOW_LOG),
            _permit: WINDOW_PERMITS.acquire(permits, cancelled)?,
        })
    }

    /// Whether the reservation is large enough for the zstd frame that begins with `header`.
    pub(crate) fn fits(&self, header: &[u8]) -> bool {
        zstd_window_size(header).is_none_or(|bytes| bytes <= 1 << self.log)
    }

    /// Replaces the reservation with one for that frame. The old one is released first, or two growing
    /// streams would deadlock.
    pub(crate) fn grow(&mut self, header: &[u8], cancelled: &AtomicBool) -> Result<()> {
        self._permit = WINDOW_PERMITS.acquire(0, cancelled)?;
        *self = Self::reserve(Compression::Zstd, header, cancelled)?;
        Ok(())
    }

    /// Log2 of the largest window that the stream may use.
    pub(crate) fn log(&self) -> u32 {
        self.log
    }
}

/// A blocking counting semaphore with cancellable waits.
#[derive(Debug)]
struct Semaphore {
    available: Mutex<u8>,
    released: Condvar,
}

#[derive(Debug)]
struct Permit<'r> {
    semaphore: &'r Semaphore,
    count: u8,
}

impl Semaphore {
    const fn new() -> Self {
        Self {
            available: Mutex::new(TOTAL_PERMITS),
            released: Condvar::new(),
        }
    }

    /// Needs no timeout: a holder finishes when its source ends or hits its own stall timeout.
    fn acquire(&self, count: u8, cancelled: &AtomicBool) -> Result<Permit<'_>> {
        let mut available = self.available.lock();
        while *available < count {
            if cancelled.load(Ordering::Relaxed) {
                return Err(Error::new(Kind::Timeout, "unpacking was cancelled"));
            }
            self.released.wait_for(&mut available, CANCEL_POLL_INTERVAL);
        }
        *available -= count;
        Ok(Permit {
            semaphore: self,
            count,
        })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        *self.semaphore.available.lock() += self.count;
        self.semaphore.released.notify_all();
    }
}

/// Log2 of the window size, rounded up. Fails if it exceeds the limit.
fn window_log(bytes: u64, compression: Compression) -> Result<u32> {
    let limit = 1_u64 << MAX_WINDOW_LOG;
    if bytes > limit {
        return Err(Error::exhausted(format!(
            "the {} stream requires a window of {bytes} bytes (limit {limit}): recompress it with a smaller window",
            compression.name()
        )));
    }
    Ok(bytes.next_power_of_two().ilog2())
}

/// Reads the window size from the first frame header. Returns `None` if the stream starts with a skippable
/// frame.
fn zstd_window_size(start: &[u8]) -> Option<u64> {
    let header = start.strip_prefix(&[0x28, 0xb5, 0x2f, 0xfd])?;
    let (descriptor, rest) = header.split_first()?;
    let single_segment = descriptor & 0x20 != 0;
    if !single_segment {
        let byte = rest.first()?;
        let base = 1_u64 << (10 + (byte >> 3));
        return Some(base + base / 8 * u64::from(byte & 7));
    }
    // In a single-segment frame the window is the content size, which follows the dictionary ID.
    let dictionary = [0, 1, 2, 4][usize::from(descriptor & 3)];
    let size = [1, 2, 4, 8][usize::from(descriptor >> 6)];
    let field = rest.get(dictionary..dictionary + size)?;
    let mut bytes = [0; 8];
    bytes[..size].copy_from_slice(field);
    let offset = if size == 2 { 256 } else { 0 };
    Some(u64::from_le_bytes(bytes).saturating_add(offset))
}

/// Reads the dictionary size from the first block header (XZ file format 1.2, sections 3.1 and 5.3.1).
/// Returns `None` if the block has filters other than LZMA2.
fn xz_dictionary_size(start: &[u8]) -> Option<u64> {
    // Skip the 12-byte stream header and the block header's size byte.
    let (flags, mut rest) = start.get(13..)?.split_first()?;
    if flags & 3 != 0 {
        return None;
    }
    for has_size in [flags & 0x40 != 0, flags & 0x80 != 0] {
        if has_size {
            let last = rest.iter().position(|byte| byte & 0x80 == 0)?;
            rest = &rest[last + 1..];
        }
    }
    match rest {
        [0x21, 1, bits @ 0..=39, ..] => Some(u64::from(2 | (bits & 1)) << (bits / 2 + 11)),
        [0x21, 1, 40, ..] => Some(u64::from(u32::MAX)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// A frame of `bytes` bytes with a window of `2^log`.
    fn frame(log: u32, bytes: usize, has_content_size: bool) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(log).unwrap();
        if has_content_size {
            encoder.set_pledged_src_size(Some(bytes as u64)).unwrap();
        }
        encoder.include_contentsize(has_content_size).unwrap();
        encoder.write_all(&vec![7; bytes]).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn reads_zstd_window_size() {
        for log in [10, 17, 23, 27] {
            let start = frame(log, 3 << 20, false);
            assert_eq!(zstd_window_size(&start[..6]), Some(1 << log));
        }
        for bytes in [1, 255, 256, 300, 65_791, 65_792, 1 << 20] {
            let start = frame(24, bytes, true);
            assert_eq!(zstd_window_size(&start), Some(bytes as u64), "{bytes}");
        }
        let odd = [0x28, 0xb5, 0x2f, 0xfd, 0, (13 << 3) | 1];
        assert_eq!(zstd_window_size(&odd), Some((8 << 20) + (1 << 20)));
        assert_eq!(
            window_log(zstd_window_size(&odd).unwrap(), Compression::Zstd).unwrap(),
            24
        );
        let skippable = [0x50, 0x2a, 0x4d, 0x18, 5, 0, 0, 0];
        assert_eq!(zstd_window_size(&skippable), None);
        assert_eq!(zstd_window_size(&[]), None);
        let large = frame(28, 1 << 20, false);
        let error = Window::reserve(Compression::Zstd, &large, &AtomicBool::new(false));
        let error = error.unwrap_err().to_string();
        assert!(
            error.contains("zstd stream requires a window of 268435456 bytes"),
            "{error}"
        );
    }

    #[test]
    fn reads_xz_dictionary_size() {
        for (bytes, has_block_sizes) in [(1 << 20, false), (8 << 20, true), (96 << 20, false)] {
            let mut options = lzma_rust2::XzOptions::with_preset(1);
            options.lzma_options.dict_size = bytes;
            let mut encoder = lzma_rust2::XzWriter::new(Vec::new(), options).unwrap();
            encoder.write_all(b"text").unwrap();
            let mut stream = encoder.finish().unwrap();
            if has_block_sizes {
                // Multi-threaded xz writes two variable-length sizes before the filter.
                stream[13] |= 0xc0;
                stream.splice(14..14, [0x80, 0x80, 1, 4]);
            }
            assert_eq!(
                xz_dictionary_size(&stream),
                Some(u64::from(bytes)),
                "{bytes}"
            );
        }
        let mut with_branch_filter = [0; 20];
        with_branch_filter[13] = 1;
        assert_eq!(xz_dictionary_size(&with_branch_filter), None);
        assert_eq!(xz_dictionary_size(b"\xfd7zXZ\0"), None);
    }

    #[test]
    fn allows_two_standard_windows_or_one_large() {
        static SEMAPHORE: Semaphore = Semaphore::new();
        let cancelled = AtomicBool::new(true);
        let (one, _two) = (
            SEMAPHORE.acquire(1, &cancelled).unwrap(),
            SEMAPHORE.acquire(1, &cancelled).unwrap(),
        );
        assert!(SEMAPHORE.acquire(1, &cancelled).is_err());
        drop(one);
        assert!(SEMAPHORE.acquire(TOTAL_PERMITS, &cancelled).is_err());
        let third = SEMAPHORE.acquire(1, &cancelled).unwrap();
        let waiting =
            std::thread::spawn(|| SEMAPHORE.acquire(1, &AtomicBool::new(false)).map(drop));
        drop(third);
        waiting.join().unwrap().unwrap();
    }

    #[test]
    fn small_windows_never_wait() {
        let cancelled = AtomicBool::new(true);
        let _large = WINDOW_PERMITS
            .acquire(TOTAL_PERMITS, &AtomicBool::new(false))
            .unwrap();
        let claim =
            |log| Window::reserve(Compression::Zstd, &frame(log, 3 << 20, false), &cancelled);
        assert_eq!(claim(SMALL_WINDOW_LOG).unwrap().log(), STANDARD_WINDOW_LOG);
        for log in [STANDARD_WINDOW_LOG, STANDARD_WINDOW_LOG + 1] {
            assert_eq!(claim(log).unwrap_err().kind(), Kind::Timeout);
        }
    }
}
