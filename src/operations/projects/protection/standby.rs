//! Registers a project's `x-orc-standby` with the cluster.

use std::collections::BTreeMap;

use orc_base::{Context, Result};
use orc_compose::job::notice::Report;
use orc_compose::model::protection::{self, STANDBY};
use orc_compose::output::render;
use orc_compose::record::Location;
use orc_compose::state::loss;
use orc_compose::state::standby::belongs_to;
use orc_host::swarm::standby::{StandbyRequest, StandbySettings};

use crate::context::ProjectContext;
use crate::scoped::check::require_socket;

/// By volume.
type Settings = BTreeMap<String, StandbySettings>;

pub(crate) struct Standbys {
    /// `None` if there is nothing to tell the cluster.
    volumes: Option<Settings>,
    pub(crate) warnings: Vec<String>,
    /// The warnings that the next release would repeat.
    lasting: Vec<String>,
    /// The volumes whose settings differ from the registered ones.
    pub(crate) changed: Vec<String>,
}

impl Standbys {
    /// Fails before anything is deployed if the settings cannot take effect. With `only_new`, those in force stay.
    pub(crate) async fn prepare(context: &ProjectContext<'_>, only_new: bool) -> Result<Self> {
        let (project, mut volumes) = (context.project, BTreeMap::new());
        for (key, volume) in &project.volumes {
            if let Some(settings) =
                protection::standby(&render::value(project, &["volumes", key, STANDBY]))?
            {
                volumes.insert(volume.name.clone(), settings);
            }
        }
        let current = current(context).await?;
        if only_new {
            volumes.extend(current.clone());
        }
        if volumes
            .iter()
            .any(|(name, settings)| current.get(name) != Some(settings))
        {
            require_socket(context.world, &format!("adding or changing {STANDBY}"))?;
        }
        let mut this = Self::decide(volumes, current, context.location());
        this.lasting
            .drain(..)
            .for_each(|text| context.world.warn_once(text));
        Ok(this)
    }

    /// A setting that is merely absent stays, because a forgotten override file must not delete copies.
    fn decide(mut wanted: Settings, current: Settings, location: Location) -> Self {
        let (mut warnings, mut lasting, had_any) = (Vec::new(), Vec::new(), !current.is_empty());
        if location == Location::Host {
            for name in std::mem::take(&mut wanted).into_keys() {
                lasting.push(format!(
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
                lasting.push(format!("volume {name} has no {STANDBY} any more, but is still copied: end that with `orc volume standby --copies 0 {name}`"));
                wanted.insert(name, settings);
            }
        }
        let volumes = (had_any || !wanted.is_empty()).then_some(wanted);
        Self {
            volumes,
            warnings,
            lasting,
            changed,
        }
    }

    pub(crate) async fn apply(self, context: &ProjectContext<'_>) -> Result<()> {
        context.warn_all(&self.warnings);
        if let Some(volumes) = self.volumes {
            register(context, volumes)
                .await
                .context(|| "the project is up, but its standby copies are not configured")?;
            if !self.changed.is_empty() {
                let is_own = |name: &str| belongs_to(context.project, name);
                context.warn_all(&loss::of_each_node(&*context.world.membership, is_own).await);
            }
        }
        Ok(())
    }
}

/// What the project has registered.
async fn current(context: &ProjectContext<'_>) -> Result<Settings> {
    let world = context.world;
    if !world.is_manager().await? {
        return Ok(Settings::new());
    }
    let list = async { world.membership.volumes().await?.standbys().await };
    let all = match context.ask_cluster(list).await {
        Err(error) if error.kind() == orc_base::Kind::Denied && world.is_scoped() => Vec::new(),
        all => all?,
    };
    Ok(all
        .into_iter()
        .filter(|standby| standby.project == context.project.name)
        .map(|standby| (standby.volume, standby.settings))
        .collect())
}

async fn register(context: &ProjectContext<'_>, volumes: Settings) -> Result<()> {
    let project = context.project.name.clone();
    let cluster = context.world.membership.volumes().await?;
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
    let node = context.world.active_node().await?.name;
    let local = context.world.host.list_known_volumes().await?;
    let all = context.world.membership.volume_copies().await?;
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
            assert!(
                [decided.warnings, decided.lasting]
                    .concat()
                    .concat()
                    .contains(warning),
                "{warning}"
            );
        }
    }
}
