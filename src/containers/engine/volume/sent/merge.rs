//! Updates the code in a sent directory that has been written to, and leaves all else as it is. Everything here blocks.
//!
//! Each file of code has a [`seal`](super::listing::seal) in an extended attribute, which moves, standby copies and backups
//! keep. A file whose seal matches has not been written to. The deployed version, if the node still has it, also tells
//! which files the client has not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use orc_archive::linux::metadata;
use orc_archive::linux::walk::{Visitor, WalkAction, WalkEntry, walk};
use orc_base::{Error, Result, escape};
use orc_host::volume::project_files::CODE_XATTR;
use orc_linux::root::Root;
use rustix::fs::{AtFlags, FileType};

use super::listing::{BYTECODE_CACHE, Entry, Listing, Stamp, digest, stamp};

/// How many files an error names.
const MAX_NAMED: usize = 5;

/// What an update needs to know of the directory.
struct Survey<'a> {
    new: &'a Listing,
    /// The directories that can have code. `None` if any can.
    scope: Option<BTreeSet<&'a Path>>,
    /// Directories, sealed files, and whatever has a path of `new`.
    entries: BTreeMap<PathBuf, (Entry, Stamp)>,
    /// The directories with anything but unwritten code below them.
    with_data: BTreeSet<PathBuf>,
}

impl Visitor for Survey<'_> {
    fn visit(&mut self, found: &WalkEntry<'_>) -> Result<WalkAction> {
        let (path, mut entry) = (found.path, Entry::new(found.stat));
        let wanted = self.new.entries.get(path);
        if entry.is_directory() && path.ends_with(BYTECODE_CACHE) {
            return Ok(WalkAction::Skip);
        }
        if entry.kind() == FileType::RegularFile
            && let Some((mut file, _)) = metadata::open_file(found.parent, found.name)?
        {
            entry.seal = metadata::xattr(file.as_fd(), CODE_XATTR)?;
            if entry.seal.is_some() || wanted.is_some_and(|wanted| wanted.seal.is_some()) {
                entry.content = digest(&mut file)?;
            }
        }
        if !entry.is_directory() && !entry.is_code(path) {
            self.add_data(path.parent().unwrap_or(path));
        }
        if entry.is_directory() || entry.seal.is_some() || wanted.is_some() {
            self.entries.insert(path.into(), (entry, stamp(found.stat)));
        }
        if self.scope.as_ref().is_none_or(|scope| scope.contains(path)) {
            Ok(WalkAction::Enter)
        } else {
            Ok(WalkAction::Skip)
        }
    }
}

/// The directories that have one of `files` below them.
fn parents<'a>(files: impl Iterator<Item = &'a PathBuf>) -> BTreeSet<&'a Path> {
    files.flat_map(|path| path.ancestors().skip(1)).collect()
}

impl<'a> Survey<'a> {
    fn read(directory: &Path, base: Option<&'a Listing>, new: &'a Listing) -> Result<Self> {
        let scope = base.map(|base| parents(base.code().chain(new.code()).map(|(path, _)| path)));
        let mut survey = Self {
            new,
            scope,
            entries: BTreeMap::new(),
            with_data: BTreeSet::new(),
        };
        walk(File::open(directory)?.as_fd(), &mut survey)?;
        let all = || survey.entries.iter().map(|(path, (it, _))| (path, it));
        let code = all().filter(|(path, entry)| entry.is_code(path));
        let with_code = parents(code.map(|(path, _)| path));
        let others = all().filter(|(path, it)| it.is_directory() && !with_code.contains(&***path));
        for path in Vec::from_iter(others.map(|(path, _)| path.clone())) {
            survey.add_data(&path);
        }
        Ok(survey)
    }

    fn add_data(&mut self, directory: &Path) {
        if !self.with_data.contains(directory) {
            let all = directory.ancestors().map(Path::to_owned);
            self.with_data.extend(all);
        }
    }

