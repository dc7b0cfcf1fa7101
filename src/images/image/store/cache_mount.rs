//! Directories for `RUN --mount=type=cache` and for the mirrors of build contexts, which persist across builds.
//!
//! ```text
//! <directory>/<hash of the id>-<n>   the n-th directory of an ID
//! <directory>/<hash>.<hash>.…-<n>    the n-th directory of a mirror's key
//! <directory>/.gone-*                pending deletion
//! ```
//!
//! [`Sharing`] controls concurrent use. Another directory is created for an ID when the existing ones are in
//! use. Their contents are untrusted.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_notation::mount::Sharing;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use orc_base::{Context, Error, Kind, Result, fs, id};
use orc_notation::digest::Digest;

use orc_archive::linux::removal;

const TRASH_PREFIX: &str = ".gone-";
/// The mode of a directory until its first user has initialized it.
const FRESH_MODE: u32 = 0o1700;

/// All cache mounts under one directory. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct CacheMounts(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    /// The directories in use, by name.
    in_use: Mutex<HashMap<String, Holders>>,
    released: Notify,
}

#[derive(Debug)]
struct Holders {
    users: usize,
    sharing: Sharing,
}

/// A cache mount that is held until dropped.
#[derive(Debug)]
pub struct CacheMount {
    mounts: CacheMounts,
    name: String,
    path: PathBuf,
    fresh: bool,
}

impl CacheMount {
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }

    /// Whether the directory is new, in which case the caller sets its initial content, its owner, and last its mode.
    pub fn is_fresh(&self) -> bool {
        self.fresh
    }

    pub(crate) fn key(&self) -> Digest {
        key(&self.name)
    }
}

impl AsRef<Path> for CacheMount {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

impl Drop for CacheMount {
    fn drop(&mut self) {
        let mut in_use = self.mounts.in_use();
        if let Some(holders) = in_use.get_mut(&self.name) {
            holders.users -= 1;
            if holders.users == 0 {
                in_use.remove(&self.name);
            }
        }
        drop(in_use);
        self.mounts.0.released.notify_waiters();
    }
}

impl CacheMounts {
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory, 0o700)
            .context(|| format!("create cache mount directory {}", directory.display()))?;
        Ok(Self(Arc::new(Inner {
            directory: directory.to_owned(),
            in_use: Mutex::default(),
            released: Notify::new(),
        })))
    }

    /// Acquires a directory for `id`, creating one if needed. Waits while it is locked.
    pub(crate) async fn acquire(&self, id: &str, sharing: Sharing) -> Result<CacheMount> {
        self.acquire_stem(Digest::of(id.as_bytes()).hex(), sharing)
            .await
    }

    /// Like [`CacheMounts::acquire`], for the directories whose names are `stem` and a number.
    pub(super) async fn acquire_stem(&self, stem: &str, sharing: Sharing) -> Result<CacheMount> {
        loop {
            let released = self.0.released.notified();
            tokio::pin!(released);
            released.as_mut().enable();
            if let Some(mount) = self.try_acquire(stem, sharing)? {
                return Ok(mount);
            }
            released.await;
        }
    }

    /// Acquires the directory `name` alone, unless it is in use or gone.
    pub(super) fn acquire_idle(&self, name: &str) -> Option<CacheMount> {
        let mut in_use = self.in_use();
        if in_use.contains_key(name) || !self.path(name).is_dir() {
            return None;
        }
        let sharing = Sharing::Private;
        in_use.insert(name.to_owned(), Holders { users: 1, sharing });
        Some(self.mount(name.to_owned(), false))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.directory.join(name)
    }

    fn try_acquire(&self, stem: &str, sharing: Sharing) -> Result<Option<CacheMount>> {
        let mut in_use = self.in_use();
        for number in 0.. {
            let name = format!("{stem}-{number}");
            match in_use.get_mut(&name) {
                None => {
                    let fresh = self.create_dir(&name)?;
                    in_use.insert(name.clone(), Holders { users: 1, sharing });
                    return Ok(Some(self.mount(name, fresh)));
                }
                Some(holders)
                    if holders.sharing == Sharing::Shared && sharing == Sharing::Shared =>
                {
                    holders.users += 1;
                    return Ok(Some(self.mount(name, false)));
                }
                // A locked mount excludes all other users, who wait instead of getting another directory.
                Some(holders)
                    if holders.sharing == Sharing::Locked || sharing == Sharing::Locked =>
                {
                    return Ok(None);
                }
                Some(_) => {}
            }
        }
        unreachable!("cache mount indexes exhausted")
    }

    fn mount(&self, name: String, fresh: bool) -> CacheMount {
        CacheMount {
            mounts: self.clone(),
            path: self.path(&name),
            name,
            fresh,
        }
    }

    fn create_dir(&self, name: &str) -> Result<bool> {
        let path = self.path(name);
        fs::create_dir_all(&path, FRESH_MODE).context(|| format!("create {}", path.display()))?;
        Ok(orc_base::os::mode(&path.metadata()?) & 0o1777 == FRESH_MODE)
    }

    pub(crate) fn list(&self) -> Result<Vec<String>> {
        let paths = fs::list(&self.0.directory)?;
        let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
        let is_live = |name: &&str| !name.starts_with('.');
        Ok(names.filter(is_live).map(str::to_owned).collect())
    }

    /// Returns the path of the directory with this cache key, if it exists.
    pub(crate) fn find(&self, wanted: &Digest) -> Result<Option<PathBuf>> {
        let names = self.list()?;
        let found = names.iter().find(|name| key(name) == *wanted);
        Ok(found.map(|name| self.path(name)))
    }

    /// Renames an unused directory for later deletion by [`CacheMounts::empty_trash`]. Returns `false` if it
    /// is in use.
    pub(crate) fn move_to_trash(&self, wanted: &Digest) -> Result<bool> {
        let in_use = self.in_use();
        let Some(path) = self.find(wanted)? else {
            return Ok(true);
        };
        let name = path.file_name().and_then(|name| name.to_str());
        if name.is_some_and(|name| in_use.contains_key(name)) {
            return Ok(false);
        }
        let trash_name = format!("{TRASH_PREFIX}{}", id::hex(&id::random_bytes::<8>()));
        match std::fs::rename(&path, self.0.directory.join(trash_name)).map_err(Error::from) {
            Err(error) if error.kind() == Kind::NotFound => Ok(true),
            other => {
                other.context(|| format!("remove {}", path.display()))?;
                Ok(true)
            }
        }
    }

    /// Deletes the directories of `id` that are not in use.
    pub(crate) fn discard(&self, id: &str) -> Result<()> {
        let stem = format!("{}-", Digest::of(id.as_bytes()).hex());
        for name in self.list()?.iter().filter(|name| name.starts_with(&stem)) {
            self.move_to_trash(&key(name))?;
        }
        self.empty_trash()
    }

    /// Deletes the directories that are pending deletion. Continues after errors and returns them all.
    pub(crate) fn empty_trash(&self) -> Result<()> {
        let mut paths = fs::list(&self.0.directory)?;
        paths.retain(|path| {
            let name = path.file_name().and_then(|name| name.to_str());
            name.is_some_and(|name| name.starts_with(TRASH_PREFIX))
        });
        let results = paths.iter().map(|path| removal::remove_tree(path));
        Error::all(results.filter_map(Result::err))
    }

    fn in_use(&self) -> MutexGuard<'_, HashMap<String, Holders>> {
        self.0.in_use.lock()
    }
}

