//! Lists the entries of a build context that a build reads.
//!
//! Nothing else is opened: a project often has a database's files, which the user may not read. Symlinks are
//! resolved with the context as their root, as the builder does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::Metadata;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use orc_base::{Context, Error, Kind, Result, fs, os};
use orc_dockerfile::syntax::ignore::Ignore;
use orc_notation::glob::{self, Glob};

/// As in Linux's path resolution.
const MAX_SYMLINKS: usize = 40;

/// Entries by their relative path, so parents come first.
pub(super) type Listing = BTreeMap<PathBuf, Listed>;

pub(super) struct Listed {
    pub(super) metadata: Metadata,
    /// Whether the contents of a file stay behind; see [`Ignore::omits`].
    pub(super) is_emptied: bool,
}

/// The entries below `root` that the patterns `paths` lead to, except those that `ignore` excludes. No patterns
/// select everything.
pub(super) fn list(root: &Path, ignore: &Ignore, paths: &[String]) -> Result<Listing> {
    list_except(root, ignore, paths, None)
}

/// Like [`list`], but leaves out `skipped` and what the user may not read.
pub(super) fn list_readable(
    root: &Path,
    ignore: &Ignore,
    paths: &[String],
    skipped: &BTreeSet<PathBuf>,
) -> Result<Listing> {
    list_except(root, ignore, paths, Some(skipped))
}

fn list_except(
    root: &Path,
    ignore: &Ignore,
    paths: &[String],
    skipped: Option<&BTreeSet<PathBuf>>,
) -> Result<Listing> {
    let mut lister = Lister {
        root,
        ignore,
        skipped,
        names: HashMap::new(),
        entries: Listing::new(),
    };
    if paths.is_empty() {
        lister.add_contents(Path::new(""), None)?;
    }
    for path in paths {
        let parts = Vec::from_iter(path.split('/').map(Part::Pattern));
        lister.follow(Path::new(""), &parts, MAX_SYMLINKS, true)?;
        // `COPY --parents` lets `**` match across directories.
        if path.contains("**") {
            lister.add_contents(Path::new(""), Some(&Glob::parse_recursive(path)?))?;
        }
    }
    Ok(lister.entries)
}

/// A component of a path.
#[derive(Clone, Copy)]
enum Part<'a> {
    Pattern(&'a str),
    /// From the target of a symlink.
    Name(&'a str),
}

struct Lister<'a> {
    root: &'a Path,
    ignore: &'a Ignore,
    /// Set if the listing need not be complete.
    skipped: Option<&'a BTreeSet<PathBuf>>,
    /// The contents of the directories that patterns lead through. Names are compared and not looked up, because
    /// a file system that ignores case would find an excluded file under another spelling.
    names: HashMap<PathBuf, Rc<[OsString]>>,
    entries: Listing,
}

