//! Compiles routes into the proxy's route table, without I/O.
//!
//! Routes are added oldest first, and the older of two conflicting routes wins. An error is reported in the
//! status of its route and affects no other route.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::ingress::access::BackendTls;
use orc_host::ingress::settings::Target;
use orc_host::ingress::table::{
    Backend, KeyPair, ListenerKind, Matcher, PathMatch, Redirect, Route, RouteTable, TextMatch,
    Upstream,
};
use orc_host::ingress::{CanaryState, CertificateState, RouteReport, RouteStatus};

use crate::certificates::{Issuer, digest, validity};
use crate::plain_http::{PlainHttp, asks_for_credentials};

/// How long a request waits for a service that is idle or starting.
const STARTUP_WAIT: Duration = Duration::from_secs(60);

/// Resolves the services and secrets that routes refer to.
pub trait Services: Sync {
    /// Returns the upstream name for `port` (a number or a name), and the replicas if the service exists.
    fn find(&self, scope: &str, service: &str, port: &str) -> (String, Result<Replicas>);

    /// The scope of `project`, if its `service` may authenticate the requests of the scope `user`.
    fn auth_scope(&self, project: &str, service: &str, user: &str) -> Option<String>;

    /// Returns the content of a secret that `owner` may use. `key` selects one of several values.
    fn secret(&self, owner: Owner<'_>, name: &str, _key: &str) -> Result<String> {
        Err(Error::not_found(format!(
            "secret {}/{name} not found",
            owner.scope
        )))
    }
}

/// The replicas of a service on one port.
#[derive(Debug, Clone, Default)]
pub struct Replicas {
    /// The endpoints that receive requests, excluding the canary's.
    pub ready: Vec<SocketAddr>,
    /// The new version under canary analysis, if any.
    pub canary: Option<CanaryGroup>,
    /// The addresses at which other services call this one.
    pub addresses: Vec<SocketAddr>,
    /// The service accepts only HTTP/2.
    pub h2c: bool,
    /// Set if the service expects TLS.
    pub tls: Option<BackendTls>,
    /// A replica is about to be ready.
    pub is_starting: bool,
    /// No replica is ready, and `ready` holds those that still serve while they terminate.
    pub is_terminating: bool,
    /// The service may be scaled to zero, and then starts on the next request.
    pub is_idle: bool,
    /// It is known to be scaled up, so a lack of ready replicas does not mean that it is idle.
    pub is_awake: bool,
    /// Why no replica may receive requests.
    pub problem: Option<Error>,
}

/// The replicas of a new version.
#[derive(Debug, Clone)]
pub struct CanaryGroup {
    /// The canary's upstream is named `UPSTREAM#ID`, so each analysis starts with fresh counters.
    pub id: String,
    /// Share of the requests, in percent.
    pub weight: u8,
    /// Never `Promoted`.
    pub state: CanaryState,
    pub ready: Vec<SocketAddr>,
}

/// The object or service that declares a route.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    /// The name under which its status is reported; see [`RouteStatus::name`].
    pub name: &'a str,
    /// The project or namespace.
    pub scope: &'a str,
}

/// Accumulates routes and compiles them into a route table.
pub struct Builder<'a> {
    pub(crate) services: &'a dyn Services,
    table: RouteTable,
    statuses: BTreeMap<String, RouteStatus>,
    replicas: BTreeMap<String, Replicas>,
    claims: BTreeMap<Matcher, Claim>,
    /// The hosts with an automatic certificate, and the routes that requested it.
    automatic_hosts: BTreeMap<String, BTreeSet<String>>,
    /// The expected SPIFFE ID of each upstream's service.
    spiffe_ids: BTreeMap<String, String>,
    /// The upstreams that must present their SPIFFE ID.
    mtls_upstreams: BTreeSet<String>,
    /// By the index of the route.
    plain_http: BTreeMap<usize, PlainHttp>,
    /// By route name. A rule without a host has `*`.
    https_hosts: BTreeMap<String, Vec<String>>,
    /// See [`Self::reserve`].
    reserved: Vec<Route>,
    /// See [`Self::close_declared`].
    pub(crate) closed: Vec<Route>,
}

