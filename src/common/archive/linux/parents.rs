//! An LRU cache of open parent directories for unpacking.
//!
//! Archives list a tree directory by directory and then return to ancestors, so a few descriptors avoid
//! nearly all path resolution. The cache must be cleared whenever a component of a cached path may have been
//! removed.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAX_OPEN: usize = 16;

#[derive(Debug, Clone)]
pub(crate) struct Parent {
    /// Opened with `O_PATH`.
    pub(crate) fd: Arc<OwnedFd>,
    /// Whether new files in it get the probed default owner and mode.
    pub(crate) has_defaults: bool,
}

/// Most recently used first.
#[derive(Debug, Default)]
pub(crate) struct ParentCache(VecDeque<(PathBuf, Parent)>);

impl ParentCache {
    pub(crate) fn get(&mut self, path: &Path) -> Option<Parent> {
        let index = self.0.iter().position(|(cached, _)| cached == path)?;
        if index > 0 {
            let found = self.0.remove(index)?;
            self.0.push_front(found);
        }
        self.0.front().map(|(_, parent)| parent.clone())
    }

    /// Inserts a directory, evicting the least recently used one if the cache is full.
    pub(crate) fn put(&mut self, path: &Path, parent: Parent) {
        self.0.push_front((path.to_owned(), parent));
        self.0.truncate(MAX_OPEN);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_the_least_recently_used() {
        let mut cache = ParentCache::default();
        let fd = Arc::new(OwnedFd::from(std::fs::File::open("/").unwrap()));
        let parent = Parent {
            fd,
            has_defaults: true,
        };
        for n in 0..MAX_OPEN {
            cache.put(Path::new(&n.to_string()), parent.clone());
        }
        assert!(cache.get(Path::new("0")).is_some());
        cache.put(Path::new("new"), parent);
        assert!(cache.get(Path::new("0")).is_some());
        assert!(cache.get(Path::new("1")).is_none());
        cache.clear();
        assert!(cache.get(Path::new("new")).is_none());
    }
}
