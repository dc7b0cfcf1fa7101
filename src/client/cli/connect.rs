//! Connects to the selected daemon.

use async_trait::async_trait;
use orc_base::Result;
use orc_deploy::remote::cache::Cache;
use orc_deploy::remote::endpoint::Endpoint;
use orc_docker_api::Client;

use crate::endpoint::DaemonEndpoint;

#[async_trait(?Send)]
impl Endpoint for DaemonEndpoint {
    async fn connect(&self) -> Result<Client> {
        connect(self).await
    }

    fn cache(&self) -> Result<Cache> {
        // A remote daemon has no socket here.
        Cache::for_user(&self.local.dirs(self)?, &self.socket().unwrap_or_default())
    }
}

/// Connects to the daemon of `endpoint`, starting the local one if it is not running.
pub async fn connect(endpoint: &DaemonEndpoint) -> Result<Client> {
    endpoint.local.prepare(endpoint)?;
    match connect_if_running(endpoint).await? {
        Some(client) => Ok(client),
        None => endpoint.local.start(endpoint).await,
    }
}

/// Connects without starting a daemon. Returns `None` if the local daemon is not running; an unreachable
/// remote daemon is an error.
pub async fn connect_if_running(endpoint: &DaemonEndpoint) -> Result<Option<Client>> {
    if let Some(access) = endpoint.kubeconfig_access()? {
        return orc_deploy::scoped::dial::connect(access).await.map(Some);
    }
    let remote = endpoint.remote()?;
    endpoint.warn_ignored_docker_host(remote.as_ref());
    if let Some(remote_endpoint) = remote {
        return remote_endpoint.connect().await.map(Some);
    }
    endpoint.local.connect_if_running(endpoint).await
}
