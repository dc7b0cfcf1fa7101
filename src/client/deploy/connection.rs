//! The interface to the daemon that project operations use.

use std::sync::Arc;

use async_trait::async_trait;
use orc_apply::{connect, kubeconfig};
use orc_base::{Result, Time};
use orc_commands::remote::endpoint::Endpoint;
use orc_compose::job::request::ClientSettings;
use orc_docker_api::projects::Projects;
use orc_docker_api::sources::Sources;
use orc_docker_api::storage::Storage;
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::image::Credentials;
use orc_host::swarm::Membership;
use orc_host::volume::VolumeData;
use orc_host::volume::snapshot::Snapshots;
use orc_kube::Objects;

/// A user's connection to a daemon. It may be opened lazily, by the first call that needs it.
#[async_trait(?Send)]
pub trait Connection {
    /// The daemon's containers, images, networks and volumes.
    async fn host(&self) -> Result<Arc<dyn Host>>;

    /// The daemon's cluster membership.
    async fn membership(&self) -> Result<Arc<dyn Membership>>;

    async fn projects(&self) -> Result<Arc<dyn Projects>>;

    /// The Kubernetes API of the daemon's cluster, as its administrator.
    async fn objects(&self) -> Result<Arc<dyn Objects>> {
        let membership = &*self.membership().await?;
        let loaded =
            connect::with_forwarded_server(connect::local_config(membership).await?, membership)
                .await?;
        Ok(Arc::new(
            connect::objects(&kubeconfig::access(&loaded.config, None)?).await?,
        ))
    }

    /// What a job adds to its requests for this user.
    async fn settings(&self) -> Result<ClientSettings>;

    /// Whether the daemon may be on another host.
    async fn is_remote(&self) -> Result<bool>;

    /// The daemon's staging directories.
    async fn storage(&self) -> Result<Arc<dyn Storage>>;

    /// Whether it offers [`Self::backups`], [`Self::sources`] and [`Self::snapshots`].
    fn has_operations(&self) -> bool {
        false
    }

    async fn backups(&self) -> Result<Arc<dyn Backups>> {
        Err(orc_base::Error::denied("backups need the daemon's socket"))
    }

    async fn sources(&self) -> Result<Arc<dyn Sources>> {
        Err(orc_base::Error::denied(
            "Git sources need the daemon's socket",
        ))
    }

    /// The daemon's own standby copies.
    async fn snapshots(&self) -> Result<Arc<dyn Snapshots>> {
        Err(orc_base::Error::denied(
            "standby copies need the daemon's socket",
        ))
    }

    /// The contents of the daemon's own volumes.
    async fn volume_data(&self) -> Result<Arc<dyn VolumeData>> {
        Err(orc_base::Error::denied(
            "copying volumes needs the daemon's socket",
        ))
    }

    /// The socket of the user's dockerd, if it exists on the daemon's host.
    fn local_dockerd(&self) -> Option<Endpoint> {
        None
    }

    /// The user's credentials for the registry of `image`.
    async fn credentials(&self, image: &str) -> Option<Credentials>;

    /// The namespace that the connection is confined to, if it uses a kubeconfig.
    fn namespace(&self) -> Result<Option<String>>;

    /// Whether it is limited to a namespace, and so has no access to the daemon's own containers and files.
    fn is_scoped(&self) -> bool {
        !matches!(self.namespace(), Ok(None))
    }

    /// Set if the daemon is addressed as a member of a context group.
    fn member(&self) -> Option<&crate::group::Member> {
        None
    }

    /// The member whose override file applies: also if the daemon is addressed by that member's own context.
    fn member_name(&self) -> Option<String> {
        None
    }

    /// The wall clock.
    fn now(&self) -> Time;
}
