//! Serializes a map as a sequence of chunks, and reads and writes snapshot files.
//!
//! The chunks are a header, the entries, the history, and a footer with their counts. They are sent to other
//! members as they are, and stored on disk as encrypted frames (`frame.rs`). They are produced lazily from a
//! cheap clone of the map, so a snapshot neither blocks the store nor doubles its memory use. Two maps are
//! equal if their chunks are.

use std::collections::HashMap;

use bytes::Bytes;
use orc_base::{Context as _, Error, Result};
use ring::digest;
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::frame::{self, HEADER_LEN, Header as FrameHead};
use crate::keys::Keyring;
use crate::map::{Limits, Map};
use crate::model::{Entry, Event, Key, Revision};

/// The target size of the keys and values in one chunk.
const CHUNK_BYTES: usize = 512 << 10;
/// The file is synced incrementally, so that a sync of the log never queues behind the whole snapshot.
const CHUNKS_PER_SYNC: usize = 16;
/// The file's name while it is being written.
const TEMP_FILE: &str = "snapshot.new";

/// The content of a snapshot: the map and opaque raft metadata.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotImage {
    pub(crate) map: Map,
    pub(crate) metadata: Bytes,
}

/// The variant order is part of the format, so add new variants at the end.
#[derive(Serialize, Deserialize)]
enum Chunk {
    Head(HeaderChunk),
    Entries(Vec<Entry>),
    Events(Vec<Event>),
    Foot { entries: u64, events: u64 },
}

#[derive(Serialize, Deserialize)]
struct HeaderChunk {
    version: u32,
    #[serde(rename = "about")]
    metadata: Bytes,
    #[serde(rename = "floor")]
    compacted: Revision,
    revision: Revision,
}

/// An iterator over the encoded chunks of an image.
pub(crate) struct Chunks {
    image: SnapshotImage,
    stage: Stage,
    entries: u64,
    events: u64,
}

enum Stage {
    Header,
    Entries(Option<Key>),
    Events(Revision),
    End,
}

impl Chunks {
    pub(crate) fn new(image: SnapshotImage) -> Self {
        Self {
            image,
            stage: Stage::Header,
            entries: 0,
            events: 0,
        }
    }

    fn next_chunk(&mut self) -> Option<Chunk> {
        let map = &self.image.map;
        match &self.stage {
            Stage::Header => {
                self.stage = Stage::Entries(None);
                Some(Chunk::Head(HeaderChunk {
                    version: 1,
                    metadata: self.image.metadata.clone(),
                    compacted: map.compacted_revision(),
                    revision: map.revision(),
                }))
            }
            Stage::Entries(after) => {
                let entries = take_chunk(map.entries_after(after.as_ref()).cloned(), entry_bytes);
                self.entries += entries.len() as u64;
                self.stage = match entries.last() {
                    Some(last) => Stage::Entries(Some(last.key.clone())),
                    None => Stage::Events(map.compacted_revision()),
                };
                Some(Chunk::Entries(entries))
            }
            Stage::Events(after) => {
                let events = map.events_after(*after).map(|event| (**event).clone());
                let events = take_chunk(events, event_bytes);
                self.events += events.len() as u64;
                let Some(last) = events.last() else {
                    self.stage = Stage::End;
                    return Some(Chunk::Foot {
                        entries: self.entries,
                        events: self.events,
                    });
                };
                self.stage = Stage::Events(last.revision());
                Some(Chunk::Events(events))
            }
            Stage::End => None,
        }
    }
}

impl Iterator for Chunks {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let chunk = self.next_chunk()?;
        Some(postcard::to_vec(&chunk).expect("serializing to memory cannot fail"))
    }
}

fn take_chunk<T>(items: impl Iterator<Item = T>, item_size: fn(&T) -> usize) -> Vec<T> {
    let mut bytes = 0;
    items
        .take_while(|item| {
            let first = bytes == 0;
            bytes += 32 + item_size(item);
            first || bytes <= CHUNK_BYTES
        })
        .collect()
}

fn entry_bytes(entry: &Entry) -> usize {
    entry.key.as_str().len() + entry.value.len()
}

fn event_bytes(event: &Event) -> usize {
    let new = match event {
        Event::Put { entry, .. } => entry_bytes(entry),
        Event::Removed { .. } => 0,
    };
    new + event.previous().map_or(0, entry_bytes)
}

/// Reassembles an image from its chunks.
pub(crate) struct Assembler {
    limits: Limits,
    header: Option<HeaderChunk>,
    entries: Vec<Entry>,
    events: Vec<Event>,
}

