//! Manages the proxy process, which runs only while there are routes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context as _, Error, Kind, Result};
use orc_host::ingress::policies::Delegation;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_host::ingress::traffic::Traffic;
use orc_proxy::Control;

use crate::local::system::HostSystem;
use crate::local::watchdog::Watchdog;

const START_TIMEOUT: Duration = Duration::from_secs(20);
const START_POLL: Duration = Duration::from_millis(5);

pub(super) struct Proxy {
    socket: PathBuf,
    control: Control,
    watchdog: Arc<Watchdog>,
    /// `None` while the state of the running proxy is unknown.
    applied: Option<RouteTable>,
    pub(super) traffic: Traffic,
    /// The delegation last sent to the packet filter.
    delegated: Option<Delegation>,
}

impl Proxy {
    pub(super) fn new(socket: PathBuf, watchdog: Arc<Watchdog>) -> Self {
        let control = Control::new(socket.clone());
        Self {
            socket,
            control,
            watchdog,
            applied: None,
            delegated: None,
            traffic: Traffic::default(),
        }
    }

    /// No call through it outlasts a proxy that stalls.
    fn control(&self) -> &Control {
        self.watchdog.check();
        &self.control
    }

    /// The table that is being served.
    pub(super) fn table(&self) -> Option<&RouteTable> {
        self.applied
            .as_ref()
            .filter(|table| !table.routes.is_empty())
    }

    /// The counters of the proxy that an earlier daemon has left running.
    pub(super) async fn inherited_traffic(&self) -> Traffic {
        self.control().traffic().await.unwrap_or_default()
    }

    /// Reads the counters. A proxy that does not respond is started again by the next [`Self::apply`].
    pub(super) async fn refresh_traffic(&mut self) {
        if self.table().is_some() {
            match self.control().traffic().await {
                Ok(traffic) => self.traffic = traffic,
                Err(error) => {
                    tracing::warn!(%error, "the proxy does not respond");
                    self.applied = None;
                }
            }
        }
    }

    pub(super) async fn apply(&mut self, table: RouteTable, system: &dyn HostSystem) -> Result<()> {
        if self.applied.as_ref() == Some(&table) {
            return Ok(());
        }
        let is_running = self
            .applied
            .take()
            .is_some_and(|table| !table.routes.is_empty());
        if table.routes.is_empty() {
            self.traffic = Traffic::default();
            match self.control().stop().await {
                Err(error) if error.kind() != Kind::Unavailable => return Err(error),
                _ => {}
            }
        } else {
            if !is_running {
                self.start(system).await.context(|| "start the proxy")?;
            }
            self.traffic = match self.control().configure(&table).await {
                // It has exited or was killed meanwhile.
                Err(error) if error.kind() == Kind::Unavailable => {
                    self.start(system).await.context(|| "start the proxy")?;
                    self.control().configure(&table).await?
                }
                configured => configured?,
            };
        }
        self.applied = Some(table);
        Ok(())
    }

    /// Syncs the packet filter with the network policies of the table being served.
    pub(super) async fn delegate(
        &mut self,
        has_cluster_routes: bool,
        system: &dyn HostSystem,
    ) -> Result<()> {
        let mut delegation = Delegation::default();
        if let Some(table) = self.table().filter(|_| has_cluster_routes) {
            // A port that the proxy could not bind belongs to another process.
            let is_served = |entry: &ListenerKind| {
                self.traffic.port_errors.is_empty()
                    && table
                        .routes
                        .iter()
                        .any(|route| route.matcher.listener == *entry && !route.is_implicit)
            };
            let ports = [ListenerKind::Http, ListenerKind::Https]
                .into_iter()
                .zip(system.ports());
            delegation
                .ports
                .extend(ports.filter_map(|(entry, port)| is_served(&entry).then_some(port)));
            delegation.internal_port = self.traffic.internal_port;
            for upstream in table
                .upstreams
                .values()
                .filter(|upstream| !upstream.intercept.is_empty())
            {
                let addresses = upstream
                    .intercept
                    .iter()
                    .filter_map(|address| match address {
                        SocketAddr::V4(address) => Some(*address),
                        SocketAddr::V6(_) => None,
                    });
                delegation.intercepted.push(addresses.collect());
            }
            if let Some(policies) = &table.policies {
                delegation.callers.extend(policies.egress.keys());
                delegation.endpoints.extend(policies.ingress.keys());
            }
        }
        if self.delegated.take().as_ref() != Some(&delegation) {
            system.delegate(delegation.clone()).await?;
        }
        self.delegated = Some(delegation);
        Ok(())
    }

    /// Adopts the running proxy if it is current; otherwise spawns a new one, which after an upgrade takes
    /// over the old one's ports.
    async fn start(&self, system: &dyn HostSystem) -> Result<()> {
        let old = self.control().pid().await.ok();
        if old.is_some_and(|pid| system.is_current_proxy(pid, &self.socket)) {
            return Ok(());
        }
        system.spawn_proxy(&self.socket)?;
        let started = async {
            while self
                .control()
                .pid()
                .await
                .ok()
                .is_none_or(|pid| Some(pid) == old)
            {
                tokio::time::sleep(START_POLL).await;
            }
        };
        let log = self.socket.with_extension("log");
        let timed_out = |_| {
            Error::timeout(format!(
                "no response within {}s: see {}",
                START_TIMEOUT.as_secs(),
                log.display()
            ))
        };
        tokio::time::timeout(START_TIMEOUT, started)
            .await
            .map_err(timed_out)
    }
}

/// Adds the proxy's port to a URL, unless it is the default of the scheme.
pub(super) fn add_port(url: &mut String, [http, https]: [u16; 2]) {
    for (scheme, port, default) in [("http://", http, 80), ("https://", https, 443)] {
        if port != default
            && let Some(end) = url.strip_prefix(scheme).and_then(|rest| rest.find('/'))
        {
            url.insert_str(scheme.len() + end, &format!(":{port}"));
        }
    }
}
