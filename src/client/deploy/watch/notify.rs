//! Detects file changes. inotify(7) reports which directories changed, and those are rescanned.
//!
//! Scanning blocks, so it runs on its own thread. Changes are debounced: a batch is sent after a short quiet
//! period, or after a maximum delay. If the kernel dropped events, everything is rescanned. Where the kernel
//! reports nothing (network filesystems, exhausted watches), everything is polled every second instead.
//!
//! On Linux, each directory gets its own non-recursive watch, because a recursive watch of the `notify` crate
//! would also cover ignored trees such as `node_modules`. On macOS and Windows, one watch covers a whole
//! tree.

use std::collections::BTreeSet;
use std::io::ErrorKind::OutOfMemory;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use notify::event::ModifyKind;
use notify::{
    Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher,
};
use orc_base::{Context, Error, Result, os};
use orc_compose::watch::decide::Change;
use orc_compose::watch::rule::Rule;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::watch::patterns::Patterns;
use crate::watch::tree::{DirectoryWatcher, Tree};

/// The quiet period after which a batch is sent.
pub(crate) const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);
/// The longest that continuous changes can delay a batch.
const MAX_BATCH_DELAY: Duration = Duration::from_secs(1);
/// The scan interval when the kernel reports no events.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_QUEUED_BATCHES: usize = 1;
/// Also the one that waits to be queued, and the one that is being collected.
pub(crate) const MAX_PENDING_BATCHES: usize = MAX_QUEUED_BATCHES + 2;
/// The limit on tracked changed paths. Beyond it, everything is rescanned.
const MAX_DIRTY: usize = 100_000;

#[derive(Debug)]
pub(crate) enum WatchEvent {
    /// All files that exist at the start. Sent first, and only once.
    Initial(Vec<Change>),
    /// The differences since the previous scan.
    Changes(Vec<Change>),
    /// A warning for the user.
    Warning(String),
    /// The watcher has stopped.
    Failed(Error),
}

/// Receives the watcher's events. Dropping it stops the watcher thread.
pub(crate) struct Listener {
    pub(crate) events: mpsc::Receiver<WatchEvent>,
}

/// Starts watching the paths of `rules`. Every later change is reported, even if the initial scan takes a
/// while.
pub(crate) fn listen(rules: &[Rule]) -> Result<Listener> {
    let trees = rules
        .iter()
        .enumerate()
        .map(|(index, rule)| {
            Ok(Tree::new(
                index,
                rule.path.clone(),
                Patterns::for_rule(rule)?,
            ))
        })
        .collect::<Result<_>>()?;
    let (sender, events) = mpsc::channel(MAX_QUEUED_BATCHES);
    let mut scanner = Scanner {
        trees,
        kernel: KernelWatcher::new()?,
        sender,
    };
    std::thread::Builder::new()
        .name("watch".into())
        .spawn(move || {
            if let Err(error) = scanner.run() {
                let _ = scanner.sender.blocking_send(WatchEvent::Failed(error));
            }
        })
        .context(|| "start the file watcher thread")?;
    Ok(Listener { events })
}

struct Scanner {
    trees: Vec<Tree>,
    kernel: KernelWatcher,
    sender: mpsc::Sender<WatchEvent>,
}

/// The locations that need a rescan.
#[derive(Debug, Default, PartialEq, Eq)]
struct DirtyPaths {
    /// Changed paths and their parents. [`Tree::scan_directory`] ignores those that are not directories.
    directories: BTreeSet<PathBuf>,
    /// Everything must be rescanned, for example because the kernel dropped events.
    all: bool,
}

impl DirtyPaths {
    fn add(&mut self, event: &Event) {
        // `notify` drops all watches below a renamed directory, and only a full scan restores them if the
        // directory is moved back.
        let is_rename = matches!(event.kind, EventKind::Modify(ModifyKind::Name(_)));
        self.all |= event.need_rescan()
            || self.directories.len() > MAX_DIRTY
            || is_rename && event.paths.iter().any(|path| path.is_dir());
        if !self.all {
            let paths = event.paths.iter().flat_map(|path| path.ancestors().take(2));
            self.directories.extend(paths.map(Path::to_owned));
        }
    }
}

