//! Decides where an entry may go, by its name alone.
//!
//! Pure. A name is bytes; what comes out is a relative path of plain components, so that no later step
//! has to think of `..`, slashes or whiteout prefixes again. Links on the way are the business of
//! `orc_linux::root`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use orc_base::{Error, Result};

pub use crate::name::shown;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";
const AUFS: &[u8] = b".wh..wh.";
/// Where AUFS kept the targets of hard links.
pub(crate) const AUFS_LINKS: &str = ".wh..wh.plnk";

/// What the name of an entry asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryPath {
    /// The root of the layer itself.
    Root,
    /// A file, at this path below the root.
    File(PathBuf),
    /// This path of the layers below is hidden.
    Whiteout(PathBuf),
    /// All that the layers below have in this directory is hidden.
    Opaque(PathBuf),
    /// A file that exists only as the target of later hard links.
    AufsLink(PathBuf),
    /// Something that only AUFS knew what to do with.
    Ignored,
}

/// Reads the name of an entry.
pub fn place(name: &[u8]) -> Result<EntryPath> {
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
    let hidden = |component: &OsStr| component.as_bytes().starts_with(WHITEOUT);
    if parent.iter().any(hidden) {
        return Err(refuse("path has a whiteout as a parent directory"));
    }
    if last == OPAQUE {
        return Ok(EntryPath::Opaque(parent.to_owned()));
    }
    if last.starts_with(AUFS) {
        return Ok(EntryPath::Ignored);
    }
    match last.strip_prefix(WHITEOUT) {
        None => Ok(EntryPath::File(path)),
        Some(b"" | b"." | b"..") => Err(refuse("whiteout has no valid target name")),
        Some(name) => Ok(EntryPath::Whiteout(parent.join(OsStr::from_bytes(name)))),
    }
}

/// Reads the name of an entry where whiteouts mean nothing: in an archive of plain files.
pub fn plain(name: &[u8]) -> Result<EntryPath> {
    let path = clean(name)?;
    Ok(match path.file_name() {
        Some(_) => EntryPath::File(path),
        None => EntryPath::Root,
    })
}

/// Reads the target of a hard link, which is always seen from the root of the archive.
pub fn link_target(name: &[u8]) -> Result<PathBuf> {
    let path = clean(name).map_err(|error| error.within("link target"))?;
    match path.file_name() {
        Some(_) => Ok(path),
        None => Err(refuse("hard link to the root directory")),
    }
}

/// A relative path of plain components; empty for the root.
fn clean(name: &[u8]) -> Result<PathBuf> {
    let components = crate::name::components(name)?;
    Ok(components.into_iter().map(OsStr::from_bytes).collect())
}

fn refuse(why: &str) -> Error {
    Error::invalid(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_names_lose_their_ornaments() {
        for name in [
            "a/b", "/a/b", "./a/b", "//a//b//", "a/./b/", "/./a/b/.", "a/x/../b",
        ] {
            let place = place(name.as_bytes()).unwrap();
            assert_eq!(place, EntryPath::File("a/b".into()), "{name}");
        }
        for name in ["/", ".", "./", "././/", "//"] {
            assert_eq!(place(name.as_bytes()).unwrap(), EntryPath::Root, "{name}");
        }
        let raw = place(b"\xff\xfe").unwrap();
        assert_eq!(raw, EntryPath::File(OsStr::from_bytes(b"\xff\xfe").into()));
        assert_eq!(place(b"...").unwrap(), EntryPath::File("...".into()));
    }

    #[test]
    fn whiteouts_by_the_letter() {
        assert_eq!(place(b".wh.a").unwrap(), EntryPath::Whiteout("a".into()));
        assert_eq!(
            place(b"./x/.wh.a").unwrap(),
            EntryPath::Whiteout("x/a".into())
        );
        assert_eq!(
            place(b"x/.wh..a").unwrap(),
            EntryPath::Whiteout("x/.a".into())
        );
        assert_eq!(
            place(b"x/.wh..wh..opq").unwrap(),
            EntryPath::Opaque("x".into())
        );
        assert_eq!(
            place(b".wh..wh..opq").unwrap(),
            EntryPath::Opaque("".into())
        );
        assert_eq!(place(b".wh..wh.aufs").unwrap(), EntryPath::Ignored);
        assert_eq!(place(b"a/.wh..wh.plnk/").unwrap(), EntryPath::Ignored);
        for bad in [
            ".wh.",
            ".wh..",
            ".wh...",
            "x/.wh./",
            ".wh.a/b",
            "a/.wh..wh..opq/b",
        ] {
            assert!(place(bad.as_bytes()).is_err(), "{bad}");
        }
    }

    #[test]
    fn plain_names_mean_themselves() {
        assert_eq!(
            plain(b"a/.wh.b").unwrap(),
            EntryPath::File("a/.wh.b".into())
        );
        assert_eq!(plain(b"./").unwrap(), EntryPath::Root);
        assert!(plain(b"a/../../b").is_err());
    }

    #[test]
    fn what_could_leave_is_refused() {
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
            assert!(place(bad).is_err(), "{}", shown(bad));
            assert!(link_target(bad).is_err());
        }
        assert!(link_target(b"./").is_err());
        assert_eq!(link_target(b"/etc/x").unwrap(), Path::new("etc/x"));
    }

    #[test]
    fn messages_stay_on_one_line() {
        assert_eq!(shown(b"a\n\x1b[31m"), r"`a\n\u{1b}[31m`");
        assert!(shown(&[b'a'; 100_000]).len() < 300);
    }
}