struct Claim {
    owner: String,
    /// The scope and index of the route, if it allows weighted traffic splitting.
    split: Option<(String, usize)>,
}

impl<'a> Builder<'a> {
    /// `existing` are the routes that the same proxy already serves.
    pub fn new(services: &'a dyn Services, existing: &[Route]) -> Self {
        let claim = |route: &Route| {
            (
                route.matcher.clone(),
                Claim {
                    owner: route.name.clone(),
                    split: None,
                },
            )
        };
        Self {
            services,
            table: RouteTable::default(),
            statuses: BTreeMap::new(),
            replicas: BTreeMap::new(),
            claims: existing.iter().map(claim).collect(),
            automatic_hosts: BTreeMap::new(),
            spiffe_ids: BTreeMap::new(),
            mtls_upstreams: BTreeSet::new(),
            plain_http: BTreeMap::new(),
            https_hosts: BTreeMap::new(),
            reserved: Vec::new(),
            closed: Vec::new(),
        }
    }

    fn status(&mut self, name: &str) -> &mut RouteStatus {
        let new = || RouteStatus {
            name: name.to_owned(),
            ..RouteStatus::default()
        };
        self.statuses.entry(name.to_owned()).or_insert_with(new)
    }

    /// Adds an error to the status of a route.
    pub fn error(&mut self, name: &str, message: impl std::fmt::Display) {
        push_unique(&mut self.status(name).errors, message.to_string());
    }

    /// Adds to [`RouteStatus::digests`].
    pub fn add_digest(&mut self, name: &str, digest: String) {
        self.status(name).digests.insert(digest);
    }

    /// Adds a note to the status of a route.
    pub fn note(&mut self, name: &str, message: &str) {
        push_unique(&mut self.status(name).notes, message.to_owned());
    }

    /// The routes that have been added.
    pub(crate) fn routes(&self) -> &[Route] {
        &self.table.routes
    }

    /// The route that was added with exactly this matcher.
    pub fn route_for(&self, matcher: &Matcher) -> Option<&Route> {
        self.claims.get(matcher)?;
        self.table
            .routes
            .iter()
            .find(|route| route.matcher == *matcher)
    }

    /// Registers the upstream for a service port and returns its name. A missing service yields an upstream
    /// without endpoints.
    pub fn upstream(&mut self, owner: Owner<'_>, service: &str, port: &str) -> String {
        let (name, found) = self.services.find(owner.scope, service, port);
        self.spiffe_ids.insert(
            name.clone(),
            orc_identity::Subject::service(owner.scope, service).id(),
        );
        let replicas = found.unwrap_or_else(|error| {
            self.error(owner.name, error);
            Replicas::default()
        });
        if let Some(problem) = &replicas.problem {
            self.error(owner.name, problem);
        }
        self.replicas.entry(name.clone()).or_insert(replicas);
        name
    }

    /// Like [`Self::upstream`], using `port` if `target` does not specify one.
    pub(crate) fn target_upstream(
        &mut self,
        owner: Owner<'_>,
        target: &Target,
        port: &str,
    ) -> String {
        let target_port = target.port.map(|port| port.to_string());
        self.upstream(
            owner,
            &target.service,
            target_port.as_deref().unwrap_or(port),
        )
    }

    /// Returns a separate TLS upstream with the same replicas, so that one route's trust settings affect no
    /// other route. Verification that the service itself requires is never disabled.
    pub fn with_tls(&mut self, owner: Owner<'_>, upstream: &str, tls: BackendTls) -> String {
        let replicas = self.replicas.get(upstream).filter(|replicas| {
            !tls.insecure
                || replicas
                    .tls
                    .as_ref()
                    .is_none_or(|service_tls| service_tls.insecure)
        });
        let Some(mut replicas) = replicas.cloned() else {
            return upstream.to_owned();
        };
        // The debug format omits the client certificate, so a renewal keeps the name and its counters.
        let name = format!(
            "{upstream}+tls-{:.16}",
            digest(&format!("{} {tls:?}", owner.name))
        );
        replicas.tls = Some(tls);
        self.replicas.entry(name.clone()).or_insert(replicas);
        name
    }

