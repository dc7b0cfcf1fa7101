//! Derives the problems of routes, their certificates and their federation, without I/O.

use orc_docker_api::health::Problem;
use orc_host::ingress::{RouteReport, RouteStatus, refused_port_message};

use crate::problem;

pub(crate) fn problems(report: &RouteReport) -> Vec<Problem> {
    let shared = report.problems.iter().map(|found| Problem {
        cluster: found.cluster,
        ..problem::new("route", "", &found.subject, "Error", &found.reason)
    });
    let errors = report.routes.iter().filter_map(route_problem);
    let expiring = report.routes.iter().filter_map(expiry_problem);
    errors.chain(expiring).chain(shared).collect()
}

fn route_problem(route: &RouteStatus) -> Option<Problem> {
    let mut errors = route.errors.clone();
    errors.extend(
        route
            .refused_ports
            .iter()
            .copied()
            .map(refused_port_message),
    );
    (!errors.is_empty()).then(|| Problem {
        cluster: route.cluster,
        ..problem::new("route", "", &route.name, "Error", &errors.join("; "))
    })
}

/// It has its own kind, so that weeks of notice do not suppress the alert for an error of the route.
fn expiry_problem(route: &RouteStatus) -> Option<Problem> {
    let reason = route.certificate_warnings.join("; ");
    (!reason.is_empty()).then(|| Problem {
        cluster: route.cluster,
        ..problem::new("certificate", "", &route.name, "Expiring", &reason)
    })
}

#[test]
fn certificates_and_members_need_attention() {
    let stored = include_str!("../../../tests/fixtures/optional-members/route-problems.json");
    let report: RouteReport = serde_json::from_str(stored).unwrap();
    assert_eq!(report.routes[0].certificate_errors, report.routes[0].errors);
    let found: Vec<String> = problems(&report)
        .iter()
        .map(|found| format!("{} {}: {}", found.kind, found.name, found.status))
        .collect();
    assert_eq!(
        found,
        [
            "route ingress/shop/web: Error",
            "certificate ingress/shop/web: Expiring",
            "route member us: Error"
        ]
    );
}
