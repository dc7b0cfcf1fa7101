//! Encodes the metadata of an image, as the kernel's `fs/erofs/erofs_fs.h` defines it.
//!
//! ```text
//! superblock │ contents of files and symlinks │ directories │ inodes, each followed by its xattrs
//! ```
//!
//! All inodes are extended and have the plain layout. No optional feature is used.

use std::io::{self, Write};

use bytes::BufMut;
use rustix::fs::FileType;

use super::tree::{IMAGE_ROOT, Inode, Tree};

/// The smallest block size wastes the least on small files.
pub(super) const BLOCK: usize = 512;
pub(super) const SUPERBLOCK_OFFSET: u64 = 1024;
const MAGIC: u32 = 0xe0f5_e1e2;
const INODE_BYTES: usize = 64;
/// An inode's number is its offset in these units.
const INODE_SLOT_BYTES: usize = 32;
const DIRENT_BYTES: usize = 12;
const XATTR_HEADER_BYTES: usize = 12;
const XATTR_PREFIXES: [(u8, &[u8]); 3] = [(1, b"user."), (4, b"trusted."), (6, b"security.")];

/// Writes the directories and inodes to `out`, which is at `block`. Returns the superblock.
pub(super) fn metadata(tree: Tree, mut block: u32, out: &mut impl Write) -> io::Result<Vec<u8>> {
    let Tree {
        mut inodes, names, ..
    } = tree;
    // The first slot stays empty, because readdir(3) skips inode 0.
    let (mut numbers, mut table_bytes) = (Vec::new(), INODE_BYTES);
    for (index, inode) in inodes.iter().enumerate() {
        numbers.push((table_bytes / INODE_SLOT_BYTES) as u64);
        table_bytes += encode_inode(inode, index).len();
    }
    let mut names = names.iter().peekable();
    while let Some(&(&(directory, _), _)) = names.peek() {
        let (mut entries, mut used) = (Vec::new(), 0);
        while let Some(((_, name), &inode)) = names.next_if(|((parent, name), _)| {
            *parent == directory && used + DIRENT_BYTES + name.len() <= BLOCK
        }) {
            used += DIRENT_BYTES + name.len();
            entries.push((name.as_slice(), numbers[inode], inodes[inode].kind));
        }
        out.write_all(&directory_block(&entries))?;
        let directory = &mut inodes[directory];
        if directory.size == 0 {
            directory.address = block;
        }
        directory.size += BLOCK as u64;
        block += 1;
    }
    out.write_all(&[0; INODE_BYTES])?;
    for (index, inode) in inodes.iter().enumerate() {
        out.write_all(&encode_inode(inode, index))?;
    }
    out.write_all(&[0; BLOCK][..table_bytes.next_multiple_of(BLOCK) - table_bytes])?;

    let mut superblock = Vec::new();
    superblock.put_u32_le(MAGIC);
    superblock.put_bytes(0, 8); // The checksum and compatible features.
    superblock.put_slice(&[BLOCK.ilog2() as u8, 0]);
    superblock.put_u16_le(numbers[IMAGE_ROOT] as u16);
    superblock.put_u64_le(inodes.len() as u64);
    superblock.put_bytes(0, 12); // The build time.
    superblock.put_u32_le(block + table_bytes.div_ceil(BLOCK) as u32);
    superblock.put_u32_le(block);
    superblock.put_u32_le(0); // Shared xattrs.
    // overlayfs finds the origin of a copied-up file by this UUID.
    superblock.put_slice(&orc_base::id::random_bytes::<16>());
    Ok(superblock)
}

/// The kernel's binary search needs the names sorted, also across blocks.
fn directory_block(entries: &[(&[u8], u64, FileType)]) -> Vec<u8> {
    let (mut block, mut name_offset) = (Vec::with_capacity(BLOCK), entries.len() * DIRENT_BYTES);
    for (name, number, kind) in entries {
        block.put_u64_le(*number);
        block.put_u16_le(name_offset as u16);
        block.put_u16_le(match kind {
            FileType::Unknown => 0,
            FileType::RegularFile => 1,
            FileType::Directory => 2,
            FileType::CharacterDevice => 3,
            FileType::BlockDevice => 4,
            FileType::Fifo => 5,
            FileType::Socket => 6,
            FileType::Symlink => 7,
        });
        name_offset += name.len();
    }
    for (name, ..) in entries {
        block.put_slice(name);
    }
    block.resize(BLOCK, 0);
    block
}

fn encode_inode(inode: &Inode, index: usize) -> Vec<u8> {
    let xattrs = encode_xattrs(inode);
    let mut out = Vec::with_capacity(INODE_BYTES);
    out.put_u16_le(1); // Extended, with the plain layout.
    out.put_u16_le(if xattrs.is_empty() {
        0
    } else {
        xattrs.len() as u16 / 4 + 1
    });
    out.put_u32_le(inode.kind.as_raw_mode() | inode.mode);
    out.put_u64_le(inode.size);
    out.put_u32_le(inode.address);
    out.put_u32_le(index as u32);
    out.put_u32_le(inode.owner.0);
    out.put_u32_le(inode.owner.1);
    out.put_i64_le(inode.mtime.secs());
    out.put_u32_le(inode.mtime.nanos().rem_euclid(1_000_000_000) as u32);
    out.put_u32_le(inode.links);
    if !xattrs.is_empty() {
        out.resize(INODE_BYTES + XATTR_HEADER_BYTES, 0);
        out.put_slice(&xattrs);
    }
    out.resize(out.len().next_multiple_of(INODE_BYTES), 0);
    out
}

fn encode_xattrs(inode: &Inode) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in &inode.xattrs {
        for (index, prefix) in XATTR_PREFIXES {
            if let Some(suffix) = name.strip_prefix(prefix) {
                out.put_slice(&[suffix.len() as u8, index]);
                out.put_u16_le(value.len() as u16);
                out.put_slice(suffix);
                out.put_slice(value);
                out.resize(out.len().next_multiple_of(4), 0);
            }
        }
    }
    out
}
