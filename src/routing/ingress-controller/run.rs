//! The ingress controller's reconcile loop. Until a route exists, it watches only the kinds that can declare
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orc_base::dirs::Dirs;
use orc_base::duty::Duty;
use orc_base::{Clock, Result, Time};
use orc_controllers::autoscale::{RequestRate, RequestRates};
use orc_host::ingress::{ClusterRoutes, RouteReport};
use orc_ingress::{Builder, FederationController, Issuer};
use orc_kube::kinds::{
    self, CONFIG_MAP, CRD, DEPLOYMENT, ENDPOINT_SLICE, INGRESS, INGRESS_CLASS, NAMESPACE, NODE,
    REPLICA_SET, SECRET, SERVICE,
};
use orc_kube::{Object, ObjectKind, Objects, Patch, Subresource, Target, WriteOptions, custom};
use orc_reconcile::events::EventQueue;
use orc_reconcile::informer::{CacheUpdate, Informers, WatchSpec, kind_of};
use orc_reconcile::operation::EventSpec;
use orc_reconcile::reference::Ref;

use crate::class::{self, MANAGER};
use crate::compile::{compile, sources};
use crate::endpoints::upstream_prefix;
use crate::gateway::gateways;
use crate::nodes::{Connect, Nodes};
use crate::ownership::Ownership;
use crate::ports::ProxyPorts;
use crate::secret_store::SecretStore;
use crate::source::route_name;
use crate::view::View;
use crate::workloads::{Patches, Workloads};
use crate::{backend_tls, internal};

const TICK: Duration = Duration::from_secs(1);
const ALWAYS_WATCHED: [&ObjectKind; 5] = [&INGRESS, &INGRESS_CLASS, &SERVICE, &DEPLOYMENT, &CRD];
const WATCHED_WITH_ROUTES: [&ObjectKind; 5] =
    [&NODE, &ENDPOINT_SLICE, &SECRET, &REPLICA_SET, &NAMESPACE];
const GATEWAY_KINDS: [&str; 6] = [
    backend_tls::KIND,
    "GRPCRoute",
    "GatewayClass",
    "Gateway",
    "HTTPRoute",
    "ReferenceGrant",
];

/// Runs the controller forever. Certificate orders and the nodes' counters survive a failure.
pub async fn run(
    objects: Arc<dyn Objects>,
    dirs: &Dirs,
    ports: [u16; 2],
    connect: Connect<'_>,
    rates: &RequestRates,
    clock: &dyn Clock,
) -> Result<()> {
    let (vault, hooks) = (
        Arc::new(SecretStore(objects.clone())),
        orc_ingress::hook_directory(dirs),
    );
    let mut federation = FederationController::new(vault.clone(), hooks.clone());
    let (mut issuer, mut nodes) = (
        Issuer::for_cluster(vault, orc_ingress::host_vault(dirs), hooks),
        Nodes::default(),
    );
    let mut duty = Duty::new("ingress-compiler", TICK);
    loop {
        let run = async {
            let is_new = class::ensure_ingress_class(&*objects).await?;
            if is_new && let Err(error) = issuer.adopt_local_cas().await {
                tracing::warn!(%error, "copy the host's local CA to the cluster");
            }
            let controller = Controller {
                informers: Informers::open(&*objects, Vec::new(), |_, _| {}).await?,
                objects: &*objects,
                ports: ProxyPorts::load(&*objects, ports).await?,
                connect,
                rates,
                issuer: &mut issuer,
                federation: &mut federation,
                nodes: &mut nodes,
                view: View::default(),
                ownership: Ownership::load(SecretStore(objects.clone()), is_new).await?,
                workloads: Workloads::default(),
                events: EventQueue::default(),
                reported: BTreeSet::new(),
                had_routes: !is_new,
            };
            controller.run(clock).await
        };
        duty.tick(run).await;
        rates.set(Vec::new());
    }
}

struct Controller<'a> {
    objects: &'a dyn Objects,
    connect: Connect<'a>,
    rates: &'a RequestRates,
    issuer: &'a mut Issuer,
    federation: &'a mut FederationController,
    nodes: &'a mut Nodes,
    ports: ProxyPorts,
    informers: Informers,
    view: View,
    ownership: Ownership,
    workloads: Workloads,
    events: EventQueue,
    /// The errors for which an Event was already recorded, as (route name, message).
    reported: BTreeSet<(String, String)>,
    /// Whether a node may still have routes.
    had_routes: bool,
}

fn apply_update(view: &mut View, update: CacheUpdate) -> bool {
    match update {
        CacheUpdate::Upsert(kind, object) => view.set(kind.name, object),
        CacheUpdate::Deleted { target, .. } => {
            view.remove(target.kind.name, target.namespace, target.name)
        }
    }
}

