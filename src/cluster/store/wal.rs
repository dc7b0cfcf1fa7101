//! The write-ahead log. Every acknowledged write survives a crash.
//!
//! The log is a sequence of segment files, each a sequence of frames (`frame.rs`). A frame holds the records
//! of one fsync. Frames are numbered across segments, so a missing one is detected. Old segments are
//! immutable, and each segment starts with a copy of all metadata, so older ones can be deleted whole.
//! Segments are preallocated with zeros, because an fsync that does not change the file size is twice as
//! fast.
//!
//! On open, a torn final frame is truncated, because it was never acknowledged. A log that is shorter than
//! `durable.rs` recorded is an error. So is any other corruption, which is reported with the file and offset.
//!
//! Entry payloads and metadata are opaque here: `raft/` interprets them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use orc_base::{Context as _, Error, Result};
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::durable;
use crate::frame::{self, Header};
use crate::keys::Keyring;
use crate::metrics::FSYNC_DURATION;

/// The size at which the log rolls over to a new segment, and so how much of what is purged may stay on disk.
const SEGMENT_BYTES: u64 = 8 << 20;
/// The largest segment that is accepted. The last frame may extend past [`SEGMENT_BYTES`], which is 32 MiB in 0.3.0.
const MAX_SEGMENT_BYTES: usize = 192 << 20;
/// Segments are extended with zeros in steps of this size.
const PREALLOCATE_BYTES: u64 = if cfg!(test) { 64 << 10 } else { 1 << 20 };
const MAX_FRAME_BODY_BYTES: usize = 8 << 20;

/// One record of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    /// Appends an entry. `index` must directly follow the last entry.
    Append { index: u64, payload: Bytes },
    /// Discards the entries after index `after`, or all entries if it is `None`.
    #[serde(rename = "Cut")]
    Truncate { after: Option<u64> },
    /// Discards the entries up to and including index `upto`.
    Purge { upto: u64 },
    /// Sets a metadata slot, replacing its previous value.
    #[serde(rename = "Note")]
    Metadata { slot: u8, value: Bytes },
}

impl Record {
    fn bytes(&self) -> usize {
        16 + match self {
            Self::Append { payload, .. } => payload.len(),
            Self::Metadata { value, .. } => value.len(),
            Self::Truncate { .. } | Self::Purge { .. } => 0,
        }
    }
}

/// The state that results from replaying all records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// The index of the first entry.
    pub(crate) first_index: u64,
    pub(crate) entries: VecDeque<Bytes>,
    /// The highest purged index.
    pub(crate) purged: Option<u64>,
    /// The latest value of each metadata slot.
    pub(crate) metadata: BTreeMap<u8, Bytes>,
}

impl Contents {
    fn apply(&mut self, record: Record) -> Result<()> {
        match record {
            Record::Append { index, payload } => {
                if self.entries.is_empty() {
                    self.first_index = index;
                }
                let next = self.first_index + self.entries.len() as u64;
                if index != next {
                    return Err(Error::invalid(format!(
                        "found entry {index}, expected {next}"
                    )));
                }
                self.entries.push_back(payload);
            }
            Record::Truncate { after } => {
                let keep = after.map_or(0, |after| (after + 1).saturating_sub(self.first_index));
                self.entries
                    .truncate(usize::try_from(keep).unwrap_or(usize::MAX));
            }
            Record::Purge { upto } => {
                while !self.entries.is_empty() && self.first_index <= upto {
                    self.entries.pop_front();
                    self.first_index += 1;
                }
                self.purged = self.purged.max(Some(upto));
            }
            Record::Metadata { slot, value } => {
                self.metadata.insert(slot, value);
            }
        }
        Ok(())
    }

    /// Checks that there is no gap between the purged and the remaining entries. Without a purge, the log
    /// must still have its first segment.
    fn validate(&self, has_first_segment: bool) -> Result<()> {
        match self.purged {
            None if !has_first_segment => Err(Error::invalid("the start of the log is missing")),
            Some(upto) if !self.entries.is_empty() && self.first_index != upto + 1 => {
                Err(Error::invalid(format!(
                    "entries {} to {} are missing",
                    upto + 1,
                    self.first_index - 1
                )))
            }
            _ => Ok(()),
        }
    }
}

