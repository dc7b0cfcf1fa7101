//! `compose forward`: listens locally for a project's ports and routes, and tunnels each connection
//! through the daemon's API.
//!
//! A listener stays open until the command exits, so a printed address remains valid across a redeploy.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;
use std::time::Duration;

use orc_base::{Context, Error, Result, server};
use orc_docker_api::Client;
use orc_docker_api::forward::{Destination, Ports, PublishedPort, splice};
use orc_host::network::Protocol;
use orc_swarm::served_routes as routes;
use orc_terminal::{escape, out};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::connection::Connection;
use crate::containers;
use crate::context::ProjectContext;
use crate::scoped::check::require_socket;

/// How often the project is checked for new ports and routes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A published range can have thousands of ports, and macOS gives a process 256 descriptors by default.
const MAX_LISTENERS: usize = 128;
/// Per listener. Further clients wait in its backlog.
const MAX_CONNECTIONS: usize = 512;
/// Added to a privileged port that cannot be opened: 80 becomes 8080, and 443 becomes 8443.
const UNPRIVILEGED_OFFSET: u16 = 8000;
const FIRST_UNPRIVILEGED: u16 = 1024;
/// Windows takes seconds to report a closed port, but every system accepts a local connection at once.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// `SERVICE`, `SERVICE:PORT` or `LOCAL_PORT:SERVICE:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub service: String,
    port: Option<u16>,
    local_port: Option<u16>,
}

impl FromStr for Selection {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid(
                "use SERVICE, SERVICE:PORT or LOCAL_PORT:SERVICE:PORT with TCP ports from 1 to 65535, as in `db:5432`",
            )
        };
        let number = |text: &str| {
            text.parse::<NonZeroU16>()
                .map(u16::from)
                .map_err(|_| invalid())
        };
        let (local_port, service, port) = match text.split(':').collect::<Vec<_>>()[..] {
            [service] => (None, service, None),
            [service, port] => (None, service, Some(number(port)?)),
            [local, service, port] => (Some(number(local)?), service, Some(number(port)?)),
            _ => return Err(invalid()),
        };
        // As in `db 5432` or `db 15432:5432`, which is how kubectl takes a port.
        if service.bytes().all(|byte| byte.is_ascii_digit()) && local_port.is_none() {
            return Err(invalid());
        }
        Ok(Self {
            service: service.to_owned(),
            port,
            local_port,
        })
    }
}

/// Rejects what can be rejected without the project.
pub fn check(connection: &dyn Connection, selected: &[Selection], address: IpAddr) -> Result<()> {
    require_socket(connection, "`forward`")?;
    if !address.is_loopback() && selected.iter().any(|selection| selection.port.is_some()) {
        return Err(Error::invalid(
            "SERVICE:PORT is forwarded only to a loopback address: remove `--address`, or publish the port",
        ));
    }
    Ok(())
}

/// Forwards what is `selected`, or all published ports and routes, until it is dropped.
pub async fn run(
    context: &ProjectContext<'_>,
    client: &Client,
    selected: &[Selection],
    address: IpAddr,
) -> Result<Infallible> {
    let project = context.project.name.as_str();
    let mut services = Vec::new();
    for Selection { service, port, .. } in selected {
        containers::check_service(context.project, service)?;
        match port {
            Some(_) => drop(containers::replica(context, service, 0).await?),
            None => services.push(service.clone()),
        }
    }
    let mut forwarder = Forwarder {
        client,
        project,
        services: (!selected.is_empty()).then_some(&services[..]),
        address,
        listeners: BTreeMap::new(),
        tasks: JoinSet::new(),
        printed: BTreeSet::new(),
    };
    for selection in selected {
        if let Some(port) = selection.port {
            (forwarder.container_port(&selection.service, port, selection.local_port)).await?;
        }
    }
    let reachable = forwarder.update().await?;
    // A service that was named, but publishes nothing, can only mean the ports that it exposes.
    for service in &services {
        if address.is_loopback()
            && !reachable.contains(service)
            && let Ok(container) = containers::replica(context, service, 0).await
        {
            let exposed = container.exposed_ports().into_iter();
            for port in exposed.filter(|port| port.protocol == Protocol::Tcp) {
                forwarder.container_port(service, port.number, None).await?;
            }
        }
    }
    if forwarder.tasks.is_empty() {
        let subject = match &services[..] {
            [] => format!("project {project}"),
            _ => format!("{} of project {project}", services.join(", ")),
        };
        return Err(Error::not_found(format!(
            "nothing to forward for {subject}: no running service has a published TCP port or a route; name any other port as SERVICE:PORT"
        )));
    }
    out::note("Forwarding; press Ctrl-C to stop");
    let mut is_reachable = true;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let updated = forwarder.update().await;
        if is_reachable && let Err(error) = &updated {
            out::warning(&format!("{error}; retrying"));
        }
        is_reachable = updated.is_ok();
    }
}

