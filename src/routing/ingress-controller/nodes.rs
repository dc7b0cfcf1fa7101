//! Pushes the route table to each node and collects the nodes' traffic metrics.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use orc_base::Error;
use orc_base::task::Tasks;
use orc_host::ingress::traffic::Traffic;
use orc_host::ingress::{ClusterRoutes, Ingress, RouteReport, SyncReply, SyncRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

const SYNC_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A node that has not taken the routes for this long is a problem. A dead one is `Down` before that.
const FAILING_AFTER: Duration = Duration::from_secs(45);
/// The period over which request rates are averaged.
const RATE_WINDOW: Duration = Duration::from_secs(10);

/// Returns a client for a node's daemon, given the node's name.
pub type Connect<'a> = &'a (dyn Fn(&str) -> Box<dyn Ingress> + Sync);

/// The latest report from a node.
#[derive(Default)]
pub(super) struct Report {
    /// The version of the node's route table. `None` while the node does not respond.
    pub(super) version: Option<String>,
    pub(super) traffic: Traffic,
    /// Requests per second, by upstream.
    pub(super) rates: BTreeMap<String, f64>,
    /// When the node began to fail, and its first error.
    failure: Option<(Instant, Error)>,
}

impl Report {
    /// Keeps the node's counters, but assumes that it has no requests in flight.
    fn fail(&mut self, error: Error) {
        (self.version, self.rates) = (None, BTreeMap::new());
        for upstream in self.traffic.upstreams.values_mut() {
            (upstream.active, upstream.waiting) = (0, 0);
        }
        self.failure.get_or_insert((Instant::now(), error));
    }
}

#[derive(Default)]
pub(super) struct Shared {
    reports: Mutex<BTreeMap<String, Report>>,
    /// Notified when a request is waiting for a service to become available.
    pub(super) request_waiting: Notify,
}

impl Shared {
    pub(super) fn reports(&self) -> MutexGuard<'_, BTreeMap<String, Report>> {
        self.reports.lock()
    }
}

#[derive(Default)]
pub(super) struct Nodes {
    pub(super) shared: Arc<Shared>,
    routes: watch::Sender<Arc<ClusterRoutes>>,
    tasks: BTreeMap<String, Tasks>,
}

impl Nodes {
    /// Pushes `routes` to the nodes in `names`. A node that already has an empty table is not polled.
    pub(super) fn publish(
        &mut self,
        names: &BTreeSet<&str>,
        routes: ClusterRoutes,
        connect: Connect<'_>,
    ) {
        if self.routes.borrow().version != routes.version {
            self.routes.send_replace(Arc::new(routes));
        }
        self.tasks.retain(|name, _| names.contains(name.as_str()));
        self.shared
            .reports()
            .retain(|name, _| names.contains(name.as_str()));
        for name in names {
            self.tasks.entry((*name).to_owned()).or_insert_with(|| {
                let tasks = Tasks::default();
                let (node, daemon) = ((*name).to_owned(), Arc::<dyn Ingress>::from(connect(name)));
                let (routes, shared) = (self.routes.subscribe(), self.shared.clone());
                tasks.supervise("route-sync", move || {
                    sync(node.clone(), daemon.clone(), routes.clone(), shared.clone())
                });
                tasks
            });
        }
    }

    /// Adds a problem if this node keeps failing to take the routes.
    pub(super) fn report_failure(&self, node: &str, report: &mut RouteReport) {
        let reports = self.shared.reports();
        if let Some((since, error)) = reports.get(node).and_then(|own| own.failure.as_ref())
            && since.elapsed() >= FAILING_AFTER
        {
            let reason = format!("node {node} may serve earlier routes: {error}");
            report.add_problem(&format!("node {node}"), reason);
        }
    }

    /// The latest route table, if all responding nodes serve it.
    pub(super) fn served(&self) -> Option<Arc<ClusterRoutes>> {
        let (routes, reports) = (self.routes.borrow().clone(), self.shared.reports());
        let mut versions = reports
            .values()
            .filter_map(|report| report.version.as_ref())
            .peekable();
        (versions.peek().is_some() && versions.all(|version| *version == routes.version))
            .then_some(routes)
    }
}

async fn sync(
    node: String,
    daemon: Arc<dyn Ingress>,
    mut routes: watch::Receiver<Arc<ClusterRoutes>>,
    shared: Arc<Shared>,
) {
    let (mut node_version, mut history) = (None, VecDeque::new());
    loop {
        let desired = routes.borrow_and_update().clone();
        let is_current = node_version.as_ref() == Some(&desired.version);
        let request = SyncRequest {
            routes: (!is_current).then(|| (*desired).clone()),
        };
        let reply = tokio::select! {
            _ = routes.changed(), if is_current => continue,
            reply = tokio::time::timeout(SYNC_TIMEOUT, daemon.sync(&request)), if !is_current || !desired.version.is_empty() => reply,
        };
        match reply.unwrap_or_else(|_| Err(Error::timeout("no response"))) {
            Ok(SyncReply { version, traffic }) => {
                if traffic
                    .upstreams
                    .values()
                    .any(|upstream| upstream.waiting > 0)
                {
                    shared.request_waiting.notify_one();
                }
                node_version = Some(version);
                let rates = rates(&mut history, &traffic);
                shared.reports().insert(
                    node.clone(),
                    Report {
                        version: node_version.clone(),
                        traffic,
                        rates,
                        failure: None,
                    },
                );
            }
            Err(error) => {
                tracing::debug!(node, %error, "send the routes");
                shared
                    .reports()
                    .entry(node.clone())
                    .or_default()
                    .fail(error);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

fn rates(
    history: &mut VecDeque<(Instant, BTreeMap<String, u64>)>,
    traffic: &Traffic,
) -> BTreeMap<String, f64> {
    let counts = traffic
        .upstreams
        .iter()
        .map(|(name, upstream)| (name.clone(), upstream.requests));
    while history
        .get(1)
        .is_some_and(|(time, _)| time.elapsed() >= RATE_WINDOW)
    {
        history.pop_front();
    }
    if history
        .back()
        .is_none_or(|(time, _)| time.elapsed() >= RATE_WINDOW / 10)
    {
        history.push_back((Instant::now(), counts.clone().collect()));
    }
    let (since, before) = &history[0];
    let seconds = since.elapsed().as_secs_f64().max(1.0);
    let rate = |(name, count): (String, u64)| {
        let rate = count.saturating_sub(before.get(&name).copied().unwrap_or(0)) as f64 / seconds;
        (name, rate)
    };
    counts.map(rate).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_keeps_failing_is_a_problem() {
    let (nodes, mut own, mut report) = <(Nodes, Report, RouteReport)>::default();
    own.fail(Error::timeout("no response"));
    nodes.shared.reports().insert("n2".into(), own);
    for expected in [0, 1] {
        for node in ["n1", "n2"] {
            nodes.report_failure(node, &mut report);
        }
        assert_eq!(report.problems.len(), expected);
        tokio::time::sleep(FAILING_AFTER).await;
    }
}
