//! Proxy settings, and those of the API request that is being served.
//!
//! A client's settings apply to its own request only. They are task-local, so a [`crate::Host`]
//! reads them before it hands the work to another task.

use serde::{Deserialize, Serialize};

/// An empty value is unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Proxies {
    /// As `HTTP_PROXY`.
    pub http_proxy: String,
    /// As `HTTPS_PROXY`.
    pub https_proxy: String,
    /// As `NO_PROXY`.
    pub no_proxy: String,
}

tokio::task_local! {
    static OF_REQUEST: Proxies;
}

impl Proxies {
    /// Runs a request's handler with these settings.
    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        OF_REQUEST.scope(self, handler)
    }

    /// The settings of the current request; empty outside of one.
    pub fn of_request() -> Self {
        OF_REQUEST.try_with(Clone::clone).unwrap_or_default()
    }
}
