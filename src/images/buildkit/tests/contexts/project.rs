//! A build context with random edits and disturbances, and a model of what a build reads from it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use orc_dockerfile::syntax::ignore::Ignore;
use orc_hostile::random::Random;
use orc_notation::glob;

/// The client's user, who owns the context.
pub(super) const USER: u32 = 65534;
/// All times in the context are earlier, so a build keeps them.
pub(super) const SOURCE_DATE_EPOCH: u64 = 1_500_000_000;
/// Few, so that edits and patterns meet.
const NAMES: &[&str] = &["a", "b", "c"];
/// Instructions, and the paths that they read.
const DOCKERFILES: &[(&str, &[&str])] = &[
    ("COPY . /", &["*"]),
    ("COPY . /app/", &["*"]),
    ("COPY a /x", &["a"]),
    ("COPY [ab] /x/", &["[ab]"]),
    ("ARG DIR=b\nCOPY $DIR/a* c* /x/", &["b/a*", "c*"]),
    ("COPY */b /x/", &["*/b"]),
    ("COPY --parents a/* b* /x/", &["a/*", "b*"]),
    ("COPY . /\nFROM scratch\nCOPY b /x", &["b"]),
    ("ENV A=b", &[]),
];
const IGNORE_FILES: &[&str] = &["", "", "", "c", "a/b", "**/c", "a\n!a/a", "*\n!b\n!**/a"];

/// What happens between the listing of the files and their sending.
#[derive(Debug, Clone)]
pub(super) enum Disturbance {
    Vanish(String),
    Swap(String, String),
    Grow(String),
    /// Another user takes the file.
    Unreadable(String),
    /// The connection breaks after this many packets or blocks.
    Cut(usize),
}

impl Disturbance {
    /// Except for `Grow`, a second call undoes the first.
    pub(super) fn apply(&self, root: &Path) {
        let aside = root.with_file_name("aside");
        match self {
            Self::Vanish(name) if aside.symlink_metadata().is_ok() => {
                fs::rename(aside, root.join(name))
            }
            Self::Vanish(name) => fs::rename(root.join(name), aside),
            Self::Swap(a, b) => fs::rename(root.join(a), &aside)
                .and_then(|()| fs::rename(root.join(b), root.join(a)))
                .and_then(|()| fs::rename(&aside, root.join(b))),
            Self::Grow(name) => fs::write(root.join(name), "longer than before"),
            Self::Unreadable(name) => {
                let path = root.join(name);
                lchown(&path, Some(path.metadata().unwrap().uid() ^ 1), None)
            }
            Self::Cut(_) => Ok(()),
        }
        .unwrap();
    }
}

pub(super) struct Project {
    pub(super) root: PathBuf,
    pub(super) dockerfile_name: &'static str,
    pub(super) dockerfile: String,
    pub(super) log: String,
    paths_read: &'static [&'static str],
    /// Whether the transfer can tell that a file has changed when its size and modification time have not.
    has_change_times: bool,
    random: Random,
    /// Makes contents and times unique.
    counter: u32,
    _directory: tempfile::TempDir,
}

impl Project {
    pub(super) fn with_files(files: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("context");
        fs::create_dir(&root).unwrap();
        for path in [directory.path(), &root] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let mut project = Self {
            root,
            dockerfile_name: "Dockerfile",
            dockerfile: String::new(),
            log: String::new(),
            paths_read: &["*"],
            random: Random::new(0),
            counter: 0,
            has_change_times: true,
            _directory: directory,
        };
        for name in files {
            project.create(name);
        }
        project.configure("COPY . /", "");
        project
    }

    pub(super) fn random(seed: u64, has_change_times: bool) -> Self {
        let mut project = Self::with_files(&["a/a", "a/b", "a/c/a", "b/a", "b/b", "b/c/a", "c"]);
        project.random = Random::new(seed);
        project.has_change_times = has_change_times;
        project.log = format!("FIRST_SEED={seed} SEEDS=1\n");
        project
    }

    pub(super) fn configure(&mut self, instructions: &str, rules: &str) {
        self.dockerfile = format!("FROM scratch\n{instructions}\n");
        fs::write(self.root.join(".dockerignore"), rules).unwrap();
        self.settle();
    }

    pub(super) fn ignore(&self) -> Ignore {
        Ignore::parse(&fs::read_to_string(self.root.join(".dockerignore")).unwrap()).unwrap()
    }

