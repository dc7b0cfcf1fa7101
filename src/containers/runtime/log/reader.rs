//! Reads a log from its start, its end or its last lines, following rotation.
//!
//! The reader never blocks. It yields `None` at the current end of the log, and can be polled again once the
//! log has grown (watch its directory). A partially written record is not returned.
//!
//! Reading continues after two errors: `Invalid` for a corrupt part, and `Expired` for files that were rotated out
//! before they were read.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Kind, Result, Time};
use rustix::fs::OFlags;

use crate::log::format::{
    Backwards, FRAMING_BYTES, MAX_DATA_BYTES, MAX_FILES, Parsed, READ_BYTES, Record, Stream,
    first_time, is_linked, open, parse, rotated_path, valid_length,
};

/// How often the search for the next file is retried when it races with a rotation.
const MAX_ROTATION_RETRIES: usize = 16;

/// A cursor in one container's log.
#[derive(Debug)]
pub struct LogReader {
    path: PathBuf,
    file: Option<File>,
    /// The file offset at which `buffer` starts.
    position: u64,
    /// Read-ahead buffer.
    buffer: Vec<u8>,
    /// How many bytes of `buffer` have been returned.
    consumed: usize,
    /// How many leading bytes of the next record to drop.
    skip: usize,
    /// The rest of the current file is unreadable.
    corrupt: bool,
}

impl LogReader {
    /// Starts at the oldest retained record. The log need not exist yet.
    pub fn from_start(path: &Path) -> Self {
        Self {
            path: path.into(),
            file: None,
            position: 0,
            buffer: Vec::new(),
            consumed: 0,
            skip: 0,
            corrupt: false,
        }
    }

    /// Starts at the current end of the log.
    pub fn from_end(path: &Path) -> Result<Self> {
        let mut reader = Self::from_start(path);
        // The current file is missing in the middle of a rotation, and before the first write.
        for index in 0..2 {
            if let Some(file) = open_existing(path, index)? {
                reader.switch_to(valid_length(&file)?, file);
                break;
            }
        }
        Ok(reader)
    }

    /// Starts at the last `lines` lines of both streams combined. An unfinished last line counts as one.
    pub fn tail(path: &Path, lines: usize) -> Result<Self> {
        Self::tail_of(path, lines, None, None)
    }

    /// Like [`Self::tail`], but counts only the lines of one `stream`, and those written up to `until`.
    pub fn tail_of(
        path: &Path,
        lines: usize,
        stream: Option<Stream>,
        until: Option<Time>,
    ) -> Result<Self> {
        if lines == 0 {
            return Self::from_end(path);
        }
        let mut reader = Self::from_start(path);
        let mut counter = LineCounter {
            remaining: lines,
            at_end: true,
        };
        for index in 0..MAX_FILES {
            let Some(file) = open_existing(path, index)? else {
                if index > 0 {
                    break;
                }
                continue;
            };
            if until.is_some() && first_time(&file)? > until {
                continue;
            }
            let mut records = Backwards::new(&file)?;
            while let Some((record, start)) = records.previous()? {
                if until.is_none_or(|until| record.at <= until)
                    && stream.is_none_or(|stream| record.stream == stream)
                    && let Some(skip) = counter.scan_back(&record.bytes)
                {
                    reader.switch_to(start, file);
                    reader.skip = skip;
                    return Ok(reader);
                }
            }
        }
        reader.file = open_oldest(path)?;
        Ok(reader)
    }

    /// The path of the current file. Watch its directory to notice growth and rotation.
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn switch_to(&mut self, position: u64, file: File) {
        self.file = Some(file);
        self.position = position;
        self.buffer.clear();
        self.consumed = 0;
        self.corrupt = false;
    }

    fn advance(&mut self) -> Result<Option<Record>> {
        if self.file.is_none() {
            self.file = open_oldest(&self.path)?;
        }
        // At most one iteration per log file.
        for _ in 0..=MAX_FILES {
            if let Some(record) = self.next_in_file()? {
                return Ok(Some(record));
            }
            let Some((next, is_adjacent)) = self.next_file()? else {
                return Ok(None);
            };
            // The file was rotated and is now final, but it may have grown since the last read.
            if let Some(record) = self.next_in_file()? {
                return Ok(Some(record));
            }
            self.switch_to(0, next);
            if !is_adjacent {
                let message = "the log was rotated faster than it was read";
                return Err(Error::new(Kind::Expired, message));
            }
        }
        Ok(None)
    }

    fn next_in_file(&mut self) -> Result<Option<Record>> {
        while !self.corrupt {
            match parse(&self.buffer[self.consumed..]) {
                Parsed::Complete { record, size } => {
                    self.consumed += size;
                    if let Some(record) = self.apply_skip(record) {
                        return Ok(Some(record));
                    }
                }
                Parsed::Corrupt => {
                    self.corrupt = true;
                    let offset = self.position + self.consumed as u64;
                    return Err(Error::invalid(format!(
                        "log {} is corrupt at byte {offset}: skipping the rest of the file",
                        self.path.display()
                    )));
                }
                Parsed::Partial => {
                    if !self.read_more()? {
                        return Ok(None);
                    }
                }
            }
        }
        Ok(None)
    }

