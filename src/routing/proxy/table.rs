//! The compiled route table. It is immutable, and its successor inherits all stateful parts, such as
//! connection pools and counters.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use foldhash::{HashMap, HashSet};
use hyper::Uri;
use hyper::header::HeaderValue;
use orc_base::Result;
use orc_base::error::excerpt;
use orc_host::ingress::access::{AddressRange, BackendTls, MissingCertificate};
use orc_host::ingress::federation::{Federation, Health, SERVER_NAME};
use orc_host::ingress::policies::RoutePolicies;
use orc_host::ingress::table::{ListenerKind, RouteTable};
use orc_host::ingress::traffic::Traffic;
use rustls::server::danger::ClientCertVerifier;
use tokio::time::Instant;

use crate::backend_tls::Connector;
use crate::client_certificate::handshake_verifier;
use crate::endpoint::Endpoint;
use crate::identity::IdentityHeaders;
use crate::otlp;
use crate::path::Path;
use crate::readings::Folded;
use crate::route::{RequestAttributes, Route, SharedRouteState};
use crate::tls::Certificates;
use crate::upstream::Upstream;

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) generation: u64,
    listeners: BTreeMap<ListenerKind, Hosts>,
    /// The keys of [`Hosts`] on which the path can decide whether a request is checked.
    partly_protected: BTreeMap<ListenerKind, HashSet<String>>,
    /// Metrics and rate limiters, by route name.
    pub(crate) route_states: BTreeMap<String, Arc<SharedRouteState>>,
    pub(crate) upstreams: HashMap<String, Arc<Upstream>>,
    /// Keyed by address and TLS connector identity, so that a connection is reused only by upstreams whose
    /// settings verified it.
    endpoints: HashMap<(SocketAddr, Option<usize>), Arc<Endpoint>>,
    /// Endpoints of earlier tables that may still be in use.
    retired: Vec<Weak<Endpoint>>,
    /// The listener for each original destination that has internal routes.
    pub(crate) intercepts: HashMap<SocketAddr, ListenerKind>,
    pub(crate) callers: HashMap<IpAddr, HeaderValue>,
    pub(crate) identity_headers: IdentityHeaders,
    pub(crate) policies: Option<Arc<RoutePolicies>>,
    pub(crate) challenges: BTreeMap<String, String>,
    pub(crate) certificates: Certificates,
    pub(crate) collector: Option<Uri>,
    pub(crate) trusted_proxies: Vec<AddressRange>,
    pub(crate) proxy_protocol: Vec<AddressRange>,
    pub(crate) access_log: bool,
    pub(crate) federation: Option<Federation>,
    errors: Vec<String>,
}

/// Routes by host. The key for `*.example.com` is `.example.com`, and the key for any host is empty.
type Hosts = HashMap<String, Vec<Arc<Route>>>;

fn host_key(host: &str) -> &str {
    host.strip_prefix('*').unwrap_or(host).trim_end_matches('.')
}

impl Table {
    pub(crate) fn updated(&self, spec: &RouteTable) -> Self {
        let mut next = Self {
            generation: self.generation + 1,
            identity_headers: IdentityHeaders::new(spec),
            policies: spec.policies.clone().map(Arc::new),
            challenges: spec.challenges.clone(),
            trusted_proxies: spec.trusted_proxies.clone(),
            proxy_protocol: spec.proxy_protocol.clone(),
            access_log: spec.access_log,
            federation: spec.federation.clone(),
            ..Self::default()
        };
        next.add_routes(spec, self);
        next.add_upstreams(spec, self);
        next.certificates = self
            .certificates
            .updated(&spec.certificates, &mut next.errors);
        for (ip, name) in &spec.callers {
            match HeaderValue::from_str(name) {
                Ok(name) => drop(next.callers.insert(ip.to_canonical(), name)),
                Err(_) => next
                    .errors
                    .push(format!("invalid caller name \"{}\"", excerpt(name))),
            }
        }
        match spec
            .otlp_endpoint
            .as_deref()
            .map(otlp::parse_url)
            .transpose()
        {
            Ok(collector) => next.collector = collector,
            Err(error) => next.errors.push(error.to_string()),
        }
        next
    }

    fn add_routes(&mut self, spec: &RouteTable, previous: &Self) {
        let known: BTreeMap<_, _> = (previous
            .listeners
            .values()
            .flat_map(Hosts::values)
            .flatten())
        .map(|route| ((&route.spec.name, &route.spec.matcher), route))
        .collect();
        for route in &spec.routes {
            let (name, matcher) = (&route.name, &route.matcher);
            let compiled = match known.get(&(name, matcher)) {
                Some(&known) if known.spec == *route => Some(known.clone()),
                _ => {
                    let shared = self
                        .route_states
                        .get(name)
                        .or(previous.route_states.get(name));
                    let shared = shared.cloned().unwrap_or_default();
                    match Route::new(route, shared.clone()) {
                        Ok(route) => Some(Arc::new(route)),
                        Err(error) => {
                            self.errors.push(format!("route {name}: {error}"));
                            Route::deny_all(route, shared).map(Arc::new)
                        }
                    }
                }
            };
            if let Some(route) = compiled {
                self.route_states.insert(name.clone(), route.shared.clone());
                let hosts = self.listeners.entry(matcher.listener.clone()).or_default();
                let routes = hosts.entry(host_key(&matcher.host).to_owned());
                routes.or_default().push(route);
            }
        }
        for (listener, hosts) in &self.listeners {
            for (key, routes) in hosts {
                if routes.iter().any(|route| route.is_protected) && !routes[0].matches_everything()
                {
                    let keys = self.partly_protected.entry(listener.clone());
                    keys.or_default().insert(key.clone());
                }
            }
        }
    }

