//! Builds the one-off job that implements `run` on a cluster. Does no I/O.

use orc_base::{Error, Result};
use orc_host::image::Healthcheck;
use orc_host::ingress::settings::ROUTE;
use orc_host::swarm::{Hooks, ServiceMode, ServiceSpec, autoscale};

use crate::model::Project;
use crate::one_off::{RunOptions, apply_options};
use crate::stack::model::Stack;
use crate::state::deployed::ONE_OFF_INFIX;
use crate::state::labels;

/// A one-off command that runs in its own task.
#[derive(Debug, Clone)]
pub struct Job {
    /// The service that the job is derived from.
    pub service: String,
    /// A unique suffix of twelve hexadecimal digits.
    pub slug: String,
    /// The command-line options.
    pub options: RunOptions,
}

impl Job {
    /// The job's name in the cluster, such as `shop_web-run-0123456789ab`.
    pub fn name(&self, project: &str) -> String {
        format!("{project}_{}{ONE_OFF_INFIX}{}", self.service, self.slug)
    }

    /// Replaces the job's service in the stack with the job.
    pub fn replace_service(&self, stack: &mut Stack, project: &Project) -> Result<()> {
        let service_name = format!("{}_{}", project.name, self.service);
        let mut specs = stack.services.iter();
        let index = specs.position(|spec| spec.name == service_name);
        let (Some(index), Some(service)) = (index, project.service(&self.service)) else {
            return Err(Error::invalid(format!(
                "cannot run a command in service {}: it has no tasks",
                self.service
            )));
        };
        let mut job = ServiceSpec {
            name: self.name(&project.name),
            mode: ServiceMode::ReplicatedJob {
                concurrent: 1,
                completions: 1,
            },
            update: None,
            rollback: None,
            ..stack.services.remove(index)
        };
        if !self.options.service_ports {
            job.ports.clear();
        }
        job.labels.remove(orc_host::container::SCHEDULE_LABEL);
        job.task.hooks = Hooks::default();
        job.task.sidecars.clear();
        // The user watches the command's result directly, so no healthcheck is needed.
        job.task.container.healthcheck = Some(Healthcheck {
            test: vec!["NONE".into()],
            ..Healthcheck::default()
        });
        let container = &mut job.task.container;
        apply_options(container, service, &self.options);
        // The container is removed together with the job.
        container.auto_remove = false;
        container.labels.remove(labels::DEPENDS_ON);
        if !self.options.use_aliases {
            container
                .networks
                .iter_mut()
                .for_each(|endpoint| endpoint.aliases.clear());
        }
        job.labels
            .retain(|key, _| key != ROUTE && !key.starts_with(autoscale::LABEL_PREFIX));
        stack.services.push(job);
        Ok(())
    }
}
