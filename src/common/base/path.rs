//! Normalizes paths lexically, without access to a file system.
//!
//! As in Go's `path.Clean`, `..` removes the preceding component and stops at the root.

use std::path::{Component, Path, PathBuf};

/// The shortest equivalent of a path in a container or on a Linux host, or `.` if that is empty.
pub fn clean(path: &str) -> String {
    let absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => match parts.last() {
                Some(last) if *last != ".." => {
                    parts.pop();
                }
                _ if absolute => {}
                _ => parts.push(".."),
            },
            part => parts.push(part),
        }
    }
    let joined = parts.join("/");
    match (absolute, joined.is_empty()) {
        (true, _) => format!("/{joined}"),
        (false, true) => ".".into(),
        (false, false) => joined,
    }
}

/// Like [`clean`], but a relative path starts at the root.
pub fn rooted(path: &str) -> String {
    clean(&format!("/{path}"))
}

/// Like [`clean`] for a path of this machine, which may have a drive letter. The result may be empty.
pub fn clean_local(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => match cleaned.components().next_back() {
                Some(Component::Normal(_)) => {
                    cleaned.pop();
                }
                Some(Component::RootDir) => {}
                _ => cleaned.push(".."),
            },
            part => cleaned.push(part),
        }
    }
    cleaned
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_normalizes() {
        for (path, expected) in [
            ("", "."),
            ("/", "/"),
            ("//", "/"),
            ("./", "."),
            ("a/", "a"),
            ("a//b/./c/..", "a/b"),
            ("../a", "../a"),
            ("a/../..", ".."),
            ("/../a", "/a"),
            ("/a/..", "/"),
        ] {
            assert_eq!(clean(path), expected, "{path}");
        }
        assert_eq!(rooted("../a/./b/"), "/a/b");
        assert_eq!(clean_local("a/../../b/.".as_ref()), Path::new("../b"));
    }
}
