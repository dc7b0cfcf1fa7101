//! Plans the prerequisites of a one-off container. `run` is an `up` of everything that its service needs,
//! followed by one more container (`one_off.rs`).

use std::collections::{BTreeMap, BTreeSet};

use orc_base::Result;

use crate::model::Project;
use crate::model::service::Service;
use crate::plan::planner::Planner;
use crate::plan::preflight::{self, PreflightErrors};
use crate::plan::{Plan, Up};
use crate::state::observe::Observed;

/// Plans the networks, volumes and image of `service`, and its dependencies unless `options.no_deps` is set.
/// Also returns the first container of each service.
pub(crate) fn one_off_prerequisites(
    project: &Project,
    observed: &Observed,
    service: &Service,
    options: &Up,
) -> Result<(Plan, BTreeMap<String, String>)> {
    let target: BTreeSet<String> = [service.name.clone()].into();
    let mut scope = match options.no_deps {
        true => BTreeSet::new(),
        false => project.with_dependencies(&target),
    };
    scope.remove(&service.name);
    let mut planner = Planner::new(project, observed, options, scope, Some(service))?;
    let mut errors = PreflightErrors::default();
    preflight::check_findings(project, &target, true, &mut planner.plan, &mut errors);
    errors.into_result()?;
    planner.plan_images()?;
    planner.ensure_images(service)?;
    planner.ensure_resources()?;
    planner.plan_services()?;
    planner.remove_orphans();
    if !options.no_deps {
        planner.dependency_steps(service);
    }
    Ok((planner.plan, planner.first_container))
}
