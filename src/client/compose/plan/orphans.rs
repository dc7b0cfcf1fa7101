//! Finds orphans: containers of a project that its files do not define.
//!
//! Several sets of files may share a project name, each with its own services. A label records the files of
//! each container, and containers from another set are not orphans.

use std::collections::BTreeSet;
use std::path::Path;

use orc_host::container::{Container, State};

use crate::load::files::relative;
use crate::model::Project;
use crate::plan::claims::Fate;
use crate::plan::{Plan, Up};
use crate::state::labels;
use crate::state::observe::{Observed, is_hook, is_one_off, label};

/// The cause of a removal that keeps the anonymous volumes: the service may only have been renamed.
pub(super) const ORPHAN: &str = "orphan";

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

/// The containers that `up` removes because their services are gone.
pub(super) fn removed<'o>(
    project: &Project,
    observed: &'o Observed,
    options: &Up,
) -> Vec<&'o Container> {
    let mut all = if options.remove_orphans {
        orphans(project, observed)
    } else {
        Vec::new()
    };
    all.extend(
        options
            .remove
            .iter()
            .flat_map(|name| observed.service_containers(name)),
    );
    all.sort_by_key(|container| &container.name);
    all.dedup_by_key(|container| &container.id);
    all
}

/// Whether a container was created from a subset or superset of the project's files, since an override file
/// may have been added or removed. They may be in another checkout. True if the label is missing.
fn is_from_project_files(project: &Project, container: &Container) -> bool {
    let own = BTreeSet::from_iter(
        project
            .files
            .iter()
            .map(|file| relative(&project.working_dir, file)),
    );
    let files = label(container, labels::CONFIG_FILES)
        .unwrap_or_default()
        .split(',')
        .filter(|file| !file.is_empty());
    let directory = label(container, labels::WORKING_DIR).map(Path::new);
    directory
        .into_iter()
        .chain([&*project.working_dir])
        .any(|directory| {
            let files =
                BTreeSet::from_iter(files.clone().map(|file| relative(directory, file.as_ref())));
            files.is_subset(&own) || own.is_subset(&files)
        })
}

/// What `up` does with a service that it does not deploy.
pub(crate) fn fate(project: &Project, options: &Up, service: &str, is_orphan: bool) -> Fate {
    let was_stopped = options.rollback && project.disabled.contains_key(service);
    if options.remove.contains(service) || is_orphan && options.remove_orphans {
        Fate::Removed
    } else if was_stopped {
        Fate::Ends
    } else if is_orphan && !ignores_orphans(project) {
        Fate::Orphaned
    } else if is_orphan {
        Fate::Tolerated
    } else {
        Fate::Stays
    }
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