    /// Reserves a protected route on `listener`. [`Self::finish`] adds it only if its requests could otherwise
    /// reach the same service through a broader route, or if it asks for credentials on a host that its scope
    /// serves there.
    pub fn reserve(&mut self, owner: Owner<'_>, mut route: Route, listener: ListenerKind) {
        (route.name, route.matcher.listener) = (owner.name.to_owned(), listener);
        self.reserved.push(route);
    }

    fn add_reserved(&mut self) {
        fn services(route: &Route) -> impl Iterator<Item = &str> {
            route
                .backends
                .iter()
                .filter_map(|backend| backend.upstream.split(':').next())
        }
        self.reserved.sort_by_key(|route| route.access.blocked);
        for route in std::mem::take(&mut self.reserved) {
            let (matcher, routes) = (&route.matcher, &mut self.table.routes);
            let exposes = |other: &Route| {
                covers_host(&other.matcher, matcher)
                    && services(other).any(|other_service| {
                        services(&route).any(|service| service == other_service)
                    })
            };
            let secures = |other: &Route| {
                asks_for_credentials(&route)
                    && other.matcher.listener == matcher.listener
                    && other.matcher.host == matcher.host
                    && other.scope() == route.scope()
            };
            if !self.claims.contains_key(matcher)
                && routes.iter().any(|other| exposes(other) || secures(other))
                && !routes.iter().any(|other| other.matcher == *matcher)
            {
                routes.push(route);
            }
        }
    }

    /// Adds each closed route where another could get its requests, unless one has taken its exact place. On its
    /// own, it holds no port.
    fn add_closed(&mut self) {
        for mut route in std::mem::take(&mut self.closed) {
            if self.claims.contains_key(&route.matcher) {
                continue;
            }
            let is_public = route.matcher.listener == ListenerKind::Http;
            let listeners = [route.matcher.listener.clone()].into_iter();
            for listener in listeners.chain(is_public.then_some(ListenerKind::Https)) {
                route.matcher.listener = listener;
                let (matcher, routes) = (&route.matcher, &mut self.table.routes);
                if (!is_public || self.claims.keys().any(|other| covers_host(other, matcher)))
                    && !routes.iter().any(|other| other.matcher == *matcher)
                {
                    routes.push(route.clone());
                }
            }
        }
    }

    /// Like [`Self::with_tls`], but authenticates with service identities. No CA is trusted until
    /// [`Self::finish`] adds the trust bundle.
    pub(crate) fn with_identity(&mut self, owner: Owner<'_>, upstream: &str) -> String {
        let tls = BackendTls {
            ca: Some(String::new()),
            names: vec![self.spiffe_ids.get(upstream).cloned().unwrap_or_default()],
            ..BackendTls::default()
        };
        let name = self.with_tls(owner, upstream, tls);
        self.mtls_upstreams.insert(name.clone());
        name
    }

    /// Whether [`Self::finish`] needs the proxy's own identity.
    pub fn needs_identity(&self) -> bool {
        !self.mtls_upstreams.is_empty()
    }

    fn add_identity(&mut self, issuer: &Issuer) {
        match issuer.identity() {
            Ok((bundle, pair)) => {
                for name in &self.mtls_upstreams {
                    if let Some(tls) = self
                        .replicas
                        .get_mut(name)
                        .and_then(|replicas| replicas.tls.as_mut())
                    {
                        (tls.ca, tls.identity) = (Some(bundle.to_owned()), Some(pair.clone()));
                    }
                }
            }
            Err(error) => {
                for status in self.statuses.values_mut() {
                    if status
                        .upstreams
                        .iter()
                        .any(|name| self.mtls_upstreams.contains(name))
                    {
                        status.errors.push(error.to_owned());
                    }
                }
            }
        }
    }

    /// Marks an upstream as accepting only HTTP/2.
    pub fn use_h2c(&mut self, upstream: &str) {
        self.replicas
            .get_mut(upstream)
            .into_iter()
            .for_each(|replicas| replicas.h2c = true);
    }

