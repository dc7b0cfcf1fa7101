//! The daemon's jobs, through which every change to a Compose project goes. See [`orc_compose::job`].

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use orc_base::Result;
use orc_compose::job::reply::{Event, Located};
use orc_compose::job::request::{Locate, Request};
use orc_compose::record::{Location, Record};
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::stream::Stream;
use orc_host::swarm::Membership;
use orc_host::volume::snapshot::Snapshots;

use crate::sources::Sources;

/// A request has the project's secrets and configs, of up to 1 MiB each.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 20;

/// Implemented by the daemon and by the client.
#[async_trait]
pub trait Projects: Send + Sync {
    async fn locate(&self, project: &str, question: Locate) -> Result<Located>;

    /// Starts a job, which ends when the stream is dropped.
    async fn submit(&self, project: &str, request: Request) -> Result<Stream<Event>>;

    /// Empty if the project has none. Fails with `Invalid` if it is damaged.
    async fn record(&self, project: &str, location: Location) -> Result<Record>;
}

/// The daemon's side, for all users.
pub trait Jobs: Send + Sync {
    fn for_caller(self: Arc<Self>, caller: Caller) -> Arc<dyn Projects>;
}

/// The daemon as one user may use it. A job changes nothing except through this.
#[derive(Clone)]
pub struct Caller {
    pub host: Arc<dyn Host>,
    pub membership: Arc<dyn Membership>,
    pub backups: Option<Arc<dyn Backups>>,
    pub sources: Option<Arc<dyn Sources>>,
    pub snapshots: Option<Arc<dyn Snapshots>>,
    pub tenant: Option<Tenant>,
}

/// The user of a kubeconfig.
#[derive(Clone)]
pub struct Tenant {
    pub user: String,
    pub namespace: String,
    /// Fails unless the user has that permission for a project of the namespace.
    pub authorize: Arc<dyn Fn(Permission, String) -> BoxFuture<'static, Result<()>> + Send + Sync>,
}

/// A project's record and lock are in `kube-system`. They need the permission for such an object in its own namespace.
#[derive(Debug, Clone, Copy)]
pub enum Permission {
    ReadRecord,
    WriteRecord,
    Lock,
}
