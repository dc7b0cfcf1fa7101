//! Explains the state of a service or container, on the host or on the cluster.

use std::collections::BTreeSet;

use orc_base::{Id, Result};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::record::Location;
use orc_compose::state::{labels, names, task_containers};
use orc_host::container::Container;

use crate::connection::Connection;
use crate::containers::published;
use crate::containers::related::Related;
use crate::select;

/// The diagnosis of a service or container.
#[derive(Debug, Default)]
pub struct Report {
    /// One text per container, then one per failing port or route.
    pub findings: Vec<String>,
    /// The cluster's name for the service, if it runs there.
    pub cluster_service: Option<String>,
    /// The Compose services that `name` stands for, each after its project.
    pub services: BTreeSet<(String, String)>,
    pub related: Related,
}

/// Says so if the container cannot start another process or thread.
async fn process_limit(host: &dyn orc_host::Host, container: &Container) -> Option<String> {
    container
        .spec
        .resources
        .pids
        .filter(|limit| *limit > 0 && container.state.is_running())?;
    let stats = host.stats(&container.id).await.ok()?;
    let (name, limit) = (&container.name, stats.pids_max?);
    (stats.pids? >= limit).then(|| {
        format!("{name} has reached its limit of {limit} processes and threads: raise `pids_limit`")
    })
}

/// `name` is a container, or a service of `project`. If `project` is `None`, the service may belong to any
/// project.
pub async fn explain(
    connection: &dyn Connection,
    project: Option<&str>,
    name: &str,
) -> Result<Report> {
    let host = connection.host().await?;
    let qualified = |container: &Container| {
        format!(
            "{}_{}",
            container.labels[labels::PROJECT],
            names::service(container)
        )
    };
    let is_match = |container: &Container| {
        let is_in_project =
            project.is_none_or(|project| container.labels[labels::PROJECT] == project);
        let is_of_service =
            qualified(container) == name || is_in_project && names::service(container) == name;
        container.name == name || is_of_service && !names::is_one_off(container)
    };
    let mut containers = select::all_containers(connection, Some(Location::Host)).await?;
    containers.retain(is_match);
    let mut report = Report::default();
    if containers.is_empty() {
        containers = select::all_containers(connection, Some(Location::Cluster)).await?;
        containers.retain(is_match);
        report.cluster_service = containers.first().map(qualified);
        containers = task_containers::inspect_all(&*host, containers).await;
    }
    let services = BTreeSet::from_iter(containers.iter().map(|container| {
        (
            container.labels[labels::PROJECT].clone(),
            names::service(container).to_owned(),
        )
    }));
    if containers.is_empty() {
        containers.extend(
            host.inspect_container(name)
                .await
                .ok()
                // A short prefix of an ID may be the name of a service, such as `db`.
                .filter(|container| container.name == name || name.len() >= Id::SHORT),
        );
    }
    containers.sort_by(|a, b| a.name.cmp(&b.name));
    for container in &containers {
        let mut diagnosis = Diagnosis::examine(&*host, container, connection.now()).await;
        if diagnosis.ok {
            diagnosis.log.clear();
        }
        report.findings.push(diagnosis.to_string());
        report
            .findings
            .extend(process_limit(&*host, container).await);
    }
    let ports = if containers.is_empty() || report.cluster_service.is_some() {
        let service = report.cluster_service.as_deref().unwrap_or(name);
        published::check_service(connection, service).await
    } else if let Some(running) = containers.iter().find(|one| one.state.is_running()) {
        published::check_container(connection, running).await
    } else {
        Ok(Vec::new())
    };
    // Only a manager has services.
    report.findings.extend(ports.unwrap_or_default());
    report.related.has_route_findings = !services.is_empty();
    report.services.clone_from(&services);
    for (project, service) in services {
        report.related.projects.insert(project.clone());
        let routes = orc_swarm::served_routes::project_routes(&*host, &project, &[&service])
            .await?
            .into_values();
        report.findings.extend(
            routes
                .flat_map(|routes| {
                    routes
                        .problems
                        .into_iter()
                        .chain(routes.certificate_warnings)
                })
                .map(|problem| format!("route of {service}: {problem}")),
        );
    }
    Ok(report)
}
