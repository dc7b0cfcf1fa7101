//! The mirrors of build contexts, which are directories in the build cache.
//!
//! A mirror's key has several parts, the most general first, so that related mirrors share a prefix.

use orc_archive::linux::mirror::Mirror;
use orc_base::Result;
use orc_notation::digest::Digest;
use orc_notation::mount::Sharing;

use crate::store::cache_mount::{self, CacheMount};
use crate::store::cache_records::CacheKind;
use crate::store::{Ingest, Store};

/// Ends each part of a key in a directory's name. The names of other cache directories lack it.
const SEPARATOR: char = '.';

impl Store {
    /// Acquires the directory for the mirror `key`. Concurrent builds each get their own.
    pub async fn context_mirror(&self, ingest: &Ingest, key: &[&str]) -> Result<CacheMount> {
        let (mounts, stem) = (&self.0.cache_mounts, prefix(key));
        let mount = mounts.acquire_stem(&stem, Sharing::Private).await?;
        self.record_directory(ingest, mount, CacheKind::Source, "local source for context")
    }

    /// Removes the selected entries from each mirror whose key begins with `key`, unless it is in use.
    pub fn remove_from_mirrors(
        &self,
        key: &[&str],
        is_selected: impl Fn(&[u8], bool) -> bool,
    ) -> Result<()> {
        let (mounts, prefix) = (&self.0.cache_mounts, prefix(key));
        for name in mounts.list()? {
            // Checked before it is acquired, because a build that finds its mirror in use starts a new one.
            if name.starts_with(&prefix)
                && Mirror::may_contain(&mounts.path(&name), &is_selected)
                && let Some(mount) = mounts.acquire_idle(&name)
            {
                Mirror::open(&mount.path())?.remove(&is_selected)?;
            }
        }
        Ok(())
    }

    /// Removes the mirrors of release 0.3.0. They can hold wrong or excluded files, and no key leads to them.
    pub(super) fn remove_legacy_mirrors(&self) -> Result<()> {
        let mut names = self.0.cache_mounts.list()?;
        names.retain(|name| !name.contains(SEPARATOR));
        let legacy = Vec::from_iter(names.iter().map(|name| cache_mount::key(name)));
        let records = self.cache_entries().into_iter().map(|entry| entry.record);
        let mirrors = records.filter(|record| record.kind == CacheKind::Source);
        let keys = mirrors
            .map(|record| record.key)
            .filter(|key| legacy.contains(key));
        self.cache_remove(&Vec::from_iter(keys)).map(drop)
    }
}

fn prefix(key: &[&str]) -> String {
    let hash = |part: &&str| format!("{:.32}{SEPARATOR}", Digest::of(part.as_bytes()).hex());
    key.iter().map(hash).collect()
}
