//! Selects the problems that concern a service from all that need attention. No I/O.

use std::collections::BTreeSet;

use orc_docker_api::health::Problem;

/// What a service belongs to and runs on.
#[derive(Debug, Default)]
pub struct Related {
    /// Projects and namespaces.
    pub projects: BTreeSet<String>,
    pub workloads: BTreeSet<String>,
    pub nodes: BTreeSet<String>,
    /// Whether the routes that it declares have been diagnosed. Any other route of its namespace may lead to it.
    pub has_route_findings: bool,
}

impl Related {
    /// Failing containers and pods are left out, because their own diagnosis says more. A problem that has no
    /// project, such as one of the daemon, concerns every service.
    pub fn includes(&self, problem: &Problem) -> bool {
        let is_own = |project: &str| self.projects.contains(project);
        let segments = Vec::from_iter(problem.name.split('/'));
        match (problem.kind.as_str(), segments.as_slice()) {
            _ if !problem.instance.is_empty() => false,
            ("webhook", _) | ("backup", ["cluster-state"]) => false,
            ("node", _) => !problem.cluster || self.nodes.contains(&problem.name),
            ("service", _) => is_own(&problem.project) && self.workloads.contains(&problem.name),
            ("route" | "certificate", [.., project, _]) => {
                is_own(project) && !(self.has_route_findings && is_declared(&segments))
            }
            ("backup", [_, project]) => is_own(project),
            ("volume", _) if problem.project.is_empty() => self
                .projects
                .iter()
                .any(|project| problem.name.starts_with(&format!("{project}_"))),
            _ => problem.project.is_empty() || is_own(&problem.project),
        }
    }
}

/// Whether the segments name a route from `x-orc-route`, rather than a user's own Ingress or HTTPRoute.
fn is_declared(segments: &[&str]) -> bool {
    match segments {
        [_, _] | ["service", ..] => true,
        ["ingress", _, name] => name
            .trim_end_matches(|c: char| c == '-' || c.is_ascii_digit())
            .ends_with("-route"),
        _ => false,
    }
}

#[test]
fn selects_the_problems_of_one_service() {
    let related = Related {
        projects: ["shop".to_owned()].into(),
        workloads: ["web".to_owned()].into(),
        nodes: ["n1".to_owned()].into(),
        has_route_findings: true,
    };
    for (kind, project, name, expected) in [
        ("node", "", "n1", true),
        ("node", "", "n2", false),
        ("service", "shop", "web", true),
        ("service", "shop", "db", false),
        ("service", "blog", "web", false),
        ("route", "", "ingress/shop/www", true),
        ("route", "", "blog/shop", false),
        ("route", "", "ingress/shop/web-route-2", false),
        ("route", "", "member us", true),
        ("certificate", "", "shop/web", false),
        ("certificate", "", "httproute/shop/www", true),
        ("certificate", "", "ingress/blog/www", false),
        ("backup", "", "project/shop", true),
        ("backup", "", "namespace/blog", false),
        ("volume", "", "shop_db.diverged-1", true),
        ("failover", "blog", "blog_db", false),
        ("webhook", "", "alerts", false),
        ("of a later release", "", "scheduler", true),
    ] {
        let problem = Problem {
            kind: kind.into(),
            project: project.into(),
            name: name.into(),
            cluster: true,
            ..Problem::default()
        };
        assert_eq!(related.includes(&problem), expected, "{kind} {name}");
    }
}