    /// Adds a route. With `can_split`, it shares traffic with routes of the same scope that have the same
    /// matcher. `plain` concerns only a route on the HTTP listener.
    pub fn add(&mut self, owner: Owner<'_>, mut route: Route, can_split: bool, plain: PlainHttp) {
        route.name = owner.name.to_owned();
        let url = url(&route.matcher);
        self.update_status(owner.name, &url, &route.backends);
        if route.matcher.listener == ListenerKind::Https {
            let hosts = self.https_hosts.entry(route.name.clone()).or_default();
            push_unique(hosts, shown_host(&route.matcher).to_owned());
        }
        if let Err(error) = orc_proxy::check_route(&route) {
            self.error(owner.name, error);
        }
        // Among routes with the same matcher, only the first route's settings apply.
        let loses_protection = (!route.access.is_open() || route.policy.allow.is_some())
            && self.table.routes.iter().any(|first| {
                first.matcher == route.matcher
                    && (first.access != route.access || first.policy.allow != route.policy.allow)
            });
        let index = self.table.routes.len();
        match self.claims.get(&route.matcher) {
            None => {
                let split = can_split.then(|| (owner.scope.to_owned(), index));
                self.claims.insert(
                    route.matcher.clone(),
                    Claim {
                        owner: route.name.clone(),
                        split,
                    },
                );
                if route.matcher.listener == ListenerKind::Http {
                    self.plain_http.insert(index, plain);
                }
                self.table.routes.push(route);
            }
            Some(claim) if loses_protection && (can_split || claim.owner == owner.name) => {
                let message = format!(
                    "{url} is also routed by {} with other protections: give both the same",
                    claim.owner
                );
                self.error(owner.name, message);
                for first in &mut self.table.routes {
                    first.access.blocked |=
                        first.name == route.name && first.matcher == route.matcher;
                }
            }
            Some(Claim {
                owner: first,
                split: Some((scope, index)),
            }) if can_split && scope == owner.scope => {
                let note = format!("its requests are counted under {first}");
                self.table.routes[*index].backends.extend(route.backends);
                if let Some(shared) = self.plain_http.get_mut(index) {
                    *shared = plain.max(*shared);
                }
                push_unique(&mut self.status(owner.name).notes, note);
            }
            Some(claim) if claim.owner == owner.name => {}
            Some(claim) => {
                let first = &claim.owner;
                let message = format!(
                    "{url} is already routed to {first}: use another host or path, or give both a `weight` in one project"
                );
                self.error(owner.name, message);
            }
        }
    }

    fn update_status(&mut self, name: &str, url: &str, backends: &[Backend]) {
        let (mut ready, mut notes) = (0, Vec::new());
        for replicas in backends
            .iter()
            .filter_map(|backend| self.replicas.get(&backend.upstream))
        {
            ready += replicas.ready.len();
            if replicas.is_idle && !replicas.is_awake && replicas.ready.is_empty() {
                notes.push("idle".to_owned());
            }
            notes.extend(
                replicas
                    .canary
                    .as_ref()
                    .and_then(|canary| match &canary.state {
                        CanaryState::Testing(progress) => Some(format!("canary: {progress}")),
                        CanaryState::Failed(reason) => Some(format!("canary failed: {reason}")),
                        CanaryState::Promoted => None,
                    }),
            );
        }
        let status = self.status(name);
        status.ready = status.ready.max(ready);
        push_unique(&mut status.urls, url.to_owned());
        for backend in backends {
            push_unique(&mut status.upstreams, backend.upstream.clone());
        }
        notes
            .into_iter()
            .for_each(|note| push_unique(&mut status.notes, note));
    }

    /// Serves `host` with a certificate from a secret, unless an older route already chose its certificate.
    pub fn certificate(&mut self, name: &str, host: &str, pair: Result<KeyPair>) {
        match pair {
            Ok(_) if self.automatic_hosts.contains_key(host) => {}
            Ok(pair) => drop(
                self.table
                    .certificates
                    .entry(host.to_owned())
                    .or_insert(pair),
            ),
            Err(error) => self.error(name, error),
        }
    }

    /// Serves `host` with a certificate from the local CA or ACME, unless an older route already chose its
    /// certificate.
    pub fn automatic_certificate(&mut self, name: &str, host: &str) {
        if !self.table.certificates.contains_key(host) {
            self.automatic_hosts
                .entry(host.to_owned())
                .or_default()
                .insert(name.to_owned());
        }
    }

