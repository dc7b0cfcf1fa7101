//! A snapshot of the files under a watch rule's path, which is diffed against the disk to find changes.
//!
//! Events only say where to scan: [`Tree::scan_directory`] rescans one directory after an event, and
//! [`Tree::scan`] rescans everything when events may have been missed. Each difference is reported once.
//! Symlinks are not followed, except for the rule's path itself.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{FileType, Metadata};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use orc_base::{Context, Error, Result, os};
use orc_compose::watch::decide::{Change, ChangeKind};

use crate::watch::patterns::Patterns;

/// The limit on files and directories per rule.
const MAX_FILES: usize = 500_000;
const MAX_DEPTH: usize = 256;

/// Manages the kernel watches for scanned directories. `watch` is called before a directory is read, so that
/// no later change in it is missed.
pub(crate) trait DirectoryWatcher {
    fn watch(&mut self, directory: &Path);
    /// Called when the directory has been removed.
    fn unwatch(&mut self, directory: &Path);
}

/// The files of one rule.
pub(crate) struct Tree {
    rule: usize,
    root: PathBuf,
    patterns: Patterns,
    snapshot: Snapshot,
    files: usize,
}

/// The state of the root at the last scan.
enum Snapshot {
    Missing,
    File(FileStat),
    /// The entries of each directory, by its path relative to the root.
    Directory(BTreeMap<PathBuf, BTreeMap<OsString, FileStat>>),
}

/// The metadata that detects a change to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileStat {
    kind: FileType,
    mode: u32,
    size: u64,
    modified: Option<SystemTime>,
    ctime: i128,
    inode: Option<(u64, u64)>,
}

impl FileStat {
    fn from_metadata(meta: &Metadata) -> Self {
        Self {
            kind: meta.file_type(),
            mode: os::mode(meta),
            size: meta.len(),
            modified: meta.modified().ok(),
            ctime: os::change_time(meta),
            inode: os::file_id(meta),
        }
    }

    fn is_directory(&self) -> bool {
        self.kind.is_dir()
    }

    /// Whether a copy of `self` is out of date. For a directory, only the mode counts, because its entries
    /// are reported separately.
    fn differs(&self, other: &Self) -> bool {
        match self.is_directory() && other.is_directory() {
            true => self.mode != other.mode,
            false => self != other,
        }
    }
}

/// The state of one scan.
struct Scan<'l> {
    watcher: &'l mut dyn DirectoryWatcher,
    /// Also descend into directories that are already known.
    deep: bool,
    changes: Vec<Change>,
}

