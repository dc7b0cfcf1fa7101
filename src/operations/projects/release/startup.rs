//! Makes `up --wait` wait until the services on trial have started up, and fails it if they do not.
//!
//! The plan takes a container without a health check for ready as soon as it runs, but a broken version runs for a
//! moment too. Waiting for the [`verdict`] would make every deployment take 5 seconds longer. So a replica
//! is watched only until it shows that it has started: it accepts connections, and has stopped computing. Listening
//! alone proves little, because a pre-fork server such as Gunicorn listens before it loads the application.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use orc_base::units::format_duration;
use orc_base::{Error, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::plan::{Plan, Up};
use orc_compose::record::judge::{
    JOB_TIME, Role, SETTLE_TIME, Standing, TRIAL_TIME, Trial, has_recovered, listen_time,
};
use orc_compose::record::{Revision, Running};
use orc_compose::state::task_containers;
use orc_host::container::{Container, HealthStatus, RestartPolicy, State};
use orc_host::network::Protocol;
use tokio::time::{Instant, sleep};

use crate::context::ProjectContext;
use crate::release::verdict;

/// The pause between two looks is an eighth of the time so far, within these bounds.
const POLL_INTERVALS: (Duration, Duration) =
    (Duration::from_millis(50), Duration::from_millis(500));
/// A replica is idle if it uses less than one part in this many of a CPU.
const IDLE_SHARE: u32 = 50;
/// A fault that lasts for this long is reported while the wait goes on.
const NOTICE_TIME: Duration = Duration::from_secs(3);
const MAX_INSPECTIONS: usize = 16;

/// What a replica without a health check must show, unless it has run for [`SETTLE_TIME`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sign {
    None,
    Idle,
    IdleListener,
}

enum Progress {
    Started,
    Starting,
    /// It has crashed, and has yet to show that it has recovered.
    Crashed {
        is_down: bool,
    },
    Failed(String),
}

/// What is known about the current run of a replica.
struct Run {
    restarts: u32,
    seen: Instant,
    /// The CPU time at the last look.
    sample: Option<(Instant, Duration)>,
    has_started: bool,
}

struct Replica<'a> {
    container: &'a Container,
    service: &'a str,
    trial: Trial,
    sign: Sign,
    run: Run,
}

/// `before` ran before `plan`, and `after` right after it.
pub(super) async fn wait(
    context: &ProjectContext<'_>,
    up: &Up,
    plan: &Plan,
    revision: &Revision,
    (before, after): (&Running, &Running),
) -> Result<()> {
    let (began, mut running) = (Instant::now(), after.clone());
    let (mut runs, mut reported) = (BTreeMap::new(), Vec::new());
    let mut is_fresh = true;
    loop {
        // First, so that the connection with which the proxy tries a port is still queued if nothing accepts it.
        let routes = verdict::routes(context, Some(revision)).await;
        let mut replicas = replicas(context, revision, (before, &running), &mut runs);
        let looks = stream::iter(&mut replicas).map(|replica| replica.look(context));
        let progress: Vec<Progress> = looks.buffered(MAX_INSPECTIONS).collect().await;

        let elapsed = began.elapsed();
        let has_timed_out = up.wait_timeout.is_some_and(|timeout| elapsed >= timeout);
        let (mut is_waiting, mut faults) = (false, Vec::new());
        for (replica, progress) in replicas.iter().zip(progress) {
            let (service, name) = (replica.service, &replica.container.name);
            let refusal = routes
                .get(service)
                .and_then(|faults| faults.refusal.as_ref());
            let (reason, patience) = match (progress, refusal) {
                (Progress::Failed(reason), _) => {
                    return Err(verdict::explain(context, &reason, replica.container).await);
                }
                // A run that has begun in time may still succeed.
                (Progress::Crashed { is_down }, _) => {
                    let is_late = replica.run.seen - began >= plan.crash_time(service);
                    let patience = if is_down || is_late {
                        plan.crash_time(service)
                    } else {
                        JOB_TIME
                    };
                    (format!("{name} does not keep running"), patience)
                }
                (_, Some(refusal)) => (
                    format!("route of {service}: {refusal}"),
                    listen_time(&running.services[service].containers),
                ),
                (Progress::Starting, None) => {
                    is_waiting |= !has_timed_out;
                    continue;
                }
                (Progress::Started, None) => continue,
            };
            if elapsed >= up.wait_timeout.unwrap_or(patience) {
                let time = format_duration(Duration::from_secs(elapsed.as_secs()));
                let reason = format!("not ready after {time}: {reason}");
                return Err(verdict::explain(context, &reason, replica.container).await);
            }
            faults.push(reason);
        }
        let is_done = !is_waiting && faults.is_empty();
        if is_done && is_fresh {
            return Ok(());
        } else if up.wait_timeout.is_none() && elapsed >= JOB_TIME {
            let time = format_duration(JOB_TIME);
            return Err(Error::timeout(format!(
                "the services are still not ready after {time}: see `orc why`"
            )));
        }
        // Observing the project costs more than a look at the replicas, but only that finds a restart between two looks.
        is_fresh = is_done || !faults.is_empty() || elapsed >= SETTLE_TIME;
        for reason in faults {
            if elapsed >= NOTICE_TIME && !reported.contains(&reason) {
                reported.push(reason.clone());
                context.notice(Notice::NotReady(reason));
            }
        }

        runs.extend(
            replicas
                .into_iter()
                .map(|replica| (replica.container.name.clone(), replica.run)),
        );
        if !is_done {
            sleep((elapsed / 8).clamp(POLL_INTERVALS.0, POLL_INTERVALS.1)).await;
        }
        if is_fresh {
            running = verdict::running(context).await?;
        }
    }
}