    /// The hosts that [`Self::finish`] needs certificates for.
    pub fn automatic_hosts(&self) -> BTreeSet<String> {
        self.automatic_hosts.keys().cloned().collect()
    }

    /// Returns the route table and the status of every route.
    pub fn finish(mut self, issuer: Option<&Issuer>) -> (RouteTable, RouteReport) {
        issuer
            .into_iter()
            .for_each(|issuer| self.add_issued(issuer));
        for status in self.statuses.values_mut() {
            for host in self.https_hosts.get(&status.name).into_iter().flatten() {
                let from_secret = || {
                    has_certificate(&self.table.certificates, host)
                        .then_some(CertificateState::Secret)
                };
                let state = issuer
                    .and_then(|issuer| issuer.state(host))
                    .or_else(from_secret);
                status
                    .certificates
                    .extend(state.map(|state| (host.to_owned(), state)));
            }
        }
        self.add_reserved();
        self.add_https_redirects();
        self.add_closed();
        let mut table = self.table;
        add_default_internal_routes(&mut table.routes);
        for (name, replicas) in &self.replicas {
            add_upstreams(&mut table, name, replicas);
        }
        for route in &mut table.routes {
            let backends = std::mem::take(&mut route.backends).into_iter();
            route.backends = backends
                .flat_map(|backend| split_canary(backend, &self.replicas))
                .collect();
        }
        sort(&mut table.routes);
        let report = RouteReport {
            routes: self.statuses.into_values().collect(),
            ca_certificates: issuer.map(Issuer::local_cas).unwrap_or_default(),
            ..RouteReport::default()
        };
        (table, report)
    }

    fn add_https_redirects(&mut self) {
        let routes = &mut self.table.routes;
        for (&index, plain) in &self.plain_http {
            let route = &routes[index];
            let host = &route.matcher.host;
            let has_certificate = has_certificate(&self.table.certificates, host);
            let secure = Matcher {
                listener: ListenerKind::Https,
                ..route.matcher.clone()
            };
            // A reserved route is on HTTPS even for a host that will never have a certificate.
            let has_https = asks_for_credentials(route)
                && (has_certificate || self.https_hosts.values().any(|all| all.contains(host)))
                && routes.iter().any(|other| other.matcher == secure);
            if plain.redirects(route, has_https, has_certificate) {
                routes[index].filters.redirect = Some(Redirect {
                    status: 308,
                    scheme: Some("https".into()),
                    ..Redirect::default()
                });
            }
        }
    }

    fn add_issued(&mut self, issuer: &Issuer) {
        self.add_identity(issuer);
        self.table.challenges = issuer.challenges();
        for (host, names) in std::mem::take(&mut self.automatic_hosts) {
            let (pair, error) = issuer.get(&host);
            for name in &names {
                match error {
                    Some(error) => self.error(name, error),
                    None if pair.is_none() => self
                        .status(name)
                        .notes
                        .push(format!("ordering a certificate for {host}")),
                    None => {}
                }
            }
            self.table
                .certificates
                .extend(pair.map(|pair| (host, pair.clone())));
        }
    }
}

/// Whether `broad` is on the listener of `narrow`, and matches its host.
fn covers_host(broad: &Matcher, narrow: &Matcher) -> bool {
    let is_below = |domain: &str| narrow.host.ends_with(domain);
    broad.listener == narrow.listener
        && (broad.host.is_empty()
            || broad.host == narrow.host
            || broad.host.strip_prefix('*').is_some_and(is_below))
}

/// Sorts routes by precedence. The sort is stable.
pub(crate) fn sort(routes: &mut [Route]) {
    routes.sort_by_key(|route| Reverse(route.matcher.precedence()));
}

