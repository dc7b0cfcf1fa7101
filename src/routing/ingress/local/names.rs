//! Gives each Compose service of the host that serves HTTP the name `SERVICE.PROJECT.localhost`.
//!
//! A name is an implicit route. It gives way to a declared route for its host, and its ports give way to any container
//! that publishes them. Nothing is stored: a new daemon takes the services' ports from the proxy that still runs.

mod discovery;
mod spelling;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use orc_base::{Result, Time};
use orc_host::ingress::settings::RouteSettings;
use orc_host::ingress::table::{ListenerKind, Matcher, Route, RouteTable};
use orc_host::ingress::traffic::Traffic;
use orc_host::ingress::{RouteReport, RouteStatus, ServiceNames};

use self::discovery::Run;
use crate::builder::{self, Builder, Owner, Services};
use crate::local::containers::{Containers, keeps_routes_active};
use crate::local::proxy::add_port;
use crate::local::store::Records;
use crate::local::system::HostSystem;
use crate::local::view::{View, parse_settings};

/// Precedes `PROJECT/SERVICE` in a route's name, so that it shares no counters with a declared route.
const PREFIX: &str = "name/";
/// The names are always served on these ports too, so an address with them outlasts a project that publishes port 80.
/// Development servers seldom use them, unlike 8080 and 8443.
const SPARE_PORTS: [u16; 2] = [7080, 7443];
/// How many ports are tried from each of them.
const SPARE_COUNT: u16 = 10;
/// How often the listeners of a container that has just started are read.
const FAST_POLL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Names {
    has_looked: bool,
    /// By container ID.
    runs: BTreeMap<String, Run>,
    /// The HTTP port of each `PROJECT/SERVICE`.
    ports: BTreeMap<String, u16>,
    /// The services whose port is only expected to serve HTTP.
    expected: BTreeMap<String, u16>,
    pending: BTreeSet<String>,
    /// The host that is shown for each service.
    shown: BTreeMap<String, String>,
    statuses: Vec<RouteStatus>,
}

impl Names {
    pub(super) fn is_new(&self) -> bool {
        !self.has_looked
    }

    /// Whether a container may start to listen, for which there is no event.
    pub(super) fn is_watching(&self) -> bool {
        !self.runs.is_empty()
    }

    /// `None` if the regular interval is enough.
    pub(super) fn next_look(&self) -> Option<Duration> {
        (!self.pending.is_empty()).then_some(FAST_POLL)
    }

    /// Keeps the names that a proxy serves, and so their connections, until their services have been probed again.
    pub(super) fn inherit(&mut self, traffic: &Traffic) {
        let ports = traffic.upstreams.keys().filter_map(|upstream| {
            let (service, port) = upstream.split_once(':')?;
            traffic.routes.get(&format!("{PREFIX}{service}"))?;
            Some((service.to_owned(), port.parse().ok()?))
        });
        self.ports = ports.collect();
    }

    /// Updates the port of each service that may have a name.
    pub(super) fn discover(
        &mut self,
        records: &Records,
        containers: &Containers,
        system: &dyn HostSystem,
        now: Time,
    ) {
        let (mut runs, ports) = (
            std::mem::take(&mut self.runs),
            std::mem::take(&mut self.ports),
        );
        self.has_looked = true;
        self.expected.clear();
        self.pending.clear();
        for service in unrestricted(records, containers) {
            let (mut found, mut expected) = (None, None);
            let (mut is_running, mut is_new) = (false, false);
            for container in containers.for_service(service) {
                let previous = runs.remove(&container.id);
                let Some(mut run) = Run::resume(previous, container, containers, system, now)
                else {
                    continue;
                };
                found = run.look(now).or(found);
                expected = run.expected_port().or(expected);
                (is_running, is_new) = (true, is_new || run.is_new(now));
                if run.is_pending(now) {
                    self.pending.insert(service.to_owned());
                }
                self.runs.insert(container.id.clone(), run);
            }
            // A name outlasts the restart, the replacement and the idle time of its containers.
            let is_idle = (records.services.get(service)).is_some_and(|all| !all.idle.is_empty());
            let is_returning = containers.for_service(service).any(|container| {
                !container.state.is_running() && keeps_routes_active(container, now)
            });
            let keeps_port = is_new || !is_running && (is_idle || is_returning);
            match found.or(ports.get(service).copied().filter(|_| keeps_port)) {
                Some(port) => drop(self.ports.insert(service.to_owned(), port)),
                None => (self.expected).extend(expected.map(|port| (service.to_owned(), port))),
            }
        }
    }

