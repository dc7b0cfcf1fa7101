//! Refuses a project before any of it is deployed, if the cluster would refuse one of its services.

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::stack::model::Stack;
use orc_compose::stack::position::within;
use orc_swarm::lower::check::check;
use orc_swarm::lower::export::compose_name;

/// Reports each such service with its file and line.
pub(crate) fn services(project: &Project, stack: &Stack) -> Result<()> {
    let all = stack.services.iter().enumerate();
    Error::all(all.filter_map(|(index, spec)| {
        let error = check(spec, &stack.services[..index]).err()?;
        Some(within(project, compose_name(spec, &spec.name), &error))
    }))
}
