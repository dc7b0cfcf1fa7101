//! Lexical path operations, which never access the filesystem.
//!
//! As in Go's `path.Clean`, `..` removes the preceding component and stops at the root. Paths are resolved to
//! files only where they are opened.

pub use orc_base::path::clean;

/// Resolves `path` against the directory `base`. The result is absolute and clean.
pub fn absolute(base: &str, path: &str) -> String {
    match path.starts_with('/') {
        true => clean(path),
        false => clean(&format!("/{base}/{path}")),
    }
}

/// Like [`absolute`], but keeps a trailing slash if `path` denotes a directory: `a/`, `a/.` or `.`.
pub fn absolute_target(base: &str, path: &str) -> String {
    let directory = path.is_empty() || path == "." || path.ends_with('/') || path.ends_with("/.");
    let target = absolute(base, path);
    match directory && target != "/" {
        true => format!("{target}/"),
        false => target,
    }
}

/// The last component of a path.
pub fn base_name(path: &str) -> &str {
    path.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_joins() {
        assert_eq!(absolute("/x", "a"), "/x/a");
        assert_eq!(absolute("", "a"), "/a");
        assert_eq!(absolute("/x", "../../a"), "/a");
        assert_eq!(absolute("/x", "/a/"), "/a");
        assert_eq!(absolute_target("/x", ""), "/x/");
        assert_eq!(absolute_target("/x", "."), "/x/");
        assert_eq!(absolute_target("/x", "a/"), "/x/a/");
        assert_eq!(absolute_target("/x", "a"), "/x/a");
        assert_eq!(absolute_target("/", "./"), "/");
        assert_eq!(base_name("/a/b/"), "b");
    }
}
