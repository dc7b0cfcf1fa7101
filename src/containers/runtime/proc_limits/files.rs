//! A flat, read-only FUSE file system of the files that a [`View`] renders.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    OpenFlags, ReplyAttr, ReplyData, ReplyEntry, ReplyOpen, Request,
};
use parking_lot::Mutex;

use crate::proc_limits::view::{FILES, View};

/// Attributes never change.
const TTL: Duration = Duration::from_hours(24);
const FIRST_FILE_INODE: u64 = 2;
/// The container controls how many files are open, so only the latest handles keep a snapshot.
const MAX_SNAPSHOTS: usize = 64;

pub(super) struct ProcFs {
    view: Arc<View>,
    next_handle: AtomicU64,
    /// File contents by handle. As in procfs, a file that is read in pieces is consistent.
    snapshots: Mutex<BTreeMap<u64, String>>,
}

impl ProcFs {
    pub(super) fn new(view: Arc<View>) -> Self {
        Self {
            view,
            next_handle: AtomicU64::new(0),
            snapshots: Mutex::default(),
        }
    }
}

fn attributes(ino: INodeNo) -> FileAttr {
    let (kind, perm) = if ino == INodeNo::ROOT {
        (FileType::Directory, 0o555)
    } else {
        (FileType::RegularFile, 0o444)
    };
    FileAttr {
        ino,
        size: 0,
        blocks: 0,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind,
        perm,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 4096,
    }
}

impl Filesystem for ProcFs {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match (FIRST_FILE_INODE..)
            .zip(FILES)
            .find(|(_, path)| Path::new(path).ends_with(name))
        {
            Some((ino, _)) => reply.entry(&TTL, &attributes(INodeNo(ino)), Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&TTL, &attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let handle = self.next_handle.fetch_add(1, Ordering::Relaxed);
        reply.opened(FileHandle(handle), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut snapshots = self.snapshots.lock();
        if offset == 0 || !snapshots.contains_key(&handle.0) {
            let path = FILES.get(ino.0.wrapping_sub(FIRST_FILE_INODE) as usize);
            let Some(Ok(text)) = path.map(|path| self.view.render(path)) else {
                return reply.error(Errno::EIO);
            };
            if snapshots.len() == MAX_SNAPSHOTS {
                snapshots.pop_first();
            }
            snapshots.insert(handle.0, text);
        }
        let rest = snapshots[&handle.0]
            .as_bytes()
            .get(offset as usize..)
            .unwrap_or_default();
        reply.data(&rest[..rest.len().min(size as usize)]);
    }
}
