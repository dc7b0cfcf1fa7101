//! Sends directories with fsutil's protocol, which `receive` describes.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use orc_archive::pipe::blocking;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

use crate::file_mode;
use crate::proto::session::{PACKET_DATA, PACKET_ERR, PACKET_FIN, PACKET_REQ, Packet, Stat};
use orc_grpc::{decode, encode, receiver_stream};

const CHUNK_BYTES: usize = 256 << 10;
const QUEUED_PACKETS: usize = 8;

/// Takes the outgoing packets and returns the incoming ones.
pub(crate) type Transport = Box<dyn FnOnce(BoxStream<'static, Bytes>) -> Stream<Bytes> + Send>;

/// Sends the tree under `root`, placed in the directory `prefix` unless that is empty.
pub(crate) async fn send(root: OwnedFd, prefix: PathBuf, call: Transport) -> Result<()> {
    let listing = Arc::new(blocking(move || Listing::scan(root, prefix)).await?);
    let (outgoing, queue) = mpsc::channel(QUEUED_PACKETS);
    let listed = listing.clone();
    // A packet without an entry ends the list.
    let stats = stream::iter(0..=listing.stats.len()).map(move |id| {
        encode(&Packet {
            stat: listed.stats.get(id).cloned(),
            ..Packet::default()
        })
    });
    let mut incoming = call(stats.chain(receiver_stream(queue)).boxed());
    while let Some(message) = incoming.try_next().await? {
        let request: Packet = decode(message)?;
        match request.kind {
            PACKET_REQ => listing.send_file(request.id, &outgoing).await?,
            PACKET_FIN => {
                // The receiver may already have disconnected.
                let _ = outgoing.send(encode(&request)).await;
                drop(outgoing);
                return incoming.try_next().await.map(drop);
            }
            PACKET_ERR => return Err(Error::unavailable(String::from_utf8_lossy(&request.data))),
            kind => return Err(Error::invalid(format!("unexpected packet of type {kind}"))),
        }
    }
    Err(Error::unavailable("the client ended the transfer early"))
}

/// The entries of a tree, in the order that the protocol requires: parents first, then by name.
struct Listing {
    root: Root,
    prefix: PathBuf,
    stats: Vec<Stat>,
}

struct Collector<'a> {
    prefix: &'a Path,
    stats: Vec<Stat>,
    /// The first path of each file with several links, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
}

impl Listing {
    fn scan(root: OwnedFd, prefix: PathBuf) -> Result<Self> {
        let mut collector = Collector {
            prefix: &prefix,
            stats: Vec::new(),
            links: HashMap::new(),
        };
        if !prefix.as_os_str().is_empty() {
            let top = to_proto_stat(&prefix, &rustix::fs::fstat(&root)?);
            collector.stats.extend(top);
        }
        walk::walk(root.as_fd(), &mut collector)?;
        let stats = collector.stats;
        Ok(Self {
            root: Root::from_fd(root),
            prefix,
            stats,
        })
    }

    async fn send_file(&self, id: u32, outgoing: &mpsc::Sender<Bytes>) -> Result<()> {
        let is_file = |stat: &&Stat| {
            matches!(
                file_mode::from_go(stat.mode),
                Some((FileType::RegularFile, _))
            )
        };
        let stat = self.stats.get(id as usize).filter(is_file);
        let stat = stat.ok_or_else(|| Error::invalid(format!("request for unknown file {id}")))?;
        let path = Path::new(OsStr::from_bytes(&stat.path));
        let path = path.strip_prefix(&self.prefix).unwrap_or(path);
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW;
        let file = std::fs::File::from(self.root.open_at(path, flags, Mode::empty())?);
        let mut file = tokio::fs::File::from_std(file);
        let capacity = usize::try_from(stat.size)
            .unwrap_or(0)
            .clamp(1, CHUNK_BYTES);
        loop {
            let mut data = BytesMut::with_capacity(capacity);
            let count = file.read_buf(&mut data).await?;
            let packet = Packet {
                kind: PACKET_DATA,
                stat: None,
                id,
                data: data.freeze(),
            };
            // If the receiver has disconnected, the incoming stream carries the reason.
            if outgoing.send(encode(&packet)).await.is_err() || count == 0 {
                return Ok(());
            }
        }
    }
}

impl Visitor for Collector<'_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        let Some(mut stat) = to_proto_stat(&self.prefix.join(entry.path), entry.stat) else {
            return Ok(WalkAction::Skip);
        };
        match entry.kind() {
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(entry.parent, entry.name, Vec::new())?;
                stat.linkname = target.into_bytes();
            }
            FileType::RegularFile if entry.stat.st_nlink > 1 => {
                let first = self.links.entry((entry.stat.st_dev, entry.stat.st_ino));
                let first = first.or_insert_with(|| stat.path.clone());
                if *first != stat.path {
                    stat.linkname.clone_from(first);
                }
            }
            _ => {}
        }
        let xattrs = match (entry.directory, entry.kind()) {
            (Some(directory), _) => metadata::xattrs(directory)?,
            (None, FileType::RegularFile) => match metadata::open_file(entry.parent, entry.name)? {
                Some((file, _)) => metadata::xattrs(file.as_fd())?,
                None => Vec::new(),
            },
            (None, _) => Vec::new(),
        };
        let named = |(name, value)| Some((String::from_utf8(name).ok()?, value));
        stat.xattrs = xattrs.into_iter().filter_map(named).collect();
        self.stats.push(stat);
        Ok(WalkAction::Enter)
    }
}

/// Converts file metadata, leaving the link target empty. Returns `None` for a socket.
pub(crate) fn to_proto_stat(path: &Path, stat: &rustix::fs::Stat) -> Option<Stat> {
    let nanos = i64::try_from(stat.st_mtime_nsec).unwrap_or(0);
    Some(Stat {
        path: path.as_os_str().as_bytes().to_vec(),
        mode: file_mode::to_go(stat.st_mode)?,
        uid: stat.st_uid,
        gid: stat.st_gid,
        size: stat.st_size,
        mod_time: orc_base::Time::from_secs(stat.st_mtime)
            .nanos()
            .saturating_add(nanos),
        devmajor: rustix::fs::major(stat.st_rdev).into(),
        devminor: rustix::fs::minor(stat.st_rdev).into(),
        ..Stat::default()
    })
}