impl Assembler {
    /// `limits` bounds the history of the resulting map.
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            header: None,
            entries: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Adds the next chunk, and returns the image after the last one. Fails with `Invalid` if the chunk is
    /// malformed or out of order.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<Option<SnapshotImage>> {
        let chunk = postcard::from_bytes(chunk)
            .map_err(|error| Error::invalid(format!("decode snapshot chunk: {error}")))?;
        match (chunk, &self.header) {
            (Chunk::Head(header), None) if header.version == 1 => self.header = Some(header),
            (Chunk::Head(header), None) => {
                return Err(Error::unsupported(format!(
                    "unsupported snapshot version {}: this orc supports version 1",
                    header.version
                )));
            }
            (Chunk::Entries(entries), Some(_)) if self.events.is_empty() => {
                self.entries.extend(entries);
            }
            (Chunk::Events(events), Some(_)) => self.events.extend(events),
            (Chunk::Foot { entries, events }, Some(_)) => return self.finish(entries, events),
            _ => return Err(Error::invalid("snapshot chunks are out of order")),
        }
        Ok(None)
    }

    fn finish(&mut self, entries: u64, events: u64) -> Result<Option<SnapshotImage>> {
        let found = (self.entries.len() as u64, self.events.len() as u64);
        if found != (entries, events) {
            return Err(Error::invalid(format!(
                "snapshot has {} entries and {} events, expected {entries} and {events}",
                found.0, found.1
            )));
        }
        let Some(header) = self.header.take() else {
            return Ok(None);
        };
        let mut interner = EntryInterner::new(&self.entries);
        let events = std::mem::take(&mut self.events);
        let events = events.into_iter().map(|event| interner.event(event));
        let entries = std::mem::take(&mut self.entries);
        let revisions = (header.compacted, header.revision);
        Ok(Some(SnapshotImage {
            map: Map::restore(self.limits, revisions, entries, events),
            metadata: header.metadata,
        }))
    }
}

/// Deduplicates entries, so that the map and its history share one copy of each value.
struct EntryInterner(HashMap<Revision, Entry>);

impl EntryInterner {
    fn new(entries: &[Entry]) -> Self {
        let by_revision = entries.iter().map(|entry| (entry.modified, entry.clone()));
        Self(by_revision.collect())
    }

    fn entry(&mut self, entry: Entry) -> Entry {
        self.0.entry(entry.modified).or_insert(entry).clone()
    }

    fn event(&mut self, event: Event) -> Event {
        match event {
            Event::Put { entry, previous } => Event::Put {
                entry: self.entry(entry),
                previous: previous.map(|entry| self.entry(entry)),
            },
            Event::Removed { revision, previous } => Event::Removed {
                revision,
                previous: self.entry(previous),
            },
        }
    }
}

/// The SHA-256 of a map's entries, revision and history.
pub(crate) fn checksum(map: &Map) -> [u8; 32] {
    let mut sum = digest::Context::new(&digest::SHA256);
    let image = SnapshotImage {
        map: map.clone(),
        metadata: Bytes::new(),
    };
    Chunks::new(image).for_each(|chunk| sum.update(&chunk));
    let mut bytes = [0; 32];
    bytes.copy_from_slice(sum.finish().as_ref());
    bytes
}

/// Writes an image to the file `name`, durably, and removes all other snapshots.
pub(crate) fn write(
    disk: &dyn Disk,
    keys: &Keyring,
    name: &str,
    image: SnapshotImage,
) -> Result<()> {
    disk.remove(TEMP_FILE)?;
    let key = keys.current_key_id();
    let mut offset = 0;
    for (number, chunk) in Chunks::new(image).enumerate() {
        let frame = frame::seal(keys, key, name, number as u64, &chunk)?;
        disk.write(TEMP_FILE, offset, &frame)?;
        offset += frame.len() as u64;
        if (number + 1) % CHUNKS_PER_SYNC == 0 {
            disk.sync(TEMP_FILE)?;
        }
    }
    disk.sync(TEMP_FILE)?;
    disk.rename(TEMP_FILE, name)?;
    for other in snapshot_names(disk)?.iter().filter(|other| *other != name) {
        disk.remove(other)?;
    }
    Ok(())
}

/// The name of the newest snapshot.
pub(crate) fn newest(disk: &dyn Disk) -> Result<Option<String>> {
    Ok(snapshot_names(disk)?.pop())
}

fn snapshot_names(disk: &dyn Disk) -> Result<Vec<String>> {
    let mut snapshot_names = disk.list()?;
    snapshot_names.retain(|name| name.starts_with("snapshot-"));
    Ok(snapshot_names)
}

/// Reads the snapshot file `name`. If it is corrupt or truncated, fails with `Invalid` and the byte offset.
pub(crate) fn read(
    disk: &dyn Disk,
    keys: &Keyring,
    name: &str,
    limits: Limits,
) -> Result<SnapshotImage> {
    let mut assembler = Assembler::new(limits);
    let (mut offset, mut number) = (0_u64, 0);
    loop {
        let chunk = read_chunk(disk, keys, name, offset, number);
        let result = chunk.and_then(|(chunk, length)| Ok((assembler.push(&chunk)?, length)));
        let (image, length) = result.context(|| {
            let location = disk.location();
            format!("corrupt snapshot {location}/{name} at byte {offset}")
        })?;
        if let Some(image) = image {
            return Ok(image);
        }
        offset += length;
        number += 1;
    }
}