impl Scanner {
    /// Returns when the receiver is dropped.
    fn run(&mut self) -> Result<()> {
        self.scan_all()?;
        let all = self.trees.iter().flat_map(Tree::all_files).collect();
        let mut is_open = self.send(WatchEvent::Initial(all));
        let mut has_warned = false;
        while is_open {
            if let (Some(reason), false) = (&self.kernel.polling_reason, has_warned) {
                let text = format!("{reason}: falling back to polling all files every second");
                is_open &= self.send(WatchEvent::Warning(text));
                has_warned = true;
            }
            let Some(dirty) = self.wait() else {
                return Ok(());
            };
            let changes = self.scan_dirty(&dirty)?;
            if !changes.is_empty() {
                is_open &= self.send(WatchEvent::Changes(changes));
            }
        }
        Ok(())
    }

    /// Returns whether the receiver is still open.
    fn send(&self, event: WatchEvent) -> bool {
        self.sender.blocking_send(event).is_ok()
    }

    fn scan_all(&mut self) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        for tree in &mut self.trees {
            self.kernel.watch_ancestor(tree.root());
            changes.extend(tree.scan(&mut self.kernel)?);
        }
        Ok(changes)
    }

    fn scan_dirty(&mut self, dirty: &DirtyPaths) -> Result<Vec<Change>> {
        if dirty.all {
            return self.scan_all();
        }
        let mut changes = Vec::new();
        for tree in &mut self.trees {
            let existed = tree.exists();
            for directory in &dirty.directories {
                changes.extend(tree.scan_directory(directory, &mut self.kernel)?);
            }
            if !existed || !tree.exists() {
                // The root may appear or disappear in a different ancestor than the one being watched.
                self.kernel.watch_ancestor(tree.root());
                changes.extend(tree.scan(&mut self.kernel)?);
            }
        }
        Ok(changes)
    }

    /// Waits for an event, and then for a quiet period. Returns `None` if the receiver was dropped.
    fn wait(&self) -> Option<DirtyPaths> {
        let (wakeups, is_polling) = (&self.kernel.wakeups, self.kernel.polling_reason.is_some());
        // The timeout also lets the thread notice that the listener was dropped.
        while wakeups.recv_timeout(POLL_INTERVAL).is_err() {
            if is_polling || self.sender.is_closed() {
                break;
            }
        }
        let since = Instant::now();
        while since.elapsed() < MAX_BATCH_DELAY && wakeups.recv_timeout(DEBOUNCE_DELAY).is_ok() {}
        let dirty = self.kernel.dirty.lock();
        let mut dirty = dirty;
        dirty.all |= is_polling;
        (!self.sender.is_closed()).then(|| std::mem::take(&mut *dirty))
    }
}

/// The kernel watches, and the changes that they have reported.
struct KernelWatcher {
    watcher: RecommendedWatcher,
    /// The directories with a recursive watch.
    trees: BTreeSet<PathBuf>,
    /// Filled by the `notify` crate's thread, which must never block on the scanning thread, because adding a
    /// watch waits for it.
    dirty: Arc<Mutex<DirtyPaths>>,
    /// Signals an addition to `dirty`.
    wakeups: Receiver<()>,
    /// Why kernel events cannot be relied on. If set, the files are polled.
    polling_reason: Option<String>,
}

impl KernelWatcher {
    fn new() -> Result<Self> {
        let dirty = Arc::new(Mutex::new(DirtyPaths::default()));
        let (shared, (wake, wakeups)) = (Arc::clone(&dirty), sync_channel(1));
        let record = move |event: notify::Result<Event>| {
            let mut dirty = shared.lock();
            match event {
                Ok(event) => dirty.add(&event),
                Err(_) => dirty.all = true,
            }
            let _ = wake.try_send(());
        };
        // The default includes opens, which our own scans cause.
        let kinds = EventKindMask::CORE | EventKindMask::ACCESS_CLOSE;
        let watcher = RecommendedWatcher::new(record, Config::default().with_event_kinds(kinds))
            .map_err(|error| {
                Error::exhausted(error.to_string()).within("initialize the file watcher")
            })?;
        Ok(Self {
            watcher,
            trees: BTreeSet::new(),
            dirty,
            wakeups,
            polling_reason: None,
        })
    }

    /// Watches the nearest existing ancestor of `path`, to notice when `path` is created or removed.
    fn watch_ancestor(&mut self, path: &Path) {
        let mut above = path.ancestors().skip(1);
        if let Some(directory) = above.find(|directory| directory.is_dir()) {
            self.watch(directory);
        }
    }
}

