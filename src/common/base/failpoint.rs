//! Named points at which a test can kill the process. Without the `failpoints` feature they compile
//! to nothing.
//!
//! A test arms one by creating the file `failpoints/OPERATION.STEP` in the run root. The process that
//! reaches it removes the file and dies, so it fires once and the test can see that it did.

use std::path::PathBuf;
use std::sync::OnceLock;

static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Sets the directory in which failpoints are armed.
pub fn init(run_root: impl FnOnce() -> Option<PathBuf>) {
    if cfg!(feature = "failpoints")
        && let Some(run_root) = run_root()
    {
        let _ = DIRECTORY.set(run_root.join("failpoints"));
    }
}

/// Kills this process if the failpoint is armed.
#[inline]
pub fn failpoint(operation: &str, step: &str) {
    if cfg!(feature = "failpoints")
        && let Some(directory) = DIRECTORY.get()
        && std::fs::remove_file(directory.join(format!("{operation}.{step}"))).is_ok()
    {
        crate::os::kill_self();
    }
}