    /// The code that the new version lacks. A directory whose code is all gone is removed only if it has nothing else:
    /// it may be a database that was committed by mistake, which needs its unwritten files too.
    fn removed(&self) -> BTreeMap<PathBuf, Entry> {
        let is_hidden = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(b".");
        let code = self.new.code().map(|(path, _)| path);
        let mut with_code = parents(code.filter(|path| !path.file_name().is_some_and(is_hidden)));
        with_code.insert(Path::new(""));
        let removed = self.entries.iter().filter(|(path, (entry, _))| {
            let wanted = self.new.get(path);
            let without_code = path.ancestors().take_while(|it| !with_code.contains(it));
            wanted.is_none_or(|wanted| wanted.is_directory() != entry.is_directory())
                && (entry.is_directory() || entry.is_code(path))
                && without_code
                    .last()
                    .is_none_or(|top| !self.with_data.contains(top))
        });
        removed
            .map(|(path, (entry, _))| (path.clone(), entry.clone()))
            .collect()
    }
}

/// What happens to a file of the new version's code.
#[derive(PartialEq)]
enum Decision {
    Keep,
    Write,
    Conflict,
}

/// `found` is what the server has at `path`, and `before` what the deployed version has.
fn decide(path: &Path, found: Option<&Entry>, before: Option<&Entry>, new: &Entry) -> Decision {
    let is_changed = before.is_none_or(|old| old.seal != new.seal || old.mode != new.mode);
    let Some(found) = found else {
        // Otherwise a service has removed it.
        return if is_changed {
            Decision::Write
        } else {
            Decision::Keep
        };
    };
    let (is_current, has_seal) = (found.content == new.content, found.seal == new.seal);
    let is_as_before = |old: &Entry| !old.is_directory() && old.content == found.content;
    if is_current && has_seal && (!is_changed || found.mode == new.mode) {
        Decision::Keep
    } else if is_current || found.is_code(path) || before.is_some_and(is_as_before) {
        Decision::Write
    } else if is_changed && !has_seal {
        Decision::Conflict
    } else {
        Decision::Keep
    }
}

/// The entries that an update replaces, and those that it puts there.
pub(super) struct Merge {
    old: Listing,
    new: Listing,
    stamps: BTreeMap<PathBuf, Stamp>,
}

impl Merge {
    /// Fails if a file has changed on both sides. Updating only the others could mix two copies of a database.
    pub(super) fn plan(directory: &Path, base: Option<&Listing>, new: &Listing) -> Result<Self> {
        let survey = Survey::read(directory, base, new)?;
        let removed = survey.removed();
        let found = |path: &Path| {
            let entry = survey.entries.get(path).map(|(entry, _)| entry);
            entry.filter(|_| !removed.contains_key(path))
        };
        let (mut old, mut wanted, mut conflicts) = (removed.clone(), BTreeMap::new(), Vec::new());
        for (path, entry) in new.code() {
            let before = base.and_then(|base| base.entries.get(path));
            let decision = decide(path, found(path), before, entry);
            if decision == Decision::Keep {
                continue;
            }
            let mut above = path.ancestors().skip(1).filter_map(found);
            if decision == Decision::Conflict || !above.all(Entry::is_directory) {
                conflicts.push(path);
                continue;
            }
            old.extend(found(path).map(|entry| (path.clone(), entry.clone())));
            wanted.insert(path.clone(), entry.clone());
            let above = path.ancestors().skip(1).filter(|it| it.parent().is_some());
            let missing = above.filter(|it| found(it).is_none());
            wanted.extend(missing.filter_map(|it| Some((it.to_owned(), new.get(it)?.clone()))));
        }
        if !conflicts.is_empty() {
            return Err(conflict(&conflicts));
        }
        let touched = survey.entries.iter().filter(|it| old.contains_key(it.0));
        Ok(Self {
            stamps: touched.map(|(path, it)| (path.clone(), it.1)).collect(),
            old: Listing::of(old),
            new: Listing::of(wanted),
        })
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
        self.old.apply(directory, &self.new, staged)
    }
}

fn conflict(paths: &[&PathBuf]) -> Error {
    let names = paths.iter().take(MAX_NAMED);
    let mut names =
        Vec::from_iter(names.map(|it| escape::line(&it.to_string_lossy()).into_owned()));
    if paths.len() > MAX_NAMED {
        names.push(format!("{} more", paths.len() - MAX_NAMED));
    }
    Error::conflict(format!(
        "both the project and the server have changed {}: to keep the server's, untrack it with `git rm --cached`; to replace it, remove it in the container",
        names.join(", ")
    ))
}

#[cfg(test)]
mod tests;
