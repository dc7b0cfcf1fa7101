//! Converts lifecycle hooks to host specs.
//!
//! `post_start` and `pre_stop` hooks are exec processes in the service's container. A `pre_start` hook is a
//! separate one-shot container with the service's mounts, networks and limits, but without its published
//! ports and aliases.

use std::collections::BTreeMap;

use orc_host::container::{ContainerSpec, RestartPolicy};
use orc_host::exec::ExecSpec;
use orc_host::image::Healthcheck;

use crate::model::Project;
use crate::model::service::{Hook, PreStart};
use crate::state::labels;

pub(crate) fn exec_spec(project: &Project, hook: &Hook) -> ExecSpec {
    ExecSpec {
        command: hook.command.clone(),
        env: environment(project, &hook.environment),
        working_dir: hook.working_dir.clone(),
        user: hook.user.clone(),
        stdout: true,
        stderr: true,
        privileged: hook.privileged,
        ..ExecSpec::default()
    }
}

/// Derives the container of a `pre_start` hook from `base`, the spec of a service container.
pub fn pre_start_container(
    project: &Project,
    hook: &PreStart,
    base: ContainerSpec,
) -> ContainerSpec {
    let image = hook.image.clone().unwrap_or_else(|| base.image.clone());
    let same_image = image == base.image;
    let mut spec = ContainerSpec {
        image,
        // Use the image's entrypoint; the service's override does not apply to hooks.
        entrypoint: None,
        command: hook.command.clone(),
        user: hook.user.clone().or(base.user.filter(|_| same_image)),
        working_dir: hook.working_dir.clone().or(base.working_dir),
        privileged: hook.privileged,
        healthcheck: Some(Healthcheck {
            test: vec!["NONE".into()],
            ..Healthcheck::default()
        }),
        hostname: None,
        ports: Vec::new(),
        publish_all: false,
        restart: RestartPolicy::No,
        open_stdin: false,
        tty: false,
        ..base
    };
    for line in environment(project, &hook.environment) {
        let name = line.split('=').next().unwrap_or_default();
        spec.env
            .retain(|other| other.split('=').next() != Some(name));
        spec.env.push(line);
    }
    for endpoint in &mut spec.networks {
        endpoint.aliases.clear();
        // Static addresses belong to the service's own container.
        endpoint.ipv4 = None;
        endpoint.ipv6 = None;
        endpoint.link_local.clear();
        endpoint.mac = None;
    }
    spec.labels.insert(labels::ONE_OFF.into(), "True".into());
    spec.labels.insert(labels::HOOK.into(), "pre_start".into());
    spec.labels.remove(labels::IMAGE);
    spec
}

/// Returns `NAME=value` entries. A name without a value inherits the project's variable, or is dropped if
/// that is unset.
fn environment(project: &Project, variables: &BTreeMap<String, Option<String>>) -> Vec<String> {
    variables
        .iter()
        .filter_map(|(name, value)| {
            let value = value.as_ref().or_else(|| project.environment.get(name))?;
            Some(format!("{name}={value}"))
        })
        .collect()
}
