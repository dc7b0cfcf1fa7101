//! Registers a project's `x-orc-standby` with the cluster.

use std::collections::BTreeMap;

use orc_base::{Context, Result};
use orc_compose::model::protection::{self, STANDBY};
use orc_compose::output::render;
use orc_host::swarm::standby::{StandbyRequest, StandbySettings};
use orc_terminal::out;

use crate::backup::series;
use crate::data::standby::belongs_to;
use crate::deploy::execute::ProjectContext;
use crate::deploy::record::optional;
use crate::protection::loss;
use crate::scoped::check::require_socket;
use crate::target::location::{self, Location};

/// By volume.
type Settings = BTreeMap<String, StandbySettings>;

pub(crate) struct Standbys {
    /// `None` if there is nothing to tell the cluster.
    volumes: Option<Settings>,
    pub(crate) warnings: Vec<String>,
    /// The volumes whose settings differ from the registered ones.
    pub(crate) changed: Vec<String>,
}

impl Standbys {
    /// Fails before anything is deployed if the settings cannot take effect.
    pub(crate) async fn prepare(context: &ProjectContext<'_>) -> Result<Self> {
        let (project, mut volumes) = (context.project, BTreeMap::new());
        for (key, volume) in &project.volumes {
            if let Some(settings) =
                protection::standby(&render::value(project, &["volumes", key, STANDBY]))?
            {
                volumes.insert(volume.name.clone(), settings);
            }
        }
        let current = current(context).await?;
        if volumes
            .iter()
            .any(|(name, settings)| current.get(name) != Some(settings))
        {
            require_socket(context.connection, &format!("adding or changing {STANDBY}"))?;
        }
        Ok(Self::decide(volumes, current, context.target.location()))
    }

    /// A setting that is merely absent stays, because a forgotten override file must not delete copies.
    fn decide(mut wanted: Settings, current: Settings, location: Location) -> Self {
        let (mut warnings, had_any) = (Vec::new(), !current.is_empty());
        if location == Location::Host {
            for name in std::mem::take(&mut wanted).into_keys() {
                warnings.push(format!(
                    "volume {name}: {STANDBY} has no effect on a single host"
                ));
            }
        }
        let changed = wanted
            .iter()
            .filter(|(name, new)| current.get(*name) != (new.copies > 0).then_some(*new));
        let changed = changed.map(|(name, _)| name.clone()).collect();
        for (name, settings) in current {
            let copies = wanted.get(&name).map(|new| new.copies);
            if location == Location::Host || copies == Some(0) {
                warnings.push(format!("volume {name}: its standby copies are removed"));
            } else if copies.is_none() {
                warnings.push(format!("volume {name} has no {STANDBY} any more, but is still copied: end that with `orc volume standby --copies 0 {name}`"));
                wanted.insert(name, settings);
            }
        }
        let volumes = (had_any || !wanted.is_empty()).then_some(wanted);
        Self {
            volumes,
            warnings,
            changed,
        }
    }

    pub(crate) async fn apply(self, context: &ProjectContext<'_>) -> Result<()> {
        out::warnings(&self.warnings);
        if let Some(volumes) = self.volumes {
            register(context, volumes)
                .await
                .context(|| "the project is up, but its standby copies are not configured")?;
            if context.target.location() == Location::Cluster {
                let is_own = |name: &str| belongs_to(context.project, name);
                out::warnings(&loss::of_each_node(context.connection, is_own).await);
            }
        }
        Ok(())
    }
}

/// What the project has registered.
async fn current(context: &ProjectContext<'_>) -> Result<Settings> {
    let connection = context.connection;
    if !location::is_manager(connection).await? {
        return Ok(Settings::new());
    }
    let list = async {
        connection
            .membership()
            .await?
            .volumes()
            .await?
            .standbys()
            .await
    };
    let all = match context.target.location() {
        // A project on the host must not depend on the cluster's quorum.
        Location::Host => optional(list).await.unwrap_or_default(),
        Location::Cluster => match list.await {
            Err(error) if series::is_unavailable(connection, &error) => Vec::new(),
            all => all?,
        },
    };
    Ok(all
        .into_iter()
        .filter(|standby| standby.project == context.project.name)
        .map(|standby| (standby.volume, standby.settings))
        .collect())
}

async fn register(context: &ProjectContext<'_>, volumes: Settings) -> Result<()> {
    let project = context.project.name.clone();
    let cluster = context.connection.membership().await?.volumes().await?;
    cluster
        .set_standbys(&StandbyRequest { project, volumes })
        .await
}

/// Removes the copies of the volumes that `down -v` has removed from the host, without the cluster's help.
pub(crate) async fn forget_removed(context: &ProjectContext<'_>) -> Result<()> {
    let mut volumes = current(context).await?;
    if volumes.is_empty() {
        return Ok(());
    }
    let node = location::active_node(context.connection).await?.name;
    let local = context.host.list_known_volumes().await?;
    let all = context
        .connection
        .membership()
        .await?
        .volume_copies()
        .await?;
    volumes.retain(|name, _| {
        local.iter().any(|volume| volume.name == *name)
            || all
                .iter()
                .any(|copy| copy.name == *name && copy.node != node)
    });
    register(context, volumes).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_end_only_on_request_and_with_a_warning() {
        let settings = |copies: Option<u8>| {
            Settings::from_iter(copies.map(|copies| {
                (
                    "db".to_owned(),
                    StandbySettings {
                        copies,
                        ..StandbySettings::default()
                    },
                )
            }))
        };
        for (wanted, location, sent, warning) in [
            (None, Location::Cluster, Some(1), "is still copied"),
            (Some(0), Location::Cluster, Some(0), "are removed"),
            (Some(1), Location::Host, None, "are removed"),
        ] {
            let decided = Standbys::decide(settings(wanted), settings(Some(1)), location);
            assert_eq!(decided.volumes, Some(settings(sent)));
            assert!(decided.warnings.concat().contains(warning), "{warning}");
        }
    }
}
