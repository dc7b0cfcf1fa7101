//! Expands the source patterns of `COPY` into files.
//!
//! ```text
//! src/app            the file, or the directory's contents; symlinks in the path are followed
//! src/*.c            each match, as if listed explicitly; no match is not an error, but a missing `src` is
//! src/./lib/**/*.h   (--parents) each match, with its parent directories after `/./`
//! ```
//!
//! `--exclude` is matched against paths relative to a source directory, and against the name of a file
//! that a wildcard matches.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_notation::glob::Glob;

use crate::copy::CopySource;
use crate::executor::cancel::CancelToken;
use crate::rootfs::work_dir::base_name;
use crate::source::view::{Include, ResolvedPath, View, apply_ignore, relative};
use orc_dockerfile::syntax::ignore::Ignore;

#[derive(Debug)]
pub(crate) struct Selector<'a> {
    pub(crate) view: &'a View,
    /// `--parents`.
    pub(crate) parents: bool,
    /// `--exclude`.
    pub(crate) exclude: Option<&'a Ignore>,
    pub(crate) cancel: &'a CancelToken,
}

impl<'a> Selector<'a> {
    /// A selector without flags.
    pub(crate) fn new(view: &'a View, cancel: &'a CancelToken) -> Self {
        Self {
            view,
            parents: false,
            exclude: None,
            cancel,
        }
    }

    /// Returns the sources that the pattern `path` matches.
    pub(crate) fn select(&self, path: &str) -> Result<Vec<CopySource>> {
        if self.parents {
            return Ok(vec![self.select_with_parents(path)?]);
        }
        let (prefix, pattern) = split_at_wildcard(path);
        if pattern.is_empty() {
            return Ok(vec![self.select_literal(path)?]);
        }
        let directory = self.view.resolve(Path::new(&prefix))?;
        let matches = self.matches(&directory, &Glob::parse(&pattern)?)?;
        if matches.is_empty() && !self.is_read(&directory.path) {
            return Err(Error::not_found(format!("{path}: not found")));
        }
        let mut sources = Vec::new();
        for path in matches {
            let resolved = self.view.resolve(&path)?;
            if !self.is_excluded(&path, &resolved) {
                let name = base_name(&path).to_owned();
                sources.push(self.collect_source(name, resolved, &|_, _| Include::Yes)?);
            }
        }
        Ok(sources)
    }

    /// Selects `path` without expanding wildcards.
    pub(crate) fn select_literal(&self, path: &str) -> Result<CopySource> {
        let path = Path::new(path);
        let resolved = self.view.resolve(path)?;
        self.collect_source(base_name(path).to_owned(), resolved, &|_, _| Include::Yes)
    }

    /// The paths below `directory` that `glob` matches.
    fn matches(&self, directory: &ResolvedPath, glob: &Glob) -> Result<Vec<PathBuf>> {
        if !directory.entry.is_directory() {
            return Ok(Vec::new());
        }
        let matches = |path: &Path| glob.matches(&path.to_string_lossy());
        // A directory that the ignore file excludes still matches if something in it is included.
        let reveals_match = |path: &Path| {
            let parent = directory.path.join(path.parent().unwrap_or(path));
            glob.matches_or_parent(&path.to_string_lossy())
                && self.view.visibility(&parent, true) != Include::Yes
        };
        let filter = |path: &Path, is_directory: bool| {
            if matches(path) || reveals_match(path) {
                Include::Yes
            } else if is_directory && glob.may_match_below(&path.to_string_lossy()) {
                Include::IfDescendant
            } else {
                Include::No
            }
        };
        let entries = self.view.walk(&directory.path, &filter, self.cancel)?;
        let found = entries.iter().filter(|entry| matches(&entry.path));
        Ok(found
            .map(|entry| directory.path.join(&entry.path))
            .collect())
    }

