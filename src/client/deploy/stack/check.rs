//! Rejects a project before any of it is deployed, if the cluster would reject one of its services.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::stack::model::Stack;
use orc_compose::stack::position::{locate_error, unsupported};
use orc_host::container::NetworkMode;
use orc_host::swarm::Node;
use orc_swarm::lower::check::check;
use orc_swarm::lower::export::compose_name;

/// Reports each invalid service with its file and line.
pub(crate) fn validate_services(project: &Project, stack: &Stack) -> Result<()> {
    let all = stack.services.iter().enumerate();
    Error::all(all.filter_map(|(index, spec)| {
        let error = check(spec, &stack.services[..index]).err()?;
        Some(locate_error(
            project,
            compose_name(spec, &spec.name),
            &error,
        ))
    }))
}

/// Nodes of earlier releases ignore the settings that only `orc up` uses. This fails where that would weaken
/// isolation.
pub(crate) fn check_node_versions(
    project: &Project,
    stack: &mut Stack,
    nodes: &[Node],
) -> Result<()> {
    // Releases 0.1.0 and 0.2.0 both report this version.
    let old = nodes.iter().filter(|node| node.engine_version == "0.1.0");
    let old = Vec::from_iter(old.map(|node| node.name.as_str())).join(", ");
    if !old.is_empty()
        && let Some(service) = project
            .services
            .values()
            .find(|service| service.identity_label().is_some())
    {
        let text = format!("requires orc 0.3.0 on every node: upgrade {old}");
        return Err(unsupported(project, &service.name, "x-orc-identity", &text));
    }
    let services = stack
        .services
        .iter()
        .filter(|spec| spec.is_compose() && !old.is_empty());
    if services.clone().next().is_some() {
        stack.warnings.push(format!("tasks on nodes with a release before 0.3.0 may run without health checks: upgrade {old}"));
    }
    let isolated = services.filter(|spec| spec.task.container.network_mode == NetworkMode::None);
    let text = format!("`none` requires orc 0.3.0 on every node: upgrade {old}");
    Error::all(isolated.map(|spec| {
        unsupported(
            project,
            compose_name(spec, &spec.name),
            "network_mode",
            &text,
        )
    }))
}
