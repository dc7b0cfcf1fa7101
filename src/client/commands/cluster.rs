//! Finds nodes and tasks of the cluster by name, and scales services.

use std::cmp::Reverse;

use orc_base::{Error, Id, Kind, Result};
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::swarm::{
    LocalState, Membership, Node, STACK, ServiceMode, Services, Task, TaskState, find,
};
use orc_terminal::out;

/// Docker's name for the node that a command runs on.
pub const SELF: &str = "self";

/// Returns this host's node ID.
pub async fn local_node(membership: &dyn Membership) -> Result<String> {
    match membership.state().await? {
        LocalState::Active(node) | LocalState::Error { node, .. } => Ok(node.id),
        LocalState::Inactive => Err(Error::unavailable(
            "this node is not part of a cluster: run `orc swarm init` or `orc swarm join`",
        )),
    }
}

/// Resolves each name, including `self`, to a node or a not-found error.
pub async fn find_nodes(
    membership: &dyn Membership,
    names: &[String],
) -> Result<Vec<Result<Node>>> {
    let nodes = membership.nodes().await?;
    let local_id = match names.iter().any(|name| name == SELF) {
        true => local_node(membership).await?,
        false => String::new(),
    };
    let node = |name: &String| {
        let key = if name == SELF { &local_id } else { name };
        let service = find(&nodes, key, |node| (&node.id, &node.name));
        service
            .cloned()
            .ok_or_else(|| Error::not_found(format!("node `{name}` not found")))
    };
    Ok(names.iter().map(node).collect())
}

/// The container of a started task, on any node. `name` is a service of `project`, a service of the cluster
/// (`shop_web`), or one replica (`shop_web.2`, `shop-web-2`). `None` if this host manages no cluster.
pub async fn task_container(
    membership: &dyn Membership,
    project: Option<&str>,
    name: &str,
    replicas_only: bool,
) -> Result<Option<String>> {
    select_task(membership, project, name, replicas_only, false).await
}

/// Like [`task_container`], but falls back to the latest task that has exited. `name` may also be a task's ID.
pub async fn any_task_container(
    membership: &dyn Membership,
    project: Option<&str>,
    name: &str,
) -> Result<Option<String>> {
    select_task(membership, project, name, false, true).await
}

async fn select_task(
    membership: &dyn Membership,
    project: Option<&str>,
    name: &str,
    replicas_only: bool,
    in_any_state: bool,
) -> Result<Option<String>> {
    let services = membership.services().await?;
    let all_services = match services.list_services().await {
        Err(error) if error.kind() == Kind::Unavailable => return Ok(None),
        all_services => all_services?,
    };
    let tasks = services.list_tasks().await?;
    let is_started = |task: &Task| matches!(task.state, TaskState::Starting | TaskState::Running);
    let candidates = tasks
        .iter()
        .filter(|task| is_started(task) || in_any_state && !task.container.is_empty());
    let ranked = candidates.filter_map(|task| {
        let spec = &all_services
            .iter()
            .find(|service| service.id == task.service)?
            .spec;
        let (service, slot) = (&spec.name, task.slot);
        let stack = spec.labels.get(STACK);
        let key = stack.and_then(|stack| service.strip_prefix(stack)?.strip_prefix('_'));
        let matches = [
            !replicas_only
                && project.is_some_and(|project| *service == format!("{project}_{name}")),
            !replicas_only && name == service,
            !replicas_only && name == format!("{service}.{slot}")
                || name == format!("{service}.{slot}.{}", task.id),
            stack
                .zip(key)
                .is_some_and(|(stack, key)| name == format!("{stack}-{key}-{slot}")),
            in_any_state && name.len() >= Id::SHORT && task.id.starts_with(name),
        ];
        let rank = matches.iter().position(|matches| *matches)?;
        Some((
            rank,
            (!is_started(task)).then_some(Reverse(task.since)),
            task.desired == TaskState::Shutdown,
            !task.is_current,
            slot,
            &task.container,
        ))
    });
    Ok(ranked.min().map(|(.., container)| container.clone()))
}

