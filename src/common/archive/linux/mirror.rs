//! A copy of a client's directory that is updated with differences.
//!
//! An index lists each entry with its version: a hash of its path and metadata on the client. An entry gets its
//! version only once it has arrived. Nothing is synced, so the index is valid only until the next boot, and it is
//! absent during an update. Without a valid index, the mirror starts empty.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Result};
use orc_linux::root::Root;
use rustix::fs::{Mode, OFlags};

use crate::entry::{Entry, EntryKind};
use crate::linux::path::{self, EntryPath};
use crate::linux::{attributes, metadata, removal};

const MAX_INDEX_BYTES: u64 = 512 << 20;
/// The version of an entry that may be missing or differ from the client's. The next update finds it stale.
const UNKNOWN: u64 = 0;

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
        let versions = read_index(directory).filter(|_| files.is_dir());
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

    /// Whether [`Mirror::remove`] could have anything to do. This needs no exclusive access.
    pub fn may_contain(directory: &Path, is_selected: impl Fn(&[u8], bool) -> bool) -> bool {
        let is_selected = Self::selector(directory, is_selected);
        read_index(directory).is_none_or(|versions| {
            let is_leaf = |name: &[u8]| !has_descendants(&versions, name);
            versions
                .keys()
                .any(|name| is_selected(name) && is_leaf(name))
        })
    }

    /// Looks up whether an entry is a directory only if the answer depends on it.
    fn selector<F: Fn(&[u8], bool) -> bool>(
        directory: &Path,
        is_selected: F,
    ) -> impl Fn(&[u8]) -> bool + use<F> {
        let files = Self::files(directory);
        move |name| {
            let found = || files.join(OsStr::from_bytes(name)).symlink_metadata();
            is_selected(name, false)
                && (is_selected(name, true) || !found().is_ok_and(|found| found.is_dir()))
        }
    }

    /// Removes the selected entries, except for directories that still contain others. `is_selected` gets a name and
    /// whether it is a directory, and may select a directory only if it would select a file of that name.
    pub fn remove(self, is_selected: impl Fn(&[u8], bool) -> bool) -> Result<()> {
        let is_selected = Self::selector(&self.directory, is_selected);
        let mut update = self.update(|_| false, Versions::new())?;
        let (root, versions) = (update.root()?, &mut update.mirror.versions);
        let selected = Vec::from_iter(versions.keys().filter(|name| is_selected(name)).cloned());
        for name in selected.iter().rev() {
            if has_descendants(versions, name) {
                continue;
            }
            root.remove_all(OsStr::from_bytes(name))?;
            versions.remove(name);
            // The parent's modification time has changed.
            let slash = name.iter().rposition(|byte| *byte == b'/');
            if let Some(parent) = slash.and_then(|slash| versions.get_mut(&name[..slash])) {
                *parent = UNKNOWN;
            }
        }
        update.finish()
    }

    /// Removes the entries whose version is stale. The caller then extracts the entries `announced`. Those must
    /// include the parent of each changed file, to restore its modification time.
    pub fn update(mut self, is_stale: impl Fn(u64) -> bool, announced: Versions) -> Result<Update> {
        for name in announced.keys() {
            let parsed = path::parse_plain_name(name).context(|| path::quoted(name))?;
            if parsed == EntryPath::Root {
                return Err(Error::invalid(format!(
                    "invalid file name {}",
                    path::quoted(name)
                )));
            }
        }
        let root = Root::open(&Self::files(&self.directory))?;
        fs::remove_file(&self.directory.join("index"))?;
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
                Ok(directory) if announced.contains_key(name) => attributes::restore_xattrs(
                    directory.as_fd(),
                    &metadata::xattr_names(directory.as_fd())?,
                    &[],
                )?,
                _ => root.remove_all(path)?,
            }
        }
        self.versions.retain(|_, version| !is_stale(*version));
        let unknown = announced.keys().map(|name| (name.clone(), UNKNOWN));
        self.versions.extend(unknown);
        Ok(Update {
            mirror: self,
            awaited: announced,
            is_described: true,
        })
    }
}

/// An unfinished update. Dropping it leaves the mirror without an index.
#[derive(Debug)]
pub struct Update {
    mirror: Mirror,
    /// The announced entries that have not arrived.
    awaited: Versions,
    /// Whether the index still describes the files.
    is_described: bool,
}

impl Update {
    /// Where to extract the entries.
    pub fn root(&self) -> Result<Root> {
        Root::open(&Mirror::files(&self.mirror.directory))
    }

    /// Gives an entry that was extracted intact the version that was announced for it.
    pub fn record(&mut self, entry: &Entry) {
        let name = entry.name.strip_suffix(b"/").unwrap_or(&entry.name);
        let versions = &mut self.mirror.versions;
        let replaces_tree = entry.kind != EntryKind::Directory && has_descendants(versions, name);
        match self.awaited.remove_entry(name) {
            Some((name, version)) if !replaces_tree => {
                versions.insert(name, version);
            }
            _ => self.is_described = false,
        }
    }

    /// Whether every announced entry has arrived.
    pub fn is_complete(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Writes the index.
    pub fn finish(self) -> Result<()> {
        if !self.is_described {
            return Ok(());
        }
        let mut bytes = header();
        for (name, version) in &self.mirror.versions {
            bytes.extend_from_slice(&version.to_le_bytes());
            bytes.extend_from_slice(name);
            bytes.push(0);
        }
        let index = self.mirror.directory.join("index");
        fs::write_atomic(&index, &bytes, Durability::Process)
    }
}

fn has_descendants(versions: &Versions, name: &[u8]) -> bool {
    let prefix = [name, b"/"].concat();
    let next = versions.range::<Vec<u8>, _>(&prefix..).next();
    next.is_some_and(|(next, _)| next.starts_with(&prefix))
}

fn read_index(directory: &Path) -> Option<Versions> {
    parse(&fs::read_limited(&directory.join("index"), MAX_INDEX_BYTES).ok()?)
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
