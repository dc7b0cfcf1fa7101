//! Sends the blocks of a snapshot that a copy lacks.
//!
//! The receiver builds a new tree and never writes to the old one, with which it shares the unchanged files.
//! Blocks are at fixed offsets, which suits databases and logs; an insertion resends the rest of its file.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use orc_archive::entry::{Entry, EntryKind};
use orc_archive::limits::Limits;
use orc_archive::linux::path::quoted;
use orc_archive::linux::unpack::{ExtractOptions, Unpacker};
use orc_base::{Context, Error, Kind, Result, fs};
use orc_linux::root::Root;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::blocks::{self, BLOCK};
use crate::frames;
use crate::snapshot::{HardLinks, Snapshot, open_in};

/// The first half of a SHA-256 digest.
type Checksum = [u8; 16];
/// The inode number and the ctime of a settled file at the source.
type Version = Option<(u64, i64)>;

/// The regular files of a copy, by path.
pub type Signature = BTreeMap<Vec<u8>, FileSignature>;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileSignature {
    version: Version,
    size: u64,
    /// By offset. Blocks of zeros are left out.
    blocks: BTreeMap<u64, Checksum>,
}

impl FileSignature {
    /// Whether the content and the attributes are certain to be equal.
    pub fn is_same_version(&self, other: &Self) -> bool {
        self.version.is_some() && self.version == other.version
    }
}

#[derive(Serialize, Deserialize)]
enum Message {
    /// Anything but a regular file.
    Entry(Entry),
    Unchanged(Vec<u8>),
    /// Followed by `Block` and `Hole` messages, and `End`.
    File(Entry, Version),
    /// Followed by the data.
    Block(u64, Checksum),
    Hole(u64),
    End,
    /// A response that has begun has no other way to carry the sender's error.
    Failed {
        is_expired: bool,
        text: String,
    },
}

fn checksum(block: &[u8]) -> Checksum {
    let mut checksum = Checksum::default();
    checksum.copy_from_slice(&Sha256::digest(block)[..16]);
    checksum
}

/// Writes the delta between a copy and one tree of a snapshot.
pub fn send(snapshot: &Snapshot, tree: usize, copy: Signature, out: &mut dyn Write) -> Result<()> {
    let last = match send_entries(snapshot, tree, copy, out) {
        Ok(()) => Message::End,
        Err(error) => Message::Failed {
            is_expired: error.kind() == Kind::Expired,
            text: error.to_string(),
        },
    };
    frames::write(out, &last)?;
    Ok(out.flush()?)
}

fn send_entries(
    snapshot: &Snapshot,
    tree: usize,
    mut copy: Signature,
    out: &mut dyn Write,
) -> Result<()> {
    let mut links = HardLinks::default();
    for found in snapshot.entries(tree)? {
        let entry = links.resolve(found);
        let (old, version) = (
            copy.remove(&entry.name).unwrap_or_default(),
            found.ctime.map(|ctime| (found.inode.1, ctime)),
        );
        match entry.kind {
            EntryKind::File(size)
                if version.is_some() && (version, size) == (old.version, old.size) =>
            {
                frames::write(out, &Message::Unchanged(entry.name))?;
            }
            EntryKind::File(size) => {
                frames::write(out, &Message::File(entry, version))?;
                snapshot.with_file(tree, found, |file| send_blocks(file, size, old, out))?;
                frames::write(out, &Message::End)?;
            }
            _ => frames::write(out, &Message::Entry(entry))?,
        }
    }
    Ok(())
}

/// Skips blocks of zeros.
fn for_each_block(
    file: &File,
    size: u64,
    mut visit: impl FnMut(u64, &[u8]) -> Result<()>,
) -> Result<()> {
    let mut buffer = vec![0; size.min(BLOCK) as usize];
    for offset in blocks::data_offsets(file, size)? {
        let block = &mut buffer[..(size - offset).min(BLOCK) as usize];
        blocks::read_padded(file, block, offset)?;
        if !blocks::is_zero(block) {
            visit(offset, block)?;
        }
    }
    Ok(())
}

fn send_blocks(file: &File, size: u64, mut old: FileSignature, out: &mut dyn Write) -> Result<()> {
    for_each_block(file, size, |offset, block| {
        let checksum = checksum(block);
        if old.blocks.remove(&offset) != Some(checksum) {
            frames::write(out, &Message::Block(offset, checksum))?;
            out.write_all(block)?;
        }
        Ok(())
    })?;
    old.blocks
        .range(..size)
        .try_for_each(|(offset, _)| frames::write(out, &Message::Hole(*offset)))
}

/// Drops the files that `directory` has lost or that have another size, so that they are sent again.
pub fn retain_intact(signature: &mut Signature, directory: &Path) -> Result<()> {
    let root = Root::open(directory)?;
    let size = |path: &[u8]| Some(open_in(&root, path).ok()?.metadata().ok()?.len());
    signature.retain(|path, file| size(path) == Some(file.size));
    Ok(())
}

