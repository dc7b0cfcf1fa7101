//! Where `docker cp` extracts an archive, and under which name. The rules are those of `cp -a`.

use std::path::Path;

use orc_base::{Error, Result, os};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    /// The first component of the entry names in its archive.
    pub(crate) base: String,
    pub(crate) is_directory: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Absolute. A trailing `/` or `/.` requires a directory.
    pub(crate) path: String,
    pub(crate) kind: FileKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Missing,
    Directory,
    Other,
}

/// The directory to extract into, and an optional new first component for the entry names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Extraction {
    pub(crate) directory: String,
    pub(crate) rename_to: Option<String>,
}

/// Decides where `source` is unpacked and under what name.
pub(crate) fn plan_extraction(source: &Source, target: &Target) -> Result<Extraction> {
    let into_parent = || {
        let (directory, base) = split(&target.path);
        Extraction {
            directory,
            rename_to: Some(base),
        }
    };
    match (target.kind, source.is_directory) {
        (FileKind::Directory, _) => Ok(Extraction {
            directory: target.path.clone(),
            rename_to: None,
        }),
        (FileKind::Other, true) => Err(Error::invalid("cannot copy directory")),
        (FileKind::Missing, false) if requires_directory(&target.path) => {
            Err(Error::not_found("no such directory"))
        }
        (FileKind::Other | FileKind::Missing, _) => Ok(into_parent()),
    }
}

/// Whether `path` ends in `/` or `/.`.
pub(crate) fn requires_directory(path: &str) -> bool {
    path.ends_with('/') || ends_with_dot(path)
}

/// Whether `path` ends in `.`, which selects the contents of a directory.
fn ends_with_dot(path: &str) -> bool {
    path == "." || path.ends_with("/.")
}

/// Splits `path` into its parent directory and its name, which is `.` for the contents of a directory.
pub(crate) fn split(path: &str) -> (String, String) {
    let cleaned = clean(path);
    if ends_with_dot(path) {
        return (cleaned, ".".into());
    }
    let path = Path::new(&cleaned);
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => {
            let parent = match parent.as_os_str().is_empty() {
                true => ".".into(),
                false => os::to_slash(parent),
            };
            (parent, name.to_string_lossy().into_owned())
        }
        _ => (cleaned.clone(), cleaned),
    }
}

/// Lexically removes `.`, `..` and repeated slashes.
pub(crate) fn clean(path: &str) -> String {
    let cleaned = orc_base::path::clean_local(Path::new(path));
    match cleaned.as_os_str().is_empty() {
        true => ".".into(),
        false => os::to_slash(cleaned),
    }
}

/// Resolves `path` against `directory`, keeping a trailing `/` or `/.`.
pub(crate) fn absolute(directory: &Path, path: &str) -> String {
    let cleaned = clean(&directory.join(path).to_string_lossy());
    with_suffix_of(&cleaned, path)
}

/// Appends the trailing `/` or `/.` of `path` to `resolved`.
pub(crate) fn with_suffix_of(resolved: &str, path: &str) -> String {
    let trimmed = resolved.trim_end_matches('/');
    match path {
        _ if ends_with_dot(path) => format!("{trimmed}/."),
        _ if path.ends_with('/') => format!("{trimmed}/"),
        _ => resolved.into(),
    }
}

/// The last component of `path` as given, which prefixes the entry names in its archive.
pub(crate) fn base(path: &str) -> String {
    if ends_with_dot(path) {
        return ".".into();
    }
    match path.trim_end_matches('/').rsplit('/').next() {
        Some("") | None => "/".into(),
        Some(name) => name.into(),
    }
}

/// Resolves the symlink target `link` against the directory of `path`.
pub(crate) fn resolve_link(path: &str, link: &str) -> String {
    match Path::new(link).has_root() {
        true => link.into(),
        false => clean(&format!("{}/{link}", split(path).0.trim_end_matches('/'))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_split_like_docker() {
        for (path, directory, name) in [
            ("/a/b", "/a", "b"),
            ("/a/b/", "/a", "b"),
            ("/a/b/.", "/a/b", "."),
            ("/a/./b/../c", "/a", "c"),
            ("/a", "/", "a"),
            ("/", "/", "/"),
            ("/../x", "/", "x"),
            ("a", ".", "a"),
        ] {
            assert_eq!(split(path), (directory.into(), name.into()), "{path}");
        }
        assert_eq!(absolute(Path::new("/w"), "x/"), "/w/x/");
        assert_eq!(absolute(Path::new("/w"), "."), "/w/.");
        assert_eq!(absolute(Path::new("/w"), "../x/./"), "/x/");
        assert_eq!(absolute(Path::new("/w"), "/"), "/");
        for (path, name) in [("/a/b/", "b"), ("/a/.", "."), ("/", "/"), ("b", "b")] {
            assert_eq!(base(path), name);
        }
        assert_eq!(resolve_link("/a/link", "b/../c"), "/a/c");
        assert_eq!(resolve_link("/a/link", "/x"), "/x");
    }

    fn describe_extraction(base: &str, is_directory: bool, path: &str, kind: FileKind) -> String {
        let source = Source {
            base: base.into(),
            is_directory,
        };
        let target = Target {
            path: path.into(),
            kind,
        };
        match plan_extraction(&source, &target) {
            Ok(Extraction {
                directory,
                rename_to,
            }) => match rename_to {
                Some(name) => format!("{name} in {directory}"),
                None => format!("in {directory}"),
            },
            Err(error) => error.to_string(),
        }
    }

    /// The cases from the `docker cp` manual page.
    #[test]
    fn destinations_match_docker() {
        assert_eq!(
            describe_extraction("f", false, "/x/new", FileKind::Missing),
            "new in /x"
        );
        assert_eq!(
            describe_extraction("f", false, "/x/new/", FileKind::Missing),
            "no such directory"
        );
        assert_eq!(
            describe_extraction("f", false, "/x/file", FileKind::Other),
            "file in /x"
        );
        assert_eq!(
            describe_extraction("f", false, "/x/dir", FileKind::Directory),
            "in /x/dir"
        );
        assert_eq!(
            describe_extraction("d", true, "/x/new", FileKind::Missing),
            "new in /x"
        );
        assert_eq!(
            describe_extraction("d", true, "/x/new/", FileKind::Missing),
            "new in /x"
        );
        assert_eq!(
            describe_extraction("d", true, "/x/file", FileKind::Other),
            "cannot copy directory"
        );
        assert_eq!(
            describe_extraction("d", true, "/x/dir", FileKind::Directory),
            "in /x/dir"
        );
        assert_eq!(
            describe_extraction(".", true, "/x/new", FileKind::Missing),
            "new in /x"
        );
        assert_eq!(
            describe_extraction(".", true, "/x/dir/", FileKind::Directory),
            "in /x/dir/"
        );
    }
}