fn read_chunk(
    disk: &dyn Disk,
    keys: &Keyring,
    name: &str,
    offset: u64,
    number: u64,
) -> Result<(Vec<u8>, u64)> {
    let corrupt = || Error::invalid("invalid or truncated data");
    let header = disk.read(name, offset, HEADER_LEN)?;
    let header = FrameHead::parse(&header).ok_or_else(corrupt)?;
    let bytes = disk.read(name, offset, header.frame_len())?;
    if header.number != number || !frame::is_intact(header, &bytes) {
        return Err(corrupt());
    }
    let chunk = frame::open(keys, name, header, &bytes)?;
    Ok((chunk, header.frame_len() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Directory;
    use crate::model::{Change, Transaction};

    fn sample() -> SnapshotImage {
        let limits = Limits {
            events: 500,
            bytes: 64 << 20,
        };
        let mut map = Map::new(limits);
        for n in 0..900 {
            let key = Key::new(format!("key/{}", n % 300)).unwrap();
            let change = match n % 7 {
                6 => Change::Remove(key),
                _ => Change::Put(key, Bytes::from(vec![n as u8; n * 10])),
            };
            let _ = map.apply(&Transaction {
                preconditions: Vec::new(),
                changes: vec![change],
            });
        }
        SnapshotImage {
            map,
            metadata: Bytes::from_static(b"who"),
        }
    }

    fn limits() -> Limits {
        Limits {
            events: 500,
            bytes: 64 << 20,
        }
    }

    #[test]
    fn chunks_round_trip() {
        let image = sample();
        let chunks: Vec<_> = Chunks::new(image.clone()).collect();
        assert!(chunks.len() > 6, "{}", chunks.len());
        let mut assembler = Assembler::new(limits());
        let mut restored = None;
        for chunk in &chunks {
            assert!(restored.is_none());
            restored = assembler.push(chunk).unwrap();
        }
        let restored = restored.unwrap();
        assert_eq!(restored.metadata, "who");
        assert_eq!(checksum(&restored.map), checksum(&image.map));
        assert_eq!(
            restored.map.compacted_revision(),
            image.map.compacted_revision()
        );
        let middle = Revision(image.map.compacted_revision().0 + 100);
        let range = crate::Range::default();
        assert_eq!(
            restored.map.list(&range, Some(middle)).unwrap(),
            image.map.list(&range, Some(middle)).unwrap()
        );
        for missing in 0..chunks.len() {
            let mut assembler = Assembler::new(limits());
            let rest = chunks.iter().enumerate().filter(|(at, _)| *at != missing);
            let result: Result<Vec<_>> = rest.map(|(_, chunk)| assembler.push(chunk)).collect();
            let completed = result.is_ok_and(|result| result.iter().any(Option::is_some));
            let empty = Chunk::Entries(Vec::new());
            let was_empty = chunks[missing] == postcard::to_vec(&empty).unwrap();
            assert!(
                !completed || was_empty,
                "the snapshot was completed without chunk {missing}"
            );
        }
    }

    #[test]
    fn corrupt_or_truncated_file_is_rejected() {
        use std::os::unix::fs::PermissionsExt as _;
        let temp_dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(temp_dir.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        let disk = Directory::open(temp_dir.path()).unwrap();
        let keys = Keyring::ephemeral();
        let image = sample();
        write(&disk, &keys, "snapshot-1", image.clone()).unwrap();
        write(&disk, &keys, "snapshot-2", image.clone()).unwrap();
        assert_eq!(disk.list().unwrap(), ["snapshot-2"]);
        assert_eq!(newest(&disk).unwrap().unwrap(), "snapshot-2");
        let restored = read(&disk, &keys, "snapshot-2", limits()).unwrap();
        assert_eq!(checksum(&restored.map), checksum(&image.map));
        let path = temp_dir.path().join("snapshot-2");
        let original = std::fs::read(&path).unwrap();
        assert!(!original.windows(5).any(|window| window == b"key/1"));
        for at in (0..original.len()).step_by(original.len() / 40) {
            let mut bad = original.clone();
            bad[at] ^= 16;
            std::fs::write(&path, &bad).unwrap();
            assert!(
                read(&disk, &keys, "snapshot-2", limits()).is_err(),
                "corruption at byte {at} was not detected"
            );
            std::fs::write(&path, &original[..at]).unwrap();
            let error = read(&disk, &keys, "snapshot-2", limits()).unwrap_err();
            assert!(error.to_string().contains("/snapshot-2 at byte"), "{error}");
        }
    }
}