/// Reads all files, and drops those that differ from their checksums. Returns their paths.
pub fn retain_verified(signature: &mut Signature, directory: &Path) -> Result<Vec<String>> {
    let (root, mut damaged) = (Root::open(directory)?, Vec::new());
    signature.retain(|path, expected| {
        let is_intact = has_content(&root, path, expected).unwrap_or(false);
        if !is_intact {
            damaged.push(quoted(path));
        }
        is_intact
    });
    Ok(damaged)
}

fn has_content(root: &Root, path: &[u8], expected: &FileSignature) -> Result<bool> {
    let file = open_in(root, path)?;
    let (size, mut found) = (file.metadata()?.len(), BTreeMap::new());
    for_each_block(&file, size, |offset, block| {
        found.insert(offset, checksum(block));
        Ok(())
    })?;
    Ok(size == expected.size && found == expected.blocks)
}

/// The result of [`receive`].
#[derive(Debug, Default)]
pub struct Received {
    pub signature: Signature,
    /// The size of the blocks in the delta.
    pub bytes: u64,
}

/// Builds the source's tree in the empty directory `target`, from the copy in `base` and a delta. The parent of
/// `target` holds a temporary file.
pub fn receive(
    base: &Path,
    old: &Signature,
    target: &Path,
    delta: &mut dyn Read,
) -> Result<Received> {
    let mut tree = Unpacker::for_files(
        Root::open(target)?,
        ExtractOptions::default(),
        Limits::UNCOMPRESSED,
    )
    .exact();
    let (base, scratch, mut received) = (
        Root::open(base)?,
        target.with_extension("file"),
        Received::default(),
    );
    loop {
        match next(delta)? {
            Message::Entry(entry) => tree.write_entry(&entry, &mut |_| Ok(()))?,
            Message::Unchanged(path) => {
                let signature = old.get(&path).ok_or_else(unexpected)?.clone();
                let (parent, name) = base.parent_of(Path::new(OsStr::from_bytes(&path)))?;
                tree.link_file(&path, parent.as_fd(), name)?;
                received.signature.insert(path, signature);
            }
            Message::File(
                entry @ Entry {
                    kind: EntryKind::File(size),
                    ..
                },
                version,
            ) => {
                fs::remove_file(&scratch)?;
                let file = File::create_new(&scratch)?;
                let mut signature = FileSignature {
                    version,
                    size,
                    blocks: BTreeMap::new(),
                };
                if let Some(old) = old.get(&entry.name) {
                    blocks::mirror(&open_in(&base, &entry.name)?, &file, old.size, &|| Ok(()))?;
                    signature.blocks.extend(old.blocks.range(..size));
                }
                received.bytes +=
                    patch(&file, &mut signature, delta).context(|| quoted(&entry.name))?;
                tree.set_file_attributes(&file, &entry)?;
                tree.link_file(&entry.name, rustix::fs::CWD, scratch.as_os_str())?;
                received.signature.insert(entry.name, signature);
            }
            Message::End => break,
            _ => return Err(unexpected()),
        }
    }
    fs::remove_file(&scratch)?;
    tree.finish().map(|_| received)
}

/// Returns the number of bytes received.
fn patch(file: &File, signature: &mut FileSignature, delta: &mut dyn Read) -> Result<u64> {
    let (size, mut bytes) = (signature.size, 0);
    let mut buffer = vec![0; size.min(BLOCK) as usize];
    file.set_len(size)?;
    loop {
        match next(delta)? {
            Message::Block(offset, expected) if offset < size => {
                let block = &mut buffer[..(size - offset).min(BLOCK) as usize];
                delta.read_exact(block)?;
                if checksum(block) != expected {
                    return Err(Error::invalid(format!(
                        "the block at offset {offset} has a wrong checksum"
                    )));
                }
                blocks::check_space(file, block.len() as u64)?;
                file.write_all_at(block, offset)?;
                signature.blocks.insert(offset, expected);
                bytes += block.len() as u64;
            }
            Message::Hole(offset) if offset < size => {
                blocks::punch(file, offset, (size - offset).min(BLOCK))?;
                signature.blocks.remove(&offset);
            }
            Message::End => return Ok(bytes),
            _ => return Err(unexpected()),
        }
    }
}

fn next(delta: &mut dyn Read) -> Result<Message> {
    match frames::read(delta)? {
        Message::Failed { is_expired, text } => Err(Error::new(
            if is_expired {
                Kind::Expired
            } else {
                Kind::Internal
            },
            text,
        )),
        message => Ok(message),
    }
}

fn unexpected() -> Error {
    Error::invalid("the delta does not match this copy")
}
