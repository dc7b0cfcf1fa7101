//! An administrator's connection restricted to the permissions of a project's editor. It is used to replay a
//! revision that an editor wrote.

use std::sync::Arc;

use async_trait::async_trait;
use orc_apply::{connect, kubeconfig};
use orc_base::clock::{Clock as _, SystemClock};
use orc_base::{Result, Time};
use orc_docker_api::Client;
use orc_docker_api::storage::Storage;
use orc_host::Host;
use orc_host::image::Credentials;
use orc_host::swarm::Membership;

use crate::connection::Connection;
use crate::scoped::dial;

pub(crate) struct ConfinedConnection {
    client: Arc<Client>,
    namespace: String,
}

impl ConfinedConnection {
    pub(crate) async fn open(connection: &dyn Connection, project: &str) -> Result<Self> {
        let membership = connection.membership().await?;
        let found = connect::with_forwarded_server(
            connect::local_config(&*membership).await?,
            &*membership,
        )
        .await?;
        let mut access = kubeconfig::access(&found.config, None)?;
        access.namespace = orc_swarm::names::label(project);
        Ok(Self {
            namespace: access.namespace.clone(),
            client: Arc::new(dial::connect(access).await?),
        })
    }
}

#[async_trait(?Send)]
impl Connection for ConfinedConnection {
    async fn host(&self) -> Result<Arc<dyn Host>> {
        Ok(self.client.clone())
    }

    async fn membership(&self) -> Result<Arc<dyn Membership>> {
        Ok(self.client.clone())
    }

    async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Ok(self.client.clone())
    }

    /// No credentials: the editor chose the images, and could read the administrator's credentials from the
    /// namespace.
    async fn credentials(&self, _: &str) -> Option<Credentials> {
        None
    }

    fn namespace(&self) -> Result<Option<String>> {
        Ok(Some(self.namespace.clone()))
    }

    fn now(&self) -> Time {
        SystemClock.now()
    }
}
