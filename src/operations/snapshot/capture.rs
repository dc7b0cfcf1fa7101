//! Takes a snapshot in several scans. Only the last one needs the writers frozen.
//!
//! A write through `mmap` changes the ctime only if it hits a clean page. A capture therefore begins by
//! flushing the file system, after which every write does. A file whose ctime is older than that flush is
//! *settled*: it is unchanged for as long as its ctime is. All other files are compared by content in each scan.

use std::collections::HashMap;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use orc_archive::entry::{Entry, EntryKind};
use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use orc_base::{Error, Result, Time};
use rustix::fs::{FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use crate::blocks;
use crate::snapshot::{Inode, Snapshot, SnapshotEntry, Tree, ctime, spool_path};

/// ext4, XFS, Btrfs and F2FS, which update the ctime in `page_mkwrite`. tmpfs does not, and the timestamps of a
/// network file system come from another clock.
const RELIABLE_CTIME: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
/// More than the granularity of their timestamps.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(2);
/// After a first scan that took longer, a second one catches up before the freeze.
const SLOW_SCAN: Duration = Duration::from_secs(1);

type Xattrs = Vec<(Vec<u8>, Vec<u8>)>;

pub struct Capture {
    trees: Vec<(Tree, Vec<SnapshotEntry>)>,
    files: Files,
}

struct Files {
    spool: PathBuf,
    spool_inode: Inode,
    /// The bounds are ctimes.
    settled_before: i64,
    copy_after: i64,
    /// Whether the ctime is reliable, for each device that was flushed.
    devices: HashMap<u64, bool>,
    known: HashMap<Inode, KnownFile>,
    deadline: Option<Instant>,
}

#[derive(Clone)]
struct KnownFile {
    /// `None` unless it is settled.
    ctime: Option<i64>,
    xattrs: Xattrs,
    is_copied: bool,
}

impl Capture {
    /// Scans the trees while their writers run. Files that are not settled, or that changed within
    /// `copy_within`, are copied to the directory `spool`; with `None`, all files are.
    pub fn begin(trees: Vec<Tree>, spool: PathBuf, copy_within: Option<Duration>) -> Result<Self> {
        // The kernel's clock, because that sets the ctime.
        let (now, started) = (UNIX_EPOCH.elapsed().unwrap_or_default(), Instant::now());
        let ago = |age: Duration| now.saturating_sub(age).as_nanos() as i64;
        let stat = rustix::fs::stat(&spool)?;
        let mut capture = Self {
            trees: trees.into_iter().map(|tree| (tree, Vec::new())).collect(),
            files: Files {
                spool,
                spool_inode: (stat.st_dev, stat.st_ino),
                settled_before: ago(SETTLE_TIME),
                copy_after: copy_within.map_or(i64::MIN, ago),
                devices: HashMap::new(),
                known: HashMap::new(),
                deadline: None,
            },
        };
        capture.scan(None)?;
        if started.elapsed() > SLOW_SCAN {
            capture.scan(None)?;
        }
        Ok(capture)
    }

    /// Brings the snapshot up to date. `Timeout` after the deadline.
    pub fn scan(&mut self, deadline: Option<Instant>) -> Result<()> {
        self.files.deadline = deadline;
        for (tree, entries) in &mut self.trees {
            entries.clear();
            let root = tree
                .root
                .open_at(".", OFlags::RDONLY | OFlags::DIRECTORY, Mode::empty())?;
            let mut scanner = Scanner {
                files: &mut self.files,
                tree,
                entries,
            };
            scanner.add_directory(b".", root.as_fd(), &rustix::fs::fstat(&root)?)?;
            walk::walk(root.as_fd(), &mut scanner)?;
        }
        self.files.check_deadline()
    }

    pub fn finish(self) -> Snapshot {
        let copied = self
            .files
            .known
            .into_iter()
            .filter(|(_, file)| file.is_copied);
        Snapshot {
            trees: self.trees,
            spool: self.files.spool,
            copied: copied.map(|(inode, _)| inode).collect(),
        }
    }
}

impl Files {
    fn check_deadline(&self) -> Result<()> {
        if self
            .deadline
            .is_some_and(|deadline| Instant::now() >= deadline)
        {
            return Err(Error::timeout("the scan did not finish in time"));
        }
        Ok(())
    }

    fn flush_once(&mut self, directory: BorrowedFd<'_>, device: u64) -> Result<()> {
        if let std::collections::hash_map::Entry::Vacant(slot) = self.devices.entry(device)
            && *slot
                .insert(RELIABLE_CTIME.contains(&(rustix::fs::fstatfs(directory)?.f_type as u32)))
        {
            rustix::fs::syncfs(directory)?;
        }
        Ok(())
    }

    /// `None` if the file has just disappeared.
    fn capture(&mut self, found: &WalkEntry<'_>) -> Result<Option<(Stat, KnownFile)>> {
        if let Some(known) = self.known.get(&(found.stat.st_dev, found.stat.st_ino))
            && known.ctime == Some(ctime(found.stat))
        {
            return Ok(Some((*found.stat, known.clone())));
        }
        let Some((file, stat)) = metadata::open_file(found.parent, found.name)? else {
            return Ok(None);
        };
        let (inode, changed, size) = (
            (stat.st_dev, stat.st_ino),
            ctime(&stat),
            stat.st_size.cast_unsigned(),
        );
        let is_settled =
            changed < self.settled_before && self.devices.get(&stat.st_dev) == Some(&true);
        let known = KnownFile {
            ctime: is_settled.then_some(changed),
            xattrs: metadata::all_xattrs(file.as_fd())?,
            is_copied: !is_settled || changed > self.copy_after,
        };
        if known.is_copied {
            let copy = File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(spool_path(&self.spool, inode))?;
            blocks::mirror(&file, &copy, size, &|| self.check_deadline())?;
        }
        self.known.insert(inode, known.clone());
        Ok(Some((stat, known)))
    }
}

struct Scanner<'a> {
    files: &'a mut Files,
    tree: &'a Tree,
    entries: &'a mut Vec<SnapshotEntry>,
}