impl Lister<'_> {
    /// Adds what `parts` lead to from `directory`. `is_named` holds until a wildcard is passed. After that, a
    /// directory matters only if it contains a match.
    fn follow(
        &mut self,
        directory: &Path,
        parts: &[Part<'_>],
        links: usize,
        is_named: bool,
    ) -> Result<()> {
        let Some((part, rest)) = parts.split_first() else {
            return self.add_contents(directory, None);
        };
        let (text, pattern) = match *part {
            Part::Name("" | ".") => return self.follow(directory, rest, links, is_named),
            Part::Name("..") => {
                let parent = directory.parent().unwrap_or(directory);
                return self.follow(parent, rest, links, is_named);
            }
            Part::Name(name) => (name, None),
            Part::Pattern(text) => (text, Glob::parse(text).ok()),
        };
        if !self.names.contains_key(directory) {
            let names = self.read_names(directory, !is_named)?;
            self.names.insert(directory.to_owned(), names.into());
        }
        let is_named = is_named && !(pattern.is_some() && glob::has_wildcards(text));
        for name in self.names[directory].clone().iter() {
            let is_match = |pattern: &Glob| pattern.matches(&name.to_string_lossy());
            if name != text && !pattern.as_ref().is_some_and(is_match) {
                continue;
            }
            let path = directory.join(name);
            let Some(metadata) = self.stat(&path)? else {
                continue;
            };
            let (is_symlink, is_directory) = (metadata.is_symlink(), metadata.is_dir());
            if rest.is_empty() || is_symlink || (is_directory && is_named) {
                self.add(&path, metadata)?;
            }
            if is_directory {
                self.follow(&path, rest, links, is_named)?;
            } else if is_symlink && links > 0 {
                // A symlink that has just been replaced is found when it is sent.
                let target = os::to_slash(
                    self.root
                        .join(&path)
                        .read_link()
                        .unwrap_or_else(|_| name.into()),
                );
                let start = if target.starts_with('/') {
                    Path::new("")
                } else {
                    directory
                };
                let parts = Vec::from_iter(
                    target
                        .split('/')
                        .map(Part::Name)
                        .chain(rest.iter().copied()),
                );
                self.follow(start, &parts, links - 1, is_named)?;
            }
        }
        Ok(())
    }

    /// Adds everything below `top`, or what `pattern` matches.
    fn add_contents(&mut self, top: &Path, pattern: Option<&Glob>) -> Result<()> {
        let is_match = |name: &str| pattern.is_none_or(|pattern| pattern.matches_or_parent(name));
        let mut pending = vec![(top.to_owned(), self.ignore.omits(&os::to_slash(top)))];
        while let Some((directory, is_searched)) = pending.pop() {
            for name in self.read_names(&directory, is_searched)? {
                let path = directory.join(name);
                let name = os::to_slash(&path);
                if !is_match(&name)
                    && !pattern.is_some_and(|pattern| pattern.may_match_below(&name))
                {
                    continue;
                }
                let Some(metadata) = self.stat(&path)? else {
                    continue;
                };
                // `stat` has already refused the files that are omitted.
                let is_included =
                    is_match(&name) && !(metadata.is_dir() && self.ignore.omits(&name));
                if metadata.is_dir() {
                    pending.push((path.clone(), !is_included));
                }
                if is_included {
                    self.add(&path, metadata)?;
                }
            }
        }
        Ok(())
    }

    /// Adds an entry with its parents.
    fn add(&mut self, path: &Path, metadata: Metadata) -> Result<()> {
        let parent = path.parent().filter(|parent| parent.file_name().is_some());
        if let Some(parent) = parent.filter(|parent| !self.entries.contains_key(*parent))
            && let Some(metadata) = self.stat(parent)?
        {
            self.add(parent, metadata)?;
        }
        let is_emptied = metadata.is_file()
            && self.ignore.has_exceptions()
            && self.ignore.excludes(&os::to_slash(path));
        self.entries.insert(
            path.to_owned(),
            Listed {
                metadata,
                is_emptied,
            },
        );
        Ok(())
    }

    /// As in BuildKit, a directory that is only searched for matches may be unreadable.
    fn read_names(&self, directory: &Path, is_searched: bool) -> Result<Vec<OsString>> {
        match fs::list(&self.root.join(directory)) {
            Ok(paths) => Ok(paths
                .iter()
                .filter_map(|path| Some(path.file_name()?.to_owned()))
                .collect()),
            Err(error)
                if error.kind() == Kind::Denied && (is_searched || self.skipped.is_some()) =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(with_hint(error)),
        }
    }

    /// `None` if the entry is gone, cannot be sent, or is excluded with all that it may contain.
    fn stat(&self, path: &Path) -> Result<Option<Metadata>> {
        let name = os::to_slash(path);
        let is_excluded = self.ignore.omits(&name);
        let is_skipped = self.skipped.is_some_and(|all| all.contains(path));
        if is_skipped || is_excluded && !self.ignore.may_contain_included(&name) {
            return Ok(None);
        }
        let path = self.root.join(path);
        match path.symlink_metadata() {
            Ok(found) if is_excluded => Ok(found.is_dir().then_some(found)),
            Ok(found) => Ok((!os::is_socket(&found)).then_some(found)),
            Err(error)
                if is_excluded
                    || self.skipped.is_some()
                    || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            Err(error) => Err(error)
                .context(|| format!("stat {}", path.display()))
                .map_err(with_hint),
        }
    }
}

/// Adds what to do about a file that the user may not read.
pub(super) fn with_hint(error: Error) -> Error {
    if error.kind() != Kind::Denied {
        return error;
    }
    let message = format!("{error}: make it readable, or exclude it in .dockerignore");
    Error::new(Kind::Denied, message)
}
