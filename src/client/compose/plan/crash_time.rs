//! Decides how long a service may keep crashing before a wait for it fails.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::Project;
use crate::plan::{Plan, head_start};
use crate::record::judge::{CRASH_TIME, TRIAL_TIME};

impl Plan {
    /// Shortens the time of the services whose dependencies are not started by this plan. The others may crash until
    /// a new database has initialized its data.
    pub fn limit_crashes(&mut self, project: &Project) {
        let started: BTreeSet<&String> = self
            .operations
            .iter()
            .filter(|step| head_start::started(&step.action).is_some())
            .filter_map(|step| step.service.as_ref())
            .collect();
        let services = project.services.values().filter(|service| {
            !project.as_docker && !service.depends_on.keys().any(|name| started.contains(name))
        });
        self.unexcused = services.map(|service| service.name.clone()).collect();
    }

    /// How long `service` may keep crashing.
    pub fn crash_time(&self, service: &str) -> Duration {
        if self.unexcused.contains(service) {
            CRASH_TIME
        } else {
            TRIAL_TIME
        }
    }
}
