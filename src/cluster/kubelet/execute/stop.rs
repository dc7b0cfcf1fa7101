//! Stops and kills containers.

use std::time::Duration;

use orc_base::{Error, Kind, Result, Time};
use orc_host::container::stop::StopOptions;
use orc_reconcile::object::ResourceExt;

use crate::desired::Role;
use crate::execute::context::OperationContext;
use crate::execute::drain;
use crate::execute::hooks::Hooks;
use crate::probe::handler::HandlerTarget;

/// The grace period that remains if the `preStop` hook used up all the time.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Runs the `preStop` hooks, sends the stop signal, and kills the container at `until`. The pod's endpoints
/// are drained while the hooks run.
pub(crate) async fn stop(
    ctx: &OperationContext,
    container: &str,
    id: &str,
    until: Time,
) -> Result<()> {
    let remaining = until.since(ctx.shared.now());
    let prepared = async {
        tokio::join!(
            run_pre_stop(ctx, container, id, remaining),
            drain_endpoints(ctx, container, remaining)
        )
    };
    let ran_hook = !remaining.is_zero() && prepared.await.0;
    let remaining = until.since(ctx.shared.now());
    let timeout = if ran_hook {
        remaining.max(MIN_GRACE_PERIOD)
    } else {
        remaining
    };
    let options = StopOptions::with_timeout(Some(timeout));
    let host = &ctx.shared.deps.host;
    ignore_already_stopped(host.stop_container(id, &options).await)
}

/// Waits until a terminating pod no longer receives traffic, for at most half of the remaining time. Sidecars
/// stop after the main containers, so they do not wait.
async fn drain_endpoints(ctx: &OperationContext, container: &str, remaining: Duration) {
    if let Some((desired, container)) = ctx.container(container)
        && container.role == Role::Main
        && desired.pod.is_terminating()
    {
        drain::wait_until_drained(ctx, desired, remaining / 2).await;
    }
}

/// Runs the `preStop` hooks, which may use the whole grace period. Returns whether there were any.
async fn run_pre_stop(
    ctx: &OperationContext,
    container: &str,
    id: &str,
    remaining: Duration,
) -> bool {
    let Some((desired, container)) = ctx.container(container) else {
        return false;
    };
    let hooks = Hooks::pre_stop(desired, container);
    let Some(sandbox) = ctx.state.sandbox.as_ref().filter(|_| !hooks.is_empty()) else {
        return false;
    };
    let target = HandlerTarget {
        host: &*ctx.shared.deps.host,
        sandbox: &sandbox.id,
        id,
        container: &container.spec,
    };
    let result = tokio::time::timeout(remaining, hooks.run(target)).await;
    let result =
        result.unwrap_or_else(|_| Err(Error::timeout("the termination grace period expired")));
    if let Err(error) = result {
        let message = format!("PreStopHook failed: {error}");
        ctx.shared
            .record_event(&desired.pod, true, "FailedPreStopHook", message);
    }
    true
}

pub(crate) async fn kill(ctx: &OperationContext, id: &str) -> Result<()> {
    ignore_already_stopped(ctx.shared.deps.host.kill_container(id, None).await)
}

/// A container that has already exited or been removed counts as stopped.
fn ignore_already_stopped(result: Result<()>) -> Result<()> {
    match result {
        Err(error)
            if matches!(
                error.kind(),
                Kind::Unchanged | Kind::NotFound | Kind::Conflict
            ) =>
        {
            Ok(())
        }
        other => other,
    }
}
