//! Hears of changes: inotify(7) says in which directories something happened, and those are looked at.
//!
//! A thread of its own, since looking at files blocks. Changes are told in batches: after a moment
//! without any, or when they have not stopped for a while. When the kernel dropped events, everything is
//! looked at. Where the kernel says nothing (file systems over a network, no watches left) everything is
//! looked at every second instead.
//!
//! On Linux, each directory gets its own non-recursive watch, because a recursive watch of the `notify` crate would
//! also cover ignored trees such as `node_modules`. On macOS and Windows, a whole tree takes only one.

use std::collections::BTreeSet;
use std::io::ErrorKind::OutOfMemory;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use notify::event::ModifyKind;
use notify::{
    Config, ErrorKind, Event, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher,
};
use orc_base::{Context, Error, Result, os};
use orc_compose::watch::decide::Change;
use orc_compose::watch::rule::Rule;
use tokio::sync::mpsc;

use crate::watch::patterns::Patterns;
use crate::watch::tree::{Ears, Tree};

/// How long nothing has to happen before a batch is told.
const QUIET: Duration = Duration::from_millis(100);
/// How long a batch may be put off by ever more changes.
const PATIENCE: Duration = Duration::from_secs(1);
/// Between two looks where the kernel says nothing.
const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
/// How many batches may wait to be taken.
const QUEUE: usize = 1;
/// How many changed paths are remembered. Beyond that, everything is rescanned.
const MAX_DIRTY: usize = 100_000;

/// What is heard.
#[derive(Debug)]
pub(crate) enum Heard {
    /// All files that are there at the beginning. Comes first, and once.
    Beginning(Vec<Change>),
    /// What is another than before.
    Changes(Vec<Change>),
    /// Something people should know.
    Note(String),
    /// It cannot go on.
    Broken(Error),
}

/// Listens until it is dropped.
pub(crate) struct Listener {
    /// What it hears.
    pub(crate) heard: mpsc::Receiver<Heard>,
}

/// Begins to listen for changes at the paths of `rules`. What changes from now on will be told, even
/// when it takes a while until [`Heard::Beginning`].
pub(crate) fn listen(rules: &[Rule]) -> Result<Listener> {
    let trees = rules
        .iter()
        .enumerate()
        .map(|(index, rule)| Ok(Tree::new(index, rule.path.clone(), Patterns::of(rule)?)))
        .collect::<Result<_>>()?;
    let (sender, heard) = mpsc::channel(QUEUE);
    let mut listening = Listening {
        trees,
        kernel: Kernel::new()?,
        sender,
    };
    std::thread::Builder::new()
        .name("watch".into())
        .spawn(move || {
            if let Err(error) = listening.run() {
                let _ = listening.sender.blocking_send(Heard::Broken(error));
            }
        })
        .context(|| "start the file watcher thread")?;
    Ok(Listener { heard })
}

struct Listening {
    trees: Vec<Tree>,
    kernel: Kernel,
    sender: mpsc::Sender<Heard>,
}

/// Where something happened.
#[derive(Debug, Default, PartialEq, Eq)]
struct Dirty {
    /// Changed paths and their parents. [`Tree::look_at`] ignores those that are not directories.
    directories: BTreeSet<PathBuf>,
    /// The kernel dropped events: it may have been anywhere.
    all: bool,
}

impl Dirty {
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

impl Listening {
    /// Ends when nobody listens any more.
    fn run(&mut self) -> Result<()> {
        self.look_at_all()?;
        let all = self.trees.iter().flat_map(Tree::all).collect();
        let mut going = self.tell(Heard::Beginning(all));
        let mut told = false;
        while going {
            if let (Some(why), false) = (&self.kernel.silent, told) {
                let text = format!("{why}: falling back to polling all files every second");
                going &= self.tell(Heard::Note(text));
                told = true;
            }
            let Some(dirty) = self.wait() else {
                return Ok(());
            };
            let changes = self.look(&dirty)?;
            if !changes.is_empty() {
                going &= self.tell(Heard::Changes(changes));
            }
        }
        Ok(())
    }

    /// Whether somebody still listens.
    fn tell(&self, heard: Heard) -> bool {
        self.sender.blocking_send(heard).is_ok()
    }

    fn look_at_all(&mut self) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        for tree in &mut self.trees {
            self.kernel.enter_above(tree.root());
            changes.extend(tree.look(&mut self.kernel)?);
        }
        Ok(changes)
    }

    fn look(&mut self, dirty: &Dirty) -> Result<Vec<Change>> {
        if dirty.all {
            return self.look_at_all();
        }
        let mut changes = Vec::new();
        for tree in &mut self.trees {
            let was_there = tree.is_there();
            for directory in &dirty.directories {
                changes.extend(tree.look_at(directory, &mut self.kernel)?);
            }
            if !was_there || !tree.is_there() {
                // It comes and goes in another directory than the one that was watched for it.
                self.kernel.enter_above(tree.root());
                changes.extend(tree.look(&mut self.kernel)?);
            }
        }
        Ok(changes)
    }

