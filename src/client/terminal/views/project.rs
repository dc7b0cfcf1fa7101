//! `compose ps`, `ls`, `top` and `images`.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_compose::state::labels;
use orc_host::container::{Container, State, Top};
use orc_host::image::Image;
use serde_json::{Value, json};

use crate::format::{Column, Row};
use crate::table::Table;
use crate::views::describe;

/// The default columns of `compose ps`.
pub const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("SERVICE", "Service"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("PORTS", "Ports"),
];

/// One row of `compose ps`, with Docker Compose's fields.
pub fn row(container: &Container, project: &str, now: Time, no_trunc: bool) -> Row {
    let mut publishers: Vec<Value> = container
        .published
        .iter()
        .map(|port| {
            json!({
                "URL": port.host_ip.to_string(), "TargetPort": port.port.number,
                "PublishedPort": port.host_port, "Protocol": port.port.protocol.to_string(),
            })
        })
        .collect();
    if container.state.is_running() {
        let bound = container.published.iter().map(|port| port.port).collect();
        publishers.extend(container.spec.exposed_ports.difference(&bound).map(|port| {
            json!({
                "URL": "", "TargetPort": port.number,
                "PublishedPort": 0, "Protocol": port.protocol.to_string(),
            })
        }));
    }
    publishers.sort_by_key(|publisher| publisher["TargetPort"].as_u64());
    let base_row = describe::container(container, now, no_trunc);
    let (exit, health) = match (&container.state, &container.health) {
        (State::Exited { exit }, _) => (exit.code, ""),
        (State::Running { .. }, Some(health)) => (0, health.status.as_str()),
        _ => (0, ""),
    };
    let service = container.labels.get(labels::SERVICE);
    let mut row = base_row
        .with("ExitCode", exit)
        .with("Health", health)
        .with("Name", container.name.clone())
        .with("Project", project)
        .with("Publishers", publishers)
        .with("Service", service.map_or("", String::as_str));
    row.fields.sort_by_key(|(name, _)| *name);
    row
}

/// The default columns of `compose ls`.
pub const PROJECT_COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("STATUS", "Status"),
    ("CONFIG FILES", "ConfigFiles"),
];

/// One row of `compose ls`.
pub fn project(name: &str, containers: &[&Container]) -> Row {
    let mut states: BTreeMap<&str, usize> = BTreeMap::new();
    for container in containers {
        *states.entry(container.state.as_str()).or_default() += 1;
    }
    let status: Vec<String> = states
        .iter()
        .map(|(state, count)| format!("{state}({count})"))
        .collect();
    let mut files: Vec<&str> = Vec::new();
    let lists = containers
        .iter()
        .filter_map(|container| container.labels.get(labels::CONFIG_FILES));
    for file in lists.flat_map(|list| list.split_terminator(',')) {
        if !files.contains(&file) {
            files.push(file);
        }
    }
    Row::default()
        .with("Name", name)
        .with("Status", status.join(", "))
        .with("ConfigFiles", files.join(","))
}

/// The processes of all containers as one table; empty if there are none.
pub fn top(containers: &[(Container, Top)]) -> String {
    let Some((_, first)) = containers.first() else {
        return String::new();
    };
    let mut titles = vec!["SERVICE", "#"];
    titles.extend(first.titles.iter().map(String::as_str));
    let mut table = Table::new(&titles);
    for (container, top) in containers {
        let replica = [labels::SERVICE, labels::CONTAINER_NUMBER]
            .map(|key| container.labels.get(key).cloned().unwrap_or_default());
        for process in &top.processes {
            table.row(replica.iter().chain(process).cloned());
        }
    }
    table.render()
}

/// The default columns of `compose images`.
pub const IMAGE_COLUMNS: &[Column] = &[
    ("CONTAINER", "ContainerName"),
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("PLATFORM", "Platform"),
    ("IMAGE ID", "ID"),
    ("SIZE", "Size"),
    ("CREATED", "CreatedSince"),
];

/// One row of `compose images`. As in Docker Compose, JSON output has full IDs and numeric sizes.
pub fn image_row(container: &Container, image: &Image, now: Time, as_json: bool) -> Row {
    let (repository, tag) = describe::split_tag(&container.spec.image);
    let row = Row::default()
        .with("ContainerName", container.name.clone())
        .with("Repository", repository)
        .with("Tag", if tag == "<none>" { "latest" } else { tag })
        .with("Platform", format!("{}/{}", image.os, image.architecture));
    match as_json {
        true => row
            .with("ID", image.id.clone())
            .with("Size", image.size_bytes)
            .with("Created", image.created.map(|time| time.to_string())),
        false => row
            .with("ID", describe::short_id(&image.id))
            .with("Size", orc_base::units::format_bytes(image.size_bytes))
            .with(
                "CreatedSince",
                image
                    .created
                    .map_or("N/A".into(), |time| describe::ago(time, now)),
            ),
    }
}
