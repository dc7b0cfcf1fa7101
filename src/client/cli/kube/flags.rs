//! Selects the cluster for a command, and initializes one if there is none.
//!
//! The order is `--kubeconfig`, this host's cluster, then `KUBECONFIG`. `~/.kube/config` is deliberately
//! ignored, so that omitting a flag cannot deploy a personal project to a work cluster.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use orc_apply::connect::{
    Cluster, LoadedConfig, from_environment, init_cluster, local_config, no_cluster_error, objects,
    with_forwarded_server,
};
use orc_apply::kubeconfig;
use orc_base::Result;
use orc_host::swarm::LocalState;
use orc_terminal::out;

use crate::session::Session;

/// Cluster selection flags.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterFlags {
    /// Path to the kubeconfig file [default: this host's cluster, otherwise KUBECONFIG]
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use [default: the current context]
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub(crate) context: Option<String>,
}

impl ClusterFlags {
    /// Connects to the selected cluster, if there is one.
    pub(crate) async fn connect(&self, session: &Session) -> Result<Option<Cluster>> {
        match self.find_reachable(session).await? {
            Some(source) => self.open(session, &source).await.map(Some),
            None => Ok(None),
        }
    }

    /// Like [`Self::connect`], but returns `NotFound` if there is no cluster.
    pub(crate) async fn require(&self, session: &Session) -> Result<Cluster> {
        self.connect(session).await?.ok_or_else(no_cluster_error)
    }

    /// Initializes a single-node cluster on this host.
    pub(crate) async fn init(&self, session: &Session) -> Result<Cluster> {
        let membership = session.membership().await?;
        init_cluster(&*membership).await?;
        self.open(
            session,
            &with_forwarded_server(local_config(&*membership).await?, &*membership).await?,
        )
        .await
    }

    /// Like [`Self::find`], with an address that this process can connect to.
    pub(crate) async fn find_reachable(&self, session: &Session) -> Result<Option<LoadedConfig>> {
        match self.find(session).await? {
            Some(source) if source.is_local => {
                with_forwarded_server(source, &*session.membership().await?)
                    .await
                    .map(Some)
            }
            other => Ok(other),
        }
    }

    /// Returns the selected kubeconfig, if there is one.
    pub(crate) async fn find(&self, session: &Session) -> Result<Option<LoadedConfig>> {
        if let Some(file) = self
            .kubeconfig
            .clone()
            .or_else(|| session.endpoint.kubeconfig())
        {
            return Ok(Some(LoadedConfig {
                config: kubeconfig::load(&[file])?,
                is_local: false,
            }));
        }
        // A command for a remote daemon must not fall back to another cluster.
        let from_env = match session.endpoint.remote()? {
            Some(_) => None,
            None => from_environment()?,
        };
        let membership = match (session.membership().await, &from_env) {
            (Ok(membership), _) => membership,
            // A user without access to the local daemon may still have a cluster in `KUBECONFIG`.
            (Err(_), Some(_)) => return Ok(from_env),
            (Err(error), None) => return Err(error),
        };
        match membership.state().await? {
            LocalState::Inactive => Ok(from_env),
            LocalState::Active(_) | LocalState::Error { .. } => {
                local_config(&*membership).await.map(Some)
            }
        }
    }

    /// Whether `source` leads to the cluster of the session's daemon.
    pub(crate) fn is_daemons(&self, session: &Session, source: &LoadedConfig) -> bool {
        source.is_local
            || self.kubeconfig.is_none() && session.endpoint.client.kubeconfig().is_some()
    }

    pub(super) async fn open(&self, session: &Session, source: &LoadedConfig) -> Result<Cluster> {
        let access = kubeconfig::access(&source.config, self.context.as_deref())?;
        if !source.is_local && self.kubeconfig.is_none() && session.endpoint.kubeconfig().is_none()
        {
            out::note(&format!("Using cluster {} from KUBECONFIG", access.server));
        }
        Ok(Cluster {
            objects: Arc::new(objects(&access).await?),
            namespace: access.namespace,
        })
    }
}