impl Tree {
    pub(crate) fn new(rule: usize, root: PathBuf, patterns: Patterns) -> Self {
        Self {
            rule,
            root,
            patterns,
            snapshot: Snapshot::Missing,
            files: 0,
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Whether the root existed at the last scan.
    pub(crate) fn exists(&self) -> bool {
        !matches!(self.snapshot, Snapshot::Missing)
    }

    /// Rescans the whole tree.
    pub(crate) fn scan(&mut self, watcher: &mut dyn DirectoryWatcher) -> Result<Vec<Change>> {
        let mut scan = Scan {
            watcher,
            deep: true,
            changes: Vec::new(),
        };
        self.scan_root(&mut scan)?;
        Ok(scan.changes)
    }

    /// Rescans one directory and any new subdirectories. A directory outside the tree is ignored, unless it
    /// is an ancestor of the root.
    pub(crate) fn scan_directory(
        &mut self,
        directory: &Path,
        watcher: &mut dyn DirectoryWatcher,
    ) -> Result<Vec<Change>> {
        let mut scan = Scan {
            watcher,
            deep: false,
            changes: Vec::new(),
        };
        match directory.strip_prefix(&self.root) {
            Ok(relative) => {
                let known = match &self.snapshot {
                    Snapshot::Directory(all) => all.contains_key(relative),
                    Snapshot::Missing | Snapshot::File(_) => false,
                };
                if known {
                    self.diff_directory(relative, 0, &mut scan)?;
                }
            }
            Err(_) if self.root.starts_with(directory) => self.scan_root(&mut scan)?,
            Err(_) => {}
        }
        Ok(scan.changes)
    }

    /// All watched files, excluding directories.
    pub(crate) fn all_files(&self) -> Vec<Change> {
        let present = |relative: PathBuf| Change {
            rule: self.rule,
            relative_path: relative,
            kind: ChangeKind::Modified,
        };
        match &self.snapshot {
            Snapshot::Missing => Vec::new(),
            Snapshot::File(_) => vec![present(PathBuf::new())],
            Snapshot::Directory(all) => all
                .iter()
                .flat_map(|(directory, entries)| {
                    entries
                        .iter()
                        .filter(|(_, stat)| !stat.is_directory())
                        .map(move |(name, _)| directory.join(name))
                })
                .filter(|relative| self.patterns.matches(relative))
                .map(present)
                .collect(),
        }
    }

    fn scan_root(&mut self, scan: &mut Scan<'_>) -> Result<()> {
        let stat = match std::fs::metadata(&self.root) {
            Ok(meta) => Some(FileStat::from_metadata(&meta)),
            Err(error) if is_not_found(&error) => None,
            Err(error) => return Err(error).context(|| format!("stat {}", self.root.display())),
        };
        let was_directory = matches!(self.snapshot, Snapshot::Directory(_));
        match stat {
            Some(stat) if stat.is_directory() => {
                if !was_directory {
                    self.clear(scan);
                    self.snapshot = Snapshot::Directory(BTreeMap::new());
                    scan.deep = true;
                }
                if scan.deep {
                    self.diff_directory(Path::new(""), 0, scan)?;
                }
            }
            Some(stat) => {
                let same = matches!(&self.snapshot, Snapshot::File(old) if !old.differs(&stat));
                if was_directory {
                    self.clear(scan);
                }
                self.snapshot = Snapshot::File(stat);
                if !same {
                    self.report(Path::new(""), ChangeKind::Modified, scan);
                }
            }
            None => self.clear(scan),
        }
        Ok(())
    }

    /// Reports everything in the snapshot as removed, and clears it.
    fn clear(&mut self, scan: &mut Scan<'_>) {
        match self.snapshot {
            Snapshot::Missing => {}
            Snapshot::File(_) => self.report(Path::new(""), ChangeKind::Removed, scan),
            Snapshot::Directory(_) => self.remove_subtree(Path::new(""), scan),
        }
        self.snapshot = Snapshot::Missing;
        self.files = 0;
    }

    fn diff_directory(&mut self, relative: &Path, depth: usize, scan: &mut Scan<'_>) -> Result<()> {
        let path = self.root.join(relative);
        if depth > MAX_DEPTH {
            return Err(Error::exhausted(format!(
                "{} is nested more than {MAX_DEPTH} directories deep: exclude it with `ignore`",
                path.display()
            )));
        }
        scan.watcher.watch(&path);
        let current = self.read(relative, &path)?;
        let before = match &mut self.snapshot {
            Snapshot::Directory(all) => all
                .insert(relative.to_owned(), current.clone())
                .unwrap_or_default(),
            Snapshot::Missing | Snapshot::File(_) => return Ok(()),
        };
        self.files = (self.files + current.len()).saturating_sub(before.len());
        if self.files > MAX_FILES {
            return Err(Error::exhausted(format!(
                "{} contains more than {MAX_FILES} files: exclude some with `ignore`",
                self.root.display()
            )));
        }
        for (name, old) in &before {
            let is_directory = current.get(name).is_some_and(FileStat::is_directory);
            let child = relative.join(name);
            if old.is_directory() && !is_directory {
                self.remove_subtree(&child, scan);
            }
            if !current.contains_key(name) {
                self.report(&child, ChangeKind::Removed, scan);
            }
        }
        for (name, stat) in &current {
            let (old, child) = (before.get(name), relative.join(name));
            if old.is_none_or(|old| old.differs(stat)) {
                self.report(&child, ChangeKind::Modified, scan);
            }
            let known = old.is_some_and(|old| old.is_directory() && old.inode == stat.inode);
            if stat.is_directory() && (scan.deep || !known) && self.patterns.may_enter(&child) {
                self.diff_directory(&child, depth + 1, scan)?;
            }
        }
        Ok(())
    }

    /// The current relevant entries of a directory. Empty if the directory is gone, which the scan of its
    /// parent will report.
    fn read(&self, relative: &Path, path: &Path) -> Result<BTreeMap<OsString, FileStat>> {
        let mut current = BTreeMap::new();
        let before = match &self.snapshot {
            Snapshot::Directory(all) => all.get(relative),
            Snapshot::Missing | Snapshot::File(_) => None,
        };
        let entries = match std::fs::read_dir(path) {
            Err(error) if is_not_found(&error) => return Ok(current),
            other => other.context(|| format!("read directory {}", path.display()))?,
        };
        for entry in entries {
            let entry = entry.context(|| format!("read directory {}", path.display()))?;
            let meta = match entry.metadata() {
                Err(error) if is_not_found(&error) => continue,
                other => other.context(|| format!("stat {}", entry.path().display()))?,
            };
            let (name, stat) = (entry.file_name(), FileStat::from_metadata(&meta));
            // Pattern matching costs more than `stat`, so skip it for entries that are already known.
            let known = before.is_some_and(|before| {
                let old = before.get(&name);
                old.is_some_and(|old| old.is_directory() == stat.is_directory())
            });
            if known || self.is_relevant(&relative.join(&name), &stat) {
                current.insert(name, stat);
            }
        }
        Ok(current)
    }

    /// Whether the entry is watched, or is a directory that may contain watched files.
    fn is_relevant(&self, relative: &Path, stat: &FileStat) -> bool {
        self.patterns.matches(relative)
            || (stat.is_directory() && self.patterns.may_enter(relative))
    }

    /// Reports everything under a directory as removed, and drops it from the snapshot.
    fn remove_subtree(&mut self, relative: &Path, scan: &mut Scan<'_>) {
        let entries = match &mut self.snapshot {
            Snapshot::Directory(all) => all.remove(relative),
            Snapshot::Missing | Snapshot::File(_) => None,
        };
        let Some(entries) = entries else {
            return;
        };
        scan.watcher.unwatch(&self.root.join(relative));
        self.files = self.files.saturating_sub(entries.len());
        for (name, stat) in &entries {
            let child = relative.join(name);
            if stat.is_directory() {
                self.remove_subtree(&child, scan);
            }
            self.report(&child, ChangeKind::Removed, scan);
        }
    }

    fn report(&self, relative: &Path, state: ChangeKind, scan: &mut Scan<'_>) {
        if self.patterns.matches(relative) {
            scan.changes.push(Change {
                rule: self.rule,
                relative_path: relative.to_owned(),
                kind: state,
            });
        }
    }
}

/// The path does not exist, or one of its parents is no longer a directory.
fn is_not_found(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory)
}

#[cfg(test)]
mod tests {
    use orc_compose::model::develop::WatchAction;
    use orc_compose::watch::rule::Rule;

