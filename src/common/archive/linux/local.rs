//! The implementation of [`crate::local`] and [`crate::project`] on Linux. All functions block.

use std::ffi::CString;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use orc_base::{Context, Result, Time, os};
use orc_host::volume::project_files::{CODE_LINK_TIME, CODE_XATTR};
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};

use crate::limits::Limits;
use crate::linux::attributes::is_allowed_xattr;
use crate::linux::entries::ArchiveBuilder;
use crate::linux::unpack::{ExtractOptions, Unpacker};
use crate::linux::walk::{self, Visitor, WalkAction, WalkEntry};
use crate::linux::{files, pack};
use crate::options::{Accept, NamedPath, Source, UnpackOptions};

pub(crate) fn unpack(
    directory: &Path,
    options: UnpackOptions,
    tar: impl Read + Send,
) -> Result<()> {
    let files = ExtractOptions {
        no_overwrite_dir_non_dir: true,
        owner: (!options.keep_owners).then(os::effective_ids),
        rename: options.rename,
        ..ExtractOptions::default()
    };
    let limits = Limits::default();
    files::extract(
        Unpacker::for_files(Root::open(directory)?, files, limits),
        &limits,
        tar,
        false,
    )
}

pub(crate) fn pack_files(
    files: &[NamedPath],
    accept: &Accept<'_>,
    out: &mut dyn Write,
) -> Result<()> {
    pack::listed_files(files, (0, 0), accept, out).map(drop)
}

pub(crate) fn pack_tree(
    directory: &Path,
    name: &Path,
    archive_name: &Path,
    out: &mut dyn Write,
) -> Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = rustix::fs::open(directory, flags, Mode::empty())
        .context(|| format!("open {}", directory.display()))?;
    pack::subtree(parent.as_fd(), name, archive_name, None, out).map(drop)
}

pub(crate) fn pack_project(
    source: &Source,
    root: &Path,
    clamp: Option<Time>,
    out: &mut dyn Write,
) -> Result<()> {
    let mut builder = ArchiveBuilder::new(out, clamp);
    if source.as_root {
        builder = builder.owned_by((0, 0));
    }
    // A file that came back from a server still has its mark.
    builder.keep_xattrs(|name| is_allowed_xattr(name) && name != CODE_XATTR);
    let mut packer = Packer {
        builder,
        root,
        source,
        file_bytes: 0,
    };
    let name = source.path.file_name().filter(|_| source.path.is_file());
    if let Some((parent, name)) = source.path.parent().zip(name) {
        packer.visit(&WalkEntry {
            path: Path::new(name),
            parent: File::open(parent)?.as_fd(),
            name: &CString::new(name.as_bytes()).map_err(std::io::Error::from)?,
            stat: &rustix::fs::stat(&source.path)?,
            directory: None,
        })?;
    } else if source.path.try_exists()? {
        let directory = File::open(&source.path)?;
        let stat = rustix::fs::fstat(&directory)?;
        packer
            .builder
            .add_directory(&directory, path_bytes(root), &stat)?;
        walk::walk(directory.as_fd(), &mut packer)?;
    } else {
        packer.builder.add_empty_directory(path_bytes(root))?;
    }
    for path in &source.hidden {
        if source.path.join(path).is_file() {
            packer
                .builder
                .add_empty_file(path_bytes(&root.join(path)))?;
        } else {
            packer
                .builder
                .add_empty_directory(path_bytes(&root.join(path)))?;
        }
    }
    packer.builder.finish().map(drop)
}

fn path_bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}

struct Packer<'a, 'o> {
    builder: ArchiveBuilder<'o>,
    root: &'a Path,
    source: &'a Source,
    file_bytes: u64,
}

impl Visitor for Packer<'_, '_> {
    fn visit(&mut self, entry: &WalkEntry<'_>) -> Result<WalkAction> {
        if self.source.hidden.contains(entry.path) {
            return Ok(WalkAction::Skip);
        }
        if entry.kind() == FileType::RegularFile {
            self.file_bytes += entry.stat.st_size.cast_unsigned();
        }
        self.source.check(entry.name.to_bytes(), self.file_bytes)?;
        self.builder.added_xattr = self.source.mark(entry.path);
        let mut stat = *entry.stat;
        if self.builder.added_xattr.is_some() && entry.kind() == FileType::Symlink {
            stat.st_mtime = CODE_LINK_TIME;
        }
        let entry = WalkEntry {
            stat: &stat,
            ..*entry
        };
        self.builder.add(&entry, &self.root.join(entry.path))?;
        Ok(WalkAction::Enter)
    }
}
