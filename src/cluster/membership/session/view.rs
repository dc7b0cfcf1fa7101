//! A view of the daemon that is restricted to what a session's user may access.

use std::sync::Arc;

use orc_apiserver::server::session::Session;
use orc_base::Result;
use orc_docker_api::Client;
use orc_kube::{ObjectKind, Target};
use orc_swarm_api::Swarm;

#[derive(Clone)]
pub(super) struct ScopedDaemon {
    pub(super) session: Arc<Session>,
    /// Acts with the user's permissions.
    pub(super) swarm: Arc<Swarm>,
    /// Acts with full permissions.
    pub(super) daemon: Client,
}

impl ScopedDaemon {
    /// Requires permission for `verb` on all objects of `kind` in the namespace.
    pub(super) async fn authorize(&self, verb: &str, kind: &'static ObjectKind) -> Result<()> {
        let target = Target::new(kind, self.session.namespace(), "");
        Ok(self.session.require(verb, &target).await?)
    }
}

/// Implements a trait for [`ScopedDaemon`]. The methods in `deny` always fail.
macro_rules! restricted {
    ($trait:ident deny { $($name:ident($($argument:ty),*) -> $output:ty;)* } $($allowed:tt)*) => {
        #[async_trait::async_trait]
        impl $trait for ScopedDaemon {
            $(async fn $name(&self, $(_: $argument),*) -> Result<$output> {
                Err(orc_docker_api::server::scoped::denied())
            })*
            $($allowed)*
        }
    };
}
pub(super) use restricted;