/// The cache record key of a directory.
pub(crate) fn key(name: &str) -> Digest {
    Digest::of(format!("cache mount {name}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts() -> (tempfile::TempDir, CacheMounts) {
        let dir = tempfile::tempdir().unwrap();
        let mounts = CacheMounts::open(&dir.path().join("mounts")).unwrap();
        (dir, mounts)
    }

    #[tokio::test]
    async fn shared_mounts_reuse_a_directory_and_private_ones_do_not() {
        let (_dir, mounts) = mounts();
        let first = mounts.acquire("a", Sharing::Shared).await.unwrap();
        let second = mounts.acquire("a", Sharing::Shared).await.unwrap();
        let private = mounts.acquire("a", Sharing::Private).await.unwrap();
        let other = mounts.acquire("b", Sharing::Shared).await.unwrap();
        assert!(first.is_fresh() && !second.is_fresh() && private.is_fresh());
        assert_eq!(first.path(), second.path());
        assert!(private.path() != first.path() && other.path() != first.path());
        std::fs::write(first.path().join("f"), b"kept").unwrap();
        drop((first, second, private));
        let again = mounts.acquire("a", Sharing::Private).await.unwrap();
        assert_eq!(std::fs::read(again.path().join("f")).unwrap(), b"kept");
        assert_eq!(mounts.list().unwrap().len(), 3);
    }

    #[tokio::test]
    async fn locked_mount_blocks_other_users() {
        let (_dir, mounts) = mounts();
        let first = mounts.acquire("a", Sharing::Locked).await.unwrap();
        let path = first.path();
        for sharing in [Sharing::Locked, Sharing::Shared, Sharing::Private] {
            let pending = mounts.acquire("a", sharing);
            tokio::pin!(pending);
            assert!(
                futures_util::poll!(&mut pending).is_pending(),
                "{sharing:?}"
            );
        }
        let second = tokio::spawn({
            let mounts = mounts.clone();
            async move { mounts.acquire("a", Sharing::Locked).await }
        });
        tokio::task::yield_now().await;
        drop(first);
        assert_eq!(second.await.unwrap().unwrap().path(), path);
    }

    #[tokio::test]
    async fn mount_in_use_is_not_removed() {
        let (_dir, mounts) = mounts();
        let mount = mounts.acquire("a", Sharing::Shared).await.unwrap();
        let (key, path) = (mount.key(), mount.path());
        std::fs::create_dir_all(path.join("d/e")).unwrap();
        assert!(!mounts.move_to_trash(&key).unwrap());
        assert_eq!(mounts.find(&key).unwrap(), Some(path));
        drop(mount);
        assert!(mounts.move_to_trash(&key).unwrap() && mounts.move_to_trash(&key).unwrap());
        mounts.empty_trash().unwrap();
        assert_eq!(std::fs::read_dir(&mounts.0.directory).unwrap().count(), 0);
        assert!(
            mounts
                .acquire("a", Sharing::Shared)
                .await
                .unwrap()
                .is_fresh()
        );
    }
}
