//! Lets one thread read a file while another appends to it.
//!
//! The newest bytes are passed in memory, so a reader that keeps up never reads the file. One that falls
//! behind reads it from the page cache. The writer therefore never waits for the reader, and memory is
//! bounded by [`RECENT_BYTES`]. The reader blocks until more data arrives and sees EOF only when the writer
//! finishes; a dropped writer causes an error, never a short read.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use orc_base::{Error, Result};

/// How many of the newest bytes stay in memory for the reader.
const RECENT_BYTES: usize = 1 << 20;
/// How many bytes are read from the file at once.
const FILE_READ_BYTES: usize = 256 << 10;

/// The writer's handle. It does not write the file itself, but is notified of each append.
#[derive(Debug)]
pub(crate) struct Tail(Arc<Shared>);

/// The reader's handle.
#[derive(Debug)]
pub(crate) struct Follower {
    shared: Arc<Shared>,
    position: u64,
    current: Chunk,
    used: usize,
    file_buffer: Vec<u8>,
}

/// The source of the reader's current chunk.
#[derive(Debug)]
enum Chunk {
    Recent(Bytes),
    /// This many bytes of `file_buffer`.
    FromFile(usize),
}

#[derive(Debug)]
struct Shared {
    file: File,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    /// The current length of the file.
    end: u64,
    /// The newest bytes, contiguous up to `end`.
    recent: VecDeque<Bytes>,
    recent_bytes: usize,
    has_reader: bool,
    outcome: Option<Result<()>>,
}

/// Starts following `file` from its beginning. It currently has `end` bytes.
pub(crate) fn follow(file: File, end: u64) -> (Tail, Follower) {
    let shared = Arc::new(Shared {
        file,
        state: Mutex::new(State {
            end,
            recent: VecDeque::new(),
            recent_bytes: 0,
            has_reader: true,
            outcome: None,
        }),
        changed: Condvar::new(),
    });
    let follower = Follower {
        shared: Arc::clone(&shared),
        position: 0,
        current: Chunk::FromFile(0),
        used: 0,
        file_buffer: Vec::new(),
    };
    (Tail(shared), follower)
}

impl Tail {
    /// Notifies the reader that `bytes` were appended.
    pub(crate) fn appended(&self, bytes: Bytes) {
        let mut state = self.0.state.lock();
        state.end += bytes.len() as u64;
        if state.has_reader && !bytes.is_empty() {
            state.recent_bytes += bytes.len();
            state.recent.push_back(bytes);
            while state.recent_bytes > RECENT_BYTES {
                state.drop_oldest();
            }
        }
        self.0.changed.notify_one();
    }

    /// Signals that the file is complete and verified.
    pub(crate) fn finish(self) {
        self.close(Ok(()));
    }

    fn close(&self, result: Result<()>) {
        self.0.state.lock().outcome.get_or_insert(result);
        self.0.changed.notify_one();
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.close(Err(Error::unavailable("the download was aborted")));
    }
}

impl State {
    fn drop_oldest(&mut self) {
        if let Some(bytes) = self.recent.pop_front() {
            self.recent_bytes -= bytes.len();
        }
    }

    /// Takes the next in-memory chunk at `position`, if there is one.
    fn take_recent(&mut self, position: u64) -> Option<Bytes> {
        loop {
            let start = self.end - self.recent_bytes as u64;
            let skip = position.checked_sub(start)?;
            let bytes = self.recent.pop_front()?;
            self.recent_bytes -= bytes.len();
            if skip < bytes.len() as u64 {
                return Some(bytes.slice(skip as usize..));
            }
        }
    }
}

