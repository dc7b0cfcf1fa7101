//! Receives a directory with fsutil's protocol.
//!
//! The sender lists all entries, the receiver requests regular files by their position in that list,
//! and the contents of several files arrive interleaved. The sender is not trusted: entries are written
//! by the code that unpacks archives, which confines them to the destination, and every buffer is bounded.
//!
//! The sender opens a file by its name only when it is requested, and sends nothing if that fails, without an error.
//! So a file counts as arrived only if it has the listed size, and a second listing still shows it unchanged.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::TryStreamExt;
use orc_archive::entry::{Device, Entry, EntryKind};
use orc_archive::limits::Limits;
use orc_archive::linux::mirror::{Mirror, Update};
use orc_archive::linux::unpack::{ExtractOptions, Unpacker};
use orc_archive::pipe::blocking;
use orc_base::clock::{Clock, SystemClock};
use orc_base::error::excerpt;
use orc_base::{Error, Result, Time};
use orc_host::image::build_session::{Directory, TransferProgress};
use orc_host::stream::Stream;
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
/// Up to this many files are named in the request for the second listing. With more, it repeats the first.
const MAX_RELISTED_PATHS: usize = 100;
const QUEUED_PACKETS: usize = 32;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The packets from the sender, and the queue for those to it.
pub(crate) type Connection = (Stream<Bytes>, mpsc::Sender<Bytes>);

/// Writes the sender's files into the mirror at `destination`. They are not in its index yet.
pub(crate) async fn receive(
    connection: Connection,
    destination: Directory,
    progress: &TransferProgress<'_>,
) -> Result<Received> {
    exchange(connection, progress, |receiver| {
        receiver.update(destination)
    })
    .await
}

/// An update of a mirror whose files have been written.
pub(crate) struct Received {
    update: Update,
    /// The files that had their listed size, and that a later build could reuse.
    files: Vec<Entry>,
    /// Keeps other builds away until the index is written.
    _directory: Directory,
}

impl Received {
    /// Whether there are files that a later build could reuse.
    pub(crate) fn needs_confirmation(&self) -> bool {
        !self.files.is_empty()
    }

    /// Patterns for a second listing, if the files are few and their names need no escaping.
    pub(crate) fn paths(&self) -> Option<Vec<String>> {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-".contains(byte);
        let path = |entry: &Entry| {
            let name = Some(&entry.name).filter(|name| name.iter().all(is_plain))?;
            String::from_utf8(name.clone()).ok()
        };
        let files = Some(&self.files).filter(|files| files.len() <= MAX_RELISTED_PATHS)?;
        files.iter().map(path).collect()
    }

    /// Records the files that the listing on `connection` shows unchanged.
    pub(crate) async fn confirm(mut self, connection: Connection) -> Result<Self> {
        exchange(connection, &|_| (), move |receiver| {
            let listing = receiver.read_listing()?;
            let current: HashSet<u64> = listing.iter().map(|(_, entry)| version(entry)).collect();
            for entry in self
                .files
                .iter()
                .filter(|entry| current.contains(&version(entry)))
            {
                self.update.record(entry);
            }
            Ok(self)
        })
        .await
    }

    /// Writes the index. The next build requests all files again that were not confirmed.
    pub(crate) async fn finish(self) -> Result<()> {
        blocking(move || {
            let received = self;
            received.update.finish()
        })
        .await
    }
}

/// Runs `work` on a blocking thread, and then ends the transfer.
async fn exchange<T: Send + 'static>(
    (mut incoming, outgoing): Connection,
    progress: &TransferProgress<'_>,
    work: impl FnOnce(&mut Receiver) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (packets, queue) = mpsc::channel(QUEUED_PACKETS);
    let mut receiver = Receiver {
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
    let mut write = std::pin::pin!(blocking(move || {
        let output = work(&mut receiver)?;
        receiver.send(PACKET_FIN, 0).map(|()| output)
    }));
    let mut read = std::pin::pin!(read);
    tokio::select! {
        biased;
        result = &mut read => result.and(write.await),
        written = &mut write => {
            let output = written?;
            read.await.map(|()| output)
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
    fn update(&mut self, directory: Directory) -> Result<Received> {
        let (mirror, now) = (Mirror::open((*directory).as_ref())?, SystemClock.now());
        let (mut current, mut added, mut entries) =
            (HashSet::new(), BTreeMap::new(), self.read_listing()?);
        entries.retain(|(_, entry)| {
            // Only regular files have anything to transfer, so the others are always written again.
            let is_present = is_reusable(entry, now)
                && mirror.versions().get(&entry.name) == Some(&version(entry));
            if is_present {
                current.insert(version(entry));
            } else {
                added.insert(entry.name.clone(), version(entry));
            }
            !is_present
        });
        let update = mirror.update(|version| !current.contains(&version), added)?;
        let mismatched = self.write(&update, &entries)?;
        entries.retain(|(id, entry)| is_reusable(entry, now) && !mismatched.contains(id));
        let files = entries.into_iter().map(|(_, entry)| entry).collect();
        Ok(Received {
            update,
            files,
            _directory: directory,
        })
    }

    /// Returns the IDs of the files whose size was not the listed one.
    fn write(&mut self, update: &Update, entries: &[(u32, Entry)]) -> Result<HashSet<u32>> {
        let limits = Limits::default();
        let mut tree = Unpacker::for_files(update.root()?, ExtractOptions::default(), limits);
        // The listing has its own bound, and nothing is compressed.
        tree.set_compressed_bytes(u64::MAX);
        let files = entries.iter().filter_map(|(id, entry)| match entry.kind {
            EntryKind::File(size) => Some((*id, size)),
            _ => None,
        });
        let mut files = files.peekable();
        let (mut budget, mut mismatched) = (limits.file_bytes, HashSet::new());
        for (id, entry) in entries {
            while let Some((id, size)) = files.next_if(|(_, size)| self.has_room(*size)) {
                let file = Pending {
                    size,
                    ..Pending::default()
                };
                self.pending.insert(id, file);
                self.send(PACKET_REQ, id)?;
            }
            let budget_before = budget;
            tree.write_entry(entry, &mut |sink| {
                self.read_contents(*id, &mut |data| {
                    let left = budget.checked_sub(data.len() as u64);
                    budget = left.ok_or_else(|| {
                        Error::exhausted(format!("the files exceed {} bytes", limits.file_bytes))
                    })?;
                    sink(data)
                })
            })?;
            if matches!(entry.kind, EntryKind::File(size) if size != budget_before - budget) {
                mismatched.insert(*id);
            }
        }
        tree.finish().map(|_| mismatched)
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
fn is_reusable(entry: &Entry, now: Time) -> bool {
    matches!(entry.kind, EntryKind::File(_))
        && entry.mtime != Time::from_secs(entry.mtime.secs())
        && now.since(entry.mtime) >= RACY_WINDOW
}

fn version(entry: &Entry) -> u64 {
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
