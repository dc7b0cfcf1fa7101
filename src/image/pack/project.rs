//! Packs a file or directory of a Compose project, and identifies it by its content.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result, Time};
use orc_host::project_files::PathKind;
use orc_spec::digest::Hasher;
use rustix::fs::FileType;

use crate::pack::entries::Entries;
use crate::pack::walk::{self, Met, Next, Visitor};

/// The most bytes of all files of one bind source.
const MAX_BYTES: u64 = 8 << 30;
/// A tree with more directories is not empty.
const MAX_EMPTY_DIRECTORIES: usize = 256;
const FINGERPRINT_DIGITS: usize = 32;

/// What is packed. A file becomes the only entry of a directory, under its own name.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// The file or directory, without symbolic links.
    pub path: PathBuf,
    /// Relative paths that become empty mount points.
    pub hidden: BTreeSet<PathBuf>,
    /// Everything belongs to root, as the user's files do for a rootless daemon.
    pub as_root: bool,
    /// It becomes the layer of an image, in which some names mean deletions.
    pub is_layer: bool,
}

impl Source {
    /// A digest of names, contents, modes, owners and links, but not of times. Blocks.
    pub fn fingerprint(&self) -> Result<String> {
        let mut hasher = Hasher::sha256();
        self.pack(Path::new("."), Some(Time::from_secs(0)), &mut hasher)?;
        Ok(hasher.finish().hex()[..FINGERPRINT_DIGITS].to_owned())
    }

    /// Writes a tar archive in which the directory is called `root`. Blocks.
    pub(crate) fn pack(&self, root: &Path, clamp: Option<Time>, out: &mut dyn Write) -> Result<()> {
        let mut entries = Entries::new(out, clamp);
        if self.as_root {
            entries = entries.owned_by((0, 0));
        }
        let mut packer = Packer {
            entries,
            root,
            source: self,
            bytes: 0,
        };
        let name = self.path.file_name().filter(|_| self.path.is_file());
        if let Some((parent, name)) = self.path.parent().zip(name) {
            packer.meet(&Met {
                path: Path::new(name),
                parent: File::open(parent)?.as_fd(),
                name: &CString::new(name.as_bytes()).map_err(std::io::Error::from)?,
                stat: &rustix::fs::stat(&self.path)?,
                directory: None,
            })?;
        } else if self.path.try_exists()? {
            let directory = File::open(&self.path)?;
            let stat = rustix::fs::fstat(&directory)?;
            packer.entries.directory(&directory, bytes(root), &stat)?;
            walk::walk(directory.as_fd(), &mut packer)?;
        } else {
            packer.entries.empty_directory(bytes(root))?;
        }
        for path in &self.hidden {
            if self.path.join(path).is_file() {
                packer.entries.mark(bytes(&root.join(path)))?;
            } else {
                packer.entries.empty_directory(bytes(&root.join(path)))?;
            }
        }
        packer.entries.finish().map(drop)
    }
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
        if self.source.is_layer && met.name.to_bytes().starts_with(b".wh.") {
            return Err(Error::invalid(
                "an image cannot have a name that begins with `.wh.`: rename the file",
            ));
        }
        if met.kind() == FileType::RegularFile {
            self.bytes += met.stat.st_size.cast_unsigned();
        }
        if self.bytes > MAX_BYTES {
            return Err(Error::exhausted(format!(
                "the files exceed the limit of {} GiB: use a named volume and `orc volume import`",
                MAX_BYTES >> 30
            )));
        }
        self.entries.add(met, &self.root.join(met.path))?;
        Ok(Next::Enter)
    }
}

/// What is at a path. Blocks.
pub fn kind(path: &Path) -> Result<PathKind> {
    match path.metadata() {
        Ok(found) if found.is_file() => Ok(PathKind::File),
        Ok(found) if !found.is_dir() => Ok(PathKind::Special),
        Ok(_) if is_empty(path).unwrap_or(false) => Ok(PathKind::Empty),
        Ok(_) => Ok(PathKind::Directory),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(PathKind::Missing)
        }
        Err(error) => Err(Error::from(error).within(format!("stat {}", path.display()))),
    }
}

fn is_empty(path: &Path) -> std::io::Result<bool> {
    let (mut pending, mut count) = (vec![path.to_owned()], 0);
    while let Some(directory) = pending.pop() {
        for entry in directory.read_dir()? {
            let entry = entry?;
            count += 1;
            if !entry.file_type()?.is_dir() || count > MAX_EMPTY_DIRECTORIES {
                return Ok(false);
            }
            pending.push(entry.path());
        }
    }
    Ok(true)
}
