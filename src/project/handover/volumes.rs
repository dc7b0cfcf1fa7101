//! The volumes of a project that moves between the host and the cluster.

use std::collections::BTreeSet;

use orc_base::failpoint::failpoint;
use orc_base::{Error, Result};
use orc_compose::stack::volumes::{Known, assign, of_cluster, of_host};
use orc_compose::state::replicas::{Replicas, merge};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::swarm::{STACK, ServiceMode, ServiceSpec};
use orc_ui::out;

use crate::execute::Work;
use crate::files::transfer::move_volume;
use crate::journal;
use crate::location::{Location, own_node};
use crate::stack::anonymous;
use crate::stack::release::{deployed, has_cluster};

/// All copies of all volumes that the cluster knows.
pub(super) async fn all(work: &Work<'_>) -> Result<Vec<ClusterVolume>> {
    if has_cluster(work).await? {
        work.session
            .membership()
            .await?
            .volumes()
            .await?
            .cluster_volumes()
            .await
    } else {
        Ok(Vec::new())
    }
}

/// The services on the target and in the journal, with their anonymous volumes.
async fn anonymous(work: &Work<'_>) -> Result<Replicas> {
    let (mut seen, node) = (work.look().await?, own_node(work.session).await?.id);
    let current = match work.target.location() {
        Location::Host => of_host(&work.project.name, &seen, &node),
        Location::Cluster => {
            let deployed = deployed(work).await?;
            let replicas = of_cluster(&deployed, &all(work).await?, &node);
            for service in deployed.services {
                seen.inherited.entry(service.spec.name).or_default();
            }
            replicas
        }
    };
    merge(&mut seen.inherited, current);
    Ok(seen.inherited)
}

/// Writes the journal, and protects its volumes from `volume prune` while nothing mounts them.
pub(super) async fn record(work: &Work<'_>) -> Result<()> {
    let (project, replicas) = (&work.project.name, anonymous(work).await?);
    journal::write(work.session, project, &replicas).await?;
    for (name, existing) in replicas {
        let mut spec = ServiceSpec {
            name: name.clone(),
            labels: [(STACK.to_owned(), project.clone())].into(),
            mode: ServiceMode::Replicated(0),
            ..ServiceSpec::default()
        };
        assign(
            &mut spec,
            &name,
            &Known {
                existing,
                ..Known::default()
            },
            String::new,
        );
        anonymous::retain(work, &spec).await?;
    }
    Ok(())
}

/// A volume of the project for which the cluster would use another node's copy.
struct Remote {
    copy: ClusterVolume,
    /// This host has a volume of the same name.
    is_duplicate: bool,
    /// Why it cannot move to this host.
    obstacle: Option<String>,
}

async fn remote(work: &Work<'_>) -> Result<Vec<Remote>> {
    let (project, copies) = (work.project, all(work).await?);
    if copies.is_empty() {
        return Ok(Vec::new());
    }
    let (own, anonymous) = (own_node(work.session).await?.name, anonymous(work).await?);
    let declared = project.volumes.values().filter(|volume| {
        volume
            .driver_opts
            .get("type")
            .is_none_or(|kind| kind != "tmpfs")
    });
    let anonymous = anonymous
        .values()
        .flatten()
        .flat_map(|replica| replica.volumes.values());
    let mut found = Vec::new();
    for name in BTreeSet::from_iter(declared.clone().map(|volume| &volume.name).chain(anonymous)) {
        let live = copies
            .iter()
            .filter(|copy| copy.name == *name && copy.state != VolumeState::Obsolete);
        let best = live
            .clone()
            .map(|copy| copy.state)
            .min()
            .filter(|state| *state <= VolumeState::Available);
        let (here, others): (Vec<_>, Vec<_>) = live
            .clone()
            .filter(|copy| Some(copy.state) == best)
            .partition(|copy| copy.node == own);
        let Some(&copy) = others
            .first()
            .filter(|_| here.is_empty() || best == Some(VolumeState::Available))
        else {
            continue;
        };
        let is_duplicate = live.clone().any(|copy| copy.node == own);
        let foreign = copy
            .services
            .iter()
            .find(|service| !service.starts_with(&format!("{}_", project.name)));
        let obstacle = if is_duplicate || others.len() > 1 {
            let other = if is_duplicate { &own } else { &others[1].node };
            Some(format!(
                "node {other} has a different one: remove the outdated one with `orc volume rm` on its node"
            ))
        } else if !matches!(copy.node_status.as_str(), "ready" | "paused" | "drained") {
            Some(format!(
                "that node's status is {}: bring it back, or restore a backup with `orc volume import`",
                copy.node_status
            ))
        } else if declared
            .clone()
            .any(|volume| volume.name == *name && !volume.driver_opts.is_empty())
        {
            Some("it has driver options, so orc cannot move its data: copy it, and remove the volume there".to_owned())
        } else {
            foreign.map(|service| {
                format!(
                    "service {service} uses it too: move it with `orc volume move {name} {own}`"
                )
            })
        };
        found.push(Remote {
            copy: copy.clone(),
            is_duplicate,
            obstacle,
        });
    }
    Ok(found)
}

/// Refuses if the project would not find its data after leaving `from`; if `lenient`, it only warns.
pub(super) async fn check(from: &Work<'_>, lenient: bool) -> Result<()> {
    let mut errors = Vec::new();
    for Remote {
        copy,
        is_duplicate,
        obstacle,
    } in remote(from).await?
    {
        if let Some(why) =
            obstacle.filter(|_| is_duplicate || from.target.location() == Location::Cluster)
        {
            let text = format!("volume {} is on node {}, and {why}", copy.name, copy.node);
            if lenient {
                out::warning(&text);
            } else {
                errors.push(Error::conflict(text));
            }
        }
    }
    Error::all(errors)
}

/// If `to` is the host, moves the project's volumes there. One that [`check`] has warned about stays.
pub(super) async fn fetch(to: &Work<'_>, lenient: bool) -> Result<()> {
    if to.target.location() == Location::Host {
        let (membership, own) = (
            to.session.membership().await?,
            own_node(to.session).await?.name,
        );
        for volume in remote(to).await? {
            if volume.obstacle.is_none() || !lenient {
                move_volume(&*membership, &volume.copy.name, &own).await?;
                failpoint("handover", "fetched");
            }
        }
    }
    Ok(())
}