    use super::*;

    #[derive(Default)]
    struct RecordingWatcher(Vec<String>);

    impl DirectoryWatcher for RecordingWatcher {
        fn watch(&mut self, directory: &Path) {
            self.0.push(format!("+{}", name(directory)));
        }

        fn unwatch(&mut self, directory: &Path) {
            self.0.push(format!("-{}", name(directory)));
        }
    }

    fn name(path: &Path) -> String {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    struct Fixture {
        dir: tempfile::TempDir,
        tree: Tree,
        watcher: RecordingWatcher,
    }

    fn fixture(path: &str) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join(path);
        let rule = Rule {
            service: "web".into(),
            path: root.clone(),
            action: WatchAction::Sync,
            target: Some("/app".into()),
            exec: None,
            initial_sync: false,
            ignore: vec!["cache".into()],
            include: Vec::new(),
            context: None,
            definition_files: Vec::new(),
            key_files: Default::default(),
        };
        let patterns = Patterns::for_rule(&rule).unwrap();
        Fixture {
            dir,
            tree: Tree::new(0, root, patterns),
            watcher: RecordingWatcher::default(),
        }
    }

    fn format_changes(changes: Vec<Change>) -> Vec<String> {
        let format_change = |change: Change| {
            let sign = match change.kind {
                ChangeKind::Modified => '+',
                ChangeKind::Removed => '-',
            };
            format!("{sign}{}", change.relative_path.display())
        };
        changes.into_iter().map(format_change).collect()
    }

    impl Fixture {
        fn write(&self, path: &str, text: &str) {
            let path = self.dir.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        fn scan(&mut self) -> Vec<String> {
            format_changes(self.tree.scan(&mut self.watcher).unwrap())
        }

        fn scan_directory(&mut self, directory: &str) -> Vec<String> {
            let directory = self.dir.path().join(directory);
            format_changes(
                self.tree
                    .scan_directory(&directory, &mut self.watcher)
                    .unwrap(),
            )
        }
    }

