//! [`System`]: the host-wide operations of a [`crate::Host`].

use async_trait::async_trait;
use orc_base::{Error, Result};

use crate::event::{Event, EventFilter};
use crate::ingress::Ingress;
use crate::storage::in_use::{ReferenceKind, References};
use crate::storage::unused::{PruneReport, PruneRequest};
use crate::storage::{CachePrune, CheckOptions, CheckReport, DiskUsage, UsageQuery};
use crate::stream::Stream;
use crate::system::Info;
use crate::system::doctor::{BlockedPort, Check};

/// The host as a whole: its description, events, disk usage and diagnostics.
#[async_trait]
pub trait System: Send + Sync {
    /// Information about the host and its orc version.
    async fn info(&self) -> Result<Info>;

    /// Streams events from now, or from `filter.since`, until the stream is dropped or `filter.until` is
    /// reached.
    async fn events(&self, filter: EventFilter) -> Result<Stream<Event>>;

    /// The disk space used by the requested kinds of object.
    async fn disk_usage(&self, request: &UsageQuery) -> Result<DiskUsage> {
        let _ = request;
        Err(Error::unsupported("this host does not report disk usage"))
    }

    /// The objects on this host that routes, Compose projects and the cluster still need.
    async fn references(&self, to: ReferenceKind) -> Result<References> {
        let _ = to;
        Ok(References::default())
    }

    /// Removes unused objects (see [`crate::storage::prune`]).
    async fn prune(&self, prune: &PruneRequest) -> Result<PruneReport>;

    /// Prunes the build cache, except for entries that a running build uses.
    async fn prune_build_cache(&self, prune: &CachePrune) -> Result<PruneReport> {
        let _ = prune;
        Ok(PruneReport::default())
    }

    /// Checks whether containers work on this host, by sending real packets.
    async fn diagnose(&self) -> Result<Vec<Check>> {
        Err(Error::unsupported("this host does not support diagnostics"))
    }

    /// The published ports that ufw blocks for other hosts.
    async fn blocked_ports(&self) -> Result<Vec<BlockedPort>> {
        Ok(Vec::new())
    }

    /// The host's HTTP routes. Available only if the host is reached through a daemon.
    fn ingress(&self) -> Option<&dyn Ingress> {
        None
    }

    /// Verifies the data on disk, and optionally repairs it.
    async fn check_storage(&self, options: CheckOptions) -> Result<CheckReport> {
        let _ = options;
        Err(Error::unsupported(
            "this host does not support storage checks",
        ))
    }
}
