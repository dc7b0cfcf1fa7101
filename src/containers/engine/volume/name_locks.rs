//! A mutex per name, so that a slow plugin delays only the operations on the same volume.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, PoisonError};

/// The names that are locked.
#[derive(Default)]
pub(crate) struct NameLocks {
    locked: Mutex<BTreeSet<String>>,
    released: Condvar,
}

/// Unlocks its name when dropped.
pub(crate) struct NameGuard<'a>(&'a NameLocks, String);

impl NameLocks {
    /// Blocks until `name` is free. The timeouts of plugin calls bound how long a lock is held.
    pub(crate) fn lock(&self, name: &str) -> NameGuard<'_> {
        let locked = self.locked.lock().unwrap_or_else(PoisonError::into_inner);
        self.released
            .wait_while(locked, |locked| locked.contains(name))
            .unwrap_or_else(PoisonError::into_inner)
            .insert(name.to_owned());
        NameGuard(self, name.to_owned())
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        let locked = self.0.locked.lock();
        locked
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&self.1);
        self.0.released.notify_all();
    }
}
