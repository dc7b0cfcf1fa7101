//! Per-path checksums of a tree, used to compare two copies of a volume.
//!
//! A checksum covers the type, mode, owner, modification time in seconds, extended attributes and content. It
//! is independent of the filesystem: holes count as zeros, and an additional hard link is identified by the
//! file's first path.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;

use orc_base::{Context, Error, Result};
use rustix::fs::{FileType, Stat};
use sha2::{Digest, Sha256};

use orc_archive::linux::metadata;
use orc_archive::linux::walk::{self, Visitor, WalkAction, WalkEntry};

const MAGIC: &[u8; 16] = b"orc-manifest-v1\n";
/// Maximum size of an encoded manifest: about ten million paths.
const MAX_BYTES: u64 = 1 << 30;
const BLOCK: u64 = 64 << 10;

type Checksum = [u8; 32];

/// The checksums of a tree, by path. The root directory is `.`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest(pub(crate) BTreeMap<Vec<u8>, Checksum>);

impl Manifest {
    /// Computes the manifest of a tree. Regular files listed in `known` are not read again. Blocking.
    pub fn compute(root: BorrowedFd<'_>, known: &Self) -> Result<Self> {
        let mut hasher = Hasher {
            known,
            manifest: Self::default(),
            links: HashMap::new(),
        };
        let mut hash = hash_metadata(&rustix::fs::fstat(root)?);
        hash_xattrs(&mut hash, root)?;
        hasher
            .manifest
            .0
            .insert(b".".to_vec(), hash.finalize().into());
        walk::walk(root, &mut hasher)?;
        Ok(hasher.manifest)
    }

    /// Forgets the paths for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&[u8]) -> bool) {
        self.0.retain(|path, _| keep(path));
    }

    /// Whether both manifests have the same checksum for `path`.
    pub(crate) fn matches_at(&self, other: &Self, path: &[u8]) -> bool {
        self.0
            .get(path)
            .is_some_and(|own| other.0.get(path) == Some(own))
    }

    /// The first path at which the two differ.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let mut paths = self.0.keys().chain(other.0.keys());
        let path = paths.find(|path| !self.matches_at(other, path))?;
        Some(orc_archive::linux::path::quoted(path))
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> Result<()> {
        out.write_all(MAGIC)?;
        for (path, checksum) in &self.0 {
            out.write_all(&(path.len() as u32).to_be_bytes())?;
            out.write_all(path)?;
            out.write_all(checksum)?;
        }
        Ok(out.write_all(&[0; 4])?)
    }

    /// Reads exactly what [`Self::write`] wrote.
    pub(crate) fn read(input: impl Read) -> Result<Self> {
        let mut input = input.take(MAX_BYTES);
        let manifest = Self::decode(&mut input);
        if input.limit() == 0 {
            return Err(Error::exhausted(format!(
                "the volume's file list exceeds {MAX_BYTES} bytes"
            )));
        }
        manifest.context(|| "read the file list")
    }

    fn decode(input: &mut impl Read) -> Result<Self> {
        if read_array(input)? != *MAGIC {
            return Err(Error::unsupported(
                "unknown format: run the same version of orc on both nodes",
            ));
        }
        let mut manifest = Self::default();
        loop {
            let length = u32::from_be_bytes(read_array(input)?);
            if length == 0 {
                return Ok(manifest);
            }
            let mut path = Vec::new();
            input.take(length.into()).read_to_end(&mut path)?;
            manifest.0.insert(path, read_array(input)?);
        }
    }
}

fn read_array<const N: usize>(input: &mut impl Read) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

struct Hasher<'a> {
    known: &'a Manifest,
    manifest: Manifest,
    /// The first path of each inode that has several hard links.
    links: HashMap<(u64, u64), Vec<u8>>,
}

impl Visitor for Hasher<'_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        let path = entry.path.as_os_str().as_bytes();
        if let Some(checksum) = self.checksum(entry, path)? {
            self.manifest.0.insert(path.to_vec(), checksum);
        }
        Ok(WalkAction::Enter)
    }
}

impl Hasher<'_> {
    /// Returns `None` for entries that are not copied: sockets, and files that have just disappeared.
    fn checksum(&mut self, entry: &WalkEntry<'_>, path: &[u8]) -> Result<Option<Checksum>> {
        let stat = entry.stat;
        let mut hash = hash_metadata(stat);
        if let Some(directory) = entry.directory {
            hash_xattrs(&mut hash, directory)?;
            return Ok(Some(hash.finalize().into()));
        }
        if entry.kind() == FileType::Socket {
            return Ok(None);
        }
        if stat.st_nlink > 1 {
            let inode = (stat.st_dev, stat.st_ino);
            let first = self.links.entry(inode).or_insert_with(|| path.to_vec());
            if first != path {
                return Ok(Some(Sha256::digest([b"link ", &first[..]].concat()).into()));
            }
        }
        match entry.kind() {
            FileType::RegularFile => {
                if let Some(known) = self.known.0.get(path) {
                    return Ok(Some(*known));
                }
                let Some((file, stat)) = metadata::open_file(entry.parent, entry.name)? else {
                    return Ok(None);
                };
                hash_xattrs(&mut hash, file.as_fd())?;
                hash_content(&mut hash, &file, stat.st_size.cast_unsigned())?;
            }
            FileType::Symlink => match rustix::fs::readlinkat(entry.parent, entry.name, Vec::new())
            {
                Err(rustix::io::Errno::NOENT) => return Ok(None),
                target => hash.update(target?.as_bytes()),
            },
            _ => hash.update(stat.st_rdev.to_be_bytes()),
        }
        Ok(Some(hash.finalize().into()))
    }
}

fn hash_metadata(stat: &Stat) -> Sha256 {
    let mut hash = Sha256::new();
    for number in [stat.st_mode, stat.st_uid, stat.st_gid] {
        hash.update(number.to_be_bytes());
    }
    hash.update(metadata::mtime(stat, None).to_be_bytes());
    hash
}

fn hash_xattrs(hash: &mut Sha256, file: BorrowedFd<'_>) -> Result<()> {
    let xattrs = metadata::all_xattrs(file)?;
    hash.update((xattrs.len() as u64).to_be_bytes());
    for part in xattrs.iter().flat_map(|(name, value)| [name, value]) {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    Ok(())
}

/// Hashes the size and every aligned block that is not all zeros, without reading the holes.
fn hash_content(hash: &mut Sha256, file: &File, size: u64) -> Result<()> {
    static ZEROS: [u8; BLOCK as usize] = [0; BLOCK as usize];
    hash.update(size.to_be_bytes());
    let mut buffer = vec![0; size.min(BLOCK) as usize];
    let mut offset = 0;
    for extent in metadata::sparse_map(file, size)?.extents {
        offset = offset.max(extent.offset - extent.offset % BLOCK);
        while offset < extent.offset + extent.length {
            let block = &mut buffer[..(size - offset).min(BLOCK) as usize];
            match file.read_exact_at(block, offset) {
                // The file is in use and has shrunk. The next pass will see a different size.
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
                read => read?,
            }
            if !ZEROS.starts_with(block) {
                hash.update(offset.to_be_bytes());
                hash.update(block);
            }
            offset += BLOCK;
        }
    }
    Ok(())
}
