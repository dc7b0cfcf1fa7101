//! A copy of the controller's last state, for callers that must not wait while it waits for the proxy. No I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use orc_host::ingress::{ClusterRoutes, RouteReport, STALLED_PROXY};

use crate::local::proxy::Proxy;
use crate::local::store::Records;
use crate::local::view::parse_settings;

#[derive(Default)]
pub(super) struct Summary {
    /// The projects with routes on this host.
    pub(super) projects: BTreeSet<String>,
    /// The services whose callers an internal route restricts, as `PROJECT/SERVICE`.
    pub(super) restricted: BTreeSet<String>,
    /// The containers that were stopped for being idle.
    pub(super) idle: BTreeSet<String>,
    /// Why the stored routes are unreadable.
    pub(super) error: Option<String>,
    /// Where the proxy may send a request, or has one in flight.
    pub(super) endpoints: Vec<SocketAddr>,
    /// The routes of the host and of its cluster, without what the proxy says about them.
    pub(super) report: RouteReport,
}

impl Summary {
    pub(super) fn new(
        records: &Result<Records, String>,
        report: &RouteReport,
        cluster: &ClusterRoutes,
        proxy: &Proxy,
    ) -> Self {
        let services = || records.iter().flat_map(|records| &records.services);
        let projects = services().filter_map(|(name, _)| Some(name.split_once('/')?.0.to_owned()));
        let upstreams = proxy.table().unwrap_or(&cluster.table).upstreams.values();
        let routed = upstreams.flat_map(|upstream| &upstream.endpoints);
        let mut restricted = BTreeSet::new();
        for (name, record) in services() {
            let (project, service) = name.split_once('/').unwrap_or_default();
            for route in parse_settings(&record.routes.settings) {
                if let Some(called) = route.intercepted_service(service)
                    && (route.allow.is_some() || route.is_protected())
                {
                    restricted.insert(format!("{project}/{called}"));
                }
            }
        }
        Self {
            projects: projects.collect(),
            restricted,
            idle: services()
                .flat_map(|(_, record)| record.idle.clone())
                .collect(),
            error: records.as_ref().err().cloned(),
            endpoints: routed.chain(&proxy.traffic.draining).copied().collect(),
            report: merged(report.clone(), cluster.report.clone()),
        }
    }

    /// The report while the proxy does not respond. It has no errors, which would count against a release.
    pub(super) fn stalled_report(&self) -> RouteReport {
        let mut report = self.report.clone();
        for route in &mut report.routes {
            route.notes.push("the proxy does not respond".into());
        }
        let reason = "the proxy does not respond, and is about to be replaced";
        report.add_problem(STALLED_PROXY, reason.into());
        report
    }
}

fn merged(mut report: RouteReport, cluster: RouteReport) -> RouteReport {
    report.routes.extend(cluster.routes);
    report.ca_certificates.extend(cluster.ca_certificates);
    report.ca_certificates.sort();
    report.ca_certificates.dedup();
    report.warnings.extend(cluster.warnings);
    for mut problem in cluster.problems {
        problem.cluster = true;
        report.problems.push(problem);
    }
    report
}