struct Forwarder<'a> {
    client: &'a Client,
    project: &'a str,
    /// The services whose published ports and routes are forwarded. `None` means all.
    services: Option<&'a [String]>,
    address: IpAddr,
    /// The local port of each destination.
    listeners: BTreeMap<Destination, u16>,
    tasks: JoinSet<()>,
    /// The lines and warnings printed so far, so that none is repeated.
    printed: BTreeSet<String>,
}

impl Forwarder<'_> {
    /// Opens the listeners that are missing, and prints what is new. Returns the services that have any.
    async fn update(&mut self) -> Result<BTreeSet<String>> {
        let mut reachable = BTreeSet::new();
        if self.services.is_some_and(<[String]>::is_empty) {
            return Ok(reachable);
        }
        let mut ports = self.client.project_ports(self.project).await?;
        ports.retain(|service, _| self.services.is_none_or(|all| all.contains(service)));
        let names = Vec::from_iter(ports.keys().map(String::as_str));
        let routes = routes::project_routes(self.client, self.project, &names).await?;
        // Bind privileged ports and routes last, so that their substitutes do not take another port's number.
        let all = ports.iter().flat_map(|(service, service_ports)| {
            service_ports.iter().map(move |port| (service, *port))
        });
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(_, port)| port.published < FIRST_UNPRIVILEGED);
        for (service, port) in all {
            let PublishedPort {
                published,
                target,
                udp,
            } = port;
            reachable.extend((!udp).then(|| service.clone()));
            if udp {
                self.warn(format!("UDP ports of service {service} are not forwarded"));
            } else if !self.is_served(service, port, &ports) {
                let destination = Destination::Port {
                    service: service.clone(),
                    port,
                };
                let local = self.listen(destination, published).await?;
                self.print_port(service, local, target);
            }
        }
        for (service, routes) in &routes {
            for (url, _) in &routes.urls {
                reachable.insert(service.clone());
                self.route(service, url).await?;
            }
        }
        Ok(reachable)
    }

    /// Forwards to a port inside the service's containers. A `local` port gets no substitute.
    async fn container_port(&mut self, service: &str, port: u16, local: Option<u16>) -> Result<()> {
        let destination = Destination::Service {
            service: service.to_owned(),
            port,
        };
        let local = match local {
            Some(local) => {
                let listener = bind_unused(self.address, local).await;
                let listener = listener.context(|| format!("listen on local port {local}"))?;
                Some(self.serve(listener, destination)?)
            }
            None => self.listen(destination, port).await?,
        };
        self.print_port(service, local, port);
        Ok(())
    }

    fn print_port(&mut self, service: &str, local: Option<u16>, target: u16) {
        if let Some(local) = local {
            let local = SocketAddr::new(self.address, local);
            self.print(format!(
                "{service}  tcp://{local} (container port {target})"
            ));
        }
    }

    /// Whether a listener already forwards to this port, possibly under its number from before a redeploy.
    fn is_served(&self, service: &str, port: PublishedPort, ports: &Ports) -> bool {
        let is_current = |old: &PublishedPort| {
            ports[service]
                .iter()
                .any(|current| !current.udp && current.published == old.published)
        };
        self.listeners.keys().any(|destination| {
            matches!(destination, Destination::Port { service: listener_service, port: old }
                if listener_service == service
                    && (old.published == port.published || old.target == port.target && !is_current(old)))
        })
    }

    async fn route(&mut self, service: &str, url: &str) -> Result<()> {
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
        let (destination, default) = match scheme {
            "https" => (Destination::Https, 443),
            _ => (Destination::Http, 80),
        };
        let Some(local) = self
            .listen(destination, port.parse().unwrap_or(default))
            .await?
        else {
            return Ok(());
        };
        let port = if local == default {
            String::new()
        } else {
            format!(":{local}")
        };
        // RFC 6761, section 6.3: only these names resolve to loopback by themselves.
        let hint = if host == "localhost" || host.ends_with(".localhost") {
            String::new()
        } else {
            format!(" ({host} must resolve to {})", self.address)
        };
        self.print(format!("{service}  {scheme}://{host}{port}{path}{hint}"));
        Ok(())
    }

    /// The local port of a destination, which is opened if need be. `None` beyond [`MAX_LISTENERS`].
    async fn listen(&mut self, destination: Destination, preferred: u16) -> Result<Option<u16>> {
        if let Some(local) = self.listeners.get(&destination) {
            return Ok(Some(*local));
        }
        let is_port = !matches!(destination, Destination::Http | Destination::Https);
        if is_port && self.listeners.len() >= MAX_LISTENERS {
            self.warn(format!(
                "only {MAX_LISTENERS} ports are forwarded: name the services that you need"
            ));
            return Ok(None);
        }
        let listener = bind(self.address, preferred).await?;
        self.serve(listener, destination).map(Some)
    }

    /// Returns the listener's port.
    fn serve(&mut self, listener: TcpListener, destination: Destination) -> Result<u16> {
        let local = listener.local_addr()?.port();
        self.listeners.insert(destination.clone(), local);
        let (client, project) = (self.client.clone(), self.project.to_owned());
        let handle = move |(stream, _): (TcpStream, SocketAddr)| {
            let (client, project, destination) =
                (client.clone(), project.clone(), destination.clone());
            async move {
                let server = client.connect_to_project(&project, &destination).await;
                let server = server.inspect_err(|error| {
                    out::warning(&format!(
                        "cannot forward a connection to port {local}: {error}"
                    ));
                })?;
                stream.set_nodelay(true)?;
                splice(stream, server).await
            }
        };
        self.tasks.spawn(async move {
            let never = std::future::pending();
            server::serve("forward", listener, MAX_CONNECTIONS, never, handle).await;
        });
        Ok(local)
    }

    fn print(&mut self, line: String) {
        if !self.printed.contains(&line) {
            out::line(&escape::line(&line));
            self.printed.insert(line);
        }
    }

    fn warn(&mut self, text: String) {
        if !self.printed.contains(&text) {
            out::warning(&text);
            self.printed.insert(text);
        }
    }
}

