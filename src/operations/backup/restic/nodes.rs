//! Converts between snapshot entries and the nodes of restic's trees.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use orc_archive::entry::{Device, Entry, EntryKind};
use orc_base::{Error, Result, Time};
use orc_snapshot::SnapshotEntry;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use serde_json::json;

/// setuid, setgid and sticky in a Unix mode and in Go's `fs.FileMode`, which restic stores.
const MODE_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_FIFO: u32 = 1 << 25;
const GO_CHARACTER: u32 = 1 << 21;

pub(super) fn timestamp(time: Time) -> Timestamp {
    Timestamp::from_nanosecond(time.nanos().into()).unwrap_or_default()
}

pub(super) fn from_timestamp(time: Timestamp) -> Time {
    Time::from_nanos(time.as_nanosecond().try_into().unwrap_or_default())
}

/// A file without a reliable ctime gets the backup's time instead, so that the next backup reads it again.
pub(super) fn to_node(found: SnapshotEntry, name: &OsStr, backup_time: Time) -> Result<Node> {
    let size = found.size();
    let SnapshotEntry {
        entry:
            Entry {
                name: _,
                kind,
                mode,
                uid,
                gid,
                mtime,
                xattrs,
            },
        inode,
        is_hard_linked,
        ctime,
    } = found;
    let number = |device: Device| rustix::fs::makedev(device.major, device.minor);
    let (kind, type_bits) = match kind {
        EntryKind::File(_) => (NodeType::File, 0),
        EntryKind::Directory => (NodeType::Dir, GO_DIRECTORY),
        EntryKind::Symlink(target) => (
            NodeType::from_link(Path::new(OsStr::from_bytes(&target))),
            GO_SYMLINK,
        ),
        EntryKind::Char(device) => (
            NodeType::Chardev {
                device: number(device),
            },
            GO_DEVICE | GO_CHARACTER,
        ),
        EntryKind::Block(device) => (
            NodeType::Dev {
                device: number(device),
            },
            GO_DEVICE,
        ),
        EntryKind::Fifo => (NodeType::Fifo, GO_FIFO),
        EntryKind::Sparse(_) | EntryKind::HardLink(_) => {
            return Err(Error::invalid("invalid snapshot entry"));
        }
    };
    let special: u32 = MODE_BITS
        .iter()
        .filter(|(unix, _)| mode & unix != 0)
        .map(|(_, go)| go)
        .sum();
    let ctime = if kind == NodeType::File {
        ctime.map_or(backup_time, Time::from_nanos)
    } else {
        mtime
    };
    let mut meta = Metadata {
        mode: Some(type_bits | special | mode & 0o777),
        mtime: Some(timestamp(mtime)),
        atime: Some(timestamp(mtime)),
        ctime: Some(timestamp(ctime)),
        uid: Some(uid),
        gid: Some(gid),
        inode: inode.1,
        device_id: if is_hard_linked { inode.0 } else { 0 },
        links: 1 + u64::from(is_hard_linked),
        size,
        ..Metadata::default()
    };
    for (index, (name, value)) in xattrs.into_iter().enumerate() {
        // `rustic_core` does not export the type.
        meta.extended_attributes.push(serde_json::from_value(
            json!({ "name": String::from_utf8_lossy(&name), "value": null }),
        )?);
        meta.extended_attributes[index].value = Some(value);
    }
    Ok(Node::new_node(name, kind, meta))
}

/// `None` for a socket.
pub(super) fn from_node(node: &Node, path: &Path) -> Option<SnapshotEntry> {
    let split = |device: u64| Device {
        major: rustix::fs::major(device),
        minor: rustix::fs::minor(device),
    };
    let (meta, mode) = (&node.meta, node.meta.mode.unwrap_or(0o600));
    let special: u32 = MODE_BITS
        .iter()
        .filter(|(_, go)| mode & go != 0)
        .map(|(unix, _)| unix)
        .sum();
    let xattrs = meta.extended_attributes.iter().map(|xattr| {
        (
            xattr.name.clone().into_bytes(),
            xattr.value.clone().unwrap_or_default(),
        )
    });
    let entry = Entry {
        name: path.as_os_str().as_bytes().to_vec(),
        kind: match node.node_type {
            NodeType::File => EntryKind::File(meta.size),
            NodeType::Dir => EntryKind::Directory,
            NodeType::Symlink { .. } => {
                EntryKind::Symlink(node.node_type.to_link().as_os_str().as_bytes().to_vec())
            }
            NodeType::Chardev { device } => EntryKind::Char(split(device)),
            NodeType::Dev { device } => EntryKind::Block(split(device)),
            NodeType::Fifo => EntryKind::Fifo,
            NodeType::Socket => return None,
        },
        mode: special | mode & 0o777,
        uid: meta.uid.unwrap_or(0),
        gid: meta.gid.unwrap_or(0),
        mtime: from_timestamp(meta.mtime.unwrap_or_default()),
        xattrs: xattrs.collect(),
    };
    Some(SnapshotEntry {
        entry,
        inode: (meta.device_id, meta.inode),
        is_hard_linked: meta.links > 1 && !node.is_dir(),
        ctime: None,
    })
}
