//! Turns what a walk meets into entries of an archive.
//!
//! Keeps what `unpack` keeps: kinds, modes, owners, times in whole seconds, hard links, capabilities
//! of programs and the attributes of users. Sockets cannot be in an archive and are passed over. A
//! file that shrinks while it is read is an error: its size has been said.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FileType, Stat};

use orc_base::{Error, Result, Time};
use orc_linux::userns::IdMaps;

use crate::entry::EntryKind;
use crate::linux::look;
use crate::linux::walk::Met;
use crate::sparse::{Map, Piece};
use crate::writer::{Header, TarWriter};

const CHUNK_BYTES: usize = 256 << 10;

/// What was packed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Packed {
    /// Entries, whiteouts included.
    pub entries: u64,
    /// Bytes of the archive.
    pub bytes: u64,
    /// Bytes of all files, holes included.
    pub file_bytes: u64,
    /// Whether an entry describes the root directory.
    pub has_root: bool,
}

/// An archive to which files are added.
pub struct Entries<'o> {
    tape: TarWriter<'o>,
    clamp: Option<Time>,
    /// The first name of each file that has several.
    links: HashMap<(u64, u64), Vec<u8>>,
    buffer: Vec<u8>,
    packed: Packed,
    /// Who owns everything, whoever owns it here.
    owner: Option<(u32, u32)>,
    /// The user namespace whose IDs the archive gets.
    ids: Option<IdMaps>,
    /// Keeps all extended attributes, every hole, and nanoseconds.
    exact: bool,
    /// Pads a file that shrinks, for a copy that a later pass corrects.
    pads: bool,
}

impl<'o> Entries<'o> {
    /// No entry is newer than `clamp`.
    pub fn new(out: &'o mut dyn Write, clamp: Option<Time>) -> Self {
        Self {
            tape: TarWriter::new(out),
            clamp,
            links: HashMap::new(),
            buffer: vec![0; CHUNK_BYTES],
            packed: Packed::default(),
            owner: None,
            ids: None,
            exact: false,
            pads: false,
        }
    }

    /// Everything that is added belongs to this user and group.
    pub(super) fn owned_by(mut self, owner: (u32, u32)) -> Self {
        self.owner = Some(owner);
        self
    }

    pub(super) fn seen_from(mut self, ids: Option<IdMaps>) -> Self {
        self.ids = ids;
        self
    }

    /// Packs as a backup does. With `pads`, a file that shrinks is filled up with zeros.
    pub fn exact(mut self, pads: bool) -> Self {
        (self.exact, self.pads) = (true, pads);
        self
    }

    fn header(&self, name: Vec<u8>, kind: EntryKind, stat: &Stat) -> Header {
        let mut header = look::header(name, kind, stat, self.clamp);
        if self.exact {
            header.nanos = u32::try_from(stat.st_mtime_nsec).unwrap_or(0);
        }
        header
    }

