//! Where copies of files from elsewhere are kept: a directory for each version, whole or not there.
//!
//! A version is a digest or a commit, so what is in a copy never changes, and one that is here is not
//! fetched again. Only its owner may enter. Copies are not removed: containers may have directories of
//! theirs mounted.

use std::path::{Path, PathBuf};

use orc_base::dirs::Dirs;
use orc_base::id::random_bytes;
use orc_base::{Context, Error, Result, fs, id, os};

/// The directory of all copies.
#[derive(Debug, Clone)]
pub struct Cache {
    directory: PathBuf,
    /// Where the previous release kept root's copies. Nothing is added there, but its copies stay in
    /// use: a project's relative bind mounts, and so its data, are inside its copy.
    legacy: Option<PathBuf>,
}

/// A copy under way; gone when it is dropped.
#[derive(Debug)]
pub struct Draft {
    path: PathBuf,
}

impl Cache {
    /// The cache of the current user, whose daemon has these directories and this socket.
    pub fn of(dirs: &Dirs, socket: &Path) -> Result<Self> {
        let mut cache = Self::at(&home()?.join("orc/remote"))?;
        if socket == dirs.socket() && os::is_root() {
            cache.legacy = dirs.data().join("compose/remote").canonicalize().ok();
        }
        Ok(cache)
    }

    /// The cache in this directory, which is made when it is missing.
    pub(crate) fn at(directory: &Path) -> Result<Self> {
        let made = fs::create_dir_all(directory, 0o700);
        made.context(|| format!("create {}", directory.display()))?;
        let directory =
            os::canonicalize(directory).context(|| format!("open {}", directory.display()))?;
        Ok(Self {
            directory,
            legacy: None,
        })
    }

    fn place_of(&self, version: &str) -> PathBuf {
        let name = version.replace(':', "-");
        let legacy = self.legacy.as_ref().map(|legacy| legacy.join(&name));
        legacy
            .filter(|path| path.exists())
            .unwrap_or_else(|| self.directory.join(name))
    }

    /// The copy of this version if it is here.
    pub fn find(&self, version: &str) -> Option<PathBuf> {
        let place = self.place_of(version);
        place.is_dir().then_some(place)
    }

    /// An empty directory for what is being fetched.
    pub(crate) fn draft(&self) -> Result<Draft> {
        let name = format!(".draft-{}", id::hex(&random_bytes::<8>()));
        let path = self.directory.join(name);
        fs::create_dir_all(&path, 0o755).context(|| format!("create {}", path.display()))?;
        Ok(Draft { path })
    }

    /// Keeps what was fetched as the copy of this version. Another process may have been faster.
    pub fn keep(&self, draft: &Draft, version: &str) -> Result<PathBuf> {
        let place = self.place_of(version);
        match std::fs::rename(&draft.path, &place) {
            Err(_) if place.is_dir() => Ok(place),
            done => done
                .context(|| format!("store {} in the cache", place.display()))
                .map(|()| place),
        }
    }

    /// The file that says somebody agreed to this.
    pub fn consent(&self, what: &str) -> PathBuf {
        self.place_of(&format!("consent-{what}"))
    }
}

impl Draft {
    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // After `keep` there is nothing.
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::debug!(%error, "cannot remove the temporary directory");
        }
    }
}

/// `$XDG_CACHE_HOME`, or `~/.cache` (XDG Base Directory Specification).
fn home() -> Result<PathBuf> {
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
    fn copies_and_consent_of_the_previous_release_stay_in_use() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir(old.path().join("sha256-12")).unwrap();
        std::fs::write(old.path().join("consent-sha256-34"), "").unwrap();
        let cache = Cache {
            directory: new.path().into(),
            legacy: Some(old.path().into()),
        };
        assert_eq!(cache.find("sha256:12"), Some(old.path().join("sha256-12")));
        assert!(cache.consent("sha256-34").is_file());
        let added = cache.keep(&cache.draft().unwrap(), "sha256:56").unwrap();
        assert_eq!(added, new.path().join("sha256-56"));
    }

    #[test]
    fn copies_are_whole_or_not_there() {
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::at(&directory.path().join("a/remote")).unwrap();
        assert_eq!(cache.find("sha256:12"), None);
        drop(cache.draft().unwrap());
        let (one, other) = (cache.draft().unwrap(), cache.draft().unwrap());
        std::fs::write(one.path().join("compose.yaml"), "one").unwrap();
        std::fs::write(other.path().join("compose.yaml"), "other").unwrap();
        let kept = cache.keep(&one, "sha256:12").unwrap();
        assert_eq!(cache.keep(&other, "sha256:12").unwrap(), kept);
        drop((one, other));
        assert_eq!(cache.find("sha256:12").as_ref(), Some(&kept));
        assert_eq!(
            std::fs::read_to_string(kept.join("compose.yaml")).unwrap(),
            "one"
        );
        let left = fs::list(&cache.directory).unwrap();
        assert_eq!(left, [kept], "drafts are gone");
    }
}