/// The replicas of the services on trial, each with its entry of `runs` unless it has been restarted since.
fn replicas<'a>(
    context: &ProjectContext<'_>,
    revision: &'a Revision,
    (before, running): (&Running, &'a Running),
    runs: &mut BTreeMap<String, Run>,
) -> Vec<Replica<'a>> {
    let (project, mut all) = (context.project, Vec::new());
    for (name, trial) in revision.trials() {
        // The plan has waited for a job to complete.
        let service = project
            .service(name)
            .filter(|service| !project.runs_to_completion(service));
        let (Some(service), Some(found)) = (service, running.services.get(name)) else {
            continue;
        };
        let old = before.services.get(name);
        let is_update = old.is_some_and(|old| old.is_up && old.fingerprint != found.fingerprint);
        for container in found.containers.iter() {
            let restarts = container.spec.restart != RestartPolicy::No;
            let serves = service.route.is_some()
                || container
                    .published
                    .iter()
                    .any(|published| published.port.protocol == Protocol::Tcp);
            // A worker that is meant to stay up gives no sign, so only time tells whether its new version is as good.
            let sign = if serves || restarts && is_update {
                Sign::IdleListener
            } else if restarts || trial.role == Role::Server {
                Sign::Idle
            } else {
                Sign::None
            };
            let restarts = container.details.restarts.map_or(0, |known| known.count);
            let known = runs
                .remove(&container.name)
                .filter(|run| run.restarts == restarts);
            let run = known.unwrap_or(Run {
                restarts,
                seen: Instant::now(),
                sample: None,
                has_started: false,
            });
            all.push(Replica {
                container,
                service: name,
                trial,
                sign,
                run,
            });
        }
    }
    all
}

impl Replica<'_> {
    async fn look(&mut self, context: &ProjectContext<'_>) -> Progress {
        let (host, now) = (&*context.world.host, context.world.now());
        let uptime = match self.container.state {
            // The clock of its node may be ahead.
            State::Running { started_at, .. } => now.since(started_at).max(self.run.seen.elapsed()),
            _ => Duration::ZERO,
        };
        let is_settled = self.run.has_started || self.sign == Sign::None || uptime >= SETTLE_TIME;
        let mut container = self.container.clone();
        if !is_settled && container.health.is_none() {
            container = task_containers::inspect(host, container).await;
        }
        // As of now, because this wait has its own limits.
        let verdict = Trial {
            since: now,
            ..self.trial
        }
        .judge_replica(&container, now);
        let is_running = container.state.is_running();
        let health = container.health.as_ref().map(|health| health.status);
        let is_recovering = container.details.restarts.is_some_and(|restarts| {
            let has_passed = health == Some(HealthStatus::Healthy);
            !has_passed && !has_recovered(restarts, uptime) && uptime < TRIAL_TIME
        });
        match verdict.standing {
            Standing::Failed => return Progress::Failed(verdict.reason),
            Standing::Failing => {
                return Progress::Crashed {
                    is_down: !is_running,
                };
            }
            Standing::Pending if !is_running => return Progress::Starting,
            _ if !is_running => return Progress::Started,
            _ if is_recovering => return Progress::Crashed { is_down: false },
            _ => {}
        }
        self.run.has_started = match health {
            Some(status) => status == HealthStatus::Healthy,
            None => {
                is_settled
                    || self.is_idle(context).await
                        && (self.sign == Sign::Idle || container.details.is_listening)
            }
        };
        if self.run.has_started {
            Progress::Started
        } else {
            Progress::Starting
        }
    }

    /// Since the last look. A replica whose CPU time cannot be read counts as idle.
    async fn is_idle(&mut self, context: &ProjectContext<'_>) -> bool {
        let stats = context.world.host.stats(&self.container.id).await;
        let Some(used) = stats.ok().and_then(|stats| stats.cpu_ns) else {
            return true;
        };
        let used = Duration::from_nanos(used);
        let last = self.run.sample.replace((Instant::now(), used));
        last.is_some_and(|(at, earlier)| used.saturating_sub(earlier) * IDLE_SHARE < at.elapsed())
    }
}
