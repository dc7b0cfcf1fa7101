//! A copy of a client's directory that is updated with differences.
//!
//! An index lists each entry with its version: a hash of its path and metadata on the client. Nothing is
//! synced, so the index is valid only until the next boot, and it is absent during an update. Without a valid
//! index, the mirror starts empty.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::linux::path::{self, EntryPath};
use crate::linux::{attributes, metadata, removal};

const MAX_INDEX_BYTES: u64 = 512 << 20;

/// The version of each entry, by relative path.
pub type Versions = BTreeMap<Vec<u8>, u64>;

/// A mirror, to which the caller has exclusive access. All methods block.
#[derive(Debug)]
pub struct Mirror {
    directory: PathBuf,
    versions: Versions,
}

impl Mirror {
    /// Where the mirror in `directory` has its files.
    pub fn files(directory: &Path) -> PathBuf {
        directory.join("files")
    }

    pub fn open(directory: &Path) -> Result<Self> {
        let (files, index) = (Self::files(directory), directory.join("index"));
        let versions = fs::read_limited(&index, MAX_INDEX_BYTES)
            .ok()
            .and_then(|bytes| parse(&bytes))
            .filter(|_| files.is_dir());
        if versions.is_none() {
            fs::remove_file(&index)?;
            removal::remove_tree(&files)?;
            fs::create_dir_all(&files, 0o755)?;
        }
        Ok(Self {
            directory: directory.to_owned(),
            versions: versions.unwrap_or_default(),
        })
    }

    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// Removes the entries whose version is stale, and has `write` extract the entries `added`. Those must
    /// include the parent of each changed file, to restore its modification time.
    pub fn update(
        mut self,
        is_stale: impl Fn(u64) -> bool,
        mut added: Versions,
        write: impl FnOnce(Root) -> Result<()>,
    ) -> Result<()> {
        for name in added.keys() {
            let parsed = path::parse_plain_name(name).context(|| path::quoted(name))?;
            if parsed == EntryPath::Root {
                return Err(Error::invalid(format!(
                    "invalid file name {}",
                    path::quoted(name)
                )));
            }
        }
        let (root, index) = (
            Root::open(&Self::files(&self.directory))?,
            self.directory.join("index"),
        );
        fs::remove_file(&index)?;
        for (name, _) in self
            .versions
            .iter()
            .rev()
            .filter(|(_, version)| is_stale(**version))
        {
            let path = Path::new(OsStr::from_bytes(name));
            match root.open_at(
                path,
                OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW,
                Mode::empty(),
            ) {
                // A changed directory keeps its contents, and extraction never removes an xattr.
                Ok(directory) if added.contains_key(name) => attributes::restore_xattrs(
                    directory.as_fd(),
                    &metadata::xattr_names(directory.as_fd())?,
                    &[],
                )?,
                _ => root.remove_all(path)?,
            }
        }
        write(root)?;
        self.versions.retain(|_, version| !is_stale(*version));
        self.versions.append(&mut added);
        let mut bytes = header();
        for (name, version) in &self.versions {
            bytes.extend_from_slice(&version.to_le_bytes());
            bytes.extend_from_slice(name);
            bytes.push(0);
        }
        fs::write_atomic(&index, &bytes, Durability::Process)
    }
}

fn header() -> Vec<u8> {
    format!("orc-mirror-v1 {}\n", orc_linux::kernel::boot_id()).into_bytes()
}

fn parse(bytes: &[u8]) -> Option<Versions> {
    let (mut rest, mut versions) = (bytes.strip_prefix(header().as_slice())?, Vec::new());
    while !rest.is_empty() {
        let (version, tail) = rest.split_first_chunk()?;
        let end = tail.iter().position(|byte| *byte == 0)?;
        versions.push((tail[..end].to_vec(), u64::from_le_bytes(*version)));
        rest = &tail[end + 1..];
    }
    Some(versions.into_iter().collect())
}
