//! Computes what the daemon's mirror of a build context lacks, and archives it.
//!
//! Versions are announced before the files are read. So a file is sent only if it is still the one that was listed:
//! renaming a directory, and back again, leaves no trace on the files in it.

use std::collections::{HashMap, HashSet};
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::TryStreamExt;
use orc_archive::local::{self, NamedPath};
use orc_base::{Name, Result, Time, os};
use orc_docker_api::storage::{MAX_MIRROR_ENTRIES, MirrorUpdate, Storage};
use orc_host::stream::{Bytes, Stream};

use crate::build::listing::{Listed, Listing, with_hint};

/// Timestamps are coarse, so a file that changed this recently could change again and keep them.
const RACY_WINDOW: Duration = Duration::from_secs(2);
/// The same for a change time with fractions of a second, which has the resolution of the kernel's tick.
const RACY_TICKS: Duration = Duration::from_millis(20);

/// The metadata that shows whether an entry has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Stamp {
    is_directory: bool,
    /// `None` on Windows, where `changed` is the time of creation.
    id: Option<(u64, u64)>,
    size: u64,
    modified: Option<Time>,
    changed: i128,
}

impl Stamp {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self {
            is_directory: metadata.is_dir(),
            id: os::file_id(metadata),
            size: metadata.len(),
            modified: metadata.modified().ok().map(Time::from),
            changed: os::change_time(metadata),
        }
    }

    /// Whether any change after `now` will give another stamp.
    pub(super) fn is_reliable(&self, now: Time) -> bool {
        let is_whole = |time: Time| time == Time::from_secs(time.secs());
        let Some(modified) = self.modified.filter(|time| now.since(*time) >= RACY_WINDOW) else {
            return false;
        };
        if self.id.is_none() {
            // Unpacking an archive with fixed times over a file changes nothing but its contents.
            return !is_whole(modified);
        }
        let changed = Time::from_nanos(self.changed.try_into().unwrap_or(i64::MAX));
        now.since(changed)
            >= if is_whole(changed) {
                RACY_WINDOW
            } else {
                RACY_TICKS
            }
    }
}

struct ContextEntry {
    path: PathBuf,
    stamp: Stamp,
    is_reliable: bool,
    /// Differs whenever the entry may have changed.
    version: u64,
}

impl ContextEntry {
    /// Whether `found` may be sent under this entry's version. An unreliable version is never seen again.
    fn accepts(&self, found: &Stamp) -> bool {
        match (self.stamp.is_directory, found.is_directory) {
            (true, true) => self.stamp.id == found.id,
            (false, false) => !self.is_reliable || self.stamp == *found,
            _ => false,
        }
    }
}

/// `now` is a time before the listing was made.
fn entries(listing: &Listing, now: Time) -> Vec<ContextEntry> {
    // Removing a file from the mirror changes its parent's modification time there, even if it is only no longer read.
    let mut contents: HashMap<Option<&Path>, DefaultHasher> = HashMap::new();
    for path in listing.keys() {
        path.hash(contents.entry(path.parent()).or_default());
    }
    let entry = |(path, listed): (&PathBuf, &Listed)| {
        let mut hasher = contents
            .get(&Some(path.as_path()))
            .cloned()
            .unwrap_or_default();
        let stamp = Stamp::of(&listed.metadata);
        let is_reliable = stamp.is_reliable(now);
        (
            path,
            stamp,
            listed.is_emptied,
            (!is_reliable).then_some(now),
        )
            .hash(&mut hasher);
        ContextEntry {
            path: path.clone(),
            stamp,
            is_reliable,
            version: hasher.finish(),
        }
    };
    listing.iter().map(entry).collect()
}

/// The update of a mirror that has the versions `present`, and its archive. `None` if there are too many entries,
/// or a name is not valid UTF-8. `now` is a time before the listing was made.
pub(super) fn difference(
    root: &Path,
    listing: &Listing,
    now: Time,
    present: &[u64],
) -> Option<(MirrorUpdate, Stream<Bytes>)> {
    if listing.len() > MAX_MIRROR_ENTRIES {
        return None;
    }
    let mut entries = entries(listing, now);
    let mut stale: HashSet<u64> = present.iter().copied().collect();
    let changed = Vec::from_iter(entries.iter().filter(|entry| !stale.remove(&entry.version)));
    // Hard links are preserved only within one archive.
    let inodes: HashSet<_> = changed.iter().filter_map(|entry| entry.stamp.id).collect();
    let links = entries
        .iter()
        .filter(|entry| entry.stamp.id.is_some_and(|id| inodes.contains(&id)));
    // Writing a file changes its parent's modification time, so the parent is sent too.
    let needed: HashSet<PathBuf> = links
        .chain(changed)
        .flat_map(|entry| entry.path.ancestors().take(2).map(Path::to_owned))
        .collect();
    entries.retain(|entry| needed.contains(&entry.path));
    let announce = |entry: &ContextEntry| Some((os::to_slash(entry.path.to_str()?), entry.version));
    let added = entries.iter().map(announce).collect::<Option<_>>()?;
    let files = named_paths(root, listing, entries.iter().map(|entry| &entry.path));
    // The daemon notices what is missing, and asks again.
    let accept = move |index: usize, found: &Metadata| entries[index].accepts(&Stamp::of(found));
    let tar = local::pack_accepted_files(files, Box::new(accept));
    Some((MirrorUpdate { stale, added }, tar))
}

/// Updates a mirror. An error of the archive takes precedence over what it causes on the connection.
pub(super) async fn send(
    storage: &dyn Storage,
    mirror: &Name,
    update: MirrorUpdate,
    tar: Stream<Bytes>,
) -> Result<()> {
    let cause = Arc::new(OnceLock::new());
    let seen = cause.clone();
    let tar = tar.inspect_err(move |error| {
        seen.get_or_init(|| error.clone());
    });
    let sent = storage.update_mirror(mirror, update, Box::pin(tar)).await;
    cause
        .get()
        .map_or(sent, |cause| Err(with_hint(cause.clone())))
}

/// Archives all of a listing, as it is by then.
pub(super) fn pack_all(root: &Path, listing: &Listing) -> Stream<Bytes> {
    local::pack_files(named_paths(root, listing, listing.keys()))
}

fn named_paths<'a>(
    root: &Path,
    listing: &Listing,
    paths: impl Iterator<Item = &'a PathBuf>,
) -> Vec<NamedPath> {
    let named = |path: &PathBuf| NamedPath {
        path: root.join(path),
        archive_name: path.clone(),
        is_emptied: listing[path].is_emptied,
    };
    paths.map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_only_stamps_that_show_every_change() {
        let at = |millis: i64| Time::from_nanos(millis * 1_000_000);
        let (unix, windows) = (Some((1, 2)), None);
        for (id, modified, changed, expected) in [
            (unix, 1_000, 9_500, true),
            (unix, 8_500, 8_500, false),
            (unix, 1_000, 9_990, false),
            (unix, 1_000, 9_000, false),
            (unix, 1_000, 7_000, true),
            (windows, 1_001, 0, true),
            (windows, 1_000, 0, false),
            (windows, 8_500, 0, false),
        ] {
            let stamp = Stamp {
                is_directory: false,
                id,
                size: 1,
                modified: Some(at(modified)),
                changed: at(changed).nanos().into(),
            };
            assert_eq!(stamp.is_reliable(at(10_000)), expected, "{stamp:?}");
        }
    }
}
