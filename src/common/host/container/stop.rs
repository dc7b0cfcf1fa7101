//! Options for stopping a container.

use std::time::Duration;

/// The signal and grace period of [`crate::Containers::stop_container`]. `None` uses the container's own
/// setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StopOptions {
    /// The stop signal, such as `TERM`, `SIGTERM` or `15`.
    pub signal: Option<String>,
    /// The grace period before `SIGKILL`. Ten seconds if the container sets none either.
    pub timeout: Option<Duration>,
}

impl StopOptions {
    /// Uses the container's own stop signal.
    pub fn with_timeout(timeout: Option<Duration>) -> Self {
        Self {
            signal: None,
            timeout,
        }
    }
}