    /// Reuses the upstream's connector, and thereby its connections, if its settings are unchanged.
    fn connector(&self, upstream: &str, spec: &BackendTls) -> Result<Arc<Connector>> {
        match self
            .upstreams
            .get(upstream)
            .and_then(|known| known.tls.as_ref())
        {
            Some(known) if known.spec == *spec => Ok(known.clone()),
            _ => Connector::new(spec).map(Arc::new),
        }
    }

    fn add_upstreams(&mut self, spec: &RouteTable, previous: &Self) {
        for (name, upstream) in &spec.upstreams {
            let (tls, addresses) = match upstream
                .tls
                .as_ref()
                .map(|tls| previous.connector(name, tls))
                .transpose()
            {
                Ok(tls) => (tls, &upstream.endpoints[..]),
                Err(error) => {
                    self.errors.push(format!("TLS to {name}: {error}"));
                    (None, &[][..])
                }
            };
            let endpoint = |&address: &SocketAddr| {
                let key = (address, tls.as_ref().map(|tls| Arc::as_ptr(tls).addr()));
                let inherited = || match previous.endpoints.get(&key) {
                    Some(endpoint) => endpoint.clone(),
                    None => Arc::new(Endpoint::new(address, tls.clone())),
                };
                self.endpoints.entry(key).or_insert_with(inherited).clone()
            };
            let counters = previous.upstreams.get(name).map(|old| old.counters.clone());
            let compiled = Upstream {
                name: name.clone(),
                endpoints: addresses.iter().map(endpoint).collect(),
                tls,
                h2c: upstream.h2c,
                wait: upstream.wait,
                counters: counters.unwrap_or_default(),
            };
            self.upstreams.insert(name.clone(), Arc::new(compiled));
            let listener = ListenerKind::Internal(name.clone());
            if self.listeners.contains_key(&listener) {
                let addresses = upstream.intercept.iter();
                self.intercepts
                    .extend(addresses.map(|&address| (address, listener.clone())));
            }
        }
        let earlier = previous
            .retired
            .iter()
            .filter(|endpoint| endpoint.strong_count() > 0);
        let removed = previous.removed_endpoints(self).map(Arc::downgrade);
        self.retired = earlier.cloned().chain(removed).collect();
    }

    fn removed_endpoints(&self, next: &Self) -> impl Iterator<Item = &Arc<Endpoint>> {
        let missing = self
            .endpoints
            .iter()
            .filter(|(key, _)| !next.endpoints.contains_key(*key));
        missing.map(|(_, endpoint)| endpoint)
    }

    pub(crate) fn retire_endpoints(&self, next: &Self) {
        self.removed_endpoints(next)
            .for_each(|endpoint| endpoint.retire());
    }

    /// `host` must be lowercase, without a port or a trailing dot.
    pub(crate) fn find(
        &self,
        listener: &ListenerKind,
        host: &str,
        request: &RequestAttributes<'_>,
    ) -> Option<&Arc<Route>> {
        self.search(listener, host, |route| route.matches(request))
    }

    /// The protected routes that a request is for if its path is [read](crate::readings) in another way than
    /// [`find`](Self::find) does. `None` if a reading has a `..` segment.
    pub(crate) fn find_protected(
        &self,
        listener: &ListenerKind,
        host: &str,
        request: &RequestAttributes<'_>,
        path: &Path<'_>,
    ) -> Option<Vec<&Arc<Route>>> {
        let mut found = Vec::new();
        let applies = |keys: &HashSet<String>| {
            let wildcards = host.match_indices('.').map(|(start, _)| &host[start..]);
            wildcards.chain([host, ""]).any(|key| keys.contains(key))
        };
        if !self.partly_protected.get(listener).is_some_and(applies) {
            return Some(found);
        }
        let (folded, mut has_literal) = (Folded::new(path)?, false);
        self.search(listener, host, |route| {
            if !has_literal && route.matches(request) {
                has_literal = true;
            } else if route.is_protected
                && route.matches_some_reading(path, &folded)
                && route.matches_except_path(request)
            {
                found.push(route);
            }
            has_literal
                && route.matches_every_reading(path, &folded)
                && route.matches_except_path(request)
        });
        Some(found)
    }

