//! Cancellation of the blocking threads of a build.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use orc_base::{Error, Kind, Result};

/// Clones share the flag.
#[derive(Debug, Clone, Default)]
pub(crate) struct CancelToken(Arc<AtomicBool>);

#[derive(Debug)]
pub(crate) struct CancelOnDrop(pub(crate) CancelToken);

impl CancelToken {
    /// Returns an error once the build is cancelled.
    pub(crate) fn check(&self) -> Result<()> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(Error::new(Kind::Timeout, "the build was cancelled")),
            false => Ok(()),
        }
    }

    pub(crate) fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
