//! Receives a directory with fsutil's protocol.
//!
//! The sender lists all entries, the receiver requests regular files by their position in that list,
//! and the contents of several files arrive interleaved. The sender is not trusted: entries are written
//! by the code that unpacks archives, which confines them to the destination, and every buffer is bounded.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::TryStreamExt;
use orc_archive::entry::{Device, Entry, EntryKind};
use orc_archive::limits::Limits;
use orc_archive::linux::mirror::Mirror;
use orc_archive::linux::unpack::{ExtractOptions, Unpacker};
use orc_archive::pipe::blocking;
use orc_base::clock::{Clock, SystemClock};
use orc_base::error::excerpt;
use orc_base::{Error, Result, Time};
use orc_host::image::build_session::{Directory, TransferProgress};
use orc_host::stream::Stream;
use orc_linux::root::Root;
use rustix::fs::FileType;
use tokio::sync::mpsc;

use crate::file_mode;
use crate::proto::session::{
    PACKET_DATA, PACKET_ERR, PACKET_FIN, PACKET_REQ, PACKET_STAT, Packet, Stat,
};
use orc_grpc::{decode, encode};

/// Memory limit for the list of entries; enough for about two million.
const MAX_LISTING_BYTES: usize = 512 << 20;
/// How many files are requested at a time. Go's sender stops reading requests when 128 are queued.
pub(crate) const WINDOW_FILES: usize = 64;
/// Maximum total size of the requested files. A single file may exceed it.
const WINDOW_BYTES: u64 = 4 << 20;
/// Maximum data buffered for files that are not being written yet. Files can grow after they are listed.
const MAX_BUFFERED_BYTES: usize = 32 << 20;
const RACY_WINDOW: Duration = Duration::from_secs(2);
const QUEUED_PACKETS: usize = 32;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Updates the mirror at `destination` from `incoming`. Requests to the sender go to `outgoing`.
pub(crate) async fn receive(
    mut incoming: Stream<Bytes>,
    outgoing: mpsc::Sender<Bytes>,
    destination: Directory,
    progress: &TransferProgress<'_>,
) -> Result<()> {
    let (packets, queue) = mpsc::channel(QUEUED_PACKETS);
    let receiver = Receiver {
        queue,
        outgoing,
        pending: BTreeMap::new(),
        buffered: 0,
    };
    let read = async move {
        let (mut total, mut reported) = (0, Instant::now());
        while let Some(message) = incoming.try_next().await? {
            total += message.len() as u64;
            if reported.elapsed() > PROGRESS_INTERVAL {
                reported = Instant::now();
                progress(total);
            }
            let packet: Packet = decode(message)?;
            // A closed channel means that the writer has failed or finished.
            if packet.kind == PACKET_FIN || packets.send(packet).await.is_err() {
                break;
            }
        }
        progress(total);
        Ok::<_, Error>(())
    };
    let mut write = std::pin::pin!(blocking(move || receiver.update((*destination).as_ref())));
    let mut read = std::pin::pin!(read);
    tokio::select! {
        biased;
        result = &mut read => result.and(write.await),
        written = &mut write => {
            written?;
            read.await
        }
    }
}

/// The blocking half of a transfer. It stops when the other half is dropped.
struct Receiver {
    queue: mpsc::Receiver<Packet>,
    outgoing: mpsc::Sender<Bytes>,
    /// The requested files that are not written yet, by ID.
    pending: BTreeMap<u32, Pending>,
    buffered: usize,
}

#[derive(Default)]
struct Pending {
    size: u64,
    data: Vec<u8>,
    complete: bool,
}

impl Receiver {
    fn update(mut self, directory: &Path) -> Result<()> {
        let (mirror, now) = (Mirror::open(directory)?, SystemClock.now());
        let (mut current, mut added, mut entries) =
            (HashSet::new(), BTreeMap::new(), self.read_listing()?);
        entries.retain(|(_, entry)| {
            let version = version(entry, now);
            current.insert(version);
            // Only regular files have anything to transfer.
            let is_present = matches!(entry.kind, EntryKind::File(_))
                && mirror.versions().get(&entry.name) == Some(&version);
            if !is_present {
                added.insert(entry.name.clone(), version);
            }
            !is_present
        });
        mirror.update(
            |version| !current.contains(&version),
            added,
            |root| self.write(root, &entries),
        )?;
        self.send(PACKET_FIN, 0)
    }

    fn write(&mut self, root: Root, entries: &[(u32, Entry)]) -> Result<()> {
        let limits = Limits::default();
        let mut tree = Unpacker::for_files(root, ExtractOptions::default(), limits);
        // The listing has its own bound, and nothing is compressed.
        tree.set_compressed_bytes(u64::MAX);
        let files = entries.iter().filter_map(|(id, entry)| match entry.kind {
            EntryKind::File(size) => Some((*id, size)),
            _ => None,
        });
        let mut files = files.peekable();
        let mut budget = limits.file_bytes;
        for (id, entry) in entries {
            while let Some((id, size)) = files.next_if(|(_, size)| self.has_room(*size)) {
                let file = Pending {
                    size,
                    ..Pending::default()
                };
                self.pending.insert(id, file);
                self.send(PACKET_REQ, id)?;
            }
            tree.write_entry(entry, &mut |sink| {
                self.read_contents(*id, &mut |data| {
                    let left = budget.checked_sub(data.len() as u64);
                    budget = left.ok_or_else(|| {
                        Error::exhausted(format!("the files exceed {} bytes", limits.file_bytes))
                    })?;
                    sink(data)
                })
            })?;
        }
        tree.finish().map(drop)
    }