    /// Waits until something happened, and then until nothing more does. `None` when it is to end.
    fn wait(&self) -> Option<Dirty> {
        let (woken, is_polling) = (&self.kernel.woken, self.kernel.silent.is_some());
        // The timeout also lets the thread notice that the listener was dropped.
        while woken.recv_timeout(BETWEEN_LOOKS).is_err() {
            if is_polling || self.sender.is_closed() {
                break;
            }
        }
        let since = Instant::now();
        while since.elapsed() < PATIENCE && woken.recv_timeout(QUIET).is_ok() {}
        let dirty = self.kernel.dirty.lock();
        let mut dirty = dirty.unwrap_or_else(PoisonError::into_inner);
        dirty.all |= is_polling;
        (!self.sender.is_closed()).then(|| std::mem::take(&mut *dirty))
    }
}

/// The kernel's side: which directories it tells of.
struct Kernel {
    watcher: RecommendedWatcher,
    /// The directories with a recursive watch.
    trees: BTreeSet<PathBuf>,
    /// Filled by the watcher's thread, which must never wait for ours: adding a watch waits for it.
    dirty: Arc<Mutex<Dirty>>,
    /// Signals an addition to `dirty`.
    woken: Receiver<()>,
    /// Why it does not tell of everything.
    silent: Option<String>,
}

impl Kernel {
    fn new() -> Result<Self> {
        let dirty = Arc::new(Mutex::new(Dirty::default()));
        let (shared, (wake, woken)) = (Arc::clone(&dirty), sync_channel(1));
        let record = move |event: notify::Result<Event>| {
            let mut dirty = shared.lock().unwrap_or_else(PoisonError::into_inner);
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
            woken,
            silent: None,
        })
    }

    /// Watches the nearest directory above `path` that is there: `path` comes and goes in it.
    fn enter_above(&mut self, path: &Path) {
        let mut above = path.ancestors().skip(1);
        if let Some(directory) = above.find(|directory| directory.is_dir()) {
            self.enter(directory);
        }
    }
}

