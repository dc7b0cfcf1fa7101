//! A socket that can be closed while a task is waiting on it. Aborting a task is asynchronous, so its port
//! would otherwise stay bound for a moment.

use std::fmt;

use parking_lot::{Mutex, MutexGuard};

#[derive(Debug)]
pub(super) struct Closable<T>(Mutex<Option<T>>);

impl<T> Closable<T> {
    pub(super) fn new(socket: T) -> Self {
        Self(Mutex::new(Some(socket)))
    }

    /// Holds `None` once the socket is closed.
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock()
    }
}

/// Closes a [`Closable`] of any socket type.
pub(super) trait Close: fmt::Debug + Send + Sync {
    /// Does not wake the tasks that are waiting on the socket.
    fn close(&self);
}

impl<T: fmt::Debug + Send> Close for Closable<T> {
    fn close(&self) {
        drop(self.lock().take());
    }
}
