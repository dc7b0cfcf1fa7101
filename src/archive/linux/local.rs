//! The implementation of [`crate::local`] and [`crate::project`] on Linux. All functions block.

use std::ffi::CString;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use orc_base::{Context, Result, Time, os};
use orc_linux::root::Root;
use rustix::fs::{FileType, Mode, OFlags};

use crate::limits::Limits;
use crate::linux::entries::Entries;
use crate::linux::unpack::{Files, Tree};
use crate::linux::walk::{self, Met, Next, Visitor};
use crate::linux::{files, pack};
use crate::options::{Extract, Named, Source};

pub(crate) fn unpack(directory: &Path, options: Extract, tar: impl Read + Send) -> Result<()> {
    let files = Files {
        keeps_kinds: true,
        owner: (!options.keep_owners).then(os::user),
        rename: options.rename,
        ..Files::default()
    };
    let limits = Limits::default();
    files::extract(
        Tree::of_files(Root::open(directory)?, files, limits),
        &limits,
        tar,
    )
}

pub(crate) fn pack_each(things: &[Named], out: &mut dyn Write) -> Result<()> {
    pack::several(things, (0, 0), out).map(drop)
}

pub(crate) fn pack_tree(
    directory: &Path,
    name: &Path,
    called: &Path,
    out: &mut dyn Write,
) -> Result<()> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let parent = rustix::fs::open(directory, flags, Mode::empty())
        .context(|| format!("open {}", directory.display()))?;
    pack::one(parent.as_fd(), name, called, None, out).map(drop)
}

pub(crate) fn pack_project(
    source: &Source,
    root: &Path,
    clamp: Option<Time>,
    out: &mut dyn Write,
) -> Result<()> {
    let mut entries = Entries::new(out, clamp);
    if source.as_root {
        entries = entries.owned_by((0, 0));
    }
    let mut packer = Packer {
        entries,
        root,
        source,
        bytes: 0,
    };
    let name = source.path.file_name().filter(|_| source.path.is_file());
    if let Some((parent, name)) = source.path.parent().zip(name) {
        packer.meet(&Met {
            path: Path::new(name),
            parent: File::open(parent)?.as_fd(),
            name: &CString::new(name.as_bytes()).map_err(std::io::Error::from)?,
            stat: &rustix::fs::stat(&source.path)?,
            directory: None,
        })?;
    } else if source.path.try_exists()? {
        let directory = File::open(&source.path)?;
        let stat = rustix::fs::fstat(&directory)?;
        packer.entries.directory(&directory, bytes(root), &stat)?;
        walk::walk(directory.as_fd(), &mut packer)?;
    } else {
        packer.entries.empty_directory(bytes(root))?;
    }
    for path in &source.hidden {
        if source.path.join(path).is_file() {
            packer.entries.mark(bytes(&root.join(path)))?;
        } else {
            packer.entries.empty_directory(bytes(&root.join(path)))?;
        }
    }
    packer.entries.finish().map(drop)
}

fn bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}

struct Packer<'a, 'o> {
    entries: Entries<'o>,
    root: &'a Path,
    source: &'a Source,
    bytes: u64,
}

impl Visitor for Packer<'_, '_> {
    fn meet(&mut self, met: &Met<'_>) -> Result<Next> {
        if self.source.hidden.contains(met.path) {
            return Ok(Next::Pass);
        }
        if met.kind() == FileType::RegularFile {
            self.bytes += met.stat.st_size.cast_unsigned();
        }
        self.source.check(met.name.to_bytes(), self.bytes)?;
        self.entries.add(met, &self.root.join(met.path))?;
        Ok(Next::Enter)
    }
}
