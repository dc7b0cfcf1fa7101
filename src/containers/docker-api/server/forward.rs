//! The daemon's side of [`crate::forward`]. The port is looked up for each connection, so forwarding survives
//! a redeploy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::origin::{PROJECT_LABELS, SERVICE_LABELS};
use orc_host::container::sandbox::Connection;
use orc_host::container::{Container, ContainerFilter};
use orc_host::network::Protocol;
use orc_host::swarm::{LocalState, STACK, ServicePort, TaskState};
use tokio::net::{TcpSocket, TcpStream};

use crate::convert::unsupported::printable;
use crate::forward::{Destination, Ports, PublishedPort, splice};
use crate::server::call::Call;
use crate::server::hijack;
use crate::server::reply::{self, Reply};
use crate::stream::RAW;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

/// The published ports of each service, with the address at which this host reaches them. The address is
/// `None` for a port on another node's loopback.
type Endpoints = BTreeMap<String, Vec<(PublishedPort, Option<IpAddr>)>>;

/// `GET /orc/v1/compose/{project}/forward`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut ports = Ports::new();
    for (service, endpoints) in endpoints(&call).await? {
        let mut service_ports = Vec::from_iter(endpoints.into_iter().map(|(port, _)| port));
        service_ports.sort();
        service_ports.dedup();
        ports.insert(service, service_ports);
    }
    reply::ok(&ports)
}

/// `POST /orc/v1/compose/{project}/forward`. Never responds with 404, which clients take to mean an older
/// daemon.
pub(crate) async fn connect(mut call: Call) -> Result<Reply> {
    let destination = call.json().await?;
    let upgrade = take_upgrade(&mut call)?;
    let mut address = match &destination {
        Destination::Http => proxy_addresses(&call)?[0],
        Destination::Https => proxy_addresses(&call)?[1],
        Destination::Port { service, port } => published_address(&call, service, port).await?,
        Destination::Service { service, port } => {
            return Ok(relay(upgrade, dial_service(&call, service, *port).await?));
        }
    };
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let server = tokio::time::timeout(CONNECT_TIMEOUT, dial(address, &destination))
        .await
        .unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
        .map_err(|error| Error::unavailable(error.to_string()))
        .context(|| format!("connect to {address} on the server"))?;
    server.set_nodelay(true)?;
    Ok(relay(upgrade, Box::new(server)))
}

/// `POST /orc/v1/containers/{id}/forward`
pub(crate) async fn connect_to_container(mut call: Call) -> Result<Reply> {
    let port = call.json().await?;
    let upgrade = take_upgrade(&mut call)?;
    let server = call.host.connect_to_container(&call.name, port).await?;
    Ok(relay(upgrade, server))
}

fn take_upgrade(call: &mut Call) -> Result<OnUpgrade> {
    let upgrade = call.upgrade.take();
    upgrade.ok_or_else(|| Error::invalid("the request needs `Upgrade: tcp`"))
}

fn relay(upgrade: OnUpgrade, server: Box<dyn Connection>) -> Reply {
    tokio::spawn(async move {
        if let Ok(client) = upgrade.await
            && let Err(error) = splice(TokioIo::new(client), server).await
        {
            tracing::debug!(%error, "forwarded connection failed");
        }
    });
    hijack::switching_protocols(RAW)
}

/// Connects to the first running replica that accepts.
async fn dial_service(call: &Call, service: &str, port: u16) -> Result<Box<dyn Connection>> {
    let mut failure = Error::unavailable(format!("service {} is not running", printable(service)));
    for container in running_replicas(call, service).await? {
        let connect = async {
            let host = call.resolver.resolve("/containers/{}", &container).await?;
            host.connect_to_container(&container, port).await
        };
        match connect.await {
            Ok(connection) => return Ok(connection),
            Err(error) => failure = error.with_kind(Kind::Unavailable),
        }
    }
    Err(failure)
}

/// The IDs of their containers, in the order of their names.
async fn running_replicas(call: &Call, service: &str) -> Result<Vec<String>> {
    let containers = host_replicas(call).await?;
    let mut found = BTreeSet::new();
    if containers.is_empty() && local_manager(call).await?.is_some() {
        let cluster = call.membership.services().await?;
        let (services, tasks) = tokio::try_join!(cluster.list_services(), cluster.list_tasks())?;
        let wanted = services.iter().find(|candidate| {
            candidate.spec.name == format!("{}_{service}", call.name)
                && candidate.spec.labels.get(STACK) == Some(&call.name)
        });
        // A task counts as running only once it is healthy, but one that is not is worth looking into.
        let tasks = tasks.into_iter().filter(|task| {
            wanted.is_some_and(|wanted| wanted.id == task.service)
                && matches!(task.state, TaskState::Starting | TaskState::Running)
                && !task.container.is_empty()
        });
        found.extend(tasks.map(|task| (task.name, task.container)));
    }
    for (name, container) in containers {
        if name == service && container.state.is_running() {
            found.insert((container.name, container.id));
        }
    }
    Ok(found.into_iter().map(|(_, id)| id).collect())
}

