//! Finds orphans: containers of a project that its files do not define.
//!
//! Several sets of files may share a project name, each with its own services. A label records the files of
//! each container, and containers from another set are not orphans.

use std::collections::BTreeSet;

use orc_host::container::{Container, State};

use crate::model::Project;
use crate::plan::Plan;
use crate::state::labels;
use crate::state::observe::{Observed, is_hook, is_one_off, label};

/// Returns the containers of unknown services, and exited one-off containers.
pub(super) fn orphans<'o>(project: &Project, observed: &'o Observed) -> Vec<&'o Container> {
    observed
        .containers
        .iter()
        .filter(|container| match is_one_off(container) {
            true => matches!(container.state, State::Exited { .. }),
            false => {
                let service = label(container, labels::SERVICE);
                let unknown = service.is_none_or(|name| project.service(name).is_none());
                unknown && is_from_project_files(project, container)
            }
        })
        .collect()
}

/// Whether a container was created from a subset or superset of the project's files, since an override file
/// may have been added or removed. True if the label is missing.
fn is_from_project_files(project: &Project, container: &Container) -> bool {
    let container_files = label(container, labels::CONFIG_FILES).unwrap_or_default();
    let container_files: BTreeSet<&str> = container_files
        .split(',')
        .filter(|file| !file.is_empty())
        .collect();
    let files: Vec<String> = project
        .files
        .iter()
        .map(|file| file.display().to_string())
        .collect();
    let files: BTreeSet<&str> = files.iter().map(String::as_str).collect();
    container_files.is_subset(&files) || files.is_subset(&container_files)
}

/// Reads `COMPOSE_IGNORE_ORPHANS` from the environment or the project's `.env`.
fn ignores_orphans(project: &Project) -> bool {
    let value = project.environment.get("COMPOSE_IGNORE_ORPHANS");
    let value = value.map(|value| value.trim().to_ascii_lowercase());
    value.is_some_and(|value| matches!(value.as_str(), "1" | "t" | "true" | "y" | "yes" | "on"))
}

/// Failed `pre_start` containers are not reported, because the next attempt removes them.
pub(super) fn warn_about_orphans(orphans: &[&Container], project: &Project, plan: &mut Plan) {
    let names: Vec<&str> = orphans
        .iter()
        .filter(|container| !is_hook(container))
        .map(|container| container.name.as_str())
        .collect();
    warn_about_orphan_names(&names, project, plan);
}

pub(crate) fn warn_about_orphan_names(names: &[&str], project: &Project, plan: &mut Plan) {
    if !names.is_empty() && !ignores_orphans(project) {
        plan.warn(format!(
            "Found orphan containers ([{}]) for this project. If you removed or renamed this service in your compose file, you can run this command with the --remove-orphans flag to clean it up. (project {})",
            names.join(" "),
            project.name
        ));
    }
}
