//! Decides whether a service's name resolves to a virtual IP or to its task addresses.

use orc_host::swarm::Resolution;

use crate::model::Project;
use crate::model::service::Service;
use crate::stack::model::Semantics;
use crate::yaml::node::Node;

/// Redis and its forks.
const REDIS: [&str; 3] = ["redis", "valkey", "keydb"];

/// The service's `endpoint_mode`, or its default.
pub(super) fn endpoint_mode(
    project: &Project,
    service: &Service,
    semantics: Semantics,
) -> Resolution {
    let deploy = service.deploy.as_ref();
    match deploy.and_then(|deploy| deploy.endpoint_mode.as_deref()) {
        Some("dnsrr") => Resolution::Dnsrr,
        None if semantics == Semantics::Compose && is_under_sentinel(project, service) => {
            Resolution::Dnsrr
        }
        _ => Resolution::Vip,
    }
}

/// Redis Sentinel identifies a server by its address. It would treat the virtual IP and the task as two
/// servers, and at the second failover make the master a replica of itself.
fn is_under_sentinel(project: &Project, service: &Service) -> bool {
    // The tree also has the services that the command did not select.
    let services = project.tree.get("services").and_then(Node::map);
    let all = || services.into_iter().flat_map(|services| services.iter());
    let has_sentinel = all().any(|(name, entry)| mentions_program(name, &entry.node, "sentinel"));
    let node = services.and_then(|services| services.get(&service.name));
    has_sentinel
        && node.is_some_and(|node| {
            REDIS
                .iter()
                .any(|program| mentions_program(&service.name, node, program))
        })
}

/// Whether a service's name, image or command line mentions a program.
fn mentions_program(name: &str, service: &Node, program: &str) -> bool {
    let values = ["image", "entrypoint", "command"]
        .into_iter()
        .filter_map(|key| service.get(key));
    let words = values.flat_map(|value| value.list().unwrap_or(std::slice::from_ref(value)));
    words
        .filter_map(Node::text)
        .chain([name])
        .any(|word| word.contains(program))
}
