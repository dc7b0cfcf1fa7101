//! All filesystem access of this crate, with size limits on every read.

use std::io::Read;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os};

/// Maximum size of a Compose file, `.env` file or label file.
pub const MAX_FILE_BYTES: u64 = 8 << 20;

/// Default Compose file names, in order of preference.
pub const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The type of the filesystem entry at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathKind {
    Missing,
    Directory,
    /// A regular file or any other entry that is not a directory.
    File,
}

/// Read access to files: the real filesystem, or an in-memory map in tests.
pub trait Files: Send + Sync {
    /// Reads a text file of at most [`MAX_FILE_BYTES`].
    fn read(&self, path: &Path) -> Result<String>;

    /// Reads up to one byte more than [`MAX_FILE_BYTES`] of a regular file. Never opens a pipe or a device.
    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        self.read(path).ok().map(String::into_bytes)
    }

    /// Returns the type of the entry at `path`, following symlinks.
    fn stat(&self, path: &Path) -> PathKind;

    /// Resolves symlinks. Returns `path` unchanged if it does not exist.
    fn canonical(&self, path: &Path) -> PathBuf {
        path.to_path_buf()
    }
}

/// The local filesystem.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalFiles;

impl Files for LocalFiles {
    #[expect(
        clippy::disallowed_methods,
        reason = "this module wraps all filesystem access"
    )]
    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        let file = path.is_file().then(|| std::fs::File::open(path))?.ok()?;
        let mut bytes = Vec::new();
        file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this module wraps all filesystem access"
    )]
    fn read(&self, path: &Path) -> Result<String> {
        let file = std::fs::File::open(path).context(|| format!("read {}", path.display()))?;
        let mut bytes = Vec::new();
        file.take(MAX_FILE_BYTES + 1)
            .read_to_end(&mut bytes)
            .context(|| format!("read {}", path.display()))?;
        decode(path, &bytes)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this module wraps all filesystem access"
    )]
    fn stat(&self, path: &Path) -> PathKind {
        match std::fs::metadata(path) {
            Ok(meta) if meta.is_dir() => PathKind::Directory,
            Ok(_) => PathKind::File,
            Err(_) => PathKind::Missing,
        }
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        os::canonicalize(path).unwrap_or_else(|_| path.to_path_buf())
    }
}

/// Checks size and encoding of a file's content, and drops a byte order mark.
pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<String> {
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Error::exhausted(format!(
            "{} is larger than {} MiB",
            path.display(),
            MAX_FILE_BYTES >> 20
        )));
    }
    orc_base::text::decode(&path.to_string_lossy(), bytes)
}

/// Reads a file. Fails if it is larger than `max_bytes`.
#[expect(
    clippy::disallowed_methods,
    reason = "this module wraps all filesystem access"
)]
pub(crate) fn read_bytes(path: &Path, max_bytes: usize) -> Result<Vec<u8>> {
    let file = std::fs::File::open(path).context(|| format!("read {}", path.display()))?;
    let mut bytes = Vec::new();
    file.take(max_bytes as u64 + 1)
        .read_to_end(&mut bytes)
        .context(|| format!("read {}", path.display()))?;
    match bytes.len() <= max_bytes {
        true => Ok(bytes),
        false => Err(Error::exhausted(format!(
            "{} is larger than {max_bytes} bytes",
            path.display()
        ))),
    }
}

/// Returns the device and inode of a directory, which distinguish it from a directory with the same path on
/// another host.
#[expect(
    clippy::disallowed_methods,
    reason = "this module wraps all filesystem access"
)]
pub(crate) fn device_and_inode(directory: &Path) -> Result<Option<(u64, u64)>> {
    let shown = directory.display();
    let meta = std::fs::metadata(directory).map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            Error::not_found(format!("build context {shown} does not exist"))
        }
        _ => Error::from(error).within(format!("stat build context {shown}")),
    })?;
    match meta.is_dir() {
        true => Ok(os::file_id(&meta)),
        false => Err(Error::invalid(format!(
            "build context {shown} is not a directory"
        ))),
    }
}

/// Resolves symlinks in the longest existing prefix of `path`.
pub fn resolve_symlinks(files: &dyn Files, path: &Path) -> PathBuf {
    let existing = path
        .ancestors()
        .find(|ancestor| files.stat(ancestor) != PathKind::Missing);
    match existing.map(|ancestor| (ancestor, path.strip_prefix(ancestor))) {
        Some((ancestor, Ok(rest))) if rest.as_os_str().is_empty() => files.canonical(ancestor),
        Some((ancestor, Ok(rest))) => files.canonical(ancestor).join(rest),
        _ => path.to_path_buf(),
    }
}

/// Joins and lexically cleans paths, like Go's `filepath.Join`: `a/./b/../c` becomes `a/c`.
pub fn join(base: &Path, path: &str) -> PathBuf {
    orc_base::path::clean_local(&base.join(path))
}

/// The override of a file for a member of a context group: `compose.eu.yaml` for `compose.yaml`.
pub fn member_override(file: &Path, member: &str) -> PathBuf {
    file.with_extension(member)
        .with_added_extension(file.extension().unwrap_or_default())
}

/// A path as a Compose file in `base` would write it: `./data`, `../shared` or `.`.
pub fn relative(base: &Path, path: &Path) -> String {
    let bases = base.ancestors().enumerate();
    let mut rests = bases.filter_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?)));
    let (up, rest) = rests.next().unwrap_or((0, path));
    let start = if up == 0 {
        "./".into()
    } else {
        "../".repeat(up)
    };
    format!("{start}{}", os::to_slash(rest))
        .trim_end_matches('/')
        .to_owned()
}

/// In-memory files for tests.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct MemoryFiles(pub(crate) std::collections::BTreeMap<PathBuf, String>);

#[cfg(test)]
impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<String> {
        self.0.get(path).cloned().ok_or_else(|| {
            Error::not_found("no such file or directory").within(format!("read {}", path.display()))
        })
    }

    fn stat(&self, path: &Path) -> PathKind {
        if self.0.contains_key(path) {
            PathKind::File
        } else if self.0.keys().any(|file| file.starts_with(path)) {
            PathKind::Directory
        } else {
            PathKind::Missing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_like_go() {
        for (base, path, joined) in [
            ("/a/b", "./c", "/a/b/c"),
            ("/a/b", "../c", "/a/c"),
            ("/a", "../../../c", "/c"),
            ("/a", "/x/./y", "/x/y"),
            ("/a", ".", "/a"),
            ("a", "../../c", "../c"),
        ] {
            assert_eq!(
                join(Path::new(base), path),
                Path::new(joined),
                "{base} {path}"
            );
        }
    }

    #[test]
    fn decode_rejects_invalid_or_oversized_content() {
        assert!(decode(Path::new("x"), &[0xff, 0xff]).is_err());
        assert!(decode(Path::new("x"), &vec![b'a'; MAX_FILE_BYTES as usize + 1]).is_err());
        assert_eq!(decode(Path::new("x"), b"\xef\xbb\xbfa").unwrap(), "a");
    }

    #[test]
    fn missing_file_error_includes_path() {
        let error = LocalFiles
            .read(Path::new("/nonexistent/compose.yaml"))
            .unwrap_err();
        assert_eq!(error.kind(), orc_base::Kind::NotFound);
        assert!(error.to_string().contains("/nonexistent/compose.yaml"));
    }
}
