//! Orphans: the workloads of a project that its files do not define.

use crate::model::Project;
use crate::plan::Plan;
use crate::plan::observation::{Activity, Role, Workload};

/// The cause of a removal that keeps the anonymous volumes: the service may only have been renamed.
pub(crate) const ORPHAN: &str = "orphan";

pub(super) fn is_orphan(project: &Project, workload: &Workload<'_>) -> bool {
    match workload.role {
        Role::Service => project.service(workload.service).is_none(),
        Role::OtherFiles => false,
        Role::OneOff | Role::Hook => {
            !matches!(workload.activity, Activity::Up | Activity::Stopped(None))
        }
    }
}

/// Reads `COMPOSE_IGNORE_ORPHANS` from the environment or the project's `.env`.
pub(super) fn are_ignored(project: &Project) -> bool {
    let value = project.environment.get("COMPOSE_IGNORE_ORPHANS");
    let value = value.map(|value| value.trim().to_ascii_lowercase());
    value.is_some_and(|value| matches!(value.as_str(), "1" | "t" | "true" | "y" | "yes" | "on"))
}

/// Failed `pre_start` containers are not reported, because the next attempt removes them.
pub(super) fn warn<'w>(
    orphans: impl IntoIterator<Item = &'w Workload<'w>>,
    project: &Project,
    plan: &mut Plan,
) {
    let reported = orphans
        .into_iter()
        .filter(|orphan| orphan.role != Role::Hook);
    let names = Vec::from_iter(reported.map(|orphan| orphan.name));
    if !names.is_empty() && !are_ignored(project) {
        plan.warn(format!(
            "Found orphan containers ([{}]) for this project. If you removed or renamed this service in your compose file, you can run this command with the --remove-orphans flag to clean it up. (project {})",
            names.join(" "),
            project.name
        ));
    }
}
