//! Reports to the engine which of its objects are in use by routes, Compose projects and the cluster, so that
//! they are not pruned.

use std::sync::{Arc, OnceLock, Weak};

use futures_util::FutureExt as _;
use orc_base::{Error, Result};
use orc_engine::Engine;
use orc_host::storage::in_use::{ReferenceKind, References};
use orc_ingress::HostIngress;
use orc_membership::Member;

use crate::daemon::projects;

/// The components that refer to engine objects. Until they are set, everything counts as in use.
#[derive(Default)]
pub(super) struct Sources(OnceLock<(Arc<Member>, Arc<orc_records::Daemon>, Arc<HostIngress>)>);

impl Sources {
    /// Call this before the node agent starts. The engine holds only a weak reference to the result.
    pub(super) fn register(engine: &Engine) -> Arc<Self> {
        let sources = Arc::new(Self::default());
        let weak = Arc::downgrade(&sources);
        engine.set_reference_lookup(Arc::new(move |kind| read(weak.clone(), kind).boxed()));
        sources
    }

    pub(super) fn set(
        &self,
        member: Arc<Member>,
        daemon: Arc<orc_records::Daemon>,
        ingress: Arc<HostIngress>,
    ) {
        self.0.get_or_init(|| (member, daemon, ingress));
    }
}

async fn read(sources: Weak<Sources>, kind: ReferenceKind) -> Result<References> {
    let sources = sources
        .upgrade()
        .and_then(|sources| sources.0.get().cloned());
    let (member, daemon, ingress) =
        sources.ok_or_else(|| Error::unavailable("the daemon is starting or stopping"))?;
    match kind {
        ReferenceKind::Containers => Ok(References {
            containers: ingress.idle_containers()?,
            ..References::default()
        }),
        ReferenceKind::Data => {
            let mut references = member.references().await?;
            projects::add_references(&daemon, &mut references).await?;
            Ok(references)
        }
    }
}