impl Follower {
    /// Waits for the next chunk. The chunk is empty at EOF.
    fn advance(&mut self) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        while self.position == state.end && state.outcome.is_none() {
            self.shared.changed.wait(&mut state);
        }
        if let Some(Err(error)) = &state.outcome {
            return Err(io::Error::other(error.clone()));
        }
        if let Some(bytes) = state.take_recent(self.position) {
            self.current = Chunk::Recent(bytes);
            return Ok(());
        }
        let behind = state.end - state.recent_bytes as u64 - self.position;
        drop(state);
        self.file_buffer.resize(FILE_READ_BYTES, 0);
        let count = FILE_READ_BYTES.min(usize::try_from(behind).unwrap_or(usize::MAX));
        let file = &self.shared.file;
        file.read_exact_at(&mut self.file_buffer[..count], self.position)?;
        self.current = Chunk::FromFile(count);
        Ok(())
    }

    fn remaining(&self) -> &[u8] {
        match &self.current {
            Chunk::Recent(bytes) => &bytes[self.used..],
            Chunk::FromFile(count) => &self.file_buffer[self.used..*count],
        }
    }
}

impl BufRead for Follower {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.remaining().is_empty() {
            self.used = 0;
            self.current = Chunk::FromFile(0);
            self.advance()?;
        }
        Ok(self.remaining())
    }

    fn consume(&mut self, count: usize) {
        self.used += count;
        self.position += count as u64;
    }
}

impl Read for Follower {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?;
        let count = bytes.len().min(buffer.len());
        buffer[..count].copy_from_slice(&bytes[..count]);
        self.consume(count);
        Ok(count)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.has_reader = false;
        state.recent.clear();
        state.recent_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn random_bytes(size: usize) -> Vec<u8> {
        (0..size)
            .map(|n| (n as u32).wrapping_mul(2_654_435_761).to_be_bytes()[0])
            .collect()
    }

    /// Appends `bytes` in chunks, then finishes.
    fn append(mut file: File, tail: Tail, bytes: &[u8], chunk: usize) {
        for chunk in bytes.chunks(chunk) {
            file.write_all(chunk).unwrap();
            tail.appended(Bytes::copy_from_slice(chunk));
        }
        tail.finish();
    }

    fn read(mut follower: Follower) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        follower.read_to_end(&mut all).map(|_| all)
    }

    #[test]
    fn all_bytes_arrive_however_far_the_reader_is_behind() {
        let bytes = random_bytes(3 * RECENT_BYTES + 12_345);
        for (before, chunk) in [
            (0, 1000),
            (0, 3 * RECENT_BYTES),
            (100_000, 16 << 10),
            (bytes.len(), 1),
        ] {
            for read_late in [true, false] {
                let mut file = tempfile::tempfile().unwrap();
                file.write_all(&bytes[..before]).unwrap();
                let (tail, follower) = follow(file.try_clone().unwrap(), before as u64);
                let rest = &bytes[before..];
                let all = match read_late {
                    true => {
                        append(file, tail, rest, chunk);
                        read(follower)
                    }
                    false => std::thread::scope(|scope| {
                        scope.spawn(|| append(file, tail, rest, chunk));
                        read(follower)
                    }),
                };
                assert!(all.unwrap() == bytes, "{before} {chunk} {read_late}");
            }
        }
    }

    #[test]
    fn memory_is_bounded_and_freed() {
        let file = tempfile::tempfile().unwrap();
        let (tail, follower) = follow(file, 0);
        for _ in 0..1_000 {
            tail.appended(Bytes::from(vec![7; 10_000]));
            assert!(tail.0.state.lock().recent_bytes <= RECENT_BYTES);
        }
        assert!(tail.0.state.lock().recent_bytes > RECENT_BYTES / 2);
        drop(follower);
        assert!(tail.0.state.lock().recent.is_empty());
        tail.appended(Bytes::from_static(b"nobody listens"));
        assert!(tail.0.state.lock().recent.is_empty());
    }

    #[test]
    fn dropped_writer_is_an_error() {
        let file = tempfile::tempfile().unwrap();
        let (tail, follower) = follow(file, 0);
        tail.appended(Bytes::from_static(b"half"));
        let error = std::thread::scope(|scope| {
            let reader = scope.spawn(|| read(follower));
            drop(tail);
            reader.join().unwrap().unwrap_err()
        });
        assert!(
            error.to_string().contains("download was aborted"),
            "{error}"
        );
    }
}
