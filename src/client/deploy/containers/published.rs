//! Finds the published ports on which a service does not listen.
//!
//! The node of one replica traces a connection from that replica to its own address. A daemon that cannot
//! trace, or a caller who may not, gets no findings.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::Result;
use orc_host::container::Container;
use orc_host::container::origin::Selector;
use orc_host::network::Port;
use orc_host::network::trace::TraceRequest;
use orc_host::swarm::TaskState;

use crate::connection::Connection;

/// A published range can have thousands of ports.
const MAX_PORTS: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn check_container(
    connection: &dyn Connection,
    container: &Container,
) -> Result<Vec<String>> {
    let Some(address) = container
        .endpoints
        .iter()
        .find_map(|endpoint| endpoint.address)
    else {
        return Ok(Vec::new());
    };
    let ports = container
        .published
        .iter()
        .map(|port| (port.port, port.host_port));
    check(
        connection,
        &container.id,
        &address.to_string(),
        ports.collect(),
    )
    .await
}

/// `name` is the cluster's name for the service.
pub(super) async fn check_service(connection: &dyn Connection, name: &str) -> Result<Vec<String>> {
    let cluster = connection.membership().await?.services().await?;
    let services = cluster.list_services().await?;
    let Some(service) = services.iter().find(|service| service.spec.name == name) else {
        return Ok(Vec::new());
    };
    let mut tasks = cluster.list_tasks().await?;
    tasks.retain(|task| task.service == service.id && task.state == TaskState::Running);
    let Some((task, address)) = tasks.iter().find_map(|task| Some((task, task.address?))) else {
        return Ok(Vec::new());
    };
    let ports = service.ports.iter().chain(&task.ports).filter_map(|port| {
        let target = Port {
            number: port.target,
            protocol: port.protocol,
        };
        Some((target, port.published?))
    });
    check(
        connection,
        &task.container,
        &address.to_string(),
        ports.collect(),
    )
    .await
}

/// `ports` maps the ports of the container `id` to the published ones.
async fn check(
    connection: &dyn Connection,
    id: &str,
    address: &str,
    ports: BTreeMap<Port, u16>,
) -> Result<Vec<String>> {
    let telemetry = connection.membership().await?.telemetry().await?;
    let telemetry = &*telemetry;
    let checks = ports
        .into_iter()
        .take(MAX_PORTS)
        .map(|(port, published)| async move {
            let request = TraceRequest {
                from: Selector {
                    name: id.to_owned(),
                    ..Selector::default()
                },
                host: address.to_owned(),
                port: port.number,
                protocol: port.protocol,
            };
            let trace = tokio::time::timeout(TIMEOUT, telemetry.trace(&request)).await;
            let mut steps = trace.ok()?.ok()?.steps.into_iter();
            let step = steps.find(|step| step.check == "listener" && step.passed == Some(false))?;
            Some(format!(
                "published port {published} refuses connections: {}",
                step.detail
            ))
        });
    Ok(join_all(checks).await.into_iter().flatten().collect())
}
