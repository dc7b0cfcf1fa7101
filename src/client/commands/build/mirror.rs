//! Computes what the daemon's mirror of a build context lacks.

use std::collections::HashSet;
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use orc_archive::local::NamedPath;
use orc_base::{Time, os};
use orc_docker_api::storage::{MAX_MIRROR_ENTRIES, MirrorUpdate};

/// Timestamps are coarse, so a file that changed this recently could change again and keep them.
const RACY_WINDOW: Duration = Duration::from_secs(2);

/// An entry of a context.
pub(super) struct ContextEntry {
    pub(super) file: NamedPath,
    /// Differs whenever the entry may have changed.
    version: u64,
}

impl ContextEntry {
    /// `now` is a time before `metadata` was read.
    pub(super) fn new(file: NamedPath, metadata: &Metadata, now: Time) -> Self {
        let (mut hasher, modified) = (
            DefaultHasher::new(),
            metadata.modified().map_or(now, Time::from),
        );
        (
            file.archive_name.as_os_str(),
            os::file_id(metadata),
            metadata.len(),
            modified,
            os::change_time(metadata),
        )
            .hash(&mut hasher);
        if now.since(modified) < RACY_WINDOW {
            now.hash(&mut hasher);
        }
        Self {
            file,
            version: hasher.finish(),
        }
    }
}

/// The update of a mirror that has the versions `present`, and the files to send with it. `None` if there are
/// too many entries, or a name is not valid UTF-8.
pub(super) fn difference(
    entries: &[ContextEntry],
    present: &[u64],
) -> Option<(MirrorUpdate, Vec<NamedPath>)> {
    if entries.len() > MAX_MIRROR_ENTRIES {
        return None;
    }
    let mut stale: HashSet<u64> = present.iter().copied().collect();
    let changed = entries.iter().filter(|entry| !stale.remove(&entry.version));
    // Writing a file changes its parent's modification time, so the parent is sent too.
    let needed: HashSet<&Path> = changed
        .flat_map(|entry| entry.file.archive_name.ancestors().take(2))
        .collect();
    let (mut added, mut files) = (Vec::new(), Vec::new());
    for entry in entries
        .iter()
        .filter(|entry| needed.contains(&*entry.file.archive_name))
    {
        added.push((
            os::to_slash(entry.file.archive_name.to_str()?),
            entry.version,
        ));
        files.push(entry.file.clone());
    }
    Some((MirrorUpdate { stale, added }, files))
}