    /// Visits the routes that may serve `host` in order of precedence, until `accepts` returns `true`.
    fn search<'a>(
        &'a self,
        listener: &ListenerKind,
        host: &str,
        mut accepts: impl FnMut(&'a Arc<Route>) -> bool,
    ) -> Option<&'a Arc<Route>> {
        let hosts = self.listeners.get(listener)?;
        let mut first = |key: &str, deep: bool| {
            let mut routes = hosts.get(key)?.iter();
            routes.find(|&route| {
                (!deep || route.spec.matcher.deep_wildcard)
                    && !route.spec.excludes_host(host)
                    && accepts(route)
            })
        };
        first(host, false)
            .or_else(|| {
                let mut dots = host.match_indices('.').enumerate();
                dots.find_map(|(labels, (start, _))| first(&host[start..], labels > 0))
            })
            .or_else(|| first("", false))
    }

    /// `None` if no route of the server name uses client certificates.
    pub(crate) fn client_verifier(
        &self,
        name: &str,
        local: IpAddr,
    ) -> Option<Result<Arc<dyn ClientCertVerifier>>> {
        if name == SERVER_NAME {
            return None;
        }
        let (mut requirements, mut is_mandatory, mut closest) = (Vec::new(), true, None);
        self.search(&ListenerKind::Https, name, |route| {
            if !route.listens_on(local) {
                return false;
            }
            let requirement = route
                .auth
                .as_ref()
                .and_then(|guard| guard.certificate.as_ref());
            let host = &route.spec.matcher.host;
            if *closest.get_or_insert(host) == host && !route.spec.access.blocked {
                is_mandatory &= requirement.is_some_and(|requirement| {
                    requirement.missing == MissingCertificate::FailHandshake
                });
            }
            requirements.extend(requirement);
            route.matches_everything()
        });
        (!requirements.is_empty()).then(|| handshake_verifier(&requirements, is_mandatory))
    }

    /// The response to a federation's health probe. An idle service counts as healthy.
    pub(crate) fn health(&self) -> Option<Health> {
        let mut hosts = BTreeMap::new();
        for route in self
            .listeners
            .values()
            .flat_map(Hosts::values)
            .flatten()
            .map(|route| &route.spec)
        {
            let mut upstreams = route
                .backends
                .iter()
                .filter_map(|backend| self.upstreams.get(&backend.upstream));
            let is_available = route.filters.redirect.is_some()
                || upstreams
                    .any(|upstream| !upstream.endpoints.is_empty() || !upstream.wait.is_zero());
            *hosts.entry(&route.matcher.host).or_insert(true) &=
                is_available && !route.access.blocked;
        }
        let federation = self.federation.as_ref()?;
        for (name, host) in &federation.dns_hosts {
            let is_healthy = host
                .as_ref()
                .is_some_and(|host| hosts.get(&host) == Some(&true));
            hosts.insert(name, is_healthy);
        }
        hosts.retain(|_, is_healthy| *is_healthy);
        Some(Health {
            id: federation.id.clone(),
            owners: federation.owners.clone(),
            hosts: hosts.into_keys().cloned().collect(),
        })
    }

    /// The route in this table that has the same matcher as `old`.
    pub(crate) fn find_equivalent(&self, old: &Route) -> Option<&Arc<Route>> {
        let matcher = &old.spec.matcher;
        let routes = self
            .listeners
            .get(&matcher.listener)?
            .get(host_key(&matcher.host))?;
        routes.iter().find(|route| route.spec.matcher == *matcher)
    }

    /// Closes idle connections, samples the metrics and drops full rate limit buckets.
    pub(crate) fn maintain(&self) {
        let now = Instant::now();
        self.endpoints
            .values()
            .for_each(|endpoint| endpoint.pool.close_idle(now));
        for shared in self.route_states.values() {
            shared.metrics.sample(now);
            shared.limiter.remove_full_buckets(now);
        }
    }

    /// The traffic report, without its port fields.
    pub(crate) fn traffic(&self) -> Traffic {
        let now = Instant::now();
        let mut draining: Vec<_> = (self.retired.iter().filter_map(Weak::upgrade))
            .filter(|endpoint| {
                endpoint.is_busy() && !self.endpoints.keys().any(|key| key.0 == endpoint.address)
            })
            .map(|endpoint| endpoint.address)
            .collect();
        draining.sort();
        draining.dedup();
        let tls_errors = self.upstreams.values().filter_map(|upstream| {
            let error = upstream
                .endpoints
                .iter()
                .find_map(|endpoint| endpoint.tls_error())?;
            Some(format!("TLS to {}: {error}", upstream.name))
        });
        Traffic {
            errors: self.errors.iter().cloned().chain(tls_errors).collect(),
            routes: (self.route_states.iter())
                .map(|(name, shared)| (name.clone(), shared.metrics.traffic(now)))
                .collect(),
            upstreams: (self.upstreams.iter())
                .map(|(name, upstream)| (name.clone(), upstream.counters.traffic()))
                .collect(),
            draining,
            ..Traffic::default()
        }
    }
}
