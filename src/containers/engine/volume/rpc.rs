//! Blocking calls to volume plugins, CSI drivers and file servers, with a time limit.

use std::time::Duration;

use orc_base::{Error, Result};

/// The timeout of calls that only read.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of calls that may attach or format a disk.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a call that cannot be interrupted. After `timeout` it returns `None`, and the call continues on its thread.
pub(super) fn within<T: Send + 'static>(
    timeout: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> Result<Option<T>> {
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .name("orc-volume".into())
        .spawn(move || drop(sender.send(call())))?;
    Ok(receiver.recv_timeout(timeout).ok())
}

pub(super) fn block_on<T: Send>(
    timeout: Duration,
    call: impl Future<Output = Result<T>> + Send,
) -> Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let response = tokio::time::timeout(timeout, call).await;
            response.map_err(|_| Error::timeout(format!("no response within {timeout:?}")))?
        })
    };
    // A runtime cannot be started on a thread that already drives one.
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|_| Err(Error::internal("the call panicked: this is a bug in orc")))
}
