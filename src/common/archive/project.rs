//! Packs a file or directory of a Compose project, and computes a fingerprint of its content.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;

use orc_base::{Error, Result, Time, os};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::project_files::PathKind;
use orc_notation::digest::Hasher;

use crate::local::{implementation, pack_to_stream};
pub use crate::options::Source;

/// A tree of only directories counts as empty, up to this many.
const MAX_EMPTY_DIRECTORIES: usize = 256;
const FINGERPRINT_DIGITS: usize = 32;
const CODE_DIGITS: usize = 16;

impl Source {
    /// A digest of names, contents, modes, owners and links, but not of times. If there is code, its
    /// [`code_version`](orc_host::volume::project_files::code_version) follows. Blocks.
    pub fn fingerprint(&self) -> Result<String> {
        let mut hasher = Hasher::sha256();
        implementation::pack_project(self, Path::new("."), Some(Time::from_secs(0)), &mut hasher)?;
        let whole = hasher.finish().hex()[..FINGERPRINT_DIGITS].to_owned();
        if self.code.is_empty() {
            return Ok(whole);
        }
        Ok(format!("{whole}-{}", self.code_version()?))
    }

    /// Covers what Git does: names, contents, links and whether a file is executable.
    fn code_version(&self) -> Result<String> {
        let mut hasher = Hasher::sha256();
        for path in &self.code {
            let (name, path) = (os::to_slash(path), self.path.join(path));
            if let Ok(target) = path.read_link() {
                hasher.update(format!("{name}\0link {}\0", os::to_slash(target)).as_bytes());
                continue;
            }
            let mut file = File::open(path)?;
            let metadata = file.metadata()?;
            let executable = os::mode(&metadata) & 0o100;
            hasher.update(format!("{name}\0{executable} {}\0", metadata.len()).as_bytes());
            std::io::copy(&mut file, &mut hasher)?;
        }
        Ok(hasher.finish().hex()[..CODE_DIGITS].to_owned())
    }

    /// A tar archive in which the directory is named `root`.
    pub fn archive(&self, root: &'static str) -> Stream<Bytes> {
        let source = self.clone();
        pack_to_stream(move |out| implementation::pack_project(&source, Path::new(root), None, out))
    }
}

/// Classifies the file at `path`. Blocks.
pub fn kind(path: &Path) -> Result<PathKind> {
    match path.metadata() {
        Ok(metadata) if metadata.is_file() => Ok(PathKind::File),
        Ok(metadata) if !metadata.is_dir() => Ok(PathKind::Special),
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
