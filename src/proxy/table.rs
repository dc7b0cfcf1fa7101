//! The route table in the form that requests use. It is immutable; its successor inherits all that has state.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use foldhash::HashMap;
use hyper::Uri;
use hyper::header::HeaderValue;
use orc_base::error::excerpt;
use orc_host::ingress::table::{Entry, RouteTable};
use orc_host::ingress::traffic::Traffic;
use tokio::time::Instant;

use crate::endpoint::Endpoint;
use crate::otlp;
use crate::route::{Facts, Route, Shared};
use crate::tls::Certificates;
use crate::upstream::Upstream;

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) generation: u64,
    entries: BTreeMap<Entry, Hosts>,
    /// By route name.
    pub(crate) names: BTreeMap<String, Arc<Shared>>,
    pub(crate) upstreams: HashMap<String, Arc<Upstream>>,
    endpoints: HashMap<SocketAddr, Arc<Endpoint>>,
    /// Endpoints of earlier tables that may still be in use.
    departed: Vec<Weak<Endpoint>>,
    /// The entry for each original destination that has internal routes.
    pub(crate) intercepts: HashMap<SocketAddr, Entry>,
    pub(crate) callers: HashMap<IpAddr, HeaderValue>,
    pub(crate) challenges: BTreeMap<String, String>,
    pub(crate) certificates: Certificates,
    pub(crate) collector: Option<Uri>,
    errors: Vec<String>,
}

/// Routes by host. The key of `*.example.com` is `.example.com`, and that of all hosts is empty.
type Hosts = HashMap<String, Vec<Arc<Route>>>;

fn host_key(host: &str) -> &str {
    host.strip_prefix('*').unwrap_or(host).trim_end_matches('.')
}

impl Table {
    pub(crate) fn successor(&self, spec: &RouteTable) -> Self {
        let mut next = Self {
            generation: self.generation + 1,
            challenges: spec.challenges.clone(),
            ..Self::default()
        };
        next.add_routes(spec, self);
        next.add_upstreams(spec, self);
        next.certificates = self
            .certificates
            .successor(&spec.certificates, &mut next.errors);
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
        let known: BTreeMap<_, _> = (previous.entries.values().flat_map(Hosts::values).flatten())
            .map(|route| ((&route.spec.name, &route.spec.matcher), route))
            .collect();
        for route in &spec.routes {
            let (name, matcher) = (&route.name, &route.matcher);
            let compiled = match known.get(&(name, matcher)) {
                Some(&known) if known.spec == *route => Ok(known.clone()),
                _ => {
                    let shared = self.names.get(name).or(previous.names.get(name));
                    Route::new(route, shared.cloned().unwrap_or_default()).map(Arc::new)
                }
            };
            match compiled {
                Ok(route) => {
                    self.names.insert(name.clone(), route.shared.clone());
                    let hosts = self.entries.entry(matcher.entry.clone()).or_default();
                    let routes = hosts.entry(host_key(&matcher.host).to_owned());
                    routes.or_default().push(route);
                }
                Err(error) => self.errors.push(format!("route {name}: {error}")),
            }
        }
    }

    fn add_upstreams(&mut self, spec: &RouteTable, previous: &Self) {
        for (name, upstream) in &spec.upstreams {
            let endpoint = |&address: &SocketAddr| {
                let inherited = || match previous.endpoints.get(&address) {
                    Some(endpoint) => endpoint.clone(),
                    None => Arc::new(Endpoint::new(address)),
                };
                self.endpoints
                    .entry(address)
                    .or_insert_with(inherited)
                    .clone()
            };
            let counters = previous.upstreams.get(name).map(|old| old.counters.clone());
            let compiled = Upstream {
                name: name.clone(),
                endpoints: upstream.endpoints.iter().map(endpoint).collect(),
                h2c: upstream.h2c,
                wait: upstream.wait,
                counters: counters.unwrap_or_default(),
            };
            self.upstreams.insert(name.clone(), Arc::new(compiled));
            let entry = Entry::Internal(name.clone());
            if self.entries.contains_key(&entry) {
                let addresses = upstream.intercept.iter();
                self.intercepts
                    .extend(addresses.map(|&address| (address, entry.clone())));
            }
        }
        let earlier = previous
            .departed
            .iter()
            .filter(|endpoint| endpoint.strong_count() > 0);
        let left = previous.missing_from(self).map(Arc::downgrade);
        self.departed = earlier.cloned().chain(left).collect();
    }

    fn missing_from(&self, next: &Self) -> impl Iterator<Item = &Arc<Endpoint>> {
        let endpoints = self.endpoints.values();
        endpoints.filter(|endpoint| !next.endpoints.contains_key(&endpoint.address))
    }

    pub(crate) fn retire_endpoints(&self, next: &Self) {
        self.missing_from(next)
            .for_each(|endpoint| endpoint.retire());
    }

    /// `host` is in lower case, without a port or a trailing dot.
    pub(crate) fn find(&self, entry: &Entry, host: &str, facts: &Facts<'_>) -> Option<&Arc<Route>> {
        let hosts = self.entries.get(entry)?;
        let first = |key: &str, deep: bool| {
            let mut routes = hosts.get(key)?.iter();
            routes.find(|route| (!deep || route.spec.matcher.deep_wildcard) && route.matches(facts))
        };
        let wildcard = || {
            let mut dots = host.match_indices('.').enumerate();
            dots.find_map(|(labels, (start, _))| first(&host[start..], labels > 0))
        };
        first(host, false)
            .or_else(wildcard)
            .or_else(|| first("", false))
    }

    /// The route that now has the requests of `old`.
    pub(crate) fn replacement(&self, old: &Route) -> Option<&Arc<Route>> {
        let matcher = &old.spec.matcher;
        let routes = self
            .entries
            .get(&matcher.entry)?
            .get(host_key(&matcher.host))?;
        routes.iter().find(|route| route.spec.matcher == *matcher)
    }

    /// Periodic upkeep.
    pub(crate) fn sweep(&self) {
        let now = Instant::now();
        self.endpoints
            .values()
            .for_each(|endpoint| endpoint.pool.sweep(now));
        for shared in self.names.values() {
            shared.metrics.sample(now);
            shared.limiter.sweep(now);
        }
    }

    /// All but the ports.
    pub(crate) fn traffic(&self) -> Traffic {
        let now = Instant::now();
        let mut draining: Vec<_> = (self.departed.iter().filter_map(Weak::upgrade))
            .filter(|endpoint| {
                endpoint.is_busy() && !self.endpoints.contains_key(&endpoint.address)
            })
            .map(|endpoint| endpoint.address)
            .collect();
        draining.sort();
        draining.dedup();
        Traffic {
            errors: self.errors.clone(),
            routes: (self.names.iter())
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