    /// Drops the bytes before the start of a [`LogReader::tail`]. Returns `None` if none remain.
    fn apply_skip(&mut self, mut record: Record) -> Option<Record> {
        let skip = std::mem::take(&mut self.skip);
        if skip > 0 {
            record.bytes.drain(..skip.min(record.bytes.len()));
            if record.bytes.is_empty() {
                return None;
            }
        }
        Some(record)
    }

    /// Returns false at EOF, and then discards any partial record, because the writer may truncate it.
    fn read_more(&mut self) -> Result<bool> {
        let Some(file) = &self.file else {
            return Ok(false);
        };
        self.buffer.drain(..self.consumed);
        self.position += self.consumed as u64;
        self.consumed = 0;
        let before = self.buffer.len();
        debug_assert!(
            before < MAX_DATA_BYTES + FRAMING_BYTES,
            "partial record exceeds the maximum record size"
        );
        self.buffer.resize(before + READ_BYTES, 0);
        let count = file.read_at(&mut self.buffer[before..], self.position + before as u64);
        let count = count.context(|| format!("read log {}", self.path.display()));
        self.buffer
            .truncate(before + count.as_ref().copied().unwrap_or(0));
        if count? > 0 {
            return Ok(true);
        }
        self.buffer.clear();
        self.buffer.shrink_to(READ_BYTES);
        Ok(false)
    }

    /// The next newer file and whether it directly follows, or `None` if the current file is the newest.
    fn next_file(&self) -> Result<Option<(File, bool)>> {
        let Some(file) = &self.file else {
            return Ok(None);
        };
        let current_id = file_id(file)?;
        for _ in 0..MAX_ROTATION_RETRIES {
            match self.index_of(current_id)? {
                Some(0) => return Ok(None),
                Some(index) => {
                    let next = open_existing(&self.path, index - 1)?;
                    let id_at_index = open_existing(&self.path, index)?
                        .map(|file| file_id(&file))
                        .transpose()?;
                    if id_at_index == Some(current_id) {
                        // `None` between the rename and the creation of the new file.
                        return Ok(next.map(|next| (next, true)));
                    }
                }
                // The file was rotated out, and maybe others after it.
                None => {
                    let Some(oldest) = open_oldest(&self.path)? else {
                        return Ok(None);
                    };
                    return Ok(is_linked(file, &oldest)?.map(|is_linked| (oldest, is_linked)));
                }
            }
        }
        Ok(None)
    }

    fn index_of(&self, current_id: (u64, u64)) -> Result<Option<u32>> {
        let mut missing = 0;
        for index in 0..MAX_FILES {
            match open_existing(&self.path, index)? {
                Some(file) if file_id(&file)? == current_id => return Ok(Some(index)),
                Some(_) => missing = 0,
                None => missing += 1,
            }
            if missing > 1 {
                break;
            }
        }
        Ok(None)
    }
}

impl Iterator for LogReader {
    type Item = Result<Record>;

    /// Returns `None` if no record is available yet.
    fn next(&mut self) -> Option<Self::Item> {
        self.advance().transpose()
    }
}

/// Counts newlines backwards from the end of the log.
struct LineCounter {
    remaining: usize,
    at_end: bool,
}

impl LineCounter {
    /// Returns the offset at which the requested lines start, if that is within `bytes`.
    fn scan_back(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut rest = bytes;
        if self.at_end && !rest.is_empty() {
            self.at_end = false;
            rest = rest.strip_suffix(b"\n").unwrap_or(rest);
        }
        for (index, _) in rest.iter().enumerate().rev().filter(|(_, b)| **b == b'\n') {
            self.remaining -= 1;
            if self.remaining == 0 {
                return Some(index + 1);
            }
        }
        None
    }
}

fn file_id(file: &File) -> Result<(u64, u64)> {
    let metadata = file.metadata()?;
    Ok((metadata.dev(), metadata.ino()))
}

fn open_existing(path: &Path, index: u32) -> Result<Option<File>> {
    match open(&rotated_path(path, index), OFlags::RDONLY) {
        Err(error) if error.kind() == Kind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Opens the file with the highest index. During a rotation, one index in between may be missing.
fn open_oldest(path: &Path) -> Result<Option<File>> {
    let mut oldest = None;
    let mut missing = 0;
    for index in 0..MAX_FILES {
        match open_existing(path, index)? {
            Some(file) => {
                oldest = Some(file);
                missing = 0;
            }
            None => missing += 1,
        }
        if missing > 1 {
            break;
        }
    }
    Ok(oldest)
}
