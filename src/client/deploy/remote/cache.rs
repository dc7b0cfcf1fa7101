//! The cache of remote Compose files: one directory per version, added atomically.
//!
//! A version is a digest or a commit, so an entry never changes and is never fetched twice. Only the owner
//! can access the cache. A user's entries are never removed, because containers may have bind mounts inside them.

use std::path::{Path, PathBuf};

use orc_base::dirs::Dirs;
use orc_base::id::random_bytes;
use orc_base::{Context, Error, Result, fs, id, os};

#[derive(Debug, Clone)]
pub struct Cache {
    directory: PathBuf,
    /// The previous release's cache for root. Nothing is added there, but its entries stay in use: a
    /// project's relative bind mounts, and therefore its data, are inside its entry.
    legacy: Option<PathBuf>,
}

/// A temporary directory for a fetch in progress. Removed on drop.
#[derive(Debug)]
pub struct StagingDir {
    path: PathBuf,
}

impl Cache {
    /// The current user's cache. `dirs` and `socket` are those of the user's daemon.
    pub fn for_user(dirs: &Dirs, socket: &Path) -> Result<Self> {
        let mut cache = Self::open(&cache_home()?.join("orc/remote"))?;
        if socket == dirs.socket() && os::is_root() {
            cache.legacy = dirs.data().join("compose/remote").canonicalize().ok();
        }
        Ok(cache)
    }

    /// Opens the cache in `directory`, and creates it if it is missing.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let created = fs::create_dir_all(directory, 0o700);
        created.context(|| format!("create {}", directory.display()))?;
        let directory =
            os::canonicalize(directory).context(|| format!("open {}", directory.display()))?;
        Ok(Self {
            directory,
            legacy: None,
        })
    }

    fn entry_path(&self, version: &str) -> PathBuf {
        let name = version.replace(':', "-");
        let legacy = self.legacy.as_ref().map(|legacy| legacy.join(&name));
        legacy
            .filter(|path| path.exists())
            .unwrap_or_else(|| self.directory.join(name))
    }

    /// The directory of `version`, if it is cached.
    pub fn find(&self, version: &str) -> Option<PathBuf> {
        let path = self.entry_path(version);
        path.is_dir().then_some(path)
    }

    /// Creates an empty directory to fetch into.
    pub(crate) fn staging_dir(&self) -> Result<StagingDir> {
        let name = format!(".draft-{}", id::hex(&random_bytes::<8>()));
        let path = self.directory.join(name);
        fs::create_dir_all(&path, 0o755).context(|| format!("create {}", path.display()))?;
        Ok(StagingDir { path })
    }

    /// Moves a completed fetch into the cache. If another process added the version first, its entry is used.
    pub fn commit(&self, staging: &StagingDir, version: &str) -> Result<PathBuf> {
        let path = self.entry_path(version);
        match std::fs::rename(&staging.path, &path) {
            Err(_) if path.is_dir() => Ok(path),
            result => result
                .context(|| format!("store {} in the cache", path.display()))
                .map(|()| path),
        }
    }

    /// Removes the other entries. Only for the cache of a Git source, which no container mounts.
    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) -> Result<()> {
        let mut others = fs::list(&self.directory)?;
        others.retain(|path| !is_kept(&path.to_string_lossy()));
        others.iter().try_for_each(|path| fs::remove_dir_all(path))
    }

    /// The marker file that records the user's consent for `fingerprint`.
    pub fn consent_path(&self, fingerprint: &str) -> PathBuf {
        self.entry_path(&format!("consent-{fingerprint}"))
    }
}

impl StagingDir {
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // After `commit`, the directory no longer exists.
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::debug!(%error, "cannot remove the temporary directory");
        }
    }
}

/// `$XDG_CACHE_HOME`, or `~/.cache` (XDG Base Directory Specification).
pub(crate) fn cache_home() -> Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let cache = set("XDG_CACHE_HOME").map(PathBuf::from);
    cache
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .ok_or_else(|| {
            Error::invalid("cannot locate the cache directory: set XDG_CACHE_HOME or HOME")
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_entries_and_consent_stay_in_use() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(old.path().join("sha256-12")).unwrap();
        std::fs::write(old.path().join("consent-sha256-34"), "").unwrap();
        let cache = Cache {
            directory: new.path().into(),
            legacy: Some(old.path().into()),
        };
        assert_eq!(cache.find("sha256:12"), Some(old.path().join("sha256-12")));
        assert!(cache.consent_path("sha256-34").is_file());
        let added = cache
            .commit(&cache.staging_dir().unwrap(), "sha256:56")
            .unwrap();
        assert_eq!(added, new.path().join("sha256-56"));
    }

    #[test]
    fn entries_are_added_atomically() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::open(&directory.path().join("a/remote")).unwrap();
        assert_eq!(cache.find("sha256:12"), None);
        drop(cache.staging_dir().unwrap());
        let (one, other) = (cache.staging_dir().unwrap(), cache.staging_dir().unwrap());
        std::fs::write(one.path().join("compose.yaml"), "one").unwrap();
        std::fs::write(other.path().join("compose.yaml"), "other").unwrap();
        let committed = cache.commit(&one, "sha256:12").unwrap();
        assert_eq!(cache.commit(&other, "sha256:12").unwrap(), committed);
        drop((one, other));
        assert_eq!(cache.find("sha256:12").as_ref(), Some(&committed));
        assert_eq!(
            std::fs::read_to_string(committed.join("compose.yaml")).unwrap(),
            "one"
        );
        let left = fs::list(&cache.directory).unwrap();
        assert_eq!(left, [committed], "staging directories must be removed");
    }
}
