//! The `--allow-empty-volumes` flag, shared by the commands that deploy services.

use clap::Args;
use orc_base::Result;
use orc_compose::stack::placement;
use orc_host::swarm::{Membership, ServiceSpec};

/// The policy for a service that cannot run on the node that holds its volume data.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct EmptyVolumes {
    /// Start services without their volumes' data if its node is down, drained, removed or excluded by a constraint
    #[arg(long)]
    pub(crate) allow_empty_volumes: bool,
}

impl EmptyVolumes {
    /// See [`placement::prepare`].
    pub(crate) async fn prepare(
        self,
        membership: &dyn Membership,
        services: &[ServiceSpec],
    ) -> Result<()> {
        placement::prepare(
            membership,
            services,
            self.allow_empty_volumes,
            &orc_deploy::submit::Terminal,
        )
        .await
    }
}
