//! The daemon access that fetching remote files needs.

use std::fmt::Debug;

use async_trait::async_trait;
use orc_base::Result;
use orc_docker_api::Client;

use crate::remote::cache::Cache;

/// The address of a daemon. Fetches run on their own runtime, so they cannot share a connection.
#[async_trait(?Send)]
pub trait Endpoint: Debug + Send + Sync {
    /// Opens a new connection.
    async fn connect(&self) -> Result<Client>;

    /// Opens the user's cache of remote files.
    fn cache(&self) -> Result<Cache>;
}
