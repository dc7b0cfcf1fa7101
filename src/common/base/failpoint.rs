//! Named points at which a test can kill the process, or make a duty panic. Without the `failpoints` feature
//! they compile to nothing.
//!
//! A test arms one by creating the file `failpoints/OPERATION.STEP` in the run root. The process that
//! reaches it removes the file and dies, so it fires once and the test can see that it did.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::OnceLock;
use std::time::Duration;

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

/// `failpoints/duties/`, if it existed when the first duty started. Other tests do not pay for polling it.
fn duties() -> Option<&'static PathBuf> {
    static DUTIES: OnceLock<Option<PathBuf>> = OnceLock::new();
    if !cfg!(feature = "failpoints") {
        return None;
    }
    let find = || Some(DIRECTORY.get()?.join("duties")).filter(|path| path.is_dir());
    DUTIES.get_or_init(find).as_ref()
}

/// Panics once if `failpoints/duties/NAME` is a file, and every time if it is a directory.
pub(crate) fn panic_in_duty(name: &str) {
    if let Some(path) = duties().map(|directory| directory.join(name))
        && (std::fs::remove_file(&path).is_ok() || path.is_dir())
    {
        panic!("failpoint in the duty {name}");
    }
}

/// A future that panics once the duty's failpoint is armed, which reaches a duty that is only waiting.
pub(crate) fn watch_duty(name: &'static str) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
    duties()?;
    Some(Box::pin(async move {
        loop {
            panic_in_duty(name);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }))
}

/// Like [`failpoint`], but ends only the job on this thread, as if its client had been killed. That client then dies at
/// `job.lost`.
pub fn job_failpoint(operation: &str, step: &str) {
    if cfg!(feature = "failpoints")
        && let Some(directory) = DIRECTORY.get()
        && std::fs::rename(
            directory.join(format!("{operation}.{step}")),
            directory.join("job.lost"),
        )
        .is_ok()
    {
        std::panic::resume_unwind(Box::new(()));
    }
}
