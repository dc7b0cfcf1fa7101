//! Classifies an entry by its name alone, without I/O.
//!
//! Names are bytes. The result is a relative path of normal components, so that later steps need not handle
//! `..`, slashes or whiteout prefixes. Symlinks along the path are handled by `orc_linux::root`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};

pub use crate::name::quoted;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
const AUFS: &[u8] = b".wh..wh.";
/// The directory in which AUFS stored the targets of hard links.
pub(crate) const AUFS_LINKS: &str = ".wh..wh.plnk";

/// The meaning of an entry's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryPath {
    /// The root of the layer itself.
    Root,
    /// A file of any type, at this path relative to the root.
    File(PathBuf),
    /// Hides this path in the lower layers.
    Whiteout(PathBuf),
    /// Hides the contents of this directory in the lower layers.
    Opaque(PathBuf),
    /// A file that exists only as the target of later hard links.
    AufsLink(PathBuf),
    /// AUFS-internal metadata.
    Ignored,
}

/// Parses the name of an entry in a layer, where whiteouts apply.
pub fn parse_layer_name(name: &[u8]) -> Result<EntryPath> {
    let path = clean(name)?;
    let Some(last) = path.file_name().map(OsStrExt::as_bytes) else {
        return Ok(EntryPath::Root);
    };
    let parent = path.parent().unwrap_or(Path::new(""));
    if parent == Path::new(AUFS_LINKS) {
        return Ok(EntryPath::AufsLink(path));
    }
    let top = parent.iter().next().unwrap_or_default().as_bytes();
    if top.starts_with(AUFS) && top != OPAQUE {
        return Ok(EntryPath::Ignored);
    }
    let is_whiteout = |component: &OsStr| component.as_bytes().starts_with(WHITEOUT);
    if parent.iter().any(is_whiteout) {
        return Err(invalid("path has a whiteout as a parent directory"));
    }
    if last == OPAQUE {
        return Ok(EntryPath::Opaque(parent.to_owned()));
    }
    if last.starts_with(AUFS) {
        return Ok(EntryPath::Ignored);
    }
    match last.strip_prefix(WHITEOUT) {
        None => Ok(EntryPath::File(path)),
        Some(b"" | b"." | b"..") => Err(invalid("whiteout has no valid target name")),
        Some(name) => Ok(EntryPath::Whiteout(parent.join(OsStr::from_bytes(name)))),
    }
}

/// Parses the name of an entry in a plain archive, where whiteouts have no meaning.
pub fn parse_plain_name(name: &[u8]) -> Result<EntryPath> {
    let path = clean(name)?;
    Ok(match path.file_name() {
        Some(_) => EntryPath::File(path),
        None => EntryPath::Root,
    })
}

/// Parses the target of a hard link, which is always relative to the root of the archive.
pub fn link_target(name: &[u8]) -> Result<PathBuf> {
    let path = clean(name).map_err(|error| error.within("link target"))?;
    match path.file_name() {
        Some(_) => Ok(path),
        None => Err(invalid("hard link to the root directory")),
    }
}

/// Normalizes a name to a relative path, which is empty for the root.
fn clean(name: &[u8]) -> Result<PathBuf> {
    let components = crate::name::components(name)?;
    Ok(components.into_iter().map(OsStr::from_bytes).collect())
}

fn invalid(message: &str) -> Error {
    Error::invalid(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized() {
        for name in [
            "a/b", "/a/b", "./a/b", "//a//b//", "a/./b/", "/./a/b/.", "a/x/../b",
        ] {
            let parsed = parse_layer_name(name.as_bytes()).unwrap();
            assert_eq!(parsed, EntryPath::File("a/b".into()), "{name}");
        }
        for name in ["/", ".", "./", "././/", "//"] {
            assert_eq!(
                parse_layer_name(name.as_bytes()).unwrap(),
                EntryPath::Root,
                "{name}"
            );
        }
        let raw = parse_layer_name(b"\xff\xfe").unwrap();
        assert_eq!(raw, EntryPath::File(OsStr::from_bytes(b"\xff\xfe").into()));
        assert_eq!(
            parse_layer_name(b"...").unwrap(),
            EntryPath::File("...".into())
        );
    }

    #[test]
    fn parses_whiteouts() {
        assert_eq!(
            parse_layer_name(b".wh.a").unwrap(),
            EntryPath::Whiteout("a".into())
        );
        assert_eq!(
            parse_layer_name(b"./x/.wh.a").unwrap(),
            EntryPath::Whiteout("x/a".into())
        );
        assert_eq!(
            parse_layer_name(b"x/.wh..a").unwrap(),
            EntryPath::Whiteout("x/.a".into())
        );
        assert_eq!(
            parse_layer_name(b"x/.wh..wh..opq").unwrap(),
            EntryPath::Opaque("x".into())
        );
        assert_eq!(
            parse_layer_name(b".wh..wh..opq").unwrap(),
            EntryPath::Opaque("".into())
        );
        assert_eq!(
            parse_layer_name(b".wh..wh.aufs").unwrap(),
            EntryPath::Ignored
        );
        assert_eq!(
            parse_layer_name(b"a/.wh..wh.plnk/").unwrap(),
            EntryPath::Ignored
        );
        for bad in [
            ".wh.",
            ".wh..",
            ".wh...",
            "x/.wh./",
            ".wh.a/b",
            "a/.wh..wh..opq/b",
        ] {
            assert!(parse_layer_name(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn plain_archives_have_no_whiteouts() {
        assert_eq!(
            parse_plain_name(b"a/.wh.b").unwrap(),
            EntryPath::File("a/.wh.b".into())
        );
        assert_eq!(parse_plain_name(b"./").unwrap(), EntryPath::Root);
        assert!(parse_plain_name(b"a/../../b").is_err());
    }

    #[test]
    fn rejects_escaping_and_oversized_names() {
        for bad in [
            &b"../a"[..],
            b"a/../../b",
            b"/..",
            b"./..",
            b"..",
            b"a/../..",
            b"",
            b"a\0b",
            &[b'a'; 256],
            &b"a/".repeat(513),
            &[&[b'a'; 255][..], b"/"].concat().repeat(100),
        ] {
            assert!(parse_layer_name(bad).is_err(), "{}", quoted(bad));
            assert!(link_target(bad).is_err());
        }
        assert!(link_target(b"./").is_err());
        assert_eq!(link_target(b"/etc/x").unwrap(), Path::new("etc/x"));
    }

    #[test]
    fn messages_stay_on_one_line() {
        assert_eq!(quoted(b"a\n\x1b[31m"), r"`a\n\u{1b}[31m`");
        assert!(quoted(&[b'a'; 100_000]).len() < 300);
    }
}