/// The proxy serves names below `localhost` only to loopback addresses, whichever address it listens on.
async fn dial(address: SocketAddr, destination: &Destination) -> std::io::Result<TcpStream> {
    let (socket, source) = match (destination, address) {
        (Destination::Port { .. }, _) => return TcpStream::connect(address).await,
        (_, SocketAddr::V4(_)) => (TcpSocket::new_v4()?, IpAddr::from(Ipv4Addr::LOCALHOST)),
        (_, SocketAddr::V6(_)) => (TcpSocket::new_v6()?, IpAddr::from(Ipv6Addr::LOCALHOST)),
    };
    socket.bind((source, 0).into())?;
    socket.connect(address).await
}

fn proxy_addresses(call: &Call) -> Result<[SocketAddr; 2]> {
    Ok(call.ingress()?.addresses())
}

async fn published_address(
    call: &Call,
    service: &str,
    wanted: &PublishedPort,
) -> Result<SocketAddr> {
    let service_ports = endpoints(call).await?.remove(service).unwrap_or_default();
    let matches = |port: &PublishedPort| {
        (
            port.published == wanted.published,
            port.target == wanted.target,
        )
    };
    let best = service_ports
        .into_iter()
        .filter(|(port, _)| !port.udp && matches(port) != (false, false))
        .max_by_key(|(port, ip)| {
            (
                ip.is_some(),
                matches(port),
                ip.is_some_and(|ip| ip.is_ipv4()),
            )
        });
    let (service, target) = (printable(service), wanted.target);
    match best {
        Some((port, Some(ip))) => Ok((ip, port.published).into()),
        Some((_, None)) => Err(Error::unavailable(format!(
            "service {service} publishes port {target} only on the loopback of another node: remove `mode: host`"
        ))),
        None => Err(Error::unavailable(format!(
            "service {service} is not running, or does not publish TCP port {target}"
        ))),
    }
}

fn published(published: u16, target: u16, protocol: Protocol) -> PublishedPort {
    PublishedPort {
        published,
        target,
        udp: protocol != Protocol::Tcp,
    }
}

/// The project's containers on this host, each with its service. As in Compose commands, they take precedence over
/// a project of the same name in the cluster.
async fn host_replicas(call: &Call) -> Result<Vec<(String, Container)>> {
    let filter = ContainerFilter::labelled(PROJECT_LABELS[0], &call.name);
    let containers = call.host.list_containers(&filter).await?.into_iter();
    let replicas = containers.filter_map(|container| {
        let is_one_off = container
            .labels
            .get(ONE_OFF_LABEL)
            .is_some_and(|text| text == "True");
        let service = container.labels.get(SERVICE_LABELS[0])?.clone();
        (container.spec.sandbox.is_none() && !is_one_off).then_some((service, container))
    });
    Ok(replicas.collect())
}

/// This node's ID, if it is a manager.
async fn local_manager(call: &Call) -> Result<Option<String>> {
    Ok(match call.membership.state().await? {
        LocalState::Active(node) if node.is_manager => Some(node.id),
        _ => None,
    })
}

async fn endpoints(call: &Call) -> Result<Endpoints> {
    let mut all = Endpoints::new();
    for (service, container) in host_replicas(call).await? {
        let ports = container.published.iter().map(|entry| {
            let port = published(entry.host_port, entry.port.number, entry.port.protocol);
            (port, Some(entry.host_ip))
        });
        all.entry(service).or_default().extend(ports);
    }
    if all.is_empty()
        && let Some(local_node) = local_manager(call).await?
    {
        return cluster_endpoints(call, &local_node).await;
    }
    Ok(all)
}

async fn cluster_endpoints(call: &Call, local_node: &str) -> Result<Endpoints> {
    let (cluster, prefix) = (call.membership.services().await?, format!("{}_", call.name));
    let mut services = cluster.list_services().await?;
    services.retain(|service| service.spec.labels.get(STACK) == Some(&call.name));
    let (mut tasks, mut nodes) = (Vec::new(), Vec::new());
    if services
        .iter()
        .flat_map(|entry| &entry.spec.ports)
        .any(|port| port.on_host)
    {
        (tasks, nodes) = tokio::try_join!(cluster.list_tasks(), call.membership.nodes())?;
    }
    let loopback = Some(IpAddr::from(Ipv4Addr::LOCALHOST));
    let endpoint =
        |port: &ServicePort, ip| Some((published(port.published?, port.target, port.protocol), ip));
    let mut all = Endpoints::new();
    for service in &services {
        let Some(name) = service.spec.name.strip_prefix(&prefix) else {
            continue;
        };
        let service_ports = all.entry(name.to_owned()).or_default();
        let ingress_ports = service.ports.iter().filter(|port| !port.on_host);
        service_ports.extend(ingress_ports.filter_map(|port| endpoint(port, loopback)));
        for task in tasks
            .iter()
            .filter(|task| task.service == service.id && task.state == TaskState::Running)
        {
            let node = nodes.iter().find(|node| node.id == task.node);
            service_ports.extend(task.ports.iter().filter_map(|port| {
                if task.node == local_node {
                    return endpoint(port, loopback);
                }
                endpoint(
                    port,
                    node.and_then(|node| node.address)
                        .filter(|_| !port.loopback),
                )
            }));
        }
    }
    Ok(all)
}
