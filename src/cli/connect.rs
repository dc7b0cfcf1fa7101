//! Connects to the selected daemon.

use async_trait::async_trait;
use orc_base::Result;
use orc_docker::Client;
use orc_project::remote::cache::Cache;
use orc_project::remote::endpoint::Endpoint;

use crate::endpoint::DaemonEndpoint;

#[async_trait(?Send)]
impl Endpoint for DaemonEndpoint {
    async fn connect(&self) -> Result<Client> {
        connect(self).await
    }

    fn cache(&self) -> Result<Cache> {
        // A remote daemon has no socket here.
        Cache::of(&self.local.dirs(self)?, &self.socket().unwrap_or_default())
    }
}

/// The daemon of `place`, started when none answers.
pub async fn connect(place: &DaemonEndpoint) -> Result<Client> {
    place.local.prepare(place)?;
    match running(place).await? {
        Some(client) => Ok(client),
        None => place.local.start(place).await,
    }
}

/// The daemon of `place` if one answers. It is an error if a remote one does not.
pub async fn running(place: &DaemonEndpoint) -> Result<Option<Client>> {
    if let Some(access) = place.access()? {
        return orc_project::scoped::dial::connect(access).await.map(Some);
    }
    let remote = place.remote()?;
    place.warn_of_docker_host(remote.as_ref());
    if let Some(endpoint) = remote {
        return endpoint.connect().await.map(Some);
    }
    place.local.running(place).await
}
