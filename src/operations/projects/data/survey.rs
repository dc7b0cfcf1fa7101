//! Reads what the decision about a project's data depends on.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::job::reply::Deployment;
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::data::Inventory;
use orc_compose::state::observe::Observed;
use orc_compose::state::standby::stranded;
use orc_compose::state::target::optional;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};

use crate::context::ProjectContext;
use crate::data::decide::{Case, Facts, Question};
use crate::data::policy::{self, Finding};
use crate::data::{outdated, paths};
use crate::files::server::shares_directory;
use crate::target::location;

/// Fails if `up` must not go on with the project's data, and otherwise returns the warnings.
pub(crate) async fn check(
    context: &ProjectContext<'_>,
    up: &Up,
    data: &Inventory,
    observed: &Observed,
) -> Result<Vec<String>> {
    policy::apply(context, up, &findings(context, up, data, observed).await?)
}

pub(crate) async fn findings(
    context: &ProjectContext<'_>,
    up: &Up,
    data: &Inventory,
    observed: &Observed,
) -> Result<Vec<Finding>> {
    let (world, project) = (context.world, context.project);
    let mut facts = Facts {
        is_on_host: context.location() == Location::Host,
        is_scoped: world.is_scoped(),
        ..Facts::default()
    };
    if facts.is_scoped && data.existing.is_empty() {
        facts.cluster_volumes = world.membership.volume_copies().await?;
    } else if data.existing.is_empty() && !up.allow_empty_volumes {
        facts.outdated = outdated::moved_by_others(context, up, data).await?;
        facts.standby_copies = standby_copies(context).await?;
    }
    if facts.is_on_host && !up.allow_empty_volumes {
        facts.on_other_nodes = on_other_nodes(context, up, observed).await?;
    }
    // Each pass answers at least one of finitely many questions.
    loop {
        let findings = Case {
            project,
            up,
            data,
            observed,
            facts: &facts,
        }
        .decide()?;
        let open = facts.open.take();
        if open.is_empty() {
            return Ok(findings);
        }
        for question in open {
            let flag = match &question {
                Question::Path(node, path) => {
                    facts
                        .paths
                        .insert(question.clone(), paths::inspect(context, node, path).await);
                    continue;
                }
                Question::HasVolume(name) => {
                    world.host.inspect_volume(name).await.is_ok()
                        || !facts.is_on_host
                            && world
                                .membership
                                .volume_copies()
                                .await?
                                .iter()
                                .any(|copy| copy.name == *name)
                }
                Question::SharesDirectory => shares_directory(world, project).await?,
            };
            facts.flags.insert(question, flag);
        }
    }
}

async fn standby_copies(context: &ProjectContext<'_>) -> Result<Vec<String>> {
    let (world, mut names) = (context.world, Vec::new());
    if let Some(snapshots) = &world.snapshots {
        for name in stranded(&**snapshots, &*world.membership, context.project)
            .await?
            .into_keys()
        {
            if world.host.inspect_volume(&name).await.is_err() {
                names.push(name);
            }
        }
    }
    Ok(names)
}

/// See [`Facts::on_other_nodes`]. That happens after a project is renamed.
async fn on_other_nodes(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<Vec<(ClusterVolume, String)>> {
    let (world, project, scope) = (context.world, context.project, up.scope(context.project)?);
    let mounts = scope
        .iter()
        .filter_map(|name| project.service(name))
        .flat_map(|service| &service.volumes);
    let names = mounts.filter_map(|mount| Some(&project.volumes.get(mount.source.as_ref()?)?.name));
    let new = BTreeSet::from_iter(names.filter(|name| !observed.volumes.contains_key(*name)));
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let Some(local) = world.local_node().await?.filter(|node| node.is_manager) else {
        return Ok(Vec::new());
    };
    // A handover fetches them.
    if matches!(
        location::find(world, &project.name).await?,
        Deployment::Both | Deployment::Only(Location::Cluster)
    ) {
        return Ok(Vec::new());
    }
    let mut copies = optional(world.membership.volume_copies())
        .await
        .unwrap_or_else(|error| {
            for name in &new {
                context.warn(&format!(
                    "volume {name} starts empty, although another node may have it: {error}"
                ));
            }
            Vec::new()
        });
    copies.retain(|copy| {
        new.contains(&&copy.name)
            && copy.state == VolumeState::Bound
            && copy.node != local.name
            && !copy.has_storage_class()
    });
    Ok(copies
        .into_iter()
        .map(|copy| (copy, local.name.clone()))
        .collect())
}