    /// Adds the routes of the names whose hosts no `declared` route has.
    pub(super) fn add<'a>(
        &mut self,
        builder: &mut Builder<'_>,
        declared: impl Iterator<Item = &'a Route>,
    ) {
        let declared = BTreeSet::from_iter(declared.map(|route| route.matcher.host.as_str()));
        let is_free = |host: &String| {
            let parent = host.split_once('.').unwrap_or_default().1;
            !declared.contains(host.as_str()) && !declared.contains(&*format!("*.{parent}"))
        };
        let ports = BTreeMap::from_iter(self.ports.iter().chain(&self.expected));
        self.shown.clear();
        for (key, hosts) in spelling::assign(ports.keys().map(|key| key.as_str())) {
            let (scope, service) = key.split_once('/').unwrap_or_default();
            let name = &format!("{PREFIX}{key}");
            let hosts = hosts.unwrap_or_else(|error| {
                builder.error(name, error);
                Vec::new()
            });
            let port = ports[&key.to_owned()].to_string();
            for host in hosts.into_iter().filter(is_free) {
                builder.automatic_certificate(name, &host);
                self.shown.insert(key.to_owned(), host.clone());
                let matcher = Matcher {
                    host,
                    ..Matcher::default()
                };
                let (owner, settings) = (Owner { name, scope }, RouteSettings::default());
                builder.add_simple(owner, matcher, (service, &port), &settings, true);
                if self.expected.contains_key(key) {
                    builder.note(name, &format!("nothing listens on 0.0.0.0:{port} yet"));
                }
            }
        }
    }

    /// Adds the compiled names to `table`, with loopback ports that are not `taken`.
    pub(super) fn serve(
        &mut self,
        (names, report): (RouteTable, RouteReport),
        table: &mut RouteTable,
        preferred: [Option<u16>; 2],
        taken: &BTreeSet<u16>,
    ) {
        self.statuses = report.routes;
        if names.routes.is_empty() {
            return;
        }
        table
            .routes
            .extend(names.routes.into_iter().map(|route| Route {
                is_implicit: true,
                ..route
            }));
        table.certificates.extend(names.certificates);
        for (name, upstream) in names.upstreams {
            table.upstreams.entry(name).or_insert(upstream);
        }
        table.loopback_ports = candidate_ports(preferred).collect();
        for (_, ports) in &mut table.loopback_ports {
            ports.retain(|port| !taken.contains(port));
        }
    }

    pub(super) fn report(&self, traffic: &Traffic) -> ServiceNames {
        let mut routes = self.statuses.clone();
        for route in &mut routes {
            route.traffic = traffic.routes.get(&route.name).cloned().unwrap_or_default();
            route.name.drain(..PREFIX.len());
            route.urls.clear();
            let Some(host) = self.shown.get(&route.name) else {
                continue;
            };
            let schemes = [(ListenerKind::Http, "http"), (ListenerKind::Https, "https")];
            for ((kind, scheme), spare) in schemes.into_iter().zip(SPARE_PORTS) {
                let mut url = format!("{scheme}://{host}/");
                match traffic
                    .loopback_ports
                    .iter()
                    .find(|(open, _)| *open == kind)
                {
                    Some((_, port)) => {
                        add_port(&mut url, [*port; 2]);
                        route.urls.push(url);
                    }
                    None => route.errors.push(format!(
                        "no port is free for {url}: stop what uses one from {spare} to {}",
                        spare + SPARE_COUNT - 1
                    )),
                }
            }
        }
        ServiceNames {
            routes,
            pending: self.pending.clone(),
        }
    }
}

/// The value of [`RouteTable::loopback_ports`] if no container publishes any of them. The preferred ports come first.
pub(super) fn candidate_ports(
    preferred: [Option<u16>; 2],
) -> impl Iterator<Item = (ListenerKind, Vec<u16>)> {
    let kinds = || [ListenerKind::Http, ListenerKind::Https].into_iter();
    let spare = SPARE_PORTS.map(|first| Vec::from_iter(first..first + SPARE_COUNT));
    (kinds().zip(preferred.map(Vec::from_iter))).chain(kinds().zip(spare))
}

/// The services that no route protects. One that shares a network namespace with a protected one is not among them,
/// because it has the same ports.
fn unrestricted<'a>(records: &Records, containers: &'a Containers) -> Vec<&'a str> {
    let mut protected = BTreeSet::new();
    for (key, record) in &records.services {
        let (project, service) = key.split_once('/').unwrap_or_default();
        let routes = parse_settings(&record.routes.settings).into_iter();
        for route in routes.filter(|route| route.is_protected() || route.allow.is_some()) {
            let called = route.intercepted_service(service);
            protected.extend(called.map(|called| format!("{project}/{called}")));
            protected.insert(key.clone());
        }
    }
    let addresses = |service: &str| {
        let replicas = containers.for_service(service);
        Vec::from_iter(replicas.filter_map(|container| containers.external_address(container)))
    };
    let closed = BTreeSet::from_iter(protected.iter().flat_map(|service| addresses(service)));
    let is_open = |service: &&str| {
        !protected.contains(*service) && !addresses(service).iter().any(|own| closed.contains(own))
    };
    containers.services().filter(is_open).collect()
}

/// Like a published port, a name also leads to a service that is not healthy.
pub(super) struct Replicas<'a>(pub(super) &'a View<'a>, pub(super) &'a Containers);

impl Services for Replicas<'_> {
    fn find(&self, scope: &str, service: &str, port: &str) -> (String, Result<builder::Replicas>) {
        let (upstream, mut found) = self.0.find(scope, service, port);
        if let (Ok(replicas), Ok(port)) = (&mut found, port.parse())
            && replicas.ready.is_empty()
        {
            let key = format!("{scope}/{service}");
            let containers = self.1.for_service(&key);
            let addresses = containers.filter_map(|container| self.1.external_address(container));
            replicas.ready = addresses
                .map(|ip| SocketAddr::new(ip.into(), port))
                .collect();
        }
        (upstream, found)
    }

    fn auth_scope(&self, _: &str, _: &str, _: &str) -> Option<String> {
        None
    }
}