/// Adds a catch-all route for each intercepted service, so that a call that matches no internal route still
/// reaches it.
fn add_default_internal_routes(routes: &mut Vec<Route>) {
    for index in 0..routes.len() {
        let Route { name, matcher, .. } = &routes[index];
        let ListenerKind::Internal(upstream) = &matcher.listener else {
            continue;
        };
        let catch_all = Matcher {
            listener: matcher.listener.clone(),
            ..Matcher::default()
        };
        if !routes.iter().any(|route| route.matcher == catch_all) {
            let backends = vec![Backend {
                upstream: upstream.clone(),
                weight: 1,
                stable: None,
            }];
            routes.push(Route {
                name: name.clone(),
                matcher: catch_all,
                backends,
                ..Route::default()
            });
        }
    }
}

fn add_upstreams(table: &mut RouteTable, name: &str, replicas: &Replicas) {
    let routes = || table.routes.iter();
    let is_intercepted = routes().any(
        |route| matches!(&route.matcher.listener, ListenerKind::Internal(called) if called == name),
    );
    let is_user = |route: &Route| {
        route
            .backends
            .iter()
            .any(|backend| backend.upstream == name)
    };
    let fails_over = routes().any(|route| route.policy.failover && is_user(route));
    let has_fallback =
        fails_over || routes().any(|route| route.policy.fallback.is_some() && is_user(route));
    let waits = replicas.is_idle || replicas.is_starting && !has_fallback;
    let mut stable = Upstream {
        // A request that is in flight when its replica exits can fail over only if it is idempotent.
        endpoints: if replicas.is_terminating && fails_over {
            Vec::new()
        } else {
            replicas.ready.clone()
        },
        h2c: replicas.h2c,
        tls: replicas.tls.clone(),
        wait: if waits { STARTUP_WAIT } else { Duration::ZERO },
        intercept: if is_intercepted {
            replicas.addresses.clone()
        } else {
            Vec::new()
        },
    };
    if let Some(canary) = &replicas.canary {
        let endpoints = canary.ready.clone();
        if stable.endpoints.is_empty() {
            stable.endpoints.clone_from(&endpoints);
        }
        let upstream = Upstream {
            endpoints,
            h2c: replicas.h2c,
            tls: replicas.tls.clone(),
            ..Upstream::default()
        };
        table
            .upstreams
            .insert(format!("{name}#{}", canary.id), upstream);
    }
    table.upstreams.insert(name.to_owned(), stable);
}

/// Splits a backend's weight between its stable replicas and its canary.
fn split_canary(
    backend: Backend,
    replicas: &BTreeMap<String, Replicas>,
) -> impl Iterator<Item = Backend> {
    let canary = replicas
        .get(&backend.upstream)
        .and_then(|replicas| replicas.canary.as_ref());
    let canary = canary.filter(|canary| {
        matches!(canary.state, CanaryState::Testing(_)) && !canary.ready.is_empty()
    });
    let canary = canary.map(|canary| Backend {
        upstream: format!("{}#{}", backend.upstream, canary.id),
        weight: backend.weight * u32::from(canary.weight),
        stable: Some(backend.upstream.clone()),
    });
    let weight = backend.weight * 100 - canary.as_ref().map_or(0, |canary| canary.weight);
    [Backend { weight, ..backend }].into_iter().chain(canary)
}

fn has_certificate(certificates: &BTreeMap<String, KeyPair>, host: &str) -> bool {
    validity::served(certificates, host).is_some()
}

fn shown_host(matcher: &Matcher) -> &str {
    if matcher.host.is_empty() {
        "*"
    } else {
        &matcher.host
    }
}

fn url(matcher: &Matcher) -> String {
    let host = shown_host(matcher);
    let origin = match &matcher.listener {
        ListenerKind::Http => format!("http://{host}"),
        ListenerKind::Https => format!("https://{host}"),
        ListenerKind::Internal(upstream) => format!("internal {upstream}"),
    };
    let (PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::Regex(path)) = &matcher.path;
    let conditions = matcher.headers.iter().chain(&matcher.query);
    let conditions = conditions.map(
        |(name, TextMatch::Exact(value) | TextMatch::Regex(value))| format!(" [{name}: {value}]"),
    );
    let method = matcher.method.iter().map(|method| format!(" [{method}]"));
    origin + path + &method.chain(conditions).collect::<String>()
}

fn push_unique(list: &mut Vec<String>, item: String) {
    if !list.contains(&item) {
        list.push(item);
    }
}

#[cfg(test)]
mod tests;
