//! The context passed to every command: the daemon endpoint, and a connection to it that is opened on first
//! use.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::clock::{Clock, SystemClock};
use orc_base::{Result, Time};
use orc_commands::build::upload;
use orc_commands::remote::address::Address;
use orc_commands::remote::endpoint::Endpoint;
use orc_commands::settings::{self, UserSettings};
use orc_compose::job::request::ClientSettings;
use orc_deploy::connection::Connection;
use orc_deploy::group::Member;
use orc_docker_api::Client;
use orc_docker_api::projects::Projects;
use orc_docker_api::sources::Sources;
use orc_docker_api::storage::Storage;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::image::Credentials;
use orc_host::swarm::{LocalState, Membership};
use orc_host::volume::VolumeData;
use orc_host::volume::snapshot::Snapshots;
use tokio::sync::OnceCell;

use crate::connect;
use crate::endpoint::DaemonEndpoint;

/// One invocation of the CLI. Accessors that return a daemon API start the local daemon if it is not running.
pub struct Session {
    pub endpoint: DaemonEndpoint,
    /// Set if the command runs on a context group.
    pub(crate) member: Option<Member>,
    client: OnceCell<Arc<Client>>,
}

impl Session {
    /// Does not connect yet.
    pub fn new(endpoint: DaemonEndpoint) -> Self {
        Self {
            endpoint,
            member: None,
            client: OnceCell::new(),
        }
    }

    /// Shares a connection that is open.
    pub(crate) fn with_client(endpoint: DaemonEndpoint, client: Arc<Client>) -> Self {
        Self {
            client: OnceCell::from(client),
            ..Self::new(endpoint)
        }
    }

    pub(crate) fn for_member(group: &DaemonEndpoint, member: Member) -> Self {
        let mut endpoint = group.clone();
        endpoint.client.context = Some(member.name.clone());
        Self {
            member: Some(member),
            ..Self::new(endpoint)
        }
    }

    pub async fn host(&self) -> Result<Arc<dyn Host>> {
        let client: Arc<dyn Host> = self.client().await?;
        Ok(client)
    }

    /// The daemon's cluster membership API.
    pub async fn membership(&self) -> Result<Arc<dyn Membership>> {
        let client: Arc<dyn Membership> = self.client().await?;
        Ok(client)
    }

    /// Whether the daemon is a manager of a cluster.
    pub async fn is_manager(&self) -> bool {
        let state = async { self.membership().await?.state().await };
        matches!(state.await, Ok(LocalState::Active(node)) if node.is_manager)
    }

    /// The data that the daemon stores on behalf of the CLI.
    pub async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Ok(self.client().await?)
    }

    /// Access to the contents of the host's volumes.
    pub async fn volume_data(&self) -> Result<Arc<dyn VolumeData>> {
        Ok(self.client().await?)
    }

    pub async fn client(&self) -> Result<Arc<Client>> {
        let client = self.client.get_or_try_init(|| async {
            let client = connect::connect(&self.endpoint).await?;
            let settings = UserSettings::new(self.address()?, client.is_remote());
            let client = client.with_settings(Arc::new(settings));
            Ok(Arc::new(client.with_build_hook(upload::build)))
        });
        client.await.map(Arc::clone)
    }

    /// The daemon's address, as the user gave it. Of several managers, it is the one that this session has
    /// connected to.
    pub(crate) fn address(&self) -> Result<String> {
        Ok(match self.endpoint.kubeconfig_access()? {
            Some(access) => access.server,
            None => {
                let endpoint = self
                    .endpoint
                    .context_endpoint(&self.endpoint.context_name())?;
                let client = self
                    .client
                    .get()
                    .filter(|_| !endpoint.other_hosts.is_empty());
                client.map_or(endpoint.host, |client| client.address())
            }
        })
    }

    /// The wall clock, for ages in tables and relative times in flags.
    pub fn now(&self) -> Time {
        SystemClock.now()
    }
}

#[async_trait(?Send)]
impl Connection for Session {
    async fn host(&self) -> Result<Arc<dyn Host>> {
        Session::host(self).await
    }

    async fn membership(&self) -> Result<Arc<dyn Membership>> {
        Session::membership(self).await
    }

    async fn storage(&self) -> Result<Arc<dyn Storage>> {
        Session::storage(self).await
    }

    async fn projects(&self) -> Result<Arc<dyn Projects>> {
        Ok(self.client().await?)
    }

    async fn settings(&self) -> Result<ClientSettings> {
        Ok(self.client().await?.job_settings())
    }

    async fn is_remote(&self) -> Result<bool> {
        Ok(self.client().await?.is_remote())
    }

    fn has_operations(&self) -> bool {
        true
    }

    async fn backups(&self) -> Result<Arc<dyn Backups>> {
        Ok(self.client().await?.backups())
    }

    async fn sources(&self) -> Result<Arc<dyn Sources>> {
        Ok(self.client().await?.sources())
    }

    async fn snapshots(&self) -> Result<Arc<dyn Snapshots>> {
        let client = self.client().await?;
        Ok(client)
    }

    async fn volume_data(&self) -> Result<Arc<dyn VolumeData>> {
        Session::volume_data(self).await
    }

    fn local_dockerd(&self) -> Option<Endpoint> {
        self.client.get().filter(|client| !client.is_remote())?;
        let endpoint = crate::dockerd::endpoint(None).ok()?;
        matches!(endpoint.host.parse(), Ok(Address::Unix(path)) if path.exists())
            .then_some(endpoint)
    }

    async fn credentials(&self, image: &str) -> Option<Credentials> {
        settings::credentials(image).await
    }

    fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    fn member_name(&self) -> Option<String> {
        self.endpoint.member_name()
    }

    fn namespace(&self) -> Result<Option<String>> {
        Ok(self
            .endpoint
            .kubeconfig_access()?
            .map(|access| access.namespace))
    }

    fn now(&self) -> Time {
        Session::now(self)
    }
}
