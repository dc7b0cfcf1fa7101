//! A mutex per name, so that a slow plugin or file server delays only the operations on the same volume.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};

/// The names that are locked.
#[derive(Default)]
pub(crate) struct NameLocks {
    locked: Mutex<BTreeSet<String>>,
    released: Condvar,
}

/// Unlocks its name when dropped.
pub(crate) struct NameGuard<'a>(&'a NameLocks, String);

impl NameLocks {
    /// Blocks until `name` is free. The timeouts of plugin calls and mounts bound how long a lock is held.
    pub(crate) fn lock(&self, name: &str) -> NameGuard<'_> {
        let mut locked = self.locked.lock();
        self.released
            .wait_while(&mut locked, |locked| locked.contains(name));
        locked.insert(name.to_owned());
        NameGuard(self, name.to_owned())
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        self.0.locked.lock().remove(&self.1);
        self.0.released.notify_all();
    }
}