/// Listens on the `preferred` port, or else on another one, with a warning.
async fn bind(address: IpAddr, preferred: u16) -> Result<TcpListener> {
    let error = match bind_unused(address, preferred).await {
        Ok(listener) => return Ok(listener),
        Err(error) => error,
    };
    let substitute = if preferred < FIRST_UNPRIVILEGED {
        preferred + UNPRIVILEGED_OFFSET
    } else {
        0
    };
    let listener = match bind_unused(address, substitute).await {
        Ok(listener) => listener,
        Err(_) => TcpListener::bind((address, 0))
            .await
            .context(|| format!("listen on {address}"))?,
    };
    let (reason, local) = (error.kind(), listener.local_addr()?.port());
    out::warning(&format!(
        "cannot listen on local port {preferred} ({reason}): using {local} instead"
    ));
    Ok(listener)
}

/// Probes the port first. On macOS and Windows, `bind` succeeds even if another process listens on the
/// wildcard address, and takes over its clients.
async fn bind_unused(address: IpAddr, port: u16) -> std::io::Result<TcpListener> {
    let probe = tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect((address, port)));
    if port != 0 && matches!(probe.await, Ok(Ok(_))) {
        return Err(std::io::ErrorKind::AddrInUse.into());
    }
    TcpListener::bind((address, port)).await
}