fn scaled_mode(name: &str, mode: ServiceMode, number: u64) -> Result<ServiceMode> {
    match mode {
        ServiceMode::Replicated(_) => Ok(ServiceMode::Replicated(number)),
        ServiceMode::ReplicatedJob { concurrent, .. } => Ok(ServiceMode::ReplicatedJob {
            concurrent,
            completions: number,
        }),
        ServiceMode::Global | ServiceMode::GlobalJob => Err(Error::invalid(format!(
            "cannot scale service {name}: a global service runs one task per node"
        ))),
    }
}

/// Sets the number of replicas, or of a job's completions. Returns the daemon's warnings.
pub async fn scale(services: &dyn Services, name: &str, number: u64) -> Result<Vec<String>> {
    let mut service = services.inspect_service(name).await?;
    service.spec.mode = scaled_mode(name, service.spec.mode, number)?;
    services
        .update_service(&service.id, service.version, &service.spec)
        .await
}

/// Returns the node on which to access the volume through the cluster, and the cluster's record of that copy.
/// `None` means the local daemon.
pub async fn find_volume(
    membership: &dyn Membership,
    name: &str,
    node: Option<&str>,
) -> Result<Option<(String, Option<ClusterVolume>)>> {
    let local = match (membership.state().await?, node) {
        (LocalState::Active(local), _) if local.is_manager => local.name,
        (_, None) => return Ok(None),
        // Not a manager: the query below fails and reports why.
        (_, Some(node)) => node.to_owned(),
    };
    let mut copies = match membership.volume_copies().await {
        // A backup of the local volume must work without a quorum.
        Err(error) if node.is_none() => {
            out::warning(&format!(
                "using this node's volume because the cluster cannot be queried: {error}"
            ));
            return Ok(None);
        }
        copies => copies?,
    };
    copies.retain(|copy| copy.name == name && copy.node_status != "removed");
    if let Some(copy) = copies.iter().find(|copy| copy.has_storage_class()) {
        return Err(orc_base::Error::unsupported(format!(
            "volume {name} is claim {}: use tar in a container that mounts it, or a VolumeSnapshot",
            copy.claim
        )));
    }
    let best = copies
        .iter()
        .filter(|copy| copy.state <= VolumeState::Available);
    let best = best.min_by_key(|copy| (copy.state, copy.node != local));
    let node = node
        .map(str::to_owned)
        .or(best.map(|copy| copy.node.clone()));
    let node = node.unwrap_or_else(|| local.clone());
    if node != local {
        out::note(&format!("Using volume {name} on node {node}"));
    }
    let copy = copies.into_iter().find(|copy| copy.node == node);
    Ok(Some((node, copy)))
}

/// A warning for each volume that services or claims cannot use once `node` is drained or removed.
pub async fn stranded_volume_warnings(
    membership: &dyn Membership,
    node: &str,
    is_removed: bool,
) -> Vec<String> {
    let copies = match membership.volume_copies().await {
        Ok(copies) => copies,
        Err(error) => return vec![format!("cannot list the volumes of node {node}: {error}")],
    };
    let stranded = copies.iter().filter(|copy| {
        copy.node == node
            && (copy.state == VolumeState::Bound
                || is_removed && copy.state == VolumeState::Available)
    });
    let warning = |copy: &ClusterVolume| {
        let name = &copy.name;
        let users = match (copy.claim.as_str(), copy.services.join(", ").as_str()) {
            ("", "") => String::new(),
            ("", services) => format!(" of {services}"),
            (claim, _) => format!(" of claim {claim}"),
        };
        let fix = if is_removed {
            format!("join the node again, or restore a backup with `orc volume import {name}`")
        } else {
            format!("activate the node, or run `orc volume move {name} NODE`")
        };
        format!("volume {name}{users} stays on node {node}, so no task can use it: {fix}")
    };
    stranded.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replicated_services_scale() {
        assert_eq!(
            scaled_mode("web", ServiceMode::Replicated(1), 3).unwrap(),
            ServiceMode::Replicated(3)
        );
        assert!(scaled_mode("web", ServiceMode::Global, 3).is_err());
    }
}
