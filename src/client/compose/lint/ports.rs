//! Lints ports published on all host addresses, and host ports published more than once.

use std::collections::BTreeMap;

use crate::lint::sources::services;
use crate::lint::warning::{Report, Rule};
use crate::model::Project;
use crate::model::service::Service;
use crate::spec::scalar_or_empty;
use crate::yaml::node::{FieldPath, Node, Span};

/// A service's binding of a host port.
struct Binding<'a> {
    service: &'a str,
    ip: String,
    span: Span,
}

/// Checks the published ports of all services.
pub(crate) fn check(report: &mut Report, tree: &Node, project: &Project) {
    let mut taken: BTreeMap<(u16, String), Vec<Binding<'_>>> = BTreeMap::new();
    let section = FieldPath::ROOT.key("services");
    for (name, node) in services(tree) {
        let Some(service) = project.service(name) else {
            continue;
        };
        if matches!(service.network_mode.as_deref(), Some("host" | "none")) {
            continue;
        }
        report.service = Some(name.clone());
        let field_path = section.key(name);
        let field_path = field_path.key("ports");
        let mut last_open: Option<&Span> = None;
        for (index, port) in node
            .get("ports")
            .and_then(Node::list)
            .unwrap_or_default()
            .iter()
            .enumerate()
        {
            let field_path = field_path.index(index);
            // A range expands to many ports with the same span; report it once.
            if is_on_all_addresses(port) && last_open != Some(&port.span) {
                report_open_port(report, port, &field_path);
                last_open = Some(&port.span);
            }
            let Ok(number @ 1..) = scalar_or_empty(port, "published").parse::<u16>() else {
                continue;
            };
            let protocol = scalar_or_empty(port, "protocol");
            let binding = Binding {
                service: name,
                ip: scalar_or_empty(port, "host_ip"),
                span: port.span.clone(),
            };
            let replicas = service.replicas();
            if replicas > 1 {
                report.add(
                    Rule::DuplicatePort,
                    &port.span,
                    field_path,
                    format!("{replicas} replicas publish host port {number}/{protocol}"),
                    "publish a range (`8000-8010:80`), omit the host port, or put a proxy in front of the replicas",
                );
            }
            let bindings = taken.entry((number, protocol.clone())).or_default();
            let other = bindings
                .iter()
                .find(|other| conflicts(project, other, &binding));
            if let Some(other) = other {
                report.add(
                    Rule::DuplicatePort,
                    &port.span,
                    field_path,
                    format!(
                        "host port {number}/{protocol} is already published by `{}` ({})",
                        other.service, other.span
                    ),
                    "change one of the ports, or omit the host port to get an ephemeral one",
                );
            }
            bindings.push(binding);
        }
    }
    report.service = None;
}

fn is_on_all_addresses(port: &Node) -> bool {
    matches!(
        scalar_or_empty(port, "host_ip").as_str(),
        "" | "0.0.0.0" | "::"
    )
}

fn report_open_port(report: &mut Report, port: &Node, field_path: &FieldPath<'_>) {
    let (published, target) = (
        scalar_or_empty(port, "published"),
        scalar_or_empty(port, "target"),
    );
    let message = match published.as_str() {
        "" | "0" => format!(
            "container port {target} is published on an ephemeral port on all host addresses"
        ),
        published => format!("port {published} is published on all host addresses"),
    };
    report.add(
        Rule::OpenPort,
        &port.span,
        field_path,
        message,
        format!("use `127.0.0.1:{published}:{target}` if only local access is needed; otherwise ignore the rule in `x-orc-lint`"),
    );
}

/// Whether two bindings of the same port have overlapping addresses and belong to different services that can
/// run together.
fn conflicts(project: &Project, a: &Binding<'_>, b: &Binding<'_>) -> bool {
    let is_wildcard = |ip: &str| matches!(ip, "" | "0.0.0.0" | "::");
    let addresses_overlap = a.ip == b.ip || is_wildcard(&a.ip) || is_wildcard(&b.ip);
    let (Some(first), Some(second)) = (project.service(a.service), project.service(b.service))
    else {
        return false;
    };
    addresses_overlap && a.service != b.service && share_profile(first, second)
}

/// Services in disjoint profiles are rarely meant to run together. A service without profiles is always
/// active.
fn share_profile(a: &Service, b: &Service) -> bool {
    a.profiles.is_empty()
        || b.profiles.is_empty()
        || a.profiles
            .iter()
            .any(|profile| b.profiles.contains(profile))
}
