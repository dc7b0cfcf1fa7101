//! Runs work that changes namespaces on a thread that then exits, so that no other work inherits them.

use orc_base::{Error, Result};

/// Runs `work` on a new thread called `name`, and waits for its result.
pub(crate) fn run_on_thread<T: Send>(
    name: &str,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(name.into());
        let result = thread.spawn_scoped(scope, work)?.join();
        result.map_err(|_| Error::internal(format!("the {name} thread panicked")))?
    })
}