    fn has_room(&self, size: u64) -> bool {
        let sizes = self.pending.values().map(|file| file.size);
        self.pending.is_empty()
            || (self.pending.len() < WINDOW_FILES
                && sizes.fold(size, u64::saturating_add) <= WINDOW_BYTES)
    }

    /// Reads all entries, with their IDs.
    fn read_listing(&mut self) -> Result<Vec<(u32, Entry)>> {
        let (mut entries, mut bytes, mut id) = (Vec::new(), 0, 0);
        loop {
            let packet = self.next_packet(PACKET_STAT)?;
            let Some(stat) = packet.stat else {
                return Ok(entries);
            };
            bytes += prost::Message::encoded_len(&stat) + size_of::<Entry>();
            bytes += stat.xattrs.len() * size_of::<(Vec<u8>, Vec<u8>)>();
            if bytes > MAX_LISTING_BYTES {
                return Err(Error::exhausted(format!(
                    "the list of files exceeds {MAX_LISTING_BYTES} bytes: exclude some with .dockerignore"
                )));
            }
            entries.extend(entry(stat).map(|entry| (id, entry)));
            id += 1;
        }
    }

    /// Passes the contents of a requested file to `sink`, and buffers interleaved data of other files.
    fn read_contents(&mut self, id: u32, sink: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut file = self.pending.remove(&id).unwrap_or_default();
        self.buffered -= file.data.len();
        if !file.data.is_empty() {
            sink(&file.data)?;
        }
        while !file.complete {
            let Packet {
                id: file_id, data, ..
            } = self.next_packet(PACKET_DATA)?;
            if file_id == id {
                file.complete = data.is_empty();
                if !file.complete {
                    sink(&data)?;
                }
                continue;
            }
            let other = self
                .pending
                .get_mut(&file_id)
                .filter(|other| !other.complete);
            let other = other.ok_or_else(|| {
                Error::invalid(format!(
                    "received data for file {file_id}, which was not requested"
                ))
            })?;
            self.buffered += data.len();
            if self.buffered > MAX_BUFFERED_BYTES {
                return Err(Error::conflict("files grew during the transfer"));
            }
            other.complete = data.is_empty();
            other.data.extend_from_slice(&data);
        }
        Ok(())
    }

    fn next_packet(&mut self, expected: i32) -> Result<Packet> {
        let packet = self.queue.blocking_recv().ok_or_else(interrupted)?;
        match packet.kind {
            kind if kind == expected => Ok(packet),
            PACKET_ERR => Err(Error::unavailable(String::from_utf8_lossy(&packet.data))),
            kind => Err(Error::invalid(format!(
                "unexpected packet of type {kind}: {}",
                excerpt(&String::from_utf8_lossy(&packet.data))
            ))),
        }
    }

    fn send(&self, kind: i32, id: u32) -> Result<()> {
        let packet = Packet {
            kind,
            id,
            ..Packet::default()
        };
        let sent = self.outgoing.blocking_send(encode(&packet));
        sent.map_err(|_| interrupted())
    }
}

/// The protocol has neither ctime nor inode, so a change must show in the size or the modification time. Whole
/// seconds, as from an archive, and very recent times are too weak for that, so such a file is never current.
fn version(entry: &Entry, now: Time) -> u64 {
    let Entry {
        name,
        kind,
        mode,
        uid: _,
        gid: _,
        mtime,
        xattrs,
    } = entry;
    let mut hasher = DefaultHasher::new();
    let size = if let EntryKind::File(size) = kind {
        Some(size)
    } else {
        None
    };
    (name, size, mode, mtime.nanos(), xattrs).hash(&mut hasher);
    if *mtime == Time::from_secs(mtime.secs()) || now.since(*mtime) < RACY_WINDOW {
        now.nanos().hash(&mut hasher);
    }
    hasher.finish()
}

fn interrupted() -> Error {
    Error::unavailable("the transfer ended before it was complete")
}

/// All files of a context are owned by root.
fn entry(stat: Stat) -> Option<Entry> {
    let (kind, mode) = file_mode::from_go(stat.mode)?;
    let device = Device {
        major: stat.devmajor as u32,
        minor: stat.devminor as u32,
    };
    let kind = match kind {
        FileType::Directory => EntryKind::Directory,
        FileType::Symlink => EntryKind::Symlink(stat.linkname),
        _ if !stat.linkname.is_empty() => EntryKind::HardLink(stat.linkname),
        FileType::Fifo => EntryKind::Fifo,
        FileType::CharacterDevice => EntryKind::Char(device),
        FileType::BlockDevice => EntryKind::Block(device),
        _ => EntryKind::File(stat.size.try_into().unwrap_or(0)),
    };
    let xattrs = stat.xattrs.into_iter();
    Some(Entry {
        name: stat.path,
        kind,
        mode,
        uid: 0,
        gid: 0,
        mtime: Time::from_nanos(stat.mod_time),
        xattrs: xattrs.map(|(key, value)| (key.into(), value)).collect(),
    })
}