/// The log, open for writing. At most one may exist per disk.
pub(crate) struct Wal {
    disk: Arc<dyn Disk>,
    keys: Arc<Keyring>,
    /// Oldest first. The last one is being written.
    segments: VecDeque<Segment>,
    /// The write position in the last segment.
    offset: u64,
    /// The preallocated size of the last segment.
    allocated: u64,
    next_frame: u64,
    purged: Option<u64>,
    metadata: BTreeMap<u8, Bytes>,
}

#[derive(Debug)]
struct Segment {
    name: String,
    /// The highest entry index in the segment.
    max_index: Option<u64>,
}

impl Segment {
    fn new(number: u64) -> Self {
        Self {
            name: format!("log-{number:020}"),
            max_index: None,
        }
    }
}

impl Wal {
    /// Opens or creates the log, and truncates a torn tail. If the log is corrupt, fails with `Invalid` and
    /// the file and offset.
    pub(crate) fn open(disk: Arc<dyn Disk>, keys: Arc<Keyring>) -> Result<(Self, Contents)> {
        let (log, contents, torn) = Self::read_complete(disk, keys)?;
        if let Some(name) = torn {
            log.disk.truncate(&name, log.offset)?;
        }
        Ok((log, contents))
    }

    /// Reads whatever remains of the log, even if it was truncated. Modifies nothing.
    pub(crate) fn read_unverified(disk: Arc<dyn Disk>, keys: Arc<Keyring>) -> Result<Contents> {
        Self::read(disk, keys).map(|(_, contents, _)| contents)
    }

    /// Fails as [`Wal::open`] would, but changes nothing.
    pub(crate) fn verify(disk: Arc<dyn Disk>, keys: Arc<Keyring>) -> Result<Contents> {
        Self::read_complete(disk, keys).map(|(_, contents, _)| contents)
    }

    fn read_complete(
        disk: Arc<dyn Disk>,
        keys: Arc<Keyring>,
    ) -> Result<(Self, Contents, Option<String>)> {
        let expected = durable::read(&*disk);
        let (log, contents, torn) = Self::read(disk, keys)?;
        if log.next_frame <= expected {
            let name = log.segments.back().map_or("log-*", |segment| &segment.name);
            return Err(Error::invalid(format!(
                "the raft log {}/{name} is truncated or missing: it ends after write {} of {expected}",
                log.disk.location(),
                log.next_frame - 1
            )));
        }
        Ok((log, contents, torn))
    }

    /// Returns the log, its contents, and the name of the segment with a torn tail, if any.
    fn read(disk: Arc<dyn Disk>, keys: Arc<Keyring>) -> Result<(Self, Contents, Option<String>)> {
        let mut names = disk.list()?;
        names.retain(|name| name.starts_with("log-"));
        let mut replay = Replay {
            log: Self {
                disk,
                keys,
                segments: VecDeque::new(),
                offset: 0,
                allocated: 0,
                next_frame: 1,
                purged: None,
                metadata: BTreeMap::new(),
            },
            contents: Contents::default(),
            torn_segment: None,
        };
        for (at, name) in names.iter().enumerate() {
            replay.read_segment(name, at == 0, at + 1 == names.len())?;
        }
        let location = replay.log.disk.location();
        replay
            .contents
            .validate(
                names
                    .first()
                    .is_none_or(|name| name == &Segment::new(1).name),
            )
            .context(|| format!("read the raft log in {location}"))?;
        let Replay {
            mut log,
            contents,
            torn_segment: torn,
        } = replay;
        log.purged = contents.purged;
        log.metadata = contents.metadata.clone();
        Ok((log, contents, torn))
    }