impl Controller<'_> {
    async fn run(mut self, clock: &dyn Clock) -> Result<()> {
        loop {
            for update in self.informers.poll_ready(self.objects).await? {
                apply_update(&mut self.view, update);
            }
            let is_used = self.update_watches().await?;
            self.had_routes |= is_used;
            self.reconcile(clock.now()).await?;
            let shared = self.nodes.shared.clone();
            let mut tick = std::pin::pin!(tokio::time::sleep(TICK));
            loop {
                let event = tokio::select! {
                    event = self.informers.wait() => event,
                    () = shared.request_waiting.notified() => break,
                    () = &mut tick, if is_used => break,
                };
                let updates = self.informers.read(self.objects, event).await?;
                if updates
                    .into_iter()
                    .filter_map(|update| apply_update(&mut self.view, update).then_some(()))
                    .count()
                    > 0
                {
                    break;
                }
            }
        }
    }

    /// Watches the kinds that are currently needed, and returns whether anything uses routes.
    async fn update_watches(&mut self) -> Result<bool> {
        loop {
            let view = &self.view;
            let is_used = !sources(view).is_empty()
                || class::config(view).is_ok_and(|config| config.has_federation())
                || gateways(view)
                    .chain(view.all(DEPLOYMENT.kind))
                    .next()
                    .is_some();
            let mut wanted: Vec<&'static ObjectKind> = ALWAYS_WATCHED
                .into_iter()
                .chain(gateway_kinds(view))
                .collect();
            wanted.extend(
                WATCHED_WITH_ROUTES
                    .into_iter()
                    .filter(|kind| is_used || self.had_routes && *kind == &NODE),
            );
            wanted.extend(is_used.then_some(&kinds::NETWORK_POLICY));
            wanted.extend((is_used && !view.network_policies.is_empty()).then_some(&kinds::POD));
            let needs_ca_bundles = gateways(view)
                .chain(view.all(backend_tls::KIND))
                .next()
                .is_some();
            wanted.extend(needs_ca_bundles.then_some(&CONFIG_MAP));
            let watched: Vec<_> = self.informers.object_kinds().collect();
            for kind in watched.iter().filter(|kind| !wanted.contains(kind)) {
                for update in self.informers.remove(kind) {
                    apply_update(&mut self.view, update);
                }
            }
            let Some(kind) = wanted.into_iter().find(|kind| !watched.contains(kind)) else {
                return Ok(is_used);
            };
            if kind.kind == "GatewayClass" {
                class::ensure_gateway_class(self.objects, kind).await?;
            }
            let view = &mut self.view;
            let on_object = |kind: orc_reconcile::reference::Kind, object| {
                view.set(kind.name, object);
            };
            self.informers
                .add(self.objects, WatchSpec::all(kind), on_object)
                .await?;
        }
    }

    async fn reconcile(&mut self, now: Time) -> Result<()> {
        let shared = self.nodes.shared.clone();
        self.view.updates.now = Some(now);
        self.view.taken_ports = self.ports.taken(&self.view);
        self.view.backend_tls = backend_tls::resolve(&self.view);
        let mut patches = self
            .workloads
            .evaluate_canaries(self.objects, &mut self.view, &shared, now)
            .await?;
        let view = &self.view;
        let mut builder = Builder::new(view, &[]);
        let (config, mut record) = (class::config(view), self.ownership.record.clone());
        if let (Ok(config), Some(record)) = (&config, &mut record) {
            self.federation.update_owners(config, &mut record.federated);
        }
        let (statuses, hosts) = compile(&mut builder, view, record.as_ref(), now);
        if let Ok(config) = &config {
            self.issuer
                .refresh(builder.automatic_hosts(), config, now)
                .await;
        }
        self.issuer
            .refresh_identity(builder.needs_identity(), now)
            .await;
        let (mut table, mut report) = builder.finish(Some(self.issuer));
        orc_ingress::report_certificates(&table, &mut report, now, |pair| view.is_renewed(pair));
        hosts.isolate(&mut table);
        internal::protect_aliases(view, &mut table);
        if let Err(error) = self.ownership.save(hosts.record.clone()).await {
            report
                .warnings
                .push(format!("store the owners of host names: {error}"));
        }
        match config {
            Ok(config) => {
                config.configure(&mut table);
                let owner = |host: &str| hosts.namespace_of(host);
                self.federation
                    .apply(&config, &mut table, &mut report, owner, now)
                    .await;
            }
            Err(error) => report.add_problem("settings", error.to_string()),
        }
        report
            .routes
            .iter_mut()
            .for_each(|route| route.cluster = true);
        self.ports
            .claim(self.objects, &view.taken_ports, &mut table, &mut report)
            .await;
        patches.extend(self.workloads.scale(view, &table, &shared, now));
        for (object, status) in statuses {
            let target = self
                .kind(object)
                .map(|kind| Target::for_object(kind, object).with_subresource(Subresource::Status));
            let metadata = serde_json::json!({ "resourceVersion": object.resource_version() });
            patches.extend(target.map(|target| {
                (
                    target,
                    serde_json::json!({ "metadata": metadata, "status": status }),
                )
            }));
        }
        self.view.network_policies.apply(&mut table, &mut report);
        self.record_error_events(&report, now);
        self.publish(ClusterRoutes {
            version: String::new(),
            table,
            report,
        })?;
        self.apply_patches(patches).await;
        Ok(())
    }

    fn publish(&mut self, mut routes: ClusterRoutes) -> Result<()> {
        for node in self.view.all(NODE.kind) {
            if node.flag(&["ready"]) && !routes.report.routes.is_empty() {
                self.nodes.report_failure(node.name(), &mut routes.report);
            }
        }
        // A member without routes still answers probes, so that the others can tell it from one that is down.
        if routes.report.routes.is_empty()
            && routes.report.problems.is_empty()
            && routes.table.federation.is_none()
        {
            routes = ClusterRoutes::default();
        } else {
            routes.version = orc_ingress::digest(&serde_json::to_string(&routes)?);
        }
        self.rates.set(self.request_rates(&routes));
        let nodes = self.view.all(NODE.kind);
        let reachable = nodes.filter(|node| !node.text(&["address"]).is_empty());
        let names = reachable.map(Object::name).collect();
        self.nodes.publish(&names, routes, self.connect);
        self.nodes
            .served()
            .into_iter()
            .for_each(|routes| self.issuer.set_served(&routes.table.challenges));
        Ok(())
    }

    /// The request rates of routes and their Services, summed over all nodes.
    fn request_rates(&self, routes: &ClusterRoutes) -> Vec<RequestRate> {
        let reports = self.nodes.shared.reports();
        let rate = |name: String, selector, per_second| RequestRate {
            name,
            selector,
            per_second,
        };
        let route_rates = routes
            .report
            .routes
            .iter()
            .filter(|route| !route.name.starts_with("service/"))
            .map(|route| {
                let nodes = reports
                    .values()
                    .filter_map(|report| report.traffic.routes.get(&route.name));
                rate(
                    route.name.clone(),
                    BTreeMap::new(),
                    nodes.map(|traffic| traffic.requests).sum(),
                )
            });
        let service_rates = self.view.all(SERVICE.kind).filter_map(|service| {
            let prefix = upstream_prefix(service.namespace(), service.name());
            routes
                .table
                .upstreams
                .range(prefix.clone()..)
                .next()
                .filter(|(name, _)| name.starts_with(&prefix))?;
            let upstream_rates = reports.values().flat_map(|report| &report.rates);
            let sum = upstream_rates
                .filter(|(name, _)| name.starts_with(&prefix))
                .map(|(_, rate)| rate)
                .sum();
            let selector = service.string_map(&["spec", "selector"]).into_iter();
            Some(rate(
                route_name(service),
                selector
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .collect(),
                sum,
            ))
        });
        route_rates.chain(service_rates).collect()
    }

    fn kind(&self, object: &Object) -> Option<&'static ObjectKind> {
        let custom = || gateway_kinds(&self.view).find(|kind| kind.kind == object.kind());
        kinds::by_kind(object.api_version(), object.kind()).or_else(custom)
    }

    fn record_error_events(&mut self, report: &RouteReport, now: Time) {
        let errors = report.routes.iter().flat_map(|route| {
            route
                .errors
                .iter()
                .map(|error| (route.name.clone(), error.clone()))
        });
        let before = std::mem::replace(&mut self.reported, errors.collect());
        for (name, message) in self.reported.difference(&before) {
            let mut objects = sources(&self.view)
                .into_iter()
                .chain(gateways(&self.view))
                .chain(self.view.all(DEPLOYMENT.kind));
            let Some((object, kind)) = objects
                .find(|object| route_name(object) == *name)
                .and_then(|object| Some((object, self.kind(object)?)))
            else {
                continue;
            };
            let event = EventSpec {
                involved: Ref {
                    kind: kind_of(kind),
                    namespace: object.namespace().to_owned(),
                    name: object.name().to_owned(),
                },
                uid: object.uid().to_owned(),
                warning: true,
                reason: "RouteFailed".into(),
                message: message.clone(),
            };
            self.events.push(MANAGER, event, now);
        }
    }

    /// A failed patch is recomputed by the next reconcile.
    async fn apply_patches(&mut self, patches: Patches) {
        for (target, patch) in patches {
            if let Err(error) = self
                .objects
                .patch(&target, &Patch::Merge(patch), &WriteOptions::by(MANAGER))
                .await
            {
                tracing::debug!(%error, "update {} {}/{}", target.kind.kind, target.namespace, target.name);
            }
        }
        while self.events.flush(self.objects).await {}
    }
}

/// The Gateway API kinds whose CRDs are installed, at their storage version.
fn gateway_kinds(view: &View) -> impl Iterator<Item = &'static ObjectKind> {
    let is_ready = |definition: &&Object| {
        !definition.is_being_deleted()
            && custom::has_condition(definition.get(&["status"]), "Established")
    };
    let versions = view
        .all(CRD.kind)
        .filter(is_ready)
        .flat_map(|definition| custom::versions(definition.get(&["spec"])));
    let stored = versions
        .filter(|version| version.spec["storage"] == true)
        .map(|version| version.kind);
    stored.filter(|kind| GATEWAY_KINDS.contains(&kind.kind))
}
