//! Plans the `post_start` and `pre_stop` hooks of services.
//!
//! Hooks are known only for a project loaded from files. A one-off container runs only `post_start`.

use orc_host::container::Container;

use crate::lower::hooks::exec_spec;
use crate::model::Project;
use crate::model::service::{Hook, Service};
use crate::plan::{Action, HookPhase, Plan};
use crate::state::labels;
use crate::state::observe::{is_one_off, label};

/// Adds the `post_start` hooks in sequence after the step `started`. Returns the last step.
pub(crate) fn add_post_start(
    plan: &mut Plan,
    project: &Project,
    service: &Service,
    container: &str,
    started: usize,
) -> usize {
    let hooks = &service.post_start;
    let steps = add_sequence(
        plan,
        project,
        service,
        container,
        HookPhase::PostStart,
        hooks,
        vec![started],
    );
    steps.last().copied().unwrap_or(started)
}

/// Plans the `post_start` hooks of a one-off container.
pub(crate) fn plan_for_one_off(project: &Project, service: &Service, container: &str) -> Plan {
    let mut plan = Plan::default();
    let (phase, hooks) = (HookPhase::PostStart, &service.post_start);
    add_sequence(
        &mut plan,
        project,
        service,
        container,
        phase,
        hooks,
        Vec::new(),
    );
    plan
}

/// Adds the `pre_stop` hooks after the given steps. Returns the steps that the stop must wait for.
pub(crate) fn add_pre_stop(
    plan: &mut Plan,
    project: &Project,
    container: &Container,
    after: &[usize],
) -> Vec<usize> {
    let service = label(container, labels::SERVICE).and_then(|name| project.service(name));
    let is_running = container.state.is_running() && !is_one_off(container);
    match service.filter(|service| is_running && !service.pre_stop.is_empty()) {
        Some(service) => add_sequence(
            plan,
            project,
            service,
            &container.name,
            HookPhase::PreStop,
            &service.pre_stop,
            after.to_vec(),
        ),
        None => after.to_vec(),
    }
}

/// Adds hooks in sequence. Returns the steps that later operations must wait for.
fn add_sequence(
    plan: &mut Plan,
    project: &Project,
    service: &Service,
    container: &str,
    phase: HookPhase,
    hooks: &[Hook],
    mut after: Vec<usize>,
) -> Vec<usize> {
    for (index, hook) in hooks.iter().enumerate() {
        let action = Action::RunHook {
            container: container.to_owned(),
            phase,
            number: index + 1,
            process: Box::new(exec_spec(project, hook)),
        };
        let cause = match phase {
            HookPhase::PostStart => "after start",
            HookPhase::PreStop => "before stop",
        };
        after = vec![plan.add(Some(&service.name), action, cause, after)];
    }
    after
}
