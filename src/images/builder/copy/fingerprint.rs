//! Hashes the files of a copy source for the cache key, so that a step reruns only if they changed.
//!
//! As in BuildKit, the hash covers names, file types, modes, owners, link targets, extended attributes and
//! contents, but not timestamps. [`Fingerprints`] caches content digests across builds by device, inode,
//! size, mtime and ctime, so a large unchanged context costs only the directory walk.

use std::collections::HashMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_base::clock::SystemClock;
use orc_base::{Clock, Context, Error, Result};
use orc_notation::digest::{Digest, Hasher};
use parking_lot::Mutex;
use rustix::fs::OFlags;

use crate::cache::key::KeyHasher;
use crate::cache::listing::Listing;
use crate::executor::cancel::CancelToken;
use crate::source::entry::{Entry, FileStamp, Kind};
use crate::source::view::View;

const CHUNK_BYTES: usize = 256 << 10;
const MIN_CHUNK_BYTES: usize = 4 << 10;
/// Capacity of each of the two cache generations.
const MAX_GENERATION_ENTRIES: usize = 200_000;
/// Files modified this recently are not cached: file system timestamps are coarse, so another write could
/// leave them unchanged.
const RACY_WINDOW_SECS: i64 = 2;

/// A cache of file content digests. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fingerprints(Arc<Mutex<Generations>>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<FileStamp, Digest>,
    old: HashMap<FileStamp, Digest>,
}

impl Fingerprints {
    fn get(&self, stamp: &FileStamp) -> Option<Digest> {
        let mut generations = self.0.lock();
        if let Some(digest) = generations.young.get(stamp) {
            return Some(digest.clone());
        }
        let digest = generations.old.remove(stamp)?;
        generations.put(*stamp, digest.clone());
        Some(digest)
    }

    fn put(&self, stamp: FileStamp, digest: &Digest) {
        let now = SystemClock.now().secs();
        if now - stamp.ctime.0.max(stamp.mtime.0) < RACY_WINDOW_SECS {
            return;
        }
        let mut generations = self.0.lock();
        generations.put(stamp, digest.clone());
    }

    /// Feeds `entries`, which are relative to `base`, into `hasher` and `listing` in order.
    pub(crate) fn hash_entries(
        &self,
        hasher: &mut KeyHasher,
        listing: &mut Listing,
        view: &View,
        base: &Path,
        entries: &[Entry],
        cancel: &CancelToken,
    ) -> Result<()> {
        let contents = self.content_digests(view, base, entries, cancel)?;
        for (entry, content) in entries.iter().zip(contents) {
            listing.push(base, entry, content.as_ref());
            hasher.path(&entry.path);
            hasher.number(u64::from(entry.meta.mode));
            hasher.number(u64::from(entry.meta.uid) << 32 | u64::from(entry.meta.gid));
            match &entry.kind {
                Kind::File => hasher.text("file"),
                Kind::Emptied => hasher.text("emptied"),
                Kind::Directory => {
                    hasher.text(if entry.is_implied {
                        "implied"
                    } else {
                        "directory"
                    });
                    // The xattrs of the source directory itself are not copied.
                    if !entry.path.as_os_str().is_empty() {
                        cancel.check()?;
                        let path = base.join(&entry.path);
                        hash_directory_xattrs(hasher, view, &path)
                            .context(|| format!("read {}", path.display()))?;
                    }
                }
                Kind::Symlink(target) => {
                    hasher.text("link");
                    hasher.bytes(target);
                }
                Kind::Node(kind) => {
                    hasher.text("node");
                    hasher.number(u64::from(kind.as_raw_mode()));
                    hasher.number(entry.meta.device);
                }
            }
            hasher.text(content.as_ref().map_or("", Digest::as_str));
        }
        Ok(())
    }

