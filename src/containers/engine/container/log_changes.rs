//! Detects changes in the logs of pod containers. Every manager has each node poll for them, so an unchanged
//! container costs one `stat` and no allocation.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use orc_base::Id;
use orc_host::container::origin::Origin;
use orc_host::network::cluster::POD_UID;

use crate::container::readings::origin;
use crate::core::Core;

/// A pod container that is new, has written to its log, has failed or recovered, or was removed.
#[derive(Debug)]
pub struct LogChange {
    pub origin: Origin,
    /// The container exited with a non-zero code.
    pub has_failed: bool,
    pub is_removed: bool,
}

/// What one reader has seen of the logs.
#[derive(Debug, Default)]
pub struct LogCursor(HashMap<Id, Log>);

#[derive(Debug)]
struct Log {
    origin: Origin,
    path: PathBuf,
    /// The file's inode and size.
    file: Option<(u64, u64)>,
    has_failed: bool,
    /// Set by each poll that finds the container, and cleared at its end.
    exists: bool,
}

impl LogCursor {
    pub(crate) fn poll(&mut self, core: &Core) -> Vec<LogChange> {
        let mut changes = Vec::new();
        for container in core.containers.all() {
            let id = container.id();
            let is_new = !self.0.contains_key(id);
            if is_new && container.record().effective.labels.contains_key(POD_UID) {
                let log = Log {
                    origin: origin(&container.record()),
                    path: core.store.log_path(id),
                    file: None,
                    has_failed: false,
                    exists: true,
                };
                self.0.insert(id.clone(), log);
            }
            let Some(log) = self.0.get_mut(id) else {
                continue;
            };
            log.exists = true;
            let file = log
                .path
                .metadata()
                .ok()
                .map(|file| (file.ino(), file.len()));
            let has_failed = !container.phase().is_running()
                && container
                    .wait_state()
                    .exit
                    .is_some_and(|exit| exit.code != 0);
            if is_new || (log.file, log.has_failed) != (file, has_failed) {
                (log.file, log.has_failed) = (file, has_failed);
                changes.push(log.change());
            }
        }
        let removed = self.0.extract_if(|_, log| !std::mem::take(&mut log.exists));
        changes.extend(removed.map(|(_, log)| log.change()));
        changes
    }
}

impl Log {
    fn change(&self) -> LogChange {
        LogChange {
            origin: self.origin.clone(),
            has_failed: self.has_failed,
            is_removed: !self.exists,
        }
    }
}
