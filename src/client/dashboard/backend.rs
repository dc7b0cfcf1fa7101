//! State shared by all requests: the options and the connections to the daemon and its cluster.

use std::sync::Arc;

use orc_apply::connect::{local_config, objects, with_forwarded_server};
use orc_apply::kubeconfig;
use orc_base::{Kind, Result};
use orc_docker_api::Client;
use orc_kube::remote::RemoteObjects;
use tokio::sync::Mutex;

use crate::projects::Projects;
use crate::vault::Vault;

/// Dashboard options.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The port on 127.0.0.1; 0 picks a free one.
    pub port: u16,
    /// Rejects actions, terminals and requests for hidden values.
    pub read_only: bool,
    /// The host of a remote daemon, for links to its published ports.
    pub remote_host: Option<String>,
}

pub(crate) struct Backend {
    pub(crate) options: Options,
    pub(crate) daemon: Arc<Client>,
    pub(crate) projects: Projects,
    pub(crate) vault: Arc<Vault>,
    /// The requests of the actions in progress, so that a page that is reloaded still shows them.
    pub(crate) running: parking_lot::Mutex<Vec<serde_json::Value>>,
    pub(crate) cluster: Mutex<Option<Arc<RemoteObjects>>>,
}

impl Backend {
    /// Calls the Kubernetes API. The host may join or leave a cluster at any time, so the
    /// credentials are fetched on first use, and again after they or the connection have failed.
    pub(crate) async fn kube<T, F>(&self, call: impl FnOnce(Arc<RemoteObjects>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let result = call(self.connect().await?).await;
        if result
            .as_ref()
            .is_err_and(|error| matches!(error.kind(), Kind::Denied | Kind::Unavailable))
        {
            *self.cluster.lock().await = None;
        }
        result
    }

    async fn connect(&self) -> Result<Arc<RemoteObjects>> {
        let mut cluster = self.cluster.lock().await;
        if let Some(objects) = &*cluster {
            return Ok(objects.clone());
        }
        let found =
            with_forwarded_server(local_config(&*self.daemon).await?, &*self.daemon).await?;
        let objects = objects(&kubeconfig::access(&found.config, None)?).await?;
        Ok(cluster.insert(Arc::new(objects)).clone())
    }
}
