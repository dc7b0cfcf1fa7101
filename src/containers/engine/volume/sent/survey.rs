//! Finds the code in a sent directory that has been written to, without reading its data. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use orc_archive::linux::metadata;
use orc_archive::linux::walk::{Visitor, WalkAction, WalkEntry, walk};
use orc_base::Result;
use orc_host::volume::project_files::CODE_XATTR;
use rustix::fs::{Dir, FileType};

use super::listing::{BYTECODE_CACHE, Entry, Listing, Stamp, digest, stamp};

pub(super) struct Survey<'a> {
    /// The deployed version, if the node has it.
    base: Option<&'a Listing>,
    new: &'a Listing,
    /// The directories that can have code. `None` if any can.
    scope: Option<BTreeSet<&'a Path>>,
    /// Directories, sealed files, and whatever has a path of either version.
    pub(super) entries: BTreeMap<PathBuf, (Entry, Stamp)>,
    /// The directories with anything but unwritten code below them.
    with_data: BTreeSet<PathBuf>,
}

impl Visitor for Survey<'_> {
    fn visit(&mut self, found: &WalkEntry<'_>) -> Result<WalkAction> {
        let (path, mut entry) = (found.path, Entry::new(found.stat));
        if entry.is_directory() && path.ends_with(BYTECODE_CACHE) {
            return Ok(WalkAction::Skip);
        }
        let versions = [self.base, Some(self.new)].into_iter().flatten();
        let mut known = versions.filter_map(|version| version.entries.get(path));
        let is_known = known.clone().next().is_some();
        if entry.kind() == FileType::Symlink {
            let target = rustix::fs::readlinkat(found.parent, found.name, Vec::new())?;
            entry.set_target(path, target);
        } else if entry.kind() == FileType::RegularFile
            && let Some((mut file, _)) = metadata::open_file(found.parent, found.name)?
        {
            entry.seal = metadata::xattr(file.as_fd(), CODE_XATTR)?;
            if entry.seal.is_some() || known.any(|known| known.seal.is_some()) {
                entry.content = digest(&mut file)?;
            }
        }
        let is_in_scope = self.scope.as_ref().is_none_or(|scope| scope.contains(path));
        match found.directory {
            None if !self.is_unwritten(path, &entry) => {
                self.add_data(path.parent().unwrap_or(path));
            }
            // The first two are `.` and `..`. An empty directory may be only a mount point.
            Some(open) if !is_in_scope && Dir::read_from(open)?.nth(2).is_some() => {
                self.add_data(path);
            }
            _ => {}
        }
        if entry.is_directory() || entry.seal.is_some() || is_known {
            self.entries.insert(path.into(), (entry, stamp(found.stat)));
        }
        Ok(if is_in_scope {
            WalkAction::Enter
        } else {
            WalkAction::Skip
        })
    }
}

/// The directories that have one of `files` below them.
fn parents<'a>(files: impl Iterator<Item = &'a PathBuf>) -> BTreeSet<&'a Path> {
    files.flat_map(|path| path.ancestors().skip(1)).collect()
}

impl<'a> Survey<'a> {
    pub(super) fn read(
        directory: &Path,
        base: Option<&'a Listing>,
        new: &'a Listing,
    ) -> Result<Self> {
        let scope = base.map(|base| parents(base.code().chain(new.code()).map(|(path, _)| path)));
        let mut survey = Self {
            base,
            new,
            scope,
            entries: BTreeMap::new(),
            with_data: BTreeSet::new(),
        };
        walk(File::open(directory)?.as_fd(), &mut survey)?;
        Ok(survey)
    }

    fn add_data(&mut self, directory: &Path) {
        if !self.with_data.contains(directory) {
            let all = directory.ancestors().map(Path::to_owned);
            self.with_data.extend(all);
        }
    }

    /// Whether `entry` is as a client has sent it. A file that was rewritten with the same content has lost its seal.
    pub(super) fn is_unwritten(&self, path: &Path, entry: &Entry) -> bool {
        let before = self.base.and_then(|base| base.entries.get(path));
        let is_as_before = |old: &Entry| {
            !old.is_directory() && old.kind() == entry.kind() && old.content == entry.content
        };
        entry.is_code(path) || before.is_some_and(is_as_before)
    }

    /// The code that the new version lacks. A directory whose code is all gone is removed only if it has nothing else:
    /// it may be data that was committed by mistake, which needs its unwritten files too.
    pub(super) fn removed(&self) -> BTreeMap<PathBuf, Entry> {
        let all = || self.entries.iter().map(|(path, (entry, _))| (path, entry));
        // A file keeps its seal when it is no longer tracked.
        let is_old_code = |path: &Path, entry: &Entry| {
            let was_code = |base: &Listing| base.get(path).is_some_and(|it| it.is_code(path));
            self.is_unwritten(path, entry) && self.base.is_none_or(was_code)
        };
        let old_code = all().filter(|(path, entry)| is_old_code(path, entry));
        let had_code = parents(old_code.map(|(path, _)| path));
        let is_hidden = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(b".");
        let code = self.new.code().map(|(path, _)| path);
        let mut has_code = parents(code.filter(|path| !path.file_name().is_some_and(is_hidden)));
        has_code.insert(Path::new(""));
        let removed = all().filter(|(path, entry)| {
            let wanted = self.new.get(path);
            let without_code = path.ancestors().take_while(|it| !has_code.contains(it));
            wanted.is_none_or(|wanted| wanted.is_directory() != entry.is_directory())
                && (had_code.contains(path.as_path()) || is_old_code(path, entry))
                && without_code
                    .last()
                    .is_none_or(|top| !self.with_data.contains(top))
        });
        removed
            .map(|(path, entry)| (path.clone(), entry.clone()))
            .collect()
    }
}