impl DirectoryWatcher for KernelWatcher {
    fn watch(&mut self, directory: &Path) {
        if self.polling_reason.is_some() {
            return;
        }
        if os::is_remote_fs(directory) {
            let path = directory.display();
            self.polling_reason = Some(format!(
                "{path} is on a filesystem that does not report changes"
            ));
            return;
        }
        let added = if !os::HAS_RECURSIVE_WATCH {
            self.watcher.watch(directory, RecursiveMode::NonRecursive)
        } else if directory
            .ancestors()
            .any(|above| self.trees.contains(above))
        {
            return;
        } else {
            self.trees.insert(directory.to_owned());
            self.watcher.watch(directory, RecursiveMode::Recursive)
        };
        let is_exhausted = added.is_err_and(|error| match error.kind {
            ErrorKind::MaxFilesWatch => true,
            ErrorKind::Io(error) => error.kind() == OutOfMemory,
            // The directory is gone or inaccessible, which the scan will notice.
            _ => false,
        });
        if is_exhausted {
            let count = self.watcher.watched_paths().map_or(0, |paths| paths.len());
            self.polling_reason = Some(format!(
                "inotify watch limit reached at {count} directories (raise fs.inotify.max_user_watches)"
            ));
        }
    }

    fn unwatch(&mut self, directory: &Path) {
        // This fails if the watch was already removed along with its directory.
        if !os::HAS_RECURSIVE_WATCH || self.trees.remove(directory) {
            let _ = self.watcher.unwatch(directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_compose::model::develop::WatchAction;
    use orc_compose::watch::decide::ChangeKind;

    use super::*;

    fn rule(path: PathBuf) -> Rule {
        Rule {
            service: "web".into(),
            path,
            action: WatchAction::Sync,
            target: Some("/app".into()),
            exec: None,
            initial_sync: false,
            ignore: vec!["ignored".into()],
            include: Vec::new(),
            context: None,
            definition_files: Vec::new(),
            key_files: Default::default(),
        }
    }

    /// Receives events until all of `expected` have been reported, in any batches.
    async fn expect_changes(listener: &mut Listener, expected: &[&str]) {
        let mut pending: BTreeSet<String> =
            expected.iter().map(|text| (*text).to_owned()).collect();
        while !pending.is_empty() {
            let event = tokio::time::timeout(Duration::from_secs(20), listener.events.recv());
            let event = event
                .await
                .unwrap_or_else(|_| panic!("timed out waiting for changes to {pending:?}"));
            let changes = match event.expect("the watcher stopped") {
                WatchEvent::Initial(changes) | WatchEvent::Changes(changes) => changes,
                other => panic!("{other:?}"),
            };
            for change in changes {
                let sign = if change.kind == ChangeKind::Modified {
                    '+'
                } else {
                    '-'
                };
                let line = format!("{sign}{} {}", change.rule, change.relative_path.display());
                pending.remove(&line);
                assert!(!line.contains("ignored"), "{line}");
            }
        }
    }

    #[tokio::test]
    async fn reports_changes() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        std::fs::create_dir_all(at("src/d")).unwrap();
        std::fs::write(at("src/d/a"), "1").unwrap();
        let rules = [rule(at("src")), rule(at("src/d")), rule(at("later/file"))];
        let mut listener = listen(&rules).unwrap();
        expect_changes(&mut listener, &["+0 d/a", "+1 a"]).await;
        // A modification, an ignored file, a new tree and a rename.
        std::fs::write(at("src/d/a"), "22").unwrap();
        std::fs::write(at("src/ignored"), "22").unwrap();
        expect_changes(&mut listener, &["+0 d/a", "+1 a"]).await;
        std::fs::create_dir_all(at("src/x/y/z")).unwrap();
        std::fs::write(at("src/x/y/z/b"), "1").unwrap();
        expect_changes(&mut listener, &["+0 x", "+0 x/y/z/b"]).await;
        std::fs::write(at("src/x/y/z/b"), "22").unwrap();
        expect_changes(&mut listener, &["+0 x/y/z/b"]).await;
        std::fs::rename(at("src/x"), at("src/new")).unwrap();
        expect_changes(&mut listener, &["-0 x/y/z/b", "-0 x", "+0 new/y/z/b"]).await;
        std::fs::write(at("src/new/y/z/b"), "333").unwrap();
        expect_changes(&mut listener, &["+0 new/y/z/b"]).await;
        // A path that does not exist yet, and then removals.
        std::fs::create_dir(at("later")).unwrap();
        std::fs::write(at("later/file"), "1").unwrap();
        expect_changes(&mut listener, &["+2 "]).await;
        std::fs::write(at("later/other"), "1").unwrap();
        std::fs::rename(at("later/other"), at("later/file")).unwrap();
        expect_changes(&mut listener, &["+2 "]).await;
        std::fs::remove_dir_all(at("src/d")).unwrap();
        expect_changes(&mut listener, &["-0 d/a", "-0 d", "-1 a"]).await;
        std::fs::create_dir(at("src/d")).unwrap();
        std::fs::write(at("src/d/c"), "1").unwrap();
        expect_changes(&mut listener, &["+0 d/c", "+1 c"]).await;
    }

    /// The state that [`listen`] builds, without its thread.
    fn new_scanner(
        root: &Path,
        polling_reason: Option<&str>,
    ) -> (Scanner, mpsc::Receiver<WatchEvent>) {
        let patterns = Patterns::for_rule(&rule(root.to_owned())).unwrap();
        let (sender, events) = mpsc::channel(MAX_QUEUED_BATCHES);
        let scanner = Scanner {
            trees: vec![Tree::new(0, root.to_owned(), patterns)],
            kernel: KernelWatcher {
                polling_reason: polling_reason.map(str::to_owned),
                ..KernelWatcher::new().unwrap()
            },
            sender,
        };
        (scanner, events)
    }

    fn wait_for_rescan(scanner: &Scanner) -> DirtyPaths {
        let KernelWatcher { dirty, wakeups, .. } = &scanner.kernel;
        while !dirty.lock().all {
            let wakeups = wakeups.recv_timeout(Duration::from_secs(20));
            wakeups.expect("no rescan was requested");
        }
        std::mem::take(&mut *dirty.lock())
    }

    fn watched_below(scanner: &Scanner, root: &Path) -> BTreeSet<String> {
        let watches = scanner.kernel.watcher.watched_paths().unwrap();
        let below = watches
            .iter()
            .filter_map(|watch| watch.path.strip_prefix(root).ok());
        below.map(|path| path.display().to_string()).collect()
    }

    #[test]
    fn skips_ignored_trees_and_keeps_watches_after_rename() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join("src").join(path);
        std::fs::create_dir_all(at("ignored/deep")).unwrap();
        std::fs::create_dir_all(at("a/b")).unwrap();
        let root = dir.path().join("src");
        let (mut scanner, _events) = new_scanner(&root, None);
        scanner.scan_all().unwrap();
        let expected = BTreeSet::from(["", "a", "a/b"].map(String::from));
        assert_eq!(watched_below(&scanner, &root), expected);
        std::fs::rename(at("a"), at("away")).unwrap();
        std::fs::rename(at("away"), at("a")).unwrap();
        let dirty = wait_for_rescan(&scanner);
        scanner.scan_dirty(&dirty).unwrap();
        assert_eq!(watched_below(&scanner, &root), expected);
    }

    /// No change is lost when the kernel's event queue overflows.
    #[test]
    fn queue_overflow_loses_no_changes() {
        let limit = std::fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
        let limit: usize = limit.trim().parse().unwrap();
        if limit > 100_000 {
            return orc_base::skip_test(&format!("max_queued_events is {limit}"));
        }
        let dir = tempfile::tempdir().unwrap();
        let (mut scanner, _events) = new_scanner(dir.path(), None);
        assert!(scanner.scan_all().unwrap().is_empty());
        // Holding the lock stalls the watcher's thread after its first read. Each file causes two events.
        let stalled = scanner.kernel.dirty.lock();
        let files = limit / 2 + 100;
        for n in 0..files {
            std::fs::File::create(dir.path().join(format!("f{n}"))).unwrap();
        }
        drop(stalled);
        let dirty = wait_for_rescan(&scanner);
        assert_eq!(scanner.scan_dirty(&dirty).unwrap().len(), files);
    }

    #[tokio::test]
    async fn falls_back_to_polling() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("d")).unwrap();
        let (mut scanner, mut events) = new_scanner(dir.path(), Some("nobody says anything"));
        let thread = std::thread::spawn(move || scanner.run());
        assert!(matches!(events.recv().await, Some(WatchEvent::Initial(_))));
        let note = events.recv().await;
        assert!(matches!(note, Some(WatchEvent::Warning(text)) if text.contains("every second")));
        std::fs::write(dir.path().join("d/a"), "1").unwrap();
        match events.recv().await {
            Some(WatchEvent::Changes(changes)) => {
                assert_eq!(changes[0].relative_path, Path::new("d/a"));
            }
            other => panic!("{other:?}"),
        }
        drop(events);
        thread.join().unwrap().unwrap();
    }
}
