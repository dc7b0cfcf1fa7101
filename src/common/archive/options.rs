//! Pack and unpack options, shared by the Linux and portable implementations.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_host::volume::project_files::{CODE_XATTR, UNSEALED};

/// Limit on the total file size of one [`Source`].
const MAX_BYTES: u64 = 8 << 30;

/// A local path and its name in an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPath {
    pub path: PathBuf,
    /// Has no leading slash.
    pub archive_name: PathBuf,
    /// Whether a regular file is archived without its contents.
    pub is_emptied: bool,
}

/// Decides whether to archive the file with this index in a list, from what has its path when its turn comes.
pub type Accept<'a> = dyn Fn(usize, &Metadata) -> bool + Send + 'a;

#[derive(Debug, Clone, Default)]
pub struct UnpackOptions {
    /// Preserves the owners in the archive instead of assigning files to the current user. Needs root.
    pub keep_owners: bool,
    /// A prefix of the names in the archive, and its replacement.
    pub rename: Option<(Vec<u8>, Vec<u8>)>,
}

/// A file or directory of a Compose project. A file becomes the only entry of a directory, under its own name.
#[derive(Debug, Clone, Default)]
pub struct Source {
    /// The path, with symlinks resolved.
    pub path: PathBuf,
    /// Relative paths that become empty mount points.
    pub hidden: BTreeSet<PathBuf>,
    /// Archives everything as owned by root, which is how a rootless daemon sees the user's files.
    pub as_root: bool,
    /// The archive becomes an image layer, in which `.wh.` names would be whiteouts.
    pub is_layer: bool,
    /// The relative paths of the files and links that are marked as code.
    pub code: BTreeSet<PathBuf>,
}

impl Source {
    /// The extended attribute to add to the file at `path`.
    pub(crate) fn mark(&self, path: &Path) -> Option<(Vec<u8>, Vec<u8>)> {
        let mark = || (CODE_XATTR.to_vec(), UNSEALED.to_vec());
        self.code.contains(path).then(mark)
    }

    /// Validates the entry `name`. `bytes` is the total file size so far, including that entry.
    pub(crate) fn check(&self, name: &[u8], bytes: u64) -> Result<()> {
        if self.is_layer && name.starts_with(b".wh.") {
            return Err(Error::invalid(
                "an image cannot have a name that begins with `.wh.`: rename the file",
            ));
        }
        if bytes > MAX_BYTES {
            return Err(Error::exhausted(format!(
                "the files exceed the limit of {} GiB: use a named volume and `orc volume import`",
                MAX_BYTES >> 30
            )));
        }
        Ok(())
    }
}