    /// Durably writes the records in order. After an error the state of the disk is unknown, and nothing more
    /// may be written.
    pub(crate) fn write(&mut self, records: &[Record]) -> Result<()> {
        let mut rest = records;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |record: &&Record| {
                let first = bytes == 0;
                bytes += record.bytes();
                first || bytes <= MAX_FRAME_BODY_BYTES
            };
            let count = rest.iter().take_while(fits).count();
            let (batch, later) = rest.split_at(count);
            self.write_frame(batch)?;
            rest = later;
        }
        Ok(())
    }

    /// Appends an empty frame, so that later corruption of the last entry is not mistaken for a torn tail.
    pub(crate) fn close(&mut self) -> Result<()> {
        match self.offset {
            0 => Ok(()),
            _ => self.append_and_sync(&[]),
        }
    }

    fn write_frame(&mut self, records: &[Record]) -> Result<()> {
        if self.offset == 0 {
            // The segment's first frame, which holds the metadata, was torn, so start the segment again.
            self.segments.pop_back();
        }
        if self.segments.is_empty() || self.offset >= SEGMENT_BYTES {
            self.begin_segment()?;
        }
        self.append_and_sync(records)?;
        let highest = records.iter().filter_map(|record| match record {
            Record::Append { index, .. } => Some(*index),
            _ => None,
        });
        if let Some(segment) = self.segments.back_mut() {
            segment.max_index = segment.max_index.max(highest.max());
        }
        for record in records {
            match record {
                Record::Metadata { slot, value } => {
                    self.metadata.insert(*slot, value.clone());
                }
                Record::Purge { upto } => self.purged = self.purged.max(Some(*upto)),
                Record::Append { .. } | Record::Truncate { .. } => {}
            }
        }
        self.remove_purged()
    }

    fn begin_segment(&mut self) -> Result<()> {
        let segment = Segment::new(self.next_frame);
        self.segments.push_back(segment);
        (self.offset, self.allocated) = (0, 0);
        let purged = self.purged.map(|upto| Record::Purge { upto });
        let metadata = self.metadata.iter().map(|(slot, value)| Record::Metadata {
            slot: *slot,
            value: value.clone(),
        });
        let records: Vec<Record> = purged.into_iter().chain(metadata).collect();
        self.append_and_sync(&records)
    }

    /// Writes the records as one frame.
    fn append_and_sync(&mut self, records: &[Record]) -> Result<()> {
        let segment = self
            .segments
            .back()
            .expect("a segment is open before the first append");
        let body = postcard::to_vec(records)
            .map_err(|error| Error::internal(format!("encode raft log records: {error}")))?;
        let mut frame = frame::seal(
            &self.keys,
            self.keys.current_key_id(),
            &segment.name,
            self.next_frame,
            &body,
        )?;
        let end = self.offset + frame.len() as u64;
        if end > self.allocated {
            self.allocated = end.next_multiple_of(PREALLOCATE_BYTES);
            frame.resize((self.allocated - self.offset) as usize, 0);
        }
        let started = Instant::now();
        self.disk.write(&segment.name, self.offset, &frame)?;
        self.disk.sync(&segment.name)?;
        FSYNC_DURATION.observe(&[], started.elapsed());
        // The frame is durable even if recording that fails.
        let _ = durable::write(&*self.disk, self.next_frame);
        self.offset = end;
        self.next_frame += 1;
        Ok(())
    }

    /// Deletes leading segments whose entries are all purged. The last segment is always kept.
    fn remove_purged(&mut self) -> Result<()> {
        while self.segments.len() > 1 && self.segments[0].max_index <= self.purged {
            self.disk.remove(&self.segments[0].name)?;
            self.segments.pop_front();
        }
        Ok(())
    }
}

/// The state while the segments are being read.
struct Replay {
    log: Wal,
    contents: Contents,
    torn_segment: Option<String>,
}

impl Replay {
    fn read_segment(&mut self, name: &str, first: bool, last: bool) -> Result<()> {
        let file = format!("{}/{name}", self.log.disk.location());
        let number = name["log-".len()..].parse::<u64>();
        let number =
            number.map_err(|_| Error::invalid(format!("invalid raft log segment name {file}")))?;
        if first {
            self.log.next_frame = number;
        }
        if number != self.log.next_frame {
            return Err(Error::invalid(format!(
                "{file} starts at frame {number}, but the previous segment ends at {}: part of the raft log is missing",
                self.log.next_frame - 1
            )));
        }
        let bytes = self.log.disk.read(name, 0, MAX_SEGMENT_BYTES + 1)?;
        if bytes.len() > MAX_SEGMENT_BYTES {
            return Err(Error::exhausted(format!(
                "{file} is larger than {MAX_SEGMENT_BYTES} bytes"
            )));
        }
        self.log.segments.push_back(Segment::new(number));
        let mut offset = 0;
        while bytes[offset..].iter().any(|byte| *byte != 0) {
            let rest = &bytes[offset..];
            let header = Header::parse(rest).filter(|header| frame::is_intact(*header, rest));
            let Some(header) = header else {
                if last && frame::is_torn(rest, offset as u64) {
                    self.torn_segment = Some(name.to_owned());
                    break;
                }
                return Err(corruption_error(
                    &file,
                    offset,
                    "invalid or truncated frame",
                ));
            };
            self.read_frame(name, header, rest)
                .map_err(|error| corruption_error(&file, offset, &error.to_string()))?;
            offset += header.frame_len();
        }
        if offset == 0 && first && number != 1 {
            return Err(corruption_error(
                &file,
                0,
                "the start of the log is missing",
            ));
        }
        self.log.offset = offset as u64;
        self.log.allocated = match self.torn_segment {
            Some(_) => offset as u64,
            None => bytes.len() as u64,
        };
        Ok(())
    }

