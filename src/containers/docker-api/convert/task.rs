//! Converts Swarm tasks to the Docker API's JSON.

use orc_base::Result;
use orc_host::swarm::{Task, TaskState};

use crate::convert::{service, verbatim};
use crate::wire::cluster::Version;
use crate::wire::service as wire;

/// The output of `docker inspect` for a task.
pub(crate) fn to_wire(task: &Task) -> Result<wire::Task> {
    let Task {
        id,
        name,
        version,
        created,
        updated,
        service: service_id,
        slot,
        node,
        spec,
        is_current,
        state,
        desired,
        since,
        message,
        error,
        container,
        pid,
        exit_code,
        address,
        ports,
    } = task;
    let has_started = pid.is_some() || exit_code.is_some() || !container.is_empty();
    Ok(wire::Task {
        id: id.clone(),
        version: Version { index: *version },
        created_at: created.to_string(),
        updated_at: updated.to_string(),
        name: name.clone(),
        spec: verbatim::inspect_view(spec)?,
        service_id: service_id.clone(),
        // Docker numbers the slots of a job from 0.
        slot: match desired {
            TaskState::Complete => slot.saturating_sub(1),
            _ => *slot,
        },
        node_id: node.clone(),
        status: wire::TaskStatus {
            timestamp: since.to_string(),
            state: state.as_str().into(),
            message: message.clone(),
            err: error.clone(),
            container_status: has_started.then(|| wire::ContainerStatus {
                container_id: container.clone(),
                pid: pid.unwrap_or(0),
                exit_code: exit_code.unwrap_or(0),
            }),
            port_status: wire::PortStatus {
                ports: ports.iter().map(service::port_to_wire).collect(),
            },
        },
        desired_state: desired.as_str().into(),
        networks_attachments: address
            .iter()
            .map(|address| wire::TaskNetwork {
                addresses: vec![service::host_cidr(*address)],
                network: serde_json::json!({}),
            })
            .collect(),
        // Clients read this only for the tasks of jobs.
        job_iteration: Some(if *is_current {
            service::CURRENT_ITERATION
        } else {
            service::PAST_ITERATION
        }),
        ..Default::default()
    })
}