    pub(super) fn entries_read(&self) -> BTreeSet<String> {
        select(&self.root, self.paths_read, &self.ignore())
    }

    pub(super) fn has_whole_seconds(&self, name: &str) -> bool {
        self.root.join(name).metadata().unwrap().mtime_nsec() == 0
    }

    /// All files have the same size.
    fn write(&mut self, path: &Path) {
        self.counter += 1;
        fs::write(path, format!("{:04}", self.counter)).unwrap();
    }

    fn create(&mut self, name: &str) {
        let path = self.make_room(name);
        self.write(&path);
    }

    /// Removes what has the name, and makes its parents directories.
    fn make_room(&self, name: &str) -> PathBuf {
        let mut path = self.root.clone();
        for part in name.split('/') {
            if !is_directory(&path) {
                let _ = fs::remove_file(&path);
                fs::create_dir(&path).unwrap();
            }
            path.push(part);
        }
        let _ = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
        path
    }

    /// Moves the times of what has changed into the past, where mirrors trust them.
    fn settle(&mut self) {
        for name in walk(&self.root) {
            let path = self.root.join(name);
            let found = path.symlink_metadata().unwrap();
            if found.mtime().cast_unsigned() > SOURCE_DATE_EPOCH && !found.is_symlink() {
                self.counter += 1;
                let nanos = *self.random.pick(&[0, 1, 2]);
                set_time(
                    &path,
                    UNIX_EPOCH + Duration::new(self.counter.into(), nanos),
                );
                lchown(&path, Some(USER), None).unwrap();
            }
        }
        // The client's clock is ahead, so it does not see which change times are of the current tick.
        let probe = self.root.with_file_name("probe");
        let tick = || {
            fs::write(&probe, "x").unwrap();
            probe.metadata().unwrap().modified().unwrap()
        };
        let start = tick();
        while tick() == start {
            std::thread::yield_now();
        }
    }

    fn any_name(&mut self) -> String {
        let depth = 1 + self.random.below(3);
        Vec::from_iter((0..depth).map(|_| *self.random.pick(NAMES))).join("/")
    }

    fn existing(&mut self, is_wanted: impl Fn(&str, &fs::Metadata) -> bool) -> Option<String> {
        let mut names = walk(&self.root);
        let stat = |name: &str| self.root.join(name).symlink_metadata().unwrap();
        names.retain(|name| name != ".dockerignore" && is_wanted(name, &stat(name)));
        (!names.is_empty()).then(|| self.random.pick(&names).clone())
    }

    pub(super) fn edit(&mut self) {
        for _ in 0..1 + self.random.below(3) {
            if let Some(edit) = self.edit_once() {
                self.log += &format!("{edit}\n");
            }
        }
        self.settle();
    }

    fn edit_once(&mut self) -> Option<String> {
        let name = self.any_name();
        Some(match self.random.below(12) {
            0 | 1 => {
                self.create(&name);
                format!("create {name}")
            }
            2 | 3 => {
                let name = self.existing(|_, found| found.is_file())?;
                let path = self.root.join(&name);
                let time = path.metadata().unwrap().modified().unwrap();
                // buildx's protocol cannot show such a change, unless the time is one that orc distrusts.
                let is_visible = self.has_whole_seconds(&name) || self.has_change_times;
                self.write(&path);
                if is_visible {
                    set_time(&path, time);
                }
                format!("overwrite {name}, keeping its time: {is_visible}")
            }
            4 => {
                let name = self.existing(|_, found| !found.is_symlink())?;
                let mode = *self.random.pick(&[0o700, 0o750, 0o755]);
                fs::set_permissions(self.root.join(&name), fs::Permissions::from_mode(mode))
                    .unwrap();
                format!("chmod {mode:o} {name}")
            }
            5 => {
                let from = self.existing(|from, _| are_unrelated(from, &name))?;
                fs::rename(self.root.join(&from), self.make_room(&name)).unwrap();
                format!("rename {from} to {name}")
            }
            6 => {
                let from =
                    self.existing(|from, found| found.is_file() && are_unrelated(from, &name))?;
                fs::hard_link(self.root.join(&from), self.make_room(&name)).unwrap();
                format!("link {name} to {from}")
            }
            7 => {
                let prefix = *self.random.pick(&["", "/", "../"]);
                let target = format!("{prefix}{}", self.existing(|_, _| true)?);
                symlink(&target, self.make_room(&name)).unwrap();
                format!("symlink {name} to {target}")
            }
            8 => {
                self.make_room(&name);
                format!("remove {name}")
            }
            9 => {
                let rules = *self.random.pick(IGNORE_FILES);
                fs::write(self.root.join(".dockerignore"), rules).unwrap();
                format!("ignore {rules:?}")
            }
            _ => {
                let (instructions, paths) = *self.random.pick(DOCKERFILES);
                self.dockerfile = format!("FROM scratch\n{instructions}\n");
                self.dockerfile_name = *self.random.pick(&["Dockerfile", "Dockerfile", "Other"]);
                self.paths_read = paths;
                format!("{} {instructions:?}", self.dockerfile_name)
            }
        })
    }

