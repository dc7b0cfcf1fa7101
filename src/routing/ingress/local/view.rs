//! Presents the host's Compose services and their containers to the route table builder. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use orc_base::{Error, Result, Time};
use orc_host::ingress::CanaryState;
use orc_host::ingress::settings::RouteSettings;

use crate::builder::{Builder, CanaryGroup, Owner, Replicas, Services};
use crate::canary::CanaryAnalysis;
use crate::local::containers::{Containers, is_proven, is_ready, is_starting, keeps_routes_active};
use crate::local::proxy::Proxy;
use crate::local::store::Records;

/// The Compose services of the host at one time.
pub(super) struct View<'a> {
    records: &'a Records,
    containers: &'a Containers,
    busy: BTreeSet<String>,
    /// By service: the canary group without its endpoints, and the IDs of its containers.
    canaries: BTreeMap<&'a str, (CanaryGroup, Vec<&'a str>)>,
    now: Time,
}

impl<'a> View<'a> {
    pub(super) fn new(
        records: &'a Records,
        containers: &'a Containers,
        busy: BTreeSet<String>,
        now: Time,
    ) -> Self {
        Self {
            records,
            containers,
            busy,
            canaries: BTreeMap::new(),
            now,
        }
    }

    /// The services whose routes are served, oldest first. A stopped project does not reserve a host name or
    /// port.
    pub(super) fn active_services(&self) -> Vec<&'a str> {
        let mut all: Vec<_> = self.records.services.iter().collect();
        all.retain(|(name, _)| self.is_active(name));
        all.sort_by_key(|(_, record)| record.created);
        all.into_iter().map(|(name, _)| name.as_str()).collect()
    }

    fn is_active(&self, name: &str) -> bool {
        let record = self.records.services.get(name);
        let mut containers = self.containers.for_service(name);
        record.is_some_and(|record| !record.idle.is_empty())
            || containers.any(|container| keeps_routes_active(container, self.now))
    }

    /// Closes the protected routes of the services that are deployed, but not active.
    pub(super) fn close_stopped(&self, builder: &mut Builder<'_>) {
        let all = self.records.services.iter();
        for (name, record) in all.filter(|(name, _)| !self.is_active(name)) {
            let (scope, service) = name.split_once('/').unwrap_or_default();
            for settings in parse_settings(&record.routes.settings) {
                let called = settings.intercepted_service(service);
                if called.is_none_or(|called| self.is_active(&format!("{scope}/{called}"))) {
                    builder.close_declared(Owner { name, scope }, service, &settings);
                }
            }
        }
    }

    pub(super) fn add(&self, builder: &mut Builder<'_>, name: &str) {
        let (scope, service) = name.split_once('/').unwrap_or_default();
        let routes = &self.records.services[name].routes;
        let secret = |name: &str| {
            let pair = routes.certificates.get(name).cloned();
            pair.ok_or_else(|| Error::not_found(format!("secret {name} not found")))
        };
        for settings in parse_settings(&routes.settings) {
            builder.add_declared(Owner { name, scope }, service, &settings, secret);
        }
    }

    pub(super) fn evaluate_canaries(
        &mut self,
        analyses: &mut BTreeMap<String, (String, CanaryAnalysis)>,
        proxy: &Proxy,
    ) {
        let mut previous = std::mem::take(analyses);
        for (name, record) in &self.records.services {
            let settings = parse_settings(&record.routes.settings)
                .iter()
                .find_map(|route| route.canary);
            let newest = self.containers.newest_version(name);
            let (Some(settings), Some(first)) = (settings, newest.first()) else {
                continue;
            };
            let known = previous
                .remove(name)
                .filter(|(id, _)| newest.iter().any(|container| container.id == *id));
            let (id, mut analysis) = known.unwrap_or((first.id.clone(), CanaryAnalysis::default()));
            analysis.evaluate(
                settings,
                upstream_traffic(proxy, name, &id),
                newest.iter().any(|container| is_proven(container)),
                self.now,
            );
            if analysis.state != CanaryState::Promoted {
                let (weight, state) = (settings.weight.0, analysis.state.clone());
                let group = CanaryGroup {
                    id: id.clone(),
                    weight,
                    state,
                    ready: Vec::new(),
                };
                self.canaries.insert(
                    name,
                    (
                        group,
                        newest
                            .iter()
                            .map(|container| container.id.as_str())
                            .collect(),
                    ),
                );
            }
            analyses.insert(name.clone(), (id, analysis));
        }
    }
}

impl Services for View<'_> {
    fn secret(&self, owner: Owner<'_>, name: &str, _: &str) -> Result<String> {
        let record = self.records.services.get(owner.name);
        let text = record.and_then(|record| record.routes.secrets.get(name));
        text.cloned()
            .ok_or_else(|| Error::not_found(format!("secret {name} not found")))
    }

    fn auth_scope(&self, project: &str, service: &str, user: &str) -> Option<String> {
        let record = self.records.services.get(&format!("{project}/{service}"));
        let is_shared = record
            .into_iter()
            .flat_map(|record| parse_settings(&record.routes.settings))
            .flat_map(|route| route.share_auth)
            .any(|name| name == "*" || name == user);
        (is_shared || project == user).then(|| project.to_owned())
    }

    fn find(&self, scope: &str, service: &str, port: &str) -> (String, Result<Replicas>) {
        let name = format!("{scope}/{service}");
        let canary = self.canaries.get(name.as_str());
        let mut replicas = Replicas {
            canary: canary.map(|(group, _)| group.clone()),
            is_idle: self
                .records
                .services
                .get(&name)
                .is_some_and(|record| !record.idle.is_empty()),
            ..Replicas::default()
        };
        for container in self.containers.for_service(&name) {
            let addresses = self.containers.addresses(container).into_iter();
            let addresses: Vec<SocketAddr> = addresses
                .map(|address| (address, port.parse().unwrap_or(0)).into())
                .collect();
            let is_draining = self.busy.contains(&container.id);
            replicas.is_starting |= is_draining || is_starting(container, self.now);
            let is_canary = canary.is_some_and(|(_, ids)| ids.contains(&container.id.as_str()));
            let ready = match &mut replicas.canary {
                Some(canary) if is_canary => &mut canary.ready,
                _ => &mut replicas.ready,
            };
            ready.extend(
                addresses
                    .first()
                    .filter(|_| is_ready(container) && !is_draining),
            );
            replicas.addresses.extend(addresses);
        }
        (format!("{name}:{port}"), Ok(replicas))
    }
}

/// Ignores errors, because the settings were validated before they were stored.
pub(super) fn parse_settings(settings: &serde_json::Value) -> Vec<RouteSettings> {
    RouteSettings::parse_all(settings).unwrap_or_default()
}

/// The traffic of a service's upstreams whose names end in `suffix`.
pub(super) fn upstream_traffic<'a>(
    proxy: &'a Proxy,
    service: &str,
    suffix: &'a str,
) -> impl Iterator<Item = &'a orc_host::ingress::traffic::UpstreamTraffic> + use<'a> {
    let prefix = format!("{service}:");
    let all = proxy.traffic.upstreams.iter();
    all.filter(move |(name, _)| name.starts_with(&prefix) && name.ends_with(suffix))
        .map(|(_, traffic)| traffic)
}
