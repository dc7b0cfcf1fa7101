//! Derives the problems of routes, their certificates and their federation, without I/O.

use orc_docker_api::health::{NOT_RESPONDING, Problem};
use orc_host::ingress::{RouteReport, RouteStatus, STALLED_PROXY, refused_port_message};

use crate::problem;

pub(crate) fn problems(report: &RouteReport) -> Vec<Problem> {
    let shared = report.problems.iter().map(|found| {
        let status = match found.subject.as_str() {
            STALLED_PROXY => NOT_RESPONDING,
            _ => "Error",
        };
        Problem {
            cluster: found.cluster,
            ..problem::new("route", "", &found.subject, status, &found.reason)
        }
    });
    let errors = report.routes.iter().filter_map(route_problem);
    let certificates = report.routes.iter().flat_map(certificate_problems);
    errors.chain(certificates).chain(shared).collect()
}

fn route_problem(route: &RouteStatus) -> Option<Problem> {
    let mut errors = route.errors.clone();
    errors.retain(|error| !route.certificate_errors.contains(error));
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

/// They are separate from the route's problem, because an alert does not fire again when its reason changes.
fn certificate_problems(route: &RouteStatus) -> impl Iterator<Item = Problem> {
    [
        ("Invalid", &route.certificate_errors),
        ("Expiring", &route.certificate_warnings),
    ]
    .into_iter()
    .filter(|(_, reasons)| !reasons.is_empty())
    .map(move |(status, reasons)| Problem {
        cluster: route.cluster,
        ..problem::new("certificate", "", &route.name, status, &reasons.join("; "))
    })
}

#[test]
fn certificates_and_members_need_attention() {
    let stored = include_str!("../../../tests/fixtures/optional-members/route-problems.json");
    let report: RouteReport = serde_json::from_str(stored).unwrap();
    assert_eq!(report.routes[0].certificate_errors, report.routes[0].errors);
    let found: Vec<String> = problem::grouped(problems(&report))
        .iter()
        .map(|found| format!("{} {}: {}", found.kind, found.name, found.status))
        .collect();
    assert_eq!(
        found,
        [
            "certificate ingress/shop/web: Expiring",
            "certificate ingress/shop/web: Invalid",
            "route member us: Error"
        ]
    );
}