impl Ears for Kernel {
    fn enter(&mut self, directory: &Path) {
        if self.silent.is_some() {
            return;
        }
        if os::misses_changes(directory) {
            let path = directory.display();
            self.silent = Some(format!(
                "{path} is on a filesystem that does not report changes"
            ));
            return;
        }
        let added = if !os::WATCHES_TREES {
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
            // It is gone, or not for us: whoever looks at it will see.
            _ => false,
        });
        if is_exhausted {
            let count = self.watcher.watched_paths().map_or(0, |paths| paths.len());
            self.silent = Some(format!(
                "inotify watch limit reached at {count} directories (raise fs.inotify.max_user_watches)"
            ));
        }
    }

    fn leave(&mut self, directory: &Path) {
        // This fails if the watch has already ended with its directory.
        if !os::WATCHES_TREES || self.trees.remove(directory) {
            let _ = self.watcher.unwatch(directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_compose::model::develop::WatchAction;
    use orc_compose::watch::decide::Now;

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
            plans: Vec::new(),
        }
    }

    /// Hears until all of `expected` was told, in whatever batches.
    async fn hear(listener: &mut Listener, expected: &[&str]) {
        let mut left: BTreeSet<String> = expected.iter().map(|text| (*text).to_owned()).collect();
        while !left.is_empty() {
            let heard = tokio::time::timeout(Duration::from_secs(20), listener.heard.recv());
            let heard = heard
                .await
                .unwrap_or_else(|_| panic!("never heard {left:?}"));
            let changes = match heard.expect("it listens") {
                Heard::Beginning(changes) | Heard::Changes(changes) => changes,
                other => panic!("{other:?}"),
            };
            for change in changes {
                let sign = if change.now == Now::There { '+' } else { '-' };
                let told = format!("{sign}{} {}", change.rule, change.below.display());
                left.remove(&told);
                assert!(!told.contains("ignored"), "{told}");
            }
        }
    }

    #[tokio::test]
    async fn changes_are_heard() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        std::fs::create_dir_all(at("src/d")).unwrap();
        std::fs::write(at("src/d/a"), "1").unwrap();
        let rules = [rule(at("src")), rule(at("src/d")), rule(at("later/file"))];
        let mut listener = listen(&rules).unwrap();
        hear(&mut listener, &["+0 d/a", "+1 a"]).await;
        // A change, a new tree, something ignored, a rename, an end.
        std::fs::write(at("src/d/a"), "22").unwrap();
        std::fs::write(at("src/ignored"), "22").unwrap();
        hear(&mut listener, &["+0 d/a", "+1 a"]).await;
        std::fs::create_dir_all(at("src/x/y/z")).unwrap();
        std::fs::write(at("src/x/y/z/b"), "1").unwrap();
        hear(&mut listener, &["+0 x", "+0 x/y/z/b"]).await;
        std::fs::write(at("src/x/y/z/b"), "22").unwrap();
        hear(&mut listener, &["+0 x/y/z/b"]).await;
        std::fs::rename(at("src/x"), at("src/new")).unwrap();
        hear(&mut listener, &["-0 x/y/z/b", "-0 x", "+0 new/y/z/b"]).await;
        std::fs::write(at("src/new/y/z/b"), "333").unwrap();
        hear(&mut listener, &["+0 new/y/z/b"]).await;
        // What is not there yet.
        std::fs::create_dir(at("later")).unwrap();
        std::fs::write(at("later/file"), "1").unwrap();
        hear(&mut listener, &["+2 "]).await;
        std::fs::write(at("later/other"), "1").unwrap();
        std::fs::rename(at("later/other"), at("later/file")).unwrap();
        hear(&mut listener, &["+2 "]).await;
        std::fs::remove_dir_all(at("src/d")).unwrap();
        hear(&mut listener, &["-0 d/a", "-0 d", "-1 a"]).await;
        std::fs::create_dir(at("src/d")).unwrap();
        std::fs::write(at("src/d/c"), "1").unwrap();
        hear(&mut listener, &["+0 d/c", "+1 c"]).await;
    }

    /// What [`listen`] makes, without a thread.
    fn listening(root: &Path, silent: Option<&str>) -> (Listening, mpsc::Receiver<Heard>) {
        let patterns = Patterns::of(&rule(root.to_owned())).unwrap();
        let (sender, heard) = mpsc::channel(QUEUE);
        let listening = Listening {
            trees: vec![Tree::new(0, root.to_owned(), patterns)],
            kernel: Kernel {
                silent: silent.map(str::to_owned),
                ..Kernel::new().unwrap()
            },
            sender,
        };
        (listening, heard)
    }

    fn wait_for_rescan(listening: &Listening) -> Dirty {
        let Kernel { dirty, woken, .. } = &listening.kernel;
        while !dirty.lock().unwrap().all {
            let woken = woken.recv_timeout(Duration::from_secs(20));
            woken.expect("no rescan was requested");
        }
        std::mem::take(&mut *dirty.lock().unwrap())
    }

    fn watched_below(listening: &Listening, root: &Path) -> BTreeSet<String> {
        let watches = listening.kernel.watcher.watched_paths().unwrap();
        let below = watches
            .iter()
            .filter_map(|watch| watch.path.strip_prefix(root).ok());
        below.map(|path| path.display().to_string()).collect()
    }

    #[test]
    fn ignored_trees_use_no_watches_and_renames_lose_none() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join("src").join(path);
        std::fs::create_dir_all(at("ignored/deep")).unwrap();
        std::fs::create_dir_all(at("a/b")).unwrap();
        let root = dir.path().join("src");
        let (mut listening, _heard) = listening(&root, None);
        listening.look_at_all().unwrap();
        let expected = BTreeSet::from(["", "a", "a/b"].map(String::from));
        assert_eq!(watched_below(&listening, &root), expected);
        std::fs::rename(at("a"), at("away")).unwrap();
        std::fs::rename(at("away"), at("a")).unwrap();
        let dirty = wait_for_rescan(&listening);
        listening.look(&dirty).unwrap();
        assert_eq!(watched_below(&listening, &root), expected);
    }

    /// More events than the kernel's queue holds are no reason to miss one.
    #[test]
    fn an_overflow_is_no_loss() {
        let limit = std::fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
        let limit: usize = limit.trim().parse().unwrap();
        if limit > 100_000 {
            return orc_base::skip_test(&format!("max_queued_events is {limit}"));
        }
        let dir = tempfile::tempdir().unwrap();
        let (mut listening, _heard) = listening(dir.path(), None);
        assert!(listening.look_at_all().unwrap().is_empty());
        // Holding the lock stalls the watcher's thread after its first read. Each file causes two events.
        let stalled = listening.kernel.dirty.lock().unwrap();
        let files = limit / 2 + 100;
        for n in 0..files {
            std::fs::File::create(dir.path().join(format!("f{n}"))).unwrap();
        }
        drop(stalled);
        let dirty = wait_for_rescan(&listening);
        assert_eq!(listening.look(&dirty).unwrap().len(), files);
    }

    #[tokio::test]
    async fn without_watches_everything_is_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("d")).unwrap();
        let (mut listening, mut heard) = listening(dir.path(), Some("nobody says anything"));
        let thread = std::thread::spawn(move || listening.run());
        assert!(matches!(heard.recv().await, Some(Heard::Beginning(_))));
        let note = heard.recv().await;
        assert!(matches!(note, Some(Heard::Note(text)) if text.contains("every second")));
        std::fs::write(dir.path().join("d/a"), "1").unwrap();
        match heard.recv().await {
            Some(Heard::Changes(changes)) => assert_eq!(changes[0].below, Path::new("d/a")),
            other => panic!("{other:?}"),
        }
        drop(heard);
        thread.join().unwrap().unwrap();
    }
}