    /// Whether the build reads anything that brings `directory` with it. Otherwise BuildKit does not have it, so
    /// `COPY target/*.jar` fails if there is no such file.
    fn is_read(&self, directory: &Path) -> bool {
        let patterns = self.view.paths_read.get().map_or(&[][..], Vec::as_slice);
        let is_related = |path: &Path| path.starts_with(directory) || directory.starts_with(path);
        let leads_there = |path: &PathBuf| {
            is_related(path)
                || self
                    .view
                    .resolve(path)
                    .is_ok_and(|found| is_related(&found.path))
        };
        let reads = |pattern: &str| -> Result<bool> {
            let (prefix, pattern) = split_at_wildcard(pattern);
            let top = self.view.resolve(Path::new(&prefix))?;
            if pattern.is_empty() {
                return Ok(is_related(&top.path) || is_related(relative(Path::new(&prefix))));
            }
            let matches = self.matches(&top, &Glob::parse_recursive(&pattern)?)?;
            Ok(matches.iter().any(leads_there))
        };
        patterns.is_empty()
            || directory.as_os_str().is_empty()
            || patterns
                .iter()
                .any(|pattern| reads(pattern).unwrap_or(false))
    }

    fn select_with_parents(&self, path: &str) -> Result<CopySource> {
        let (pivot, pattern) = match path.split_once("/./") {
            Some((pivot, pattern)) => (pivot, pattern),
            None => ("/", path),
        };
        let pattern = pattern.trim_matches('/');
        let resolved = self.view.resolve(Path::new(pivot))?;
        if !resolved.entry.is_directory() {
            return Err(Error::invalid(format!("{pivot} is not a directory")));
        }
        let everything = pattern.is_empty() || pattern == ".";
        let glob = Glob::parse_recursive(pattern)?;
        let filter = |path: &Path, is_directory: bool| {
            let path = path.to_string_lossy();
            if everything || glob.matches_or_parent(&path) {
                return Include::Yes;
            }
            match is_directory && glob.may_match_below(&path) {
                true => Include::IfDescendant,
                false => Include::No,
            }
        };
        let source =
            self.collect_source(base_name(Path::new(pivot)).to_owned(), resolved, &filter)?;
        if source.descendants.is_empty() && !everything && split_at_wildcard(pattern).1.is_empty() {
            return Err(Error::not_found(format!("/{pattern}: not found")));
        }
        Ok(source)
    }

    fn collect_source(
        &self,
        name: std::ffi::OsString,
        resolved: ResolvedPath,
        filter: &dyn Fn(&Path, bool) -> Include,
    ) -> Result<CopySource> {
        let descendants = match resolved.entry.is_directory() {
            false => Vec::new(),
            true => {
                let filter = |path: &Path, is_directory: bool| {
                    filter(path, is_directory).min(self.exclude_filter(path, is_directory))
                };
                self.view.walk(&resolved.path, &filter, self.cancel)?
            }
        };
        Ok(CopySource {
            name,
            path: resolved.path,
            entry: resolved.entry,
            descendants,
        })
    }

    fn exclude_filter(&self, path: &Path, is_directory: bool) -> Include {
        match self.exclude {
            Some(exclude) => apply_ignore(exclude, path, is_directory),
            None => Include::Yes,
        }
    }

    /// Whether `--exclude` matches a file by name or by path. BuildKit copies such a match of a wildcard,
    /// against its own manual, which could put a secret into the image.
    fn is_excluded(&self, path: &Path, resolved: &ResolvedPath) -> bool {
        let is_directory = resolved.entry.is_directory();
        let name = PathBuf::from(base_name(path));
        let excluded = |path: &Path| self.exclude_filter(path, is_directory) == Include::No;
        !is_directory && (excluded(&name) || excluded(relative(path)))
    }
}

/// Splits `path` before the first component that has a wildcard.
fn split_at_wildcard(path: &str) -> (String, String) {
    let is_pattern = |component: &str| {
        let mut chars = component.chars();
        while let Some(c) = chars.next() {
            match c {
                '\\' => {
                    chars.next();
                }
                '*' | '?' | '[' => return true,
                _ => {}
            }
        }
        false
    };
    let components: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
    let at = components.iter().position(|part| is_pattern(part));
    let (prefix, pattern) = components.split_at(at.unwrap_or(components.len()));
    (format!("/{}", prefix.join("/")), pattern.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_at_first_wildcard_component() {
        for (path, prefix, pattern) in [
            ("/a/b", "/a/b", ""),
            ("/a/*.c", "/a", "*.c"),
            ("/*/b/c", "/", "*/b/c"),
            ("/a/[bc]/d?", "/a", "[bc]/d?"),
            (r"/a/\*b", r"/a/\*b", ""),
        ] {
            assert_eq!(
                split_at_wildcard(path),
                (prefix.into(), pattern.into()),
                "{path}"
            );
        }
    }
}
