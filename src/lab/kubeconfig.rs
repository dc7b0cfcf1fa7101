//! Fetches the kubeconfig of a lab's cluster, for the host or for a node.

use std::sync::Arc;
use std::time::Duration;

use orc_base::fs::Durability;
use orc_base::{Error, Result, fs};
use orc_docker_api::Client;
use orc_host::swarm::{LocalState, Membership};
use orc_runtime::ShimHandle;

use crate::boot;
use crate::node::{NodeRuntime, PowerState, path_from_host};
use crate::record::{LabRecord, LabStore, Node};
use crate::target;

/// Short, because a node may be partitioned or have no leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The kubeconfig of the first manager that responds.
pub async fn fetch(store: &LabStore, name: Option<&str>) -> Result<String> {
    let labs = store.list()?;
    let record = target::find_lab(&labs, name)?;
    let nodes = NodeRuntime::open(record, &store.lab_dirs(&record.name))?;
    let managers = managers(record, &nodes).await?;
    if managers.is_empty() {
        return Err(Error::unavailable(format!(
            "no manager of lab `{0}` is running: start one with `orc lab start {0}/n1`",
            record.name
        )));
    }
    let mut errors = Vec::new();
    for (_, manager) in managers {
        match with_timeout(manager.kubeconfig()).await {
            Ok(text) => return Ok(text),
            Err(error) => errors.push(error),
        }
    }
    Err(Error::all(errors).expect_err("errors is not empty"))
}

/// Writes a kubeconfig into the node and returns its path there. `None` if the node is not in a cluster or
/// does not respond. A manager's kubeconfig points to itself, a worker's to the first running manager.
pub async fn install(
    record: &LabRecord,
    nodes: &NodeRuntime,
    node: &Node,
    shim: &ShimHandle,
) -> Option<String> {
    let client = connect(shim).await?;
    let state = with_timeout(client.state()).await.ok()?;
    let (LocalState::Active(member) | LocalState::Error { node: member, .. }) = state else {
        return None;
    };
    let (manager_name, manager) = match member.is_manager {
        true => (node.name.clone(), client),
        false => managers(record, nodes).await.ok()?.into_iter().next()?,
    };
    let cluster = member.cluster.get(..12).unwrap_or(&member.cluster);
    let path = format!("{}/kubeconfig-{cluster}-{manager_name}", boot::RUN_ROOT);
    let host_path = path_from_host(shim, &path);
    // Fetch it every time, because the cluster's certificates rotate. The previous file is used if the
    // manager does not respond.
    match with_timeout(manager.kubeconfig()).await {
        Ok(text) => fs::write_atomic(&host_path, text.as_bytes(), Durability::Process).ok()?,
        Err(_) if host_path.exists() => {}
        Err(_) => return None,
    }
    Some(path)
}

/// The running nodes that report being managers. The record is not enough, because roles can change after a
/// lab is created.
async fn managers(
    record: &LabRecord,
    nodes: &NodeRuntime,
) -> Result<Vec<(orc_base::Name, Arc<Client>)>> {
    let mut managers = Vec::new();
    for node in &record.nodes {
        let PowerState::On(shim) = nodes.power_state(node).await? else {
            continue;
        };
        let Some(client) = connect(&shim).await else {
            continue;
        };
        if let Ok(LocalState::Active(member)) = with_timeout(client.state()).await
            && member.is_manager
        {
            managers.push((node.name.clone(), client));
        }
    }
    Ok(managers)
}

async fn connect(shim: &ShimHandle) -> Option<Arc<Client>> {
    let socket = path_from_host(shim, boot::SOCKET);
    let client = with_timeout(Client::connect(&socket)).await;
    client.ok().map(Arc::new)
}

async fn with_timeout<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => result,
        Err(_) => Err(Error::timeout(format!(
            "no response within {}s: the cluster may have no leader",
            REQUEST_TIMEOUT.as_secs()
        ))),
    }
}
