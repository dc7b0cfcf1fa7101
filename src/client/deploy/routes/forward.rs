//! `compose forward`: listens locally for a project's published ports and routes, and tunnels each connection
//! through the daemon's API.
//!
//! A listener stays open until the command exits, so a printed address remains valid across a redeploy.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use orc_base::{Context, Error, Result, server};
use orc_docker_api::Client;
use orc_docker_api::forward::{Destination, Ports, PublishedPort, splice};
use orc_swarm::served_routes as routes;
use orc_terminal::{escape, out};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::connection::Connection;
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

/// Forwards the ports and routes of `services`, or of all, until it is dropped.
pub async fn run(
    connection: &dyn Connection,
    client: &Client,
    project: &str,
    services: &[String],
    address: IpAddr,
) -> Result<Infallible> {
    require_socket(connection, "`forward`")?;
    let mut forwarder = Forwarder {
        client,
        project,
        services,
        address,
        listeners: BTreeMap::new(),
        tasks: JoinSet::new(),
        printed: BTreeSet::new(),
    };
    forwarder.update().await?;
    if forwarder.listeners.is_empty() {
        let subject = match services {
            [] => format!("project {project}"),
            _ => format!("{} of project {project}", services.join(", ")),
        };
        return Err(Error::not_found(format!(
            "nothing to forward for {subject}: no running service has a published TCP port or a route; see `orc compose ps`"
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
    services: &'a [String],
    address: IpAddr,
    /// The local port of each destination.
    listeners: BTreeMap<Destination, u16>,
    tasks: JoinSet<()>,
    /// The lines and warnings printed so far, so that none is repeated.
    printed: BTreeSet<String>,
}

impl Forwarder<'_> {
    /// Opens the listeners that are missing, and prints what is new.
    async fn update(&mut self) -> Result<()> {
        let mut ports = self.client.project_ports(self.project).await?;
        ports.retain(|service, _| self.services.is_empty() || self.services.contains(service));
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
            if udp {
                self.warn(format!("UDP ports of service {service} are not forwarded"));
            } else if !self.is_served(service, port, &ports) {
                let destination = Destination::Port {
                    service: service.clone(),
                    port,
                };
                if let Some(local) = self.listen(destination, published).await? {
                    let local = SocketAddr::new(self.address, local);
                    self.print(format!(
                        "{service}  tcp://{local} (container port {target})"
                    ));
                }
            }
        }
        for (service, routes) in &routes {
            for (url, _) in &routes.urls {
                self.route(service, url).await?;
            }
        }
        Ok(())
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
        let is_port = matches!(destination, Destination::Port { .. });
        if is_port && self.listeners.len() >= MAX_LISTENERS {
            self.warn(format!(
                "only {MAX_LISTENERS} ports are forwarded: name the services that you need"
            ));
            return Ok(None);
        }
        let listener = bind(self.address, preferred).await?;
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
        Ok(Some(local))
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
