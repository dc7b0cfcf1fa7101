//! The deadlines of `doctor` and `why`, which must not wait for what they diagnose.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_terminal::terminal;

use crate::connect;
use crate::session::Session;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// It is longer than the daemon's own deadlines, whose errors say more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| Error::timeout(format!("no response within {limit:?}"));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// Fails with a timeout if the daemon does not answer `request`.
pub(crate) async fn bounded<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    within(REQUEST_TIMEOUT, request).await
}

/// Connects the session. Fails with a timeout if the daemon runs but does not respond.
pub(crate) async fn connect(session: &Session) -> Result<()> {
    let endpoint = &session.endpoint;
    if endpoint.remote()?.is_none() {
        // The start of a daemon has its own deadline.
        within(CONNECT_TIMEOUT, connect::connect_if_running(endpoint)).await?;
    } else if !(session.address()?.starts_with("ssh:") && terminal::stdin_is_terminal()) {
        // Otherwise, ssh may be asking for a password.
        bounded(session.client()).await?;
    }
    session.client().await.map(drop)
}
