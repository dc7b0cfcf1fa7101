//! Stops and kills containers.

use std::time::Duration;

use orc_base::{Error, Kind, Result, Time};
use orc_host::container::WaitFor;
use orc_host::container::stop::StopOptions;
use orc_reconcile::object::ResourceExt;

use crate::desired::Role;
use crate::execute::context::OperationContext;
use crate::execute::drain;
use crate::execute::hooks::Hooks;

/// The least time between the stop signal and `SIGKILL`.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Runs the `preStop` hooks, waits until the containers `after` have exited, sends the stop signal, and kills
/// the container at `until`. The pod's endpoints are drained while the hooks run.
pub(crate) async fn stop(
    ctx: &OperationContext,
    container: &str,
    id: &str,
    until: Time,
    after: &[String],
) -> Result<()> {
    let host = &ctx.shared.deps.host;
    let remaining = || until.since(ctx.shared.now());
    let prepared = async {
        tokio::join!(
            run_pre_stop(ctx, container, id, remaining()),
            drain_endpoints(ctx, container, remaining())
        )
    };
    let ran_hook = !remaining().is_zero() && prepared.await.0;
    for other in after {
        // An error means that the container is gone.
        let exited = host.wait_container(other, WaitFor::NotRunning);
        let _ = tokio::time::timeout(remaining(), exited).await;
    }
    let is_task = ctx.desired_pod().is_some_and(|desired| desired.is_task());
    let options = StopOptions::with_timeout(Some(signal_timeout(remaining(), is_task, ran_hook)));
    ignore_already_stopped(host.stop_container(id, &options).await)
}

/// How long a container gets after its stop signal. A task's `stop_grace_period` may be shorter than the minimum.
fn signal_timeout(remaining: Duration, is_task: bool, ran_hook: bool) -> Duration {
    if is_task && !ran_hook {
        remaining
    } else {
        remaining.max(MIN_GRACE_PERIOD)
    }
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
    if hooks.is_empty() {
        return false;
    }
    let result = tokio::time::timeout(remaining, hooks.run(ctx, id)).await;
    let result =
        result.unwrap_or_else(|_| Err(Error::timeout("the termination grace period expired")));
    if let Err(error) = result {
        let message = format!("PreStopHook failed: {error}");
        ctx.shared.record_container_event(
            &desired.pod,
            container,
            true,
            "FailedPreStopHook",
            message,
        );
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_container_of_a_pod_gets_two_seconds() {
        for (remaining, is_task, ran_hook, expected) in [
            (0, false, false, 2),
            (1, false, true, 2),
            (30, false, false, 30),
            (0, true, false, 0),
            (0, true, true, 2),
        ] {
            let timeout = signal_timeout(Duration::from_secs(remaining), is_task, ran_hook);
            assert_eq!(timeout.as_secs(), expected);
        }
    }
}