    fn xattrs(&self, file: BorrowedFd<'_>) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        if self.exact {
            look::all_xattrs(file)
        } else {
            look::xattrs(file)
        }
    }

    /// Adds what was met under the name `path`.
    pub fn add(&mut self, met: &Met<'_>, path: &Path) -> Result<()> {
        let name = path.as_os_str().as_bytes().to_vec();
        if let Some(directory) = met.directory {
            return self.directory(directory, name, met.stat);
        }
        match met.kind() {
            FileType::RegularFile => self.regular(met, name),
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(met.parent, met.name, Vec::new())?;
                self.once(met.stat, name, EntryKind::Symlink(target.into_bytes()))
            }
            FileType::Fifo => self.once(met.stat, name, EntryKind::Fifo),
            FileType::CharacterDevice => {
                self.once(met.stat, name, EntryKind::Char(look::device(met.stat)))
            }
            FileType::BlockDevice => {
                self.once(met.stat, name, EntryKind::Block(look::device(met.stat)))
            }
            // Sockets, and a directory that was swapped for something else.
            _ => Ok(()),
        }
    }

    /// Adds the directory `name`; `.` is the root.
    pub fn directory(
        &mut self,
        directory: impl AsFd,
        mut name: Vec<u8>,
        stat: &Stat,
    ) -> Result<()> {
        self.packed.has_root |= name == b".";
        if !name.ends_with(b"/") {
            name.push(b'/');
        }
        let xattrs = self.xattrs(directory.as_fd())?;
        let header = self.header(name, EntryKind::Directory, stat);
        self.put(&Header { xattrs, ..header })
    }

    /// Adds an empty file that only its name means something of.
    pub fn mark(&mut self, name: Vec<u8>) -> Result<()> {
        self.synthetic(name, EntryKind::File(0), 0)
    }

    /// Adds a directory that is not on the disk.
    pub(super) fn empty_directory(&mut self, name: Vec<u8>) -> Result<()> {
        self.synthetic(name, EntryKind::Directory, 0o755)
    }

    fn synthetic(&mut self, name: Vec<u8>, kind: EntryKind, mode: u32) -> Result<()> {
        self.put(&Header::synthetic(name, kind, mode))
    }

    /// Ends the archive.
    pub fn finish(mut self) -> Result<Packed> {
        self.packed.bytes = self.tape.finish()?;
        Ok(self.packed)
    }

    fn put(&mut self, header: &Header) -> Result<()> {
        self.packed.entries += 1;
        let mapped = self
            .ids
            .as_ref()
            .map(|ids| ids.inside((header.uid, header.gid)));
        let Some((uid, gid)) = self.owner.or(mapped) else {
            return self.tape.header(header);
        };
        let header = header.clone();
        self.tape.header(&Header { uid, gid, ..header })
    }

    /// Adds something without data, or one more name of it.
    fn once(&mut self, stat: &Stat, name: Vec<u8>, kind: EntryKind) -> Result<()> {
        let kind = match self.first_name(stat, &name) {
            Some(first) => EntryKind::HardLink(first),
            None => kind,
        };
        let header = self.header(name, kind, stat);
        self.put(&header)
    }

    fn regular(&mut self, met: &Met<'_>, name: Vec<u8>) -> Result<()> {
        let Some((file, stat)) = look::open_file(met.parent, met.name)? else {
            return Ok(());
        };
        if let Some(first) = self.first_name(&stat, &name) {
            let header = self.header(name, EntryKind::HardLink(first), &stat);
            return self.put(&header);
        }
        let xattrs = self.xattrs(file.as_fd())?;
        let size = u64::try_from(stat.st_size).unwrap_or(0);
        self.packed.file_bytes = self.packed.file_bytes.saturating_add(size);
        // Files in /proc and the like have bytes that their size does not tell; blocks do.
        let has_holes = u64::try_from(stat.st_blocks).unwrap_or(0) * 512 < size;
        let mut map = match has_holes || self.exact {
            true => look::map(&file, size)?,
            false => whole(size),
        };
        let sparse = if self.exact {
            look::coalesce(&mut map);
            map != whole(size)
        } else {
            has_holes && look::is_worth_a_map(&map)
        };
        let kind = match sparse {
            true => EntryKind::Sparse(map.clone()),
            false => EntryKind::File(size),
        };
        let header = self.header(name, kind, &stat);
        self.put(&Header { xattrs, ..header })?;
        self.contents(&file, &map, sparse)
    }

    /// The pieces of a file; what is between them as zeros unless the header has told.
    fn contents(&mut self, file: &File, map: &Map, sparse: bool) -> Result<()> {
        let mut at = 0;
        for piece in &map.pieces {
            if !sparse {
                self.zeros(piece.offset - at)?;
            }
            self.piece(file, piece)?;
            at = piece.offset + piece.length;
        }
        match sparse {
            true => Ok(()),
            false => self.zeros(map.size - at),
        }
    }

    fn piece(&mut self, file: &File, piece: &Piece) -> Result<()> {
        let (mut at, mut left) = (piece.offset, piece.length);
        while left > 0 {
            let room = self
                .buffer
                .len()
                .min(usize::try_from(left).unwrap_or(usize::MAX));
            let count = match file.read_at(&mut self.buffer[..room], at) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            if count == 0 && self.pads {
                return self.zeros(left);
            }
            if count == 0 {
                return Err(Error::conflict("file shrank while being read"));
            }
            self.tape.data(&self.buffer[..count])?;
            at += count as u64;
            left -= count as u64;
        }
        Ok(())
    }

    fn zeros(&mut self, mut left: u64) -> Result<()> {
        static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
        while left > 0 {
            let count = ZEROS.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            self.tape.data(&ZEROS[..count])?;
            left -= count as u64;
        }
        Ok(())
    }

    /// The name under which this file is in the archive already. Remembers the first one.
    pub fn first_name(&mut self, stat: &Stat, name: &[u8]) -> Option<Vec<u8>> {
        if stat.st_nlink < 2 {
            return None;
        }
        let inode = (stat.st_dev, stat.st_ino);
        if let Some(first) = self.links.get(&inode) {
            return Some(first.clone());
        }
        self.links.insert(inode, name.to_vec());
        None
    }
}

fn whole(size: u64) -> Map {
    let piece = Piece {
        offset: 0,
        length: size,
    };
    let pieces = if size > 0 { vec![piece] } else { Vec::new() };
    Map { size, pieces }
}
