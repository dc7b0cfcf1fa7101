//! Runs a container's startup, liveness and readiness probes.

use k8s_openapi::api::core::v1::Container;

use crate::execute::context::OperationContext;
use crate::execute::hooks::handler_target;
use crate::probe::handler::{Handler, ProbeResult, run_probe};
use crate::probe::schedule::{ProbeKind, seconds};
use crate::translate::expand::expand;

/// Runs one probe. `None` if the container, the probe or the sandbox no longer exists.
pub(crate) async fn probe(
    ctx: &OperationContext,
    container: &str,
    id: &str,
    kind: ProbeKind,
) -> Option<ProbeResult> {
    let (desired, container) = ctx.container(container)?;
    let probe = kind.probe(&container.spec)?;
    let target = handler_target(ctx, desired, container, id)?;
    let expanded;
    let handler = match Handler::from_probe(probe)? {
        // The command of a task is a Docker health check, in which `$(…)` belongs to the shell.
        Handler::Exec(command) if !desired.is_task() => {
            expanded = expand_command(command, &container.spec);
            Handler::Exec(&expanded)
        }
        handler => handler,
    };
    let result = run_probe(target, handler, seconds(probe.timeout_seconds, 1)).await;
    Some(match result {
        // Docker counts a health check that cannot be run as failed.
        ProbeResult::Unknown(error) if desired.is_task() => ProbeResult::Failure(error),
        result => result,
    })
}

/// As in the kubelet, only the literal values in `env` are known, and a variable with `valueFrom` is empty.
fn expand_command(command: &[String], container: &Container) -> Vec<String> {
    let lookup = |name: &str| {
        let mut variables = container.env.iter().flatten();
        let variable = variables.rfind(|variable| variable.name == name)?;
        Some(variable.value.as_deref().unwrap_or_default())
    };
    command.iter().map(|arg| expand(arg, lookup)).collect()
}
