//! Tracks running builds. Unlike containers, builds are cancelled when the daemon shuts down.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::builder::shells::Shells;

/// How long shutdown waits for builds to clean up. The next daemon removes any leftovers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct RunningBuilds {
    tasks: TaskTracker,
    shutdown_token: CancellationToken,
    pub(crate) shells: Shells,
}

impl RunningBuilds {
    /// Runs a build in the background. The build must stop when [`RunningBuilds::shutdown_token`] is
    /// cancelled.
    pub(crate) fn spawn(&self, build: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(build);
    }

    pub(crate) fn shutdown_token(&self) -> CancellationToken {
        self.shutdown_token.clone()
    }

    /// Cancels all builds and waits up to `SHUTDOWN_TIMEOUT` for their cleanup.
    pub(crate) async fn shutdown(&self) {
        self.shutdown_token.cancel();
        self.tasks.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "a build is still running at shutdown; it will be cleaned up when the daemon next starts"
            );
        }
    }
}