impl Scanner<'_> {
    fn add(
        &mut self,
        name: &[u8],
        kind: EntryKind,
        stat: &Stat,
        xattrs: Xattrs,
        ctime: Option<i64>,
    ) {
        let mtime = Time::from_secs(metadata::mtime(stat, None))
            .plus(Duration::new(0, stat.st_mtime_nsec as u32));
        self.entries.push(SnapshotEntry {
            is_hard_linked: stat.st_nlink > 1 && kind != EntryKind::Directory,
            entry: Entry {
                name: name.to_vec(),
                kind,
                mode: metadata::mode(stat),
                uid: stat.st_uid,
                gid: stat.st_gid,
                mtime,
                xattrs,
            },
            inode: (stat.st_dev, stat.st_ino),
            ctime,
        });
    }

    fn add_directory(&mut self, name: &[u8], directory: BorrowedFd<'_>, stat: &Stat) -> Result<()> {
        if (stat.st_dev, stat.st_ino) == self.files.spool_inode {
            return Err(Error::invalid(
                "cannot take a snapshot of a directory that contains the data root",
            ));
        }
        self.files.flush_once(directory, stat.st_dev)?;
        self.add(
            name,
            EntryKind::Directory,
            stat,
            metadata::all_xattrs(directory)?,
            None,
        );
        Ok(())
    }
}

impl Visitor for Scanner<'_> {
    fn visit(&mut self, found: &WalkEntry<'_>) -> Result<WalkAction> {
        self.files.check_deadline()?;
        let name = found.path.as_os_str().as_bytes();
        if self
            .tree
            .file
            .as_ref()
            .is_some_and(|file| file.as_bytes() != name)
        {
            return Ok(WalkAction::Skip);
        }
        if let Some(directory) = found.directory {
            self.add_directory(name, directory, found.stat)?;
            return Ok(WalkAction::Enter);
        }
        let kind = match found.kind() {
            FileType::RegularFile => {
                if let Some((stat, file)) = self.files.capture(found)? {
                    self.add(
                        name,
                        EntryKind::File(stat.st_size.cast_unsigned()),
                        &stat,
                        file.xattrs,
                        file.ctime,
                    );
                }
                return Ok(WalkAction::Skip);
            }
            FileType::Symlink => match rustix::fs::readlinkat(found.parent, found.name, Vec::new())
            {
                Err(Errno::NOENT | Errno::INVAL) => return Ok(WalkAction::Skip),
                target => EntryKind::Symlink(target?.into_bytes()),
            },
            FileType::Fifo => EntryKind::Fifo,
            FileType::CharacterDevice => EntryKind::Char(metadata::device(found.stat)),
            FileType::BlockDevice => EntryKind::Block(metadata::device(found.stat)),
            // A socket is useless without the process that created it.
            _ => return Ok(WalkAction::Skip),
        };
        self.add(name, kind, found.stat, Vec::new(), None);
        Ok(WalkAction::Skip)
    }
}