    /// Returns the digest of each regular file's contents and xattrs. Uncached files are read on up to one
    /// thread per CPU.
    fn content_digests(
        &self,
        view: &View,
        base: &Path,
        entries: &[Entry],
        cancel: &CancelToken,
    ) -> Result<Vec<Option<Digest>>> {
        let has_contents = |entry: &Entry| matches!(entry.kind, Kind::File);
        let mut digests: Vec<Option<Digest>> = entries
            .iter()
            .map(|entry| match has_contents(entry) {
                true => self.get(&entry.meta.stamp),
                false => None,
            })
            .collect();
        let uncached: Vec<usize> = (0..entries.len())
            .filter(|index| digests[*index].is_none() && has_contents(&entries[*index]))
            .collect();
        let read = |index: usize| -> Result<(usize, Digest)> {
            cancel.check()?;
            let entry = &entries[index];
            // Joining an empty path would add a trailing slash, which is invalid for a file.
            let path = match entry.path.as_os_str().is_empty() {
                true => base.to_owned(),
                false => base.join(&entry.path),
            };
            let digest = hash_file(view, &path, entry.meta.stamp.size)
                .context(|| format!("read {}", path.display()))?;
            // EROFS has no ctime of its own, and two versions of an image can agree in the rest of a stamp.
            let stamp = entry.meta.stamp;
            if !view.is_image() || stamp.ctime != stamp.mtime {
                self.put(stamp, &digest);
            }
            Ok((index, digest))
        };
        for (index, digest) in in_parallel(&uncached, &read)? {
            digests[index] = Some(digest);
        }
        Ok(digests)
    }
}

impl Generations {
    fn put(&mut self, stamp: FileStamp, digest: Digest) {
        if self.young.len() >= MAX_GENERATION_ENTRIES {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(stamp, digest);
    }
}

type HashFn<'a> = dyn Fn(usize) -> Result<(usize, Digest)> + Sync + 'a;

fn in_parallel(uncached: &[usize], read: &HashFn<'_>) -> Result<Vec<(usize, Digest)>> {
    const MIN_FILES_PER_THREAD: usize = 32;
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let threads = cores.min(uncached.len() / MIN_FILES_PER_THREAD).max(1);
    let next = AtomicUsize::new(0);
    let work = || -> Result<Vec<(usize, Digest)>> {
        let mut digests = Vec::new();
        while let Some(index) = uncached.get(next.fetch_add(1, Ordering::Relaxed)) {
            digests.push(read(*index)?);
        }
        Ok(digests)
    };
    if threads == 1 {
        return work();
    }
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let mut all = Vec::with_capacity(uncached.len());
        for worker in workers {
            let joined = worker.join();
            all.extend(joined.map_err(|_| Error::internal("a file hashing thread panicked"))??);
        }
        Ok(all)
    })
}

/// Hashes the xattrs that are copied with a directory. One without xattrs adds nothing to the key.
fn hash_directory_xattrs(hasher: &mut KeyHasher, view: &View, path: &Path) -> Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
    // The copy also skips the xattrs of a directory that it cannot open.
    let Ok(directory) = view.open(path, flags) else {
        return Ok(());
    };
    for (name, value) in view.xattrs(directory)? {
        hasher.text("xattr");
        hasher.bytes(&name);
        hasher.bytes(&value);
    }
    Ok(())
}

/// Hashes a file's contents and the xattrs that are copied with it. `size` is only a hint.
fn hash_file(view: &View, path: &Path, size: u64) -> Result<Digest> {
    let file: File = view.open_file(path)?;
    let mut hasher = Hasher::sha256();
    // Most files are small, and zeroing a large buffer takes longer than reading them.
    let size = usize::try_from(size).unwrap_or(CHUNK_BYTES);
    let capacity = size.saturating_add(1).clamp(MIN_CHUNK_BYTES, CHUNK_BYTES);
    std::io::copy(&mut BufReader::with_capacity(capacity, &file), &mut hasher)?;
    let content_digest = hasher.finish();
    let attributes = view.xattrs(&file)?;
    if attributes.is_empty() {
        return Ok(content_digest);
    }
    let mut hasher = KeyHasher::new("contents");
    hasher.text(content_digest.as_str());
    for (name, value) in &attributes {
        hasher.bytes(name);
        hasher.bytes(value);
    }
    Ok(hasher.finish())
}