    fn read_frame(&mut self, name: &str, header: Header, bytes: &[u8]) -> Result<()> {
        if header.number != self.log.next_frame {
            return Err(Error::invalid(format!(
                "found frame {}, expected {}",
                header.number, self.log.next_frame
            )));
        }
        let body = frame::open(&self.log.keys, name, header, &bytes[..header.frame_len()])?;
        let records: Vec<Record> = postcard::from_bytes(&body).map_err(|error| {
            Error::unsupported(format!("written by a newer version of orc: {error}"))
        })?;
        for record in records {
            if let (Record::Append { index, .. }, Some(segment)) =
                (&record, self.log.segments.back_mut())
            {
                segment.max_index = segment.max_index.max(Some(*index));
            }
            self.contents.apply(record)?;
        }
        self.log.next_frame += 1;
        Ok(())
    }
}

fn corruption_error(file: &str, offset: usize, reason: &str) -> Error {
    Error::invalid(format!(
        "corrupt raft log {file} at byte {offset}: {reason}"
    ))
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;
    use crate::disk::Directory;

    fn append(index: u64, text: &str) -> Record {
        Record::Append {
            index,
            payload: Bytes::from(text.to_owned()),
        }
    }

    fn metadata(slot: u8, text: &str) -> Record {
        Record::Metadata {
            slot,
            value: Bytes::from(text.to_owned()),
        }
    }

    struct Fixture {
        directory: tempfile::TempDir,
        keys: Arc<Keyring>,
    }

    impl Fixture {
        fn new() -> Self {
            use std::os::unix::fs::PermissionsExt as _;
            let directory = tempfile::tempdir().unwrap();
            let mode = std::fs::Permissions::from_mode(0o700);
            std::fs::set_permissions(directory.path(), mode).unwrap();
            Self {
                directory,
                keys: Arc::new(Keyring::ephemeral()),
            }
        }

        fn open(&self) -> Result<(Wal, Contents)> {
            let disk = Directory::open(self.directory.path()).unwrap();
            Wal::open(Arc::new(disk), self.keys.clone())
        }

        fn files(&self) -> Vec<std::path::PathBuf> {
            let mut files = orc_base::fs::list(self.directory.path()).unwrap();
            files.retain(|path| !path.ends_with(durable::FILE));
            files
        }
    }

    fn dump(contents: &Contents) -> Vec<String> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let entries = contents.entries.iter().enumerate();
        entries
            .map(|(at, entry)| format!("{}={}", contents.first_index + at as u64, text(entry)))
            .chain(
                contents
                    .metadata
                    .iter()
                    .map(|(slot, v)| format!("#{slot}={}", text(v))),
            )
            .collect()
    }

    #[test]
    fn records_survive_reopen() {
        let fixture = Fixture::new();
        let (mut log, empty) = fixture.open().unwrap();
        assert_eq!(empty, Contents::default());
        log.write(&[append(1, "a"), append(2, "b"), metadata(0, "x")])
            .unwrap();
        log.write(&[
            append(3, "c"),
            append(4, "d"),
            metadata(0, "y"),
            metadata(1, "z"),
        ])
        .unwrap();
        log.write(&[Record::Truncate { after: Some(2) }, append(3, "C")])
            .unwrap();
        log.write(&[Record::Purge { upto: 1 }]).unwrap();
        let (_, contents) = fixture.open().unwrap();
        assert_eq!(dump(&contents), ["2=b", "3=C", "#0=y", "#1=z"]);
        assert_eq!(contents.purged, Some(1));
        let (mut log, _) = fixture.open().unwrap();
        log.write(&[Record::Purge { upto: 9 }, append(10, "e")])
            .unwrap();
        log.close().unwrap();
        let (mut log, contents) = fixture.open().unwrap();
        assert_eq!(dump(&contents), ["10=e", "#0=y", "#1=z"]);
        log.write(&[Record::Truncate { after: None }]).unwrap();
        assert!(fixture.open().unwrap().1.entries.is_empty());
    }

    #[test]
    fn purge_removes_segments_and_keeps_metadata() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        let large = "x".repeat(3 << 20);
        log.write(&[metadata(0, "vote")]).unwrap();
        for index in 1..=32 {
            log.write(&[append(index, &large)]).unwrap();
        }
        assert!(fixture.files().len() > 2);
        log.write(&[Record::Purge { upto: 31 }]).unwrap();
        assert_eq!(fixture.files().len(), 1);
        let (_, contents) = fixture.open().unwrap();
        assert_eq!((contents.first_index, contents.entries.len()), (32, 1));
        assert_eq!(contents.metadata[&0], "vote");
    }

    #[test]
    fn compacting_a_log_of_16_mib_frees_disk_space() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        let large = "x".repeat(1 << 20);
        for index in 1..=16 {
            log.write(&[append(index, &large)]).unwrap();
        }
        log.write(&[Record::Purge { upto: 12 }]).unwrap();
        let files = fixture.files();
        let bytes: u64 = files.iter().map(|f| f.metadata().unwrap().len()).sum();
        assert!(bytes < 9 << 20, "{bytes} bytes in {files:?}");
    }

    #[test]
    fn missing_segment_fails_open() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        let large = "x".repeat(3 << 20);
        for index in 1..=40 {
            log.write(&[append(index, &large)]).unwrap();
        }
        let files = fixture.files();
        assert!(files.len() > 2);
        for removed in &files {
            let bytes = std::fs::read(removed).unwrap();
            std::fs::remove_file(removed).unwrap();
            let error = fixture
                .open()
                .err()
                .expect("open should fail when a segment is missing");
            assert_eq!(error.kind(), Kind::Invalid, "{error}");
            std::fs::write(removed, bytes).unwrap();
        }
        assert!(fixture.open().is_ok());
    }

    #[test]
    fn torn_tail_is_truncated_at_any_offset() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        log.write(&[append(1, "one")]).unwrap();
        let before = log.offset as usize;
        let synced = durable::read(&*log.disk);
        log.write(&[append(2, &"two".repeat(400))]).unwrap();
        let after = log.offset as usize;
        let file = fixture.files().remove(0);
        let original = std::fs::read(&file).unwrap();
        for length in (before..after).step_by(31).chain([after - 1]) {
            let mut torn = original.clone();
            torn[length..after].fill(0);
            std::fs::write(&file, &torn).unwrap();
            assert!(
                fixture.open().is_err(),
                "open should fail when an acknowledged write is missing"
            );
            assert_eq!(std::fs::read(&file).unwrap(), torn);
            durable::write(&*log.disk, synced).unwrap();
            let (mut log, contents) = fixture.open().unwrap();
            assert_eq!(dump(&contents), ["1=one"], "{length}");
            log.write(&[append(2, "again")]).unwrap();
            assert_eq!(dump(&fixture.open().unwrap().1), ["1=one", "2=again"]);
        }
    }

    #[test]
    fn corruption_fails_open_with_offset() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        for index in 1..=3 {
            log.write(&[append(index, "some text of an entry")])
                .unwrap();
        }
        log.close().unwrap();
        let end = log.offset as usize;
        let file = fixture.files().remove(0);
        let original = std::fs::read(&file).unwrap();
        for bit in 0..end * 8 {
            let mut bad = original.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(&file, &bad).unwrap();
            let error = fixture
                .open()
                .err()
                .unwrap_or_else(|| panic!("flipped bit {bit} was not detected"));
            assert_eq!(error.kind(), Kind::Invalid);
            assert!(
                error
                    .to_string()
                    .contains("/log-00000000000000000001 at byte")
            );
        }
        // In a closed log, a zeroed sector is corruption too, because the closing frame follows it.
        let mut bad = original.clone();
        bad[..64].fill(0);
        std::fs::write(&file, &bad).unwrap();
        assert!(fixture.open().is_err());
    }

    #[test]
    fn files_contain_no_plaintext() {
        let fixture = Fixture::new();
        let (mut log, _) = fixture.open().unwrap();
        log.write(&[append(1, "planted-secret"), metadata(0, "planted-note")])
            .unwrap();
        let bytes = std::fs::read(fixture.files().remove(0)).unwrap();
        assert!(!bytes.windows(7).any(|window| window == b"planted"));
    }
}
