//! Updates the code in a sent directory that has been written to, and leaves all else as it is. Everything here blocks.
//!
//! Each file of code has a [`seal`](super::listing::seal) in an extended attribute, which moves, standby copies and backups
//! keep. A file whose seal matches has not been written to. The deployed version, if the node still has it, also tells
//! which files the client has not changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result, escape};
use orc_linux::root::Root;
use rustix::fs::{AtFlags, FileType, Gid, Mode, Uid};

use super::listing::{Entry, Listing, Stamp, open_file, stamp};
use super::survey::Survey;

/// How many files an error names.
const MAX_NAMED: usize = 5;

/// What happens to a file of the new version's code.
#[derive(PartialEq)]
enum Decision {
    Keep,
    Write,
    Conflict,
}

/// The only permission that Git tracks.
fn is_executable(entry: &Entry) -> bool {
    entry.mode & 0o100 != 0
}

/// One path of the new version's code.
struct Versions<'a> {
    /// What the server has.
    found: Option<&'a Entry>,
    /// What the deployed version has.
    before: Option<&'a Entry>,
    new: &'a Entry,
}

impl Versions<'_> {
    fn changes_mode(&self) -> bool {
        let old = self.before.or(self.found);
        old.is_some_and(|old| is_executable(old) != is_executable(self.new))
    }

    fn decide(&self, is_unwritten: bool) -> Decision {
        let new = self.new;
        let is_changed = self.before.is_none_or(|old| old.seal != new.seal) || self.changes_mode();
        let Some(found) = self.found else {
            // Otherwise a service has removed it.
            return if is_changed {
                Decision::Write
            } else {
                Decision::Keep
            };
        };
        let (is_current, has_seal) = (found.content == new.content, found.seal == new.seal);
        if is_current && has_seal && !self.changes_mode() {
            Decision::Keep
        } else if is_current || is_unwritten {
            Decision::Write
        } else if is_changed && !has_seal {
            Decision::Conflict
        } else {
            Decision::Keep
        }
    }

    /// A file keeps the permissions that it has on the server, as if it was edited there.
    fn mode(&self) -> u32 {
        let is_file = |entry: &&Entry| entry.kind() == FileType::RegularFile;
        let Some(found) = self.found.filter(|it| is_file(it) && is_file(&self.new)) else {
            return self.new.mode;
        };
        let permissions = match (self.changes_mode(), is_executable(self.new)) {
            (false, _) => found.mode & 0o777,
            (true, false) => found.mode & 0o666,
            (true, true) => found.mode & 0o777 | (found.mode & 0o444) >> 2,
        };
        self.new.mode & !0o7777 | permissions
    }
}

/// The entries that an update replaces, and those that it puts there.
pub(super) struct Merge {
    old: Listing,
    new: Listing,
    stamps: BTreeMap<PathBuf, Stamp>,
    /// The files that both sides have changed, which stay.
    conflicts: Vec<PathBuf>,
}

impl Merge {
    pub(super) fn plan(directory: &Path, base: Option<&Listing>, new: &Listing) -> Result<Self> {
        let survey = Survey::read(directory, base, new)?;
        let (removed, own) = (survey.removed(), Entry::new(&rustix::fs::stat(directory)?));
        let found = |path: &Path| {
            let entry = survey.entries.get(path).map(|(entry, _)| entry);
            entry.filter(|_| !removed.contains_key(path))
        };
        let (mut old, mut wanted, mut conflicts) = (removed.clone(), BTreeMap::new(), Vec::new());
        for (path, entry) in new.code() {
            let versions = Versions {
                found: found(path),
                before: base.and_then(|base| base.entries.get(path)),
                new: entry,
            };
            let is_unwritten = found(path).is_some_and(|it| survey.is_unwritten(path, it));
            let decision = versions.decide(is_unwritten);
            if decision == Decision::Keep {
                continue;
            }
            let mut above = path.ancestors().skip(1).filter_map(found);
            if decision == Decision::Conflict || !above.all(Entry::is_directory) {
                conflicts.push(path.clone());
                continue;
            }
            // A service may have taken its files over. What is new belongs to the owner of its directory.
            let owner = path.ancestors().find_map(found).unwrap_or(&own).owner;
            let mut written = entry.clone();
            (written.mode, written.owner) = (versions.mode(), owner);
            old.extend(found(path).map(|entry| (path.clone(), entry.clone())));
            wanted.insert(path.clone(), written);
            for parent in path.ancestors().skip(1).filter(|it| it.parent().is_some()) {
                if let (None, Some(mut created)) = (found(parent), new.get(parent).cloned()) {
                    created.owner = owner;
                    wanted.insert(parent.to_owned(), created);
                }
            }
        }
        let touched = survey.entries.iter().filter(|it| old.contains_key(it.0));
        Ok(Self {
            stamps: touched.map(|(path, it)| (path.clone(), it.1)).collect(),
            old: Listing::of(old),
            new: Listing::of(wanted),
            conflicts,
        })
    }

    /// Fails if a file has changed on both sides. Updating only the others could mix two copies of a database.
    pub(super) fn check_conflicts(&self) -> Result<()> {
        if self.conflicts.is_empty() {
            return Ok(());
        }
        let shown = |path: &PathBuf| escape::line(&path.to_string_lossy()).into_owned();
        let mut names = Vec::from_iter(self.conflicts.iter().take(MAX_NAMED).map(shown));
        if self.conflicts.len() > MAX_NAMED {
            names.push(format!("{} more", self.conflicts.len() - MAX_NAMED));
        }
        Err(Error::conflict(format!(
            "both the project and the server have changed {}: to keep the server's, untrack it with `git rm --cached`; to replace it, remove it in the container",
            names.join(", ")
        )))
    }

    /// Fails if an entry that it replaces has changed since the plan, or is open for writing.
    pub(super) fn check_unchanged(&self, directory: &Path) -> Result<()> {
        let root = Root::open(directory)?;
        for (path, planned) in &self.stamps {
            let (parent, name) = root.parent_of(path)?;
            if stamp(&rustix::fs::statat(
                parent,
                name,
                AtFlags::SYMLINK_NOFOLLOW,
            )?) != *planned
            {
                return Err(Error::conflict(format!("{} has changed", path.display())));
            }
        }
        self.old.check_closed(directory, &self.new)
    }

    /// See [`Listing::apply`].
    pub(super) fn apply(&self, directory: &Path, staged: &Path) -> Result<()> {
        let root = Root::open(staged)?;
        for (path, entry) in self.new.entries.iter().filter(|it| !it.1.is_directory()) {
            let (parent, name) = root.parent_of(path)?;
            let (uid, gid) = (Uid::from_raw(entry.owner.0), Gid::from_raw(entry.owner.1));
            rustix::fs::chownat(
                parent,
                name,
                Some(uid),
                Some(gid),
                AtFlags::SYMLINK_NOFOLLOW,
            )?;
            if entry.kind() == FileType::RegularFile {
                rustix::fs::fchmod(
                    open_file(&root, path)?,
                    Mode::from_raw_mode(entry.mode & 0o777),
                )?;
            }
        }
        self.old.apply(directory, &self.new, staged)
    }
}

#[cfg(test)]
mod tests;