    #[test]
    fn rescan_reports_differences() {
        let mut fixture = fixture("src");
        fixture.write("src/a", "1");
        fixture.write("src/d/b", "1");
        fixture.write("src/cache/c", "1");
        assert_eq!(fixture.scan(), ["+a", "+d", "+d/b"]);
        assert_eq!(fixture.scan(), [""; 0]);
        assert_eq!(fixture.watcher.0[..2], ["+src", "+d"]);
        fixture.write("src/a", "22");
        fixture.write("src/cache/c", "22");
        fixture.write("src/d/e/f", "1");
        assert_eq!(fixture.scan(), ["+a", "+d/e", "+d/e/f"]);
        std::fs::remove_dir_all(fixture.dir.path().join("src/d")).unwrap();
        assert_eq!(fixture.scan(), ["-d/b", "-d/e/f", "-d/e", "-d"]);
        assert_eq!(fixture.tree.all_files().len(), 1);
    }

    #[test]
    fn rescans_a_single_directory() {
        let mut fixture = fixture("src");
        fixture.write("src/a", "1");
        fixture.write("src/d/b", "1");
        fixture.scan();
        fixture.write("src/a", "22");
        fixture.write("src/d/b", "22");
        assert_eq!(fixture.scan_directory("src/d"), ["+d/b"]);
        assert_eq!(fixture.scan_directory("src"), ["+a"]);
        for unrelated in ["", "elsewhere", "src/cache", "src/nope"] {
            assert_eq!(fixture.scan_directory(unrelated), [""; 0], "{unrelated}");
        }
        // A non-empty directory is moved in.
        fixture.write("new/x/y", "1");
        std::fs::rename(
            fixture.dir.path().join("new"),
            fixture.dir.path().join("src/new"),
        )
        .unwrap();
        assert_eq!(
            fixture.scan_directory("src"),
            ["+new", "+new/x", "+new/x/y"]
        );
    }

    #[test]
    fn directories_become_files_and_back() {
        let mut fixture = fixture("src");
        fixture.write("src/x/y", "1");
        fixture.scan();
        std::fs::remove_dir_all(fixture.dir.path().join("src/x")).unwrap();
        fixture.write("src/x", "file");
        assert_eq!(fixture.scan_directory("src"), ["-x/y", "+x"]);
        std::fs::remove_file(fixture.dir.path().join("src/x")).unwrap();
        fixture.write("src/x/y", "1");
        assert_eq!(fixture.scan_directory("src"), ["+x", "+x/y"]);
        // A directory is replaced by another of the same name.
        std::fs::rename(
            fixture.dir.path().join("src/x"),
            fixture.dir.path().join("old"),
        )
        .unwrap();
        fixture.write("src/x/z", "1");
        assert_eq!(fixture.scan_directory("src"), ["-x/y", "+x/z"]);
    }

    #[test]
    fn tracks_root_creation_and_removal() {
        let mut fixture = fixture("src");
        assert_eq!(fixture.scan(), [""; 0]);
        assert!(!fixture.tree.exists());
        fixture.write("src/a", "1");
        assert_eq!(fixture.scan_directory(""), ["+a"]);
        std::fs::remove_dir_all(fixture.dir.path().join("src")).unwrap();
        assert_eq!(fixture.scan_directory(""), ["-a"]);
        fixture.write("src", "now a file");
        assert_eq!(fixture.scan_directory(""), ["+"]);
        assert_eq!(fixture.scan_directory(""), [""; 0]);
        assert_eq!(fixture.tree.all_files().len(), 1);
        fixture.write("src", "and another");
        assert_eq!(fixture.scan_directory(""), ["+"]);
        std::fs::remove_file(fixture.dir.path().join("src")).unwrap();
        assert_eq!(fixture.scan_directory(""), ["-"]);
    }

    #[test]
    fn does_not_follow_symlinks() {
        let mut fixture = fixture("src");
        fixture.write("src/a", "1");
        fixture.write("outside/b", "1");
        let link = fixture.dir.path().join("src/link");
        std::os::unix::fs::symlink("../outside", &link).unwrap();
        std::os::unix::fs::symlink(".", fixture.dir.path().join("src/loop")).unwrap();
        assert_eq!(fixture.scan(), ["+a", "+link", "+loop"]);
        fixture.write("outside/b", "22");
        assert_eq!(fixture.scan(), [""; 0]);
    }
}
