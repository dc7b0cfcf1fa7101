//! Ends programs, and looks at them.

use std::time::Duration;

use orc_base::{Error, Kind, Result, Time};
use orc_host::stop::StopOptions;

use crate::agent::execute::hooks::Hooks;
use crate::agent::execute::run::Job;
use crate::agent::execute::withdraw;
use crate::agent::probe::ask::{Asked, Question, ask};
use crate::agent::probe::track::{Purpose, seconds};
use crate::agent::unit::Role;
use crate::object::Facts;

/// What a program is left with when its hook took all of its time.
const LEAST: Duration = Duration::from_secs(2);

/// Runs what is to run before the end, then asks the program to end, and kills it at `until`. Meanwhile others
/// hear that the pod is being deleted.
pub(crate) async fn stop(job: &Job, unit: &str, id: &str, until: Time) -> Result<()> {
    let left = until.since(job.shared.now());
    let prepared =
        async { tokio::join!(before_stop(job, unit, id, left), withdrawn(job, unit, left)) };
    let hooked = !left.is_zero() && prepared.await.0;
    let left = until.since(job.shared.now());
    let timeout = if hooked { left.max(LEAST) } else { left };
    let how = StopOptions::within(Some(timeout));
    let host = &job.shared.parts.host;
    ended(host.stop_container(id, &how).await)
}

/// Waits until nobody is led to a pod that is deleted, for half of the time at most. What runs beside its main
/// containers ends after them and has nothing to wait for.
async fn withdrawn(job: &Job, unit: &str, left: Duration) {
    if let Some((wish, unit)) = job.unit(unit)
        && unit.role == Role::Main
        && wish.pod.is_leaving()
    {
        withdraw::withdrawn(job, wish, left / 2).await;
    }
}

/// Whether there was a hook. It gets the time that the whole end has.
async fn before_stop(job: &Job, unit: &str, id: &str, left: Duration) -> bool {
    let Some((wish, unit)) = job.unit(unit) else {
        return false;
    };
    let hooks = Hooks::before_stop(wish, unit);
    let Some(sandbox) = job.known.sandbox.as_ref().filter(|_| !hooks.is_empty()) else {
        return false;
    };
    let asked = Asked {
        host: &*job.shared.parts.host,
        sandbox: &sandbox.id,
        id,
        container: &unit.container,
    };
    let ran = tokio::time::timeout(left, hooks.run(asked)).await;
    let ran = ran.unwrap_or_else(|_| Err(Error::timeout("the termination grace period expired")));
    if let Err(error) = ran {
        let text = format!("PreStopHook failed: {error}");
        job.shared.note(&wish.pod, true, "FailedPreStopHook", text);
    }
    true
}

/// Ends a program at once.
pub(crate) async fn kill(job: &Job, id: &str) -> Result<()> {
    ended(job.shared.parts.host.kill_container(id, None).await)
}

/// What has ended or is gone needs no end.
fn ended(result: Result<()>) -> Result<()> {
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

/// Looks at a container for one purpose.
pub(crate) async fn probe(job: &Job, unit: &str, id: &str, purpose: Purpose) -> Option<Result<()>> {
    let (_, unit) = job.unit(unit)?;
    let probe = purpose.of(&unit.container)?;
    let asked = Asked {
        host: &*job.shared.parts.host,
        sandbox: &job.known.sandbox.as_ref()?.id,
        id,
        container: &unit.container,
    };
    let question = Question::of_probe(probe)?;
    let patience = seconds(probe.timeout_seconds, 1);
    let looked = tokio::time::timeout(patience, ask(asked, question, Some(patience))).await;
    Some(looked.unwrap_or_else(|_| {
        let seconds = patience.as_secs();
        Err(Error::timeout(format!("timed out after {seconds}s")))
    }))
}