    /// Also touches the affected files, so that the next build has to send them.
    pub(super) fn plan_disturbance(&mut self) -> Option<Disturbance> {
        let read = self.entries_read();
        let file = self.existing(|name, found| found.is_file() && read.contains(name))?;
        let top = file.split('/').next()?.to_owned();
        let disturbance = match self.random.below(8) {
            0 => Disturbance::Vanish(top),
            1 => Disturbance::Vanish(file.clone()),
            2 | 3 => {
                let other = self.existing(|name, _| *name != top && !name.contains('/'))?;
                Disturbance::Swap(top, other)
            }
            4 => Disturbance::Grow(file.clone()),
            5 => Disturbance::Unreadable(file.clone()),
            6 => Disturbance::Cut(self.random.below(8)),
            _ => return None,
        };
        let path = self.root.join(&file);
        self.write(&path);
        if let Disturbance::Unreadable(_) = disturbance {
            fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        self.settle();
        self.log += &format!("write {file}, {disturbance:?}\n");
        Some(disturbance)
    }

    pub(super) fn end_disturbance(&mut self, disturbance: &Disturbance) {
        disturbance.apply(&self.root);
        self.settle();
    }
}

fn are_unrelated(a: &str, b: &str) -> bool {
    !Path::new(a).starts_with(b) && !Path::new(b).starts_with(a)
}

pub(super) fn set_time(path: &Path, time: SystemTime) {
    File::open(path).unwrap().set_modified(time).unwrap();
}

pub(super) fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// The names of all entries below `root`, parents first.
pub(super) fn walk(root: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for path in orc_base::fs::list(root).unwrap() {
        let name = path.file_name().unwrap().to_str().unwrap();
        names.push(name.to_owned());
        if is_directory(&path) {
            names.extend(walk(&path).iter().map(|inner| format!("{name}/{inner}")));
        }
    }
    names
}

/// The entries that match `paths` or are below a match, the symlinks on the way with their targets, and the parents
/// of all these.
pub(super) fn select(root: &Path, paths: &[&str], ignore: &Ignore) -> BTreeSet<String> {
    const MAX_SYMLINKS: usize = 8;
    let (all, mut selected) = (walk(root), BTreeSet::new());
    let mut pending = Vec::from_iter(paths.iter().map(|path| ((*path).to_owned(), 0)));
    while let Some((pattern, links)) = pending.pop() {
        let parts = Vec::from_iter(pattern.split('/'));
        for name in &all {
            let depth = name.split('/').count();
            let is_match = |(part, name): (&&str, &str)| glob::matches(part, name);
            if !parts.iter().zip(name.split('/')).all(is_match) {
                continue;
            }
            let target = root.join(name).read_link().ok();
            let is_named = !parts
                .iter()
                .take(depth)
                .any(|part| glob::has_wildcards(part));
            let is_included = if ignore.excludes(name) {
                // An excluded directory exists for a step that names it, if an exception could apply inside it.
                depth <= parts.len()
                    && is_directory(&root.join(name))
                    && ignore.may_contain_included(name)
            } else {
                true
            };
            if is_included && (depth >= parts.len() || is_named || target.is_some()) {
                let ancestors = Path::new(name)
                    .ancestors()
                    .map(|path| path.to_str().unwrap().to_owned());
                selected.extend(ancestors.filter(|name| !name.is_empty()));
            }
            if let Some(target) = target.filter(|_| depth <= parts.len() && links < MAX_SYMLINKS) {
                let directory = format!("/{name}/..");
                let rest = format!("{}/{}", target.display(), parts[depth..].join("/"));
                let next = orc_dockerfile::syntax::paths::absolute(&directory, &rest);
                pending.push((next[1..].to_owned(), links + 1));
            }
        }
    }
    selected
}
