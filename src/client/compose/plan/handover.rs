//! What moving a whole project to another target needs from its definition.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::model::Project;
use crate::plan::Up;

/// Refuses if the handover would stop something that it does not start again.
/// `running` has the name and service of each container, and whether it is a one-off.
pub fn check_scope<'c>(
    project: &Project,
    up: &Up,
    running: impl Iterator<Item = (&'c str, &'c str, bool)>,
) -> Result<()> {
    let (scope, mut problems) = (up.scope(project)?, BTreeSet::new());
    for (name, service, is_one_off) in running {
        problems.insert(match project.service(service) {
            _ if is_one_off => format!("one-off container {name} is running: wait for it or stop it"),
            Some(_) if !scope.contains(service) => {
                format!("service {service} is running but not selected: name it, enable its profile with `--profile`, or stop it")
            }
            None if !up.remove_orphans => {
                format!("service {service} is running but not in the Compose file: add `--remove-orphans`")
            }
            _ => continue,
        });
    }
    let context = format!("project {} can only move as a whole", project.name);
    Error::all(problems.into_iter().map(Error::conflict)).map_err(|error| error.within(context))
}

/// The project as `stop` and `down` see it when given only its name, so that they cover everything that is
/// deployed. Its providers are left running.
pub fn whole_project(project: &Project) -> Project {
    let mut project = project.clone();
    project.files.clear();
    project.services.append(&mut project.disabled);
    for service in project.services.values_mut() {
        service.provider = None;
    }
    project
}
