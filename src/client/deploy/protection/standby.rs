//! Registers a project's `x-orc-standby` with the cluster.

use std::collections::BTreeMap;

use orc_base::{Context, Kind, Result};
use orc_compose::model::protection::{self, STANDBY};
use orc_compose::output::render;
use orc_host::swarm::standby::StandbyRequest;
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;
use crate::scoped::check::require_socket;
use crate::target::location::Location;

pub(crate) struct Standbys {
    request: StandbyRequest,
}

impl Standbys {
    /// Fails before anything is deployed if the settings cannot take effect.
    pub(crate) async fn prepare(context: &ProjectContext<'_>) -> Result<Self> {
        let (project, mut volumes) = (context.project, BTreeMap::new());
        for (key, volume) in &project.volumes {
            if let Some(settings) =
                protection::standby(&render::value(project, &["volumes", key, STANDBY]))?
            {
                require_socket(context.connection, STANDBY)?;
                volumes.insert(volume.name.clone(), settings);
            }
        }
        let request = StandbyRequest {
            project: project.name.clone(),
            volumes,
        };
        Ok(Self { request })
    }

    pub(crate) async fn apply(self, context: &ProjectContext<'_>) -> Result<()> {
        if context.target.location() == Location::Host {
            for name in self.request.volumes.keys() {
                out::warning(&format!(
                    "volume {name}: {STANDBY} has no effect on a single host"
                ));
            }
            return Ok(());
        }
        match context
            .connection
            .membership()
            .await?
            .volumes()
            .await?
            .set_standbys(&self.request)
            .await
        {
            Err(error) if error.kind() == Kind::Unsupported && self.request.volumes.is_empty() => {
                Ok(())
            }
            result => {
                result.context(|| "the project is up, but its standby copies are not configured")
            }
        }
    }
}
